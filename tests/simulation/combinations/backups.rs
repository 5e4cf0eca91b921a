//! Backups, a restore and a standby, by the requests that the tools send. A backup has to be a state that the cluster had.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ringkv::cli::command_to_restore_rules;
use ringkv::codec::{count_of, is_error, reply, split_array, strings_of};
use ringkv::database::{Database, name_of};
use ringkv::hash_tags::HashTags;
use ringkv::rdb::Payload;
use ringkv::value::Hash;

use super::excuses::Excuse;
use super::features::Feature;
use super::plan::has_expiry;
use super::site::{PAGE_SECONDS, Site, is_hash, stamp_of};
use super::workloads::Clients;
use super::writes::Stamp;
use super::{faults, memory};
use crate::checker::Violation;

/// For so long a stalled backup reads nothing.
const STALL_MS: u64 = 4500;
/// A restore sends so many bytes at a time.
const BATCH_BYTES: usize = 128 << 10;
/// So many faults strike during a restore.
const FAULTS_PER_RESTORE: usize = 2;

pub(super) struct Backup {
    /// The payload of RESTORE for each key.
    payloads: BTreeMap<String, Bytes>,
    /// What it has of the keys whose writes the site knows.
    stamps: BTreeMap<String, Stamp>,
    rules: HashTags,
}

/// Takes the backups of a plan. Returns the last one, if there is any.
pub(super) async fn run(site: &Site) -> Result<Option<Backup>, Violation> {
    let mut last = None;
    let kinds = [Feature::StalledBackup, Feature::Backup, Feature::Restore, Feature::Standby];
    for kind in kinds.into_iter().filter(|&kind| site.plan.has(kind)) {
        if last.is_some() && matches!(kind, Feature::Restore | Feature::Standby) {
            break;
        }
        let mut rng = site.plan.rng(kind);
        let stalls = kind == Feature::StalledBackup;
        site.cluster.sleep_ms(rng.within(0..if stalls { 500 } else { 3000 })).await;
        site.log(format!("a backup begins, and stalls: {stalls}"));
        last = Some(take(site, if stalls { STALL_MS } else { 0 }).await?);
        site.log("the backup has ended".to_owned());
    }
    Ok(last)
}

/// The nodes may drop a backup that stalls, and faults may end one. It then begins anew.
async fn take(site: &Site, mut stall_ms: u64) -> Result<Backup, Violation> {
    let attempt = async |node| {
        let began = site.tick();
        let id = text(&strings_of(&call(site, node, "CAPTURE SNAPSHOT 250").await?)[0]);
        let moments = began..=site.tick();
        let rules = site.cluster.state().settings.hash_tags.clone();
        site.cluster.sleep_ms(std::mem::take(&mut stall_ms)).await;
        let payloads = read_pages(site, node, &id).await;
        if let Err(error) = call(site, node, &format!("CAPTURE CLOSE {id}")).await {
            site.log(format!("the backup cannot be closed: {error}"));
        }
        Ok((payloads?, moments, rules))
    };
    let (payloads, moments, rules) = site.persist("a backup", attempt).await?;
    let mut moments: Vec<u64> = moments.collect();
    let mut stamps = BTreeMap::new();
    let keys = site.writes().keys();
    for key in keys {
        let stamp = payloads.get(&key).map(|payload| stamp_in(&key, payload));
        let first = moments[0];
        moments.retain(|&moment| site.explains(&key, stamp, &(moment..=moment)));
        if moments.is_empty() {
            let mismatch = site.describe_mismatch(&key, stamp, &(first..=first));
            return Err(format!("a backup is no state that the cluster had:\n{mismatch}"));
        }
        stamps.insert(key, stamp);
    }
    Ok(Backup { payloads, stamps, rules })
}

async fn read_pages(site: &Site, node: usize, id: &str) -> Result<BTreeMap<String, Bytes>, String> {
    let mut payloads = BTreeMap::new();
    let mut position = 0;
    loop {
        let page = call(site, node, &format!("CAPTURE PAGE {id} {position}")).await?;
        // The site knows only the writes of database 0, so the keys of the listings are neither judged nor restored.
        let is_wanted = |[key, payload]: &&[Bytes; 2]| !payload.is_empty() && Database::of(key) == Database::DEFAULT;
        for [key, payload] in strings_of(&page).as_chunks().0.iter().filter(is_wanted) {
            assert!(payloads.insert(text(name_of(key)), payload.clone()).is_none(), "a backup has {key:?} twice");
        }
        position = count_of(split_array(&page).unwrap()[0]).unwrap();
        if position == 0 {
            return Ok(payloads);
        }
    }
}

async fn call(site: &Site, node: usize, command: &str) -> Result<Bytes, String> {
    let mut client = site.cluster.connect(node);
    client.expect_quorum_errors();
    client.send(&[command]);
    let reply = client.binary_frame().await.ok_or("no reply")?;
    if is_error(&reply) { Err(text(reply.trim_ascii())) } else { Ok(reply) }
}

fn stamp_in(key: &str, payload: &Bytes) -> u64 {
    let value = Payload::parse(payload).unwrap().decode().unwrap().value.unwrap();
    if is_hash(key) {
        stamp_of(&text(Hash::open(Some(value.as_ref())).unwrap().get(b"data").unwrap()))
    } else {
        stamp_of(&text(&value.as_ref().as_string().unwrap().to_bytes()))
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Starts a second cluster that follows the first from an earlier backup to a later one, and then takes over.
pub(super) async fn start_standby(first: &Site, earlier: &Backup) -> Result<Arc<Site>, Violation> {
    let later = take(first, 0).await?;
    first.log("a standby starts".to_owned());
    let standby = Site::start(first.plan, Arc::clone(&first.history)).await?;
    let settings = first.changed_settings.lock().unwrap().clone();
    standby.set(&settings).await?;
    restore(&standby, &[earlier, &later]).await?;
    Ok(standby)
}

/// Locks a cluster, applies the backups one after the other, and lets it serve. Bystanders and faults go on meanwhile.
pub(super) async fn restore(site: &Arc<Site>, backups: &[&Backup]) -> Result<(), Violation> {
    let bystanders = Clients::bystanders(site);
    site.cluster.sleep_ms(200).await;
    let last = backups.last().expect("there is a backup");
    let lock = site.excuses.begin(Excuse::Lock);
    let (faults_end, until_faults_end) = tokio::sync::oneshot::channel::<()>();
    let faults = async {
        faults::run(site, FAULTS_PER_RESTORE).await;
        drop(faults_end);
    };
    let work = async {
        site.cluster.sleep_ms(100).await;
        site.step_begins.notify_waiters();
        let session = Restore::begin(site).await?;
        let has_rules = session.apply_all(backups).await?;
        // The lock stays until the faults are over, as that of a standby does for days.
        _ = until_faults_end.await;
        session.release().await.map(|()| has_rules)
    };
    let (outcome, ()) = tokio::join!(biased; work, faults);
    let has_rules = outcome?;
    site.cluster.until_in_sync().await;
    site.excuses.end(lock);
    site.cluster.sleep_ms(300).await;
    bystanders.stop().await;
    let rules = site.cluster.state().settings.hash_tags.clone();
    match last.rules.iter().find(|rule| !rules.iter().any(|present| present == *rule)) {
        Some((tag, _)) if has_rules => Err(format!("a restore has dropped a rule:\n{tag} is not among '{rules}'")),
        _ => Ok(()),
    }
}

/// A restore that has the lock.
struct Restore<'a> {
    site: &'a Site,
    token: String,
}

impl<'a> Restore<'a> {
    async fn begin(site: &'a Site) -> Result<Self, Violation> {
        let reply = site.persist("the lock", async |node| site.call(node, "CAPTURE RESTORE LOCK").await).await?;
        *site.locked_since.lock().unwrap() = Some(site.tick());
        site.log("a restore has locked the cluster".to_owned());
        Ok(Self { site, token: reply.lines().last().unwrap().to_owned() })
    }

    /// Returns whether the cluster has accepted the rules of the last backup.
    async fn apply_all(&self, backups: &[&Backup]) -> Result<bool, Violation> {
        for command in ["CAPTURE REPORT RESTORING backup", "CAPTURE RESTORE NOTE begun", "FLUSHALL"] {
            self.send_text(command).await?;
        }
        let nothing = BTreeMap::new();
        let mut present = &nothing;
        let mut has_rules = true;
        for backup in backups {
            has_rules = self.apply_rules(&backup.rules).await?;
            self.apply_as_writes(present, backup).await?;
            self.send_text("CAPTURE RESTORE NOTE whole 1").await?;
            present = &backup.payloads;
        }
        Ok(has_rules)
    }

    /// False if the present keys would not fit under these rules. The tool then warns, and goes on with the keys.
    async fn apply_rules(&self, rules: &HashTags) -> Result<bool, Violation> {
        let cluster = &self.site.cluster;
        let attempt = async |node| {
            let Some(words) = command_to_restore_rules(rules, &cluster.state().next_settings().hash_tags) else {
                return Ok(true);
            };
            match self.attempt(node, &[words.into_iter().map(Bytes::from).collect()]).await {
                Err(error) if error.contains("above its maxmemory") && memory::is_any_node_half_full(self.site) => {
                    self.site.log(error);
                    Ok(false)
                }
                outcome => outcome.map(|()| true),
            }
        };
        let is_accepted = self.site.persist("the rules of the backup", attempt).await?;
        cluster.until_stable().await;
        Ok(is_accepted)
    }

    /// Each backup counts as a write of every key. With R = 1, a node that misses a later backup shows an earlier one for a while.
    async fn apply_as_writes(&self, present: &BTreeMap<String, Bytes>, backup: &Backup) -> Result<(), Violation> {
        let sent = self.site.tick();
        let keys = self.site.writes().keys();
        let mut stamps: BTreeMap<_, Stamp> = keys.into_iter().map(|key| (key, None)).collect();
        stamps.extend(backup.stamps.clone());
        for (key, &stamp) in &stamps {
            self.site.writes().note_sent(key, stamp, sent);
        }
        self.apply_keys(present, &backup.payloads).await?;
        let now = self.site.tick();
        for key in stamps.keys() {
            self.site.writes().note_acknowledged(key, sent, now);
        }
        Ok(())
    }

    async fn apply_keys(
        &self,
        present: &BTreeMap<String, Bytes>,
        wanted: &BTreeMap<String, Bytes>,
    ) -> Result<(), Violation> {
        let deleted = present.keys().filter(|key| !wanted.contains_key(*key));
        let mut batch: Vec<Vec<Bytes>> = deleted.map(|key| vec!["DEL".into(), key.clone().into()]).collect();
        let mut bytes = 0;
        for (key, payload) in wanted.iter().filter(|&(key, payload)| present.get(key) != Some(payload)) {
            let millis = if has_expiry(key) { 1000 * PAGE_SECONDS } else { 0 };
            let [key, millis] = [key.clone(), millis.to_string()].map(Bytes::from);
            batch.push(vec!["RESTORE".into(), key, millis, payload.clone(), "REPLACE".into()]);
            bytes += payload.len().max(256);
            if bytes >= BATCH_BYTES {
                self.send(&std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
        }
        self.send(&batch).await
    }

    async fn release(self) -> Result<(), Violation> {
        *self.site.locked_since.lock().unwrap() = None;
        let attempt = async |node| match self.attempt(node, &[words_of("CAPTURE REPORT RESTORED")]).await {
            // A request whose reply was lost has been carried out.
            Err(error) if error.contains("another restore") => Ok(()),
            outcome => outcome,
        };
        self.site.persist("the end of the restore", attempt).await?;
        self.site.log("the restore has ended".to_owned());
        self.site.cluster.until_in_sync().await;
        Ok(())
    }

    async fn send_text(&self, command: &str) -> Result<(), Violation> {
        self.send(&[words_of(command)]).await
    }

    async fn send(&self, commands: &[Vec<Bytes>]) -> Result<(), Violation> {
        let name = commands.first().map(|words| text(&words[..2.min(words.len())].join(&b' '))).unwrap_or_default();
        self.site.persist(&name, async |node| self.attempt(node, commands).await).await
    }

    /// Sends commands on a connection that has shown the token. Fails if any of them does.
    async fn attempt(&self, node: usize, commands: &[Vec<Bytes>]) -> Result<(), String> {
        let mut client = self.site.cluster.connect(node);
        client.expect_quorum_errors();
        let lease = client.pipeline(&[format!("CAPTURE RESTORE USE {}", self.token)]).await.remove(0);
        let mut failure = error_of(lease);
        if failure.is_none() {
            let mut out = Vec::new();
            for words in commands {
                reply::array(&mut out, words.len());
                for word in words {
                    reply::bulk(&mut out, word);
                }
            }
            client.send_bytes(&out);
            for _ in commands {
                failure = failure.or(error_of(client.reply().await));
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

fn words_of(command: &str) -> Vec<Bytes> {
    command.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

fn error_of(reply: Option<String>) -> Option<String> {
    match reply {
        Some(reply) if !reply.starts_with('-') => None,
        reply => Some(reply.unwrap_or_else(|| "no reply".to_owned())),
    }
}

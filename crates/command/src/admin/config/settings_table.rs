//! The values that `ringkv set` and CONFIG SET have given to all nodes, as a table that they share (`node/shared_table`).
//!
//! The latest change of each setting is kept for ever, also a reset, so changes may arrive in any order. A node keeps and
//! passes on what it cannot use itself, such as the settings of a later release.
//!
//! As in Redis, CONFIG SET does not outlast a restart of the server, which here is that of all nodes. So its entries are *unsaved*:
//! they have keys of their own, which the file leaves out. Of a setting's two entries, the later one counts.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::checksum::{self, Damaged};
use ringkv_base::util::fsync::SmallFiles;
use ringkv_base::util::task::{self, BoxedFuture};
use ringkv_cluster::node::shared_table::{SharedTable, Unconfirmed};
use ringkv_peer::{PeerMessage, PeerReply, ServerRequest};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;

const FILE: &str = "settings";
/// How the key of an unsaved entry begins.
const UNSAVED: &str = "unsaved.";
const LABEL: &[u8] = b"ringkv settings 1 ";
/// A table that would be longer is refused. All settings with their longest values take a tenth of it.
const TABLE_BYTES_MAX: usize = 128 << 10;

/// The file of the cluster's settings cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {reason}; restore it, or remove it to take the settings from the other nodes", path.display())]
pub struct SettingsFileError {
    path: PathBuf,
    reason: io::Error,
}

/// A change of one setting. Of two, the greater one counts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(in crate::admin) struct Entry {
    /// In Unix milliseconds.
    pub(in crate::admin) changed_at: u64,
    /// Where it was made, so that settings which were changed together win or lose together.
    node: NodeNumber,
    /// `None` after a reset.
    pub(in crate::admin) value: Option<String>,
}

/// The latest change of each setting, by its key.
pub(in crate::admin) type Entries = BTreeMap<String, Entry>;

/// The key of the unsaved entry for `key`.
pub(in crate::admin) fn unsaved(key: &str) -> String {
    format!("{UNSAVED}{key}")
}

/// The entries that count, by the keys of their settings.
pub(in crate::admin) fn in_force(entries: Entries) -> Entries {
    let mut latest = Entries::new();
    for (key, entry) in entries {
        let key = key.strip_prefix(UNSAVED).unwrap_or(&key);
        if latest.get(key).is_none_or(|other| *other < entry) {
            latest.insert(key.to_owned(), entry);
        }
    }
    latest
}

/// How far the table is in force on this node.
#[derive(Default, Debug)]
pub(in crate::admin) struct Applied {
    pub(in crate::admin) generation: u64,
    pub(in crate::admin) entries: Entries,
    /// Why the node cannot use the value of a setting, by its key.
    pub(in crate::admin) refusals: BTreeMap<String, String>,
}

/// The table as far as the node may save and confirm it. `lock_keeper.rs` says what that waits for.
#[derive(Default, Debug)]
struct Settled {
    generation: u64,
    entries: Entries,
    obstacle: Option<Obstacle>,
}

/// What keeps a change from being settled.
#[derive(Clone, Debug)]
pub(in crate::admin) struct Obstacle {
    pub(in crate::admin) reason: String,
    /// For how long an attempt to save the table waits for its end.
    pub(in crate::admin) patience: Duration,
}

/// A node's copy of the table.
#[derive(Default, Debug)]
pub(in crate::admin) struct SettingsTable {
    entries: Mutex<Entries>,
    /// Grows while `entries` is locked.
    generation: watch::Sender<u64>,
    pub(in crate::admin) applied: watch::Sender<Applied>,
    /// Held while entries are put in force. That may go on after `applied` has them, if the node has to look at many keys.
    pub(in crate::admin) applying: tokio::sync::Mutex<()>,
    settled: watch::Sender<Settled>,
    directory: OnceLock<Arc<dyn SmallFiles>>,
    /// The entries that the file has. Locked while the file is written.
    saved: Mutex<Entries>,
}

impl SettingsTable {
    /// Reads the file in `directory`, and saves changes there from now on.
    pub(in crate::admin) fn load(&self, directory: Arc<dyn SmallFiles>) -> Result<(), SettingsFileError> {
        let read = || {
            let Some(file) = directory.read_file(FILE)? else { return Ok(()) };
            let json = checksum::verify(LABEL, &file).and_then(|json| json.ok_or(Damaged)).map_err(io::Error::other)?;
            self.merge(json).map_err(io::Error::other)
        };
        read().map_err(|reason| SettingsFileError { path: directory.path().join(FILE), reason })?;
        self.entries.lock().retain(|key, _| !key.starts_with(UNSAVED));
        let (generation, entries) = self.snapshot();
        self.saved.lock().clone_from(&entries);
        self.settle(generation, entries);
        self.directory.get_or_init(|| directory);
        Ok(())
    }

    /// Makes a change at `node`. It outranks all that this node knows, even if `now_ms` is before their times.
    pub(in crate::admin) fn insert(
        &self,
        values: Vec<(impl Into<String>, Option<String>)>,
        node: NodeNumber,
        now_ms: u64,
    ) {
        let mut entries = self.entries.lock();
        let changed_at = entries.values().map(|entry| entry.changed_at.saturating_add(1)).fold(now_ms, u64::max);
        for (key, value) in values {
            entries.insert(key.into(), Entry { changed_at, node, value });
        }
        self.generation.send_modify(|generation| *generation += 1);
    }

    /// Takes the later changes from another copy of the table.
    pub(in crate::admin) fn merge(&self, json: &[u8]) -> Result<(), String> {
        check_size(json)?;
        let theirs: Entries = serde_json::from_slice(json).map_err(|_| "the settings are malformed")?;
        let mut entries = self.entries.lock();
        let mut merged = entries.clone();
        merged.extend(theirs.into_iter().filter(|(key, entry)| entries.get(key).is_none_or(|known| known < entry)));
        if merged != *entries {
            check_size(&encode(&merged))?;
            *entries = merged;
            self.generation.send_modify(|generation| *generation += 1);
        }
        Ok(())
    }

    /// What [`Self::merge`] takes.
    pub(in crate::admin) fn to_json(&self) -> Vec<u8> {
        encode(&self.entries.lock())
    }

    pub(in crate::admin) fn value(&self, key: &str) -> Option<String> {
        self.entries.lock().get(key)?.value.clone()
    }

    /// When a key was last set or reset, if it ever was.
    pub(in crate::admin) fn changed_at(&self, key: &str) -> Option<u64> {
        Some(self.entries.lock().get(key)?.changed_at)
    }

    /// The generation and its entries.
    pub(in crate::admin) fn snapshot(&self) -> (u64, Entries) {
        let entries = self.entries.lock();
        (*self.generation.borrow(), entries.clone())
    }

    /// Returns once the changes so far are in force, as far as this node can use them.
    pub(in crate::admin) async fn until_applied(&self) {
        let generation = *self.generation.borrow();
        let mut applied = self.applied.subscribe();
        applied.wait_for(|applied| applied.generation >= generation).await.expect("the table has the sender");
    }

    /// Lets the node save and confirm the entries of this generation.
    pub(in crate::admin) fn settle(&self, generation: u64, entries: Entries) {
        self.settled.send_replace(Settled { generation, entries, obstacle: None });
    }

    pub(in crate::admin) fn settled_entries(&self) -> Entries {
        self.settled.borrow().entries.clone()
    }

    /// Notes why the next generation is not settled yet.
    pub(in crate::admin) fn note_obstacle(&self, obstacle: Obstacle) {
        self.settled.send_modify(|settled| settled.obstacle = Some(obstacle));
    }

    /// Returns once `generation` is settled. Fails with `WouldBlock` if an obstacle outlasts its patience.
    async fn until_settled(&self, generation: u64) -> io::Result<()> {
        let mut settled = self.settled.subscribe();
        let is_settled = |settled: &Settled| settled.generation >= generation;
        let is_decided = |settled: &Settled| is_settled(settled) || settled.obstacle.is_some();
        let obstacle = settled.wait_for(is_decided).await.expect("the table has the sender").obstacle.clone();
        let Some(Obstacle { reason, patience }) = obstacle else { return Ok(()) };
        match timeout(patience, settled.wait_for(is_settled)).await {
            Ok(_) => Ok(()),
            Err(_) => Err(io::Error::new(io::ErrorKind::WouldBlock, reason)),
        }
    }

    fn save(&self, directory: &dyn SmallFiles) -> io::Result<()> {
        let mut saved = self.saved.lock();
        let mut entries = self.settled_entries();
        entries.retain(|key, _| !key.starts_with(UNSAVED));
        if *saved != entries {
            directory.replace_file(FILE, &checksum::prepend(LABEL, &encode(&entries)))?;
            *saved = entries;
        }
        Ok(())
    }
}

impl SharedTable for SettingsTable {
    fn name(&self) -> &'static str {
        "settings of the cluster"
    }

    fn generations(&self) -> watch::Receiver<u64> {
        self.generation.subscribe()
    }

    fn request(&self, _since: u64) -> PeerMessage {
        ServerRequest::Settings(&self.to_json()).into()
    }

    fn question(&self) -> PeerMessage {
        ServerRequest::GetSettings.into()
    }

    /// Nodes may be unable to catch up until a setting has changed, such as `maxmemory`.
    fn counts_syncing_nodes(&self) -> bool {
        true
    }

    fn take_reply(&self, reply: PeerReply) -> Result<Option<PeerMessage>, Unconfirmed> {
        match reply {
            PeerReply::Ok => Ok(None),
            PeerReply::Text(json) if self.merge(&json).is_ok() => Ok(None),
            _ => Err(Unconfirmed::Malformed),
        }
    }

    fn persist(self: Arc<Self>) -> BoxedFuture<'static, io::Result<()>> {
        let generation = *self.generation.borrow();
        task::boxed(async move {
            self.until_settled(generation).await?;
            match self.directory.get().cloned() {
                Some(directory) if generation > 0 => task::spawn_blocking(move || self.save(&*directory)).await?,
                _ => Ok(()),
            }
        })
    }
}

fn encode(entries: &Entries) -> Vec<u8> {
    serde_json::to_vec(entries).expect("it consists of numbers and strings")
}

fn check_size(json: &[u8]) -> Result<(), String> {
    match json.len() <= TABLE_BYTES_MAX {
        true => Ok(()),
        false => Err(format!("the settings may take {TABLE_BYTES_MAX} bytes")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Changes `table` at this node and time, and returns what it would send.
    fn assign(table: &SettingsTable, [name, value]: [&str; 2], node: u16, now_ms: u64) -> Vec<u8> {
        let change = if name == "reset" { (value, None) } else { (name, Some(value.to_owned())) };
        table.insert(vec![change], NodeNumber(node), now_ms);
        encode(&table.snapshot().1)
    }

    #[test]
    fn the_latest_change_of_each_setting_counts_in_any_order() {
        let changes = [(["timeout", "9"], 0, 6), (["reset", "timeout"], 1, 6), (["databases", "3"], 2, 5)];
        let changes = changes.map(|(pair, node, now_ms)| assign(&SettingsTable::default(), pair, node, now_ms));
        let expected =
            r#"{"databases":{"changed_at":5,"node":2,"value":"3"},"timeout":{"changed_at":6,"node":1,"value":null}}"#;
        for order in [[0, 1, 2, 0], [1, 0, 2, 2], [2, 1, 0, 1]] {
            let table = SettingsTable::default();
            for index in order {
                table.merge(&changes[index]).unwrap();
            }
            assert_eq!(encode(&table.snapshot().1), expected.as_bytes());
        }
    }

    #[test]
    fn a_change_outranks_the_known_one_although_the_clock_is_behind() {
        let table = SettingsTable::default();
        let earlier = assign(&table, ["timeout", "2"], 1, 1000);
        assign(&table, ["timeout", "1"], 0, 5);
        let before = table.snapshot();
        table.merge(&earlier).unwrap();
        assert_eq!(table.snapshot(), before);
    }

    #[test]
    fn an_unsaved_value_counts_until_a_later_change_and_is_left_out_of_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let files = Arc::new(directory.path().to_owned());
        let table = SettingsTable::default();
        for (key, value, after_restart) in
            [("timeout", "1", "1"), (&unsaved("timeout"), "2", "1"), ("timeout", "3", "3")]
        {
            assign(&table, [key, value], 0, 5);
            let (generation, entries) = table.snapshot();
            assert_eq!(in_force(entries.clone())["timeout"].value.as_deref(), Some(value));
            table.settle(generation, entries);
            table.save(&*files).unwrap();
            let restarted = SettingsTable::default();
            restarted.load(files.clone()).unwrap();
            assert_eq!(in_force(restarted.snapshot().1)["timeout"].value.as_deref(), Some(after_restart));
        }
    }

    #[test]
    fn a_malformed_or_growing_table_is_refused() {
        let table = SettingsTable::default();
        let large =
            |key| format!(r#"{{"{key}":{{"changed_at":1,"node":0,"value":"{}"}}}}"#, "x".repeat(TABLE_BYTES_MAX / 2));
        table.merge(large("of_a_later_release").as_bytes()).unwrap();
        for json in ["", "[]", r#"{"timeout":1}"#, &large("another")] {
            assert!(table.merge(json.as_bytes()).is_err());
        }
        assert_eq!(table.snapshot().0, 1);
    }

    #[test]
    fn the_file_is_read_back_unless_it_is_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let files = Arc::new(directory.path().to_owned());
        let [saved, loaded] = <[SettingsTable; 2]>::default();
        assign(&saved, ["timeout", "2"], 1, 1000);
        let (generation, entries) = saved.snapshot();
        saved.settle(generation, entries);
        saved.save(&*files).unwrap();
        loaded.load(files.clone()).unwrap();
        assert_eq!(loaded.snapshot(), saved.snapshot());

        let damaged = std::fs::read_to_string(files.join(FILE)).unwrap().replace("timeout", "timeoux");
        std::fs::write(files.join(FILE), damaged).unwrap();
        assert!(SettingsTable::default().load(files).unwrap_err().to_string().contains("damaged"));
    }
}

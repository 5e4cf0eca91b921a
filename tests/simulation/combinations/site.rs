//! One cluster of a seed, with all that its judges have noted. Every read and write of the workloads goes through here.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use ringkv::topology::Role;
use tokio::time::{Instant, timeout};

use super::counters::Counters;
use super::excuses::{Complaint, Excuses, Grievance};
use super::features::Feature;
use super::listings::Listings;
use super::plan::{Assignment, Plan, has_expiry};
use super::writes::{Stamp, Writes};
use crate::checker::Violation;
use crate::checker::one_redis::Command;
use crate::support::cluster::{ClientReply, TestCluster};
use crate::support::history::History;
use crate::support::rng::SeededRng;

/// Nodes give up on a request long before this time.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_mins(2);
/// How often the operator tries a request, and the pause in between.
const ATTEMPTS_MAX: usize = 150;
const RETRY_PAUSE_MS: u64 = 200;
/// The pages of the cache expire long after the end of a seed.
pub(super) const PAGE_SECONDS: u64 = 1_000_000;

pub(super) struct Site {
    pub(super) plan: Plan,
    pub(super) cluster: Arc<TestCluster>,
    pub(super) history: Arc<History>,
    pub(super) excuses: Excuses,
    pub(super) counters: Counters,
    pub(super) listings: Listings,
    /// Whoever takes a node out holds it, so that only one is missing at a time.
    pub(super) turn_to_fail: tokio::sync::Mutex<()>,
    /// Notified at the beginning of each step of the operator.
    pub(super) step_begins: tokio::sync::Notify,
    /// The last time at which all replicas were equal, and had all writes on their disks.
    pub(super) saved_at: AtomicU64,
    /// Since when all linked nodes have known that a restore has locked the cluster.
    pub(super) locked_since: Mutex<Option<u64>>,
    /// The settings that the operator has changed so far.
    pub(super) changed_settings: Mutex<Vec<Assignment>>,
    clock: AtomicU64,
    writes: Mutex<Writes>,
    complaints: Mutex<Vec<Complaint>>,
    first_violation: OnceLock<Violation>,
}

/// How the changes of several keys are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    Pipeline,
    /// One DEL. All changes have to be deletions.
    OneCommand,
    Transaction,
    Script,
    /// A script that does not declare these keys.
    OpenScript,
}

/// A key, and the size of its new value. `None` deletes it.
pub(super) type KeyChange = (String, Option<usize>);

/// Whether a key is a hash with the field `data`. The others are strings.
pub(super) fn is_hash(key: &str) -> bool {
    key.starts_with("job:") || key.starts_with("doc:")
}

pub(super) fn read_command(key: &str) -> String {
    if is_hash(key) { format!("HGET {key} data") } else { format!("GET {key}") }
}

pub(super) fn stamp_of(value: &str) -> u64 {
    value.trim_end_matches('_').parse().expect("a value begins with its stamp")
}

impl Site {
    pub(super) async fn start(plan: Plan, history: Arc<History>) -> Result<Arc<Self>, Violation> {
        let site = Self::around(plan, plan.setup().start().await, history);
        site.set_distances();
        site.set(&plan.settings_at_run_time()).await?;
        Ok(site)
    }

    pub(super) fn around(plan: Plan, cluster: Arc<TestCluster>, history: Arc<History>) -> Arc<Self> {
        Arc::new(Self {
            plan,
            cluster,
            history,
            excuses: Excuses::default(),
            counters: Counters::default(),
            listings: Listings::default(),
            turn_to_fail: tokio::sync::Mutex::default(),
            step_begins: tokio::sync::Notify::new(),
            saved_at: AtomicU64::new(0),
            locked_since: Mutex::default(),
            changed_settings: Mutex::default(),
            clock: AtomicU64::new(1),
            writes: Mutex::default(),
            complaints: Mutex::default(),
            first_violation: OnceLock::new(),
        })
    }

    /// Gives all links their usual delay.
    pub(super) fn set_distances(&self) {
        let delay_ms = if self.plan.has(Feature::Distance) { self.plan.rng(Feature::Distance).within(2..9) } else { 1 };
        let nodes: Vec<usize> = self.cluster.indices().collect();
        for &node in &nodes {
            self.cluster.delay(node, &nodes, delay_ms);
        }
    }

    /// The number of a new event.
    pub(super) fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn writes(&self) -> MutexGuard<'_, Writes> {
        self.writes.lock().unwrap()
    }

    pub(super) fn log(&self, line: String) {
        self.history.log(line);
    }

    /// Lets the seed fail.
    pub(super) fn fail(&self, violation: Violation) {
        if self.first_violation.set(violation.clone()).is_ok() {
            self.log(violation);
        }
    }

    /// The members that neither join nor leave, whether or not they run.
    pub(super) fn members(&self) -> Vec<usize> {
        let state = self.cluster.state();
        state.with_role(|role| role == Role::Active).map(|member| member.number().as_usize()).collect()
    }

    pub(super) fn any_member(&self, rng: &mut SeededRng) -> usize {
        rng.pick(&self.members())
    }

    /// Sends a pipeline on a new connection, and notes its errors. The wait of a bystander is noted, too.
    pub(super) async fn request(&self, node: usize, commands: &[String]) -> Vec<ClientReply> {
        let began = Instant::now();
        let sent = self.tick();
        let is_telling = |command: &&String| *command != "MULTI" && !command.starts_with("SELECT ");
        let request = format!("{:.60}", commands.iter().find(is_telling).unwrap());
        let replies = timeout(REPLY_TIMEOUT, self.cluster.connect(node).pipeline(commands)).await;
        let replies = replies.unwrap_or_else(|_| panic!("{request} at node {node} never gets a reply"));
        let grievance = match Grievance::of_replies(&replies) {
            Some(error) => Some(error),
            None if self.locked_since.lock().unwrap().is_some_and(|since| since < sent) => {
                Some(Grievance::ServedDespiteLock)
            }
            None if request.contains(" bystander:") => Grievance::of_wait(began.elapsed()),
            None => None,
        };
        if let Some(grievance) = grievance {
            self.complain(node, began, request, grievance);
        }
        replies.into_iter().map(ClientReply::of).collect()
    }

    /// Notes a grievance, which needs an excuse that has held at some time since `began`.
    pub(super) fn complain(&self, node: usize, began: Instant, request: String, grievance: Grievance) {
        self.complaints.lock().unwrap().push(Complaint { node, times: began..=Instant::now(), request, grievance });
    }

    /// Changes keys, and notes what is known of the outcome.
    pub(super) async fn write(&self, node: usize, form: Form, changes: &[KeyChange]) {
        let sent = self.tick();
        let mut commands = Vec::new();
        for (key, bytes) in changes {
            let stamp = bytes.map(|_| self.tick());
            self.writes().note_sent(key, stamp, sent);
            commands.push(match stamp.zip(*bytes).map(|(stamp, bytes)| format!("{stamp}{}", "_".repeat(bytes))) {
                None => format!("DEL {key}"),
                Some(value) if is_hash(key) => format!("HSET {key} data {value}"),
                Some(value) if has_expiry(key) => format!("SET {key} {value} EX {PAGE_SECONDS}"),
                Some(value) => format!("SET {key} {value}"),
            });
        }
        let program = |head: &str| Command::parse(&format!("{head} {}", commands.join(", "))).requests();
        let requests = match form {
            Form::Pipeline => commands,
            Form::OneCommand => vec![format!("DEL {}", commands.join(" ").replace("DEL ", ""))],
            Form::Transaction => program("MULTI"),
            Form::Script => program("EVAL"),
            Form::OpenScript => program(&format!("EVAL_OPEN EXISTS {},", anchor_of(&changes[0].0))),
        };
        let replies = self.request(node, &requests).await;
        let now = self.tick();
        for (place, (key, _)) in changes.iter().enumerate() {
            let reply = if form == Form::Pipeline { &replies[place] } else { replies.last().unwrap() };
            self.writes().note_reply(key, sent, reply, now);
        }
    }

    /// Reads keys with the cluster's quorum, and judges what it finds. `None` stands for an error.
    pub(super) async fn read(&self, node: usize, keys: &[String]) -> Vec<Option<Stamp>> {
        let may_be_stale = !self.plan.has(Feature::StrictReads) && !self.plan.has(Feature::SingleNode);
        let since = if may_be_stale { self.saved_at.load(Ordering::Relaxed) } else { self.tick() };
        let commands: Vec<_> = keys.iter().map(|key| read_command(key)).collect();
        let found: Vec<_> = self.request(node, &commands).await.into_iter().map(found_in).collect();
        let times = since..=self.tick();
        for (key, found) in keys.iter().zip(&found) {
            if let Some(found) = *found
                && !self.explains(key, found, &times)
            {
                let mismatch = self.describe_mismatch(key, found, &times);
                self.fail(format!("a read finds a wrong value:\nat node {node}, {mismatch}"));
            }
        }
        found
    }

    /// Whether the key may have had this value at one of these times.
    pub(super) fn explains(&self, key: &str, found: Stamp, times: &RangeInclusive<u64>) -> bool {
        found.is_none() && self.plan.may_evict(key) || self.writes().explains(key, found, times)
    }

    pub(super) fn describe_mismatch(&self, key: &str, found: Stamp, times: &RangeInclusive<u64>) -> String {
        format!("{key} is {found:?} within {times:?}, after {:?}", self.writes().of(key))
    }

    /// Reads these keys from a healthy cluster. Fails at the first error.
    pub(super) async fn read_strictly(&self, keys: &[String]) -> Result<Vec<Stamp>, String> {
        let members = self.members();
        let mut found = Vec::new();
        for (keys, &node) in keys.chunks(64).zip(members.iter().cycle()) {
            let mut client = self.cluster.connect(node);
            client.call(&format!("QUORUM READ {}", self.plan.nodes().min(2))).await;
            let commands: Vec<_> = keys.iter().map(|key| read_command(key)).collect();
            for (key, reply) in keys.iter().zip(client.pipeline(&commands).await) {
                let failure = format!("{key} at node {node}: {:.200}", reply.as_deref().unwrap_or("no reply"));
                found.push(found_in(ClientReply::of(reply)).ok_or(failure)?);
            }
        }
        Ok(found)
    }

    /// Reads these keys from a healthy cluster, and fails unless each has the value of its last write.
    pub(super) async fn check_last_writes(&self, keys: &[String]) -> Result<Vec<Stamp>, Violation> {
        let now = self.tick();
        let times = now..=now;
        let found = self.read_strictly(keys).await;
        let found = found.map_err(|error| format!("a read fails although all is well:\n{error}"))?;
        match keys.iter().zip(&found).find(|&(key, &found)| !self.explains(key, found, &times)) {
            Some((key, &found)) => {
                Err(format!("an acknowledged write is lost:\n{}", self.describe_mismatch(key, found, &times)))
            }
            None => Ok(found),
        }
    }

    /// Repeats an attempt of the operator until it succeeds. A fault may be in its way for some time.
    pub(super) async fn persist<T>(
        &self,
        what: &str,
        mut attempt: impl AsyncFnMut(usize) -> Result<T, String>,
    ) -> Result<T, Violation> {
        let mut last_error = String::new();
        for turn in 0..ATTEMPTS_MAX {
            let members = self.members();
            match attempt(members[turn % members.len()]).await {
                Ok(result) => return Ok(result),
                Err(error) if error != last_error => {
                    self.log(format!("{what:.60}: {error:.200}"));
                    last_error = error;
                }
                Err(_) => {}
            }
            self.cluster.sleep_ms(RETRY_PAUSE_MS).await;
        }
        Err(format!("the operator's work fails again and again:\n{what:.60}: {last_error}"))
    }

    /// The reply to a command of the operator, or its error.
    pub(super) async fn call(&self, node: usize, command: &str) -> Result<String, String> {
        let mut client = self.cluster.connect(node);
        client.expect_quorum_errors();
        match client.pipeline(&[command]).await.remove(0) {
            Some(reply) if !reply.starts_with('-') => Ok(reply),
            reply => Err(reply.unwrap_or_else(|| "no reply".to_owned())),
        }
    }

    /// Does what `ringkv set` does.
    pub(super) async fn set(&self, settings: &[Assignment]) -> Result<(), Violation> {
        if settings.is_empty() {
            return Ok(());
        }
        let pairs: Vec<_> = settings.iter().map(|(key, value)| format!("{key} \"{value}\"")).collect();
        let command = format!("CLUSTER SET {}", pairs.join(" "));
        self.log(command.clone());
        self.persist(&command, async |node| self.call(node, &command).await).await?;
        self.cluster.until_stable().await;
        Ok(())
    }

    /// The first violation so far. Any excuse has to be known by now.
    pub(super) fn verdict(&self) -> Result<(), Violation> {
        if let Some(violation) = self.first_violation.get() {
            return Err(violation.clone());
        }
        let mut complaints = std::mem::take(&mut *self.complaints.lock().unwrap());
        // These include the errors that the clients of the model have got.
        complaints.extend(self.cluster.quorum_errors.lock().unwrap().drain(..).map(|error| Complaint {
            node: error.node,
            times: error.connected_at..=error.at,
            request: "a request".to_owned(),
            grievance: Grievance::Error(Some(error.text)),
        }));
        let Some(complaint) = complaints.iter().find(|complaint| !self.excuses.cover(complaint)) else { return Ok(()) };
        let Complaint { node, times, request, grievance } = complaint;
        let [began, ended] = [times.start(), times.end()].map(|&time| self.history.millis_at(time));
        let excuses = self.excuses.at(times);
        Err(format!(
            "{}:\n{request} at node {node}, from {began} to {ended} ms: {grievance:?}\nbeside {excuses:?}",
            grievance.title()
        ))
    }
}

/// The key that a script declares which computes this one. It has the same hash tag, if the name has one.
fn anchor_of(key: &str) -> String {
    format!("{}anchor", key.find('}').map_or("", |end| &key[..=end]))
}

fn found_in(reply: ClientReply) -> Option<Stamp> {
    let ClientReply::Value(value) = reply else { return None };
    Some(value.as_deref().map(stamp_of))
}

//! The values that have to outlast a power cut, and the clients that look for them.

use std::cell::Cell;
use std::collections::BTreeSet;

use crate::checker::Violation;
use crate::support::cluster::client::Client;
use crate::support::cluster::{Setup, TestCluster};

/// So many strings are written once. A list, whose end a script extends, is the last key.
const STRINGS: usize = 16;
const LIST: &str = "a:list";
/// A key whose deletion is on the disks.
const DELETED: &str = "a:deleted";
/// With cold values, the strings are this long, and a node has room for only a few.
const COLD_BYTES: usize = 32 << 10;
const COLD_MAXMEMORY: u64 = 400 << 10;
/// How long a reader pauses.
const READ_PAUSE_MS: u64 = 50;

/// What clients may find.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expected {
    /// The values that were written first.
    Old,
    /// A restore is under way: the old values, the restored ones, or a cluster that is still locked.
    OldOrRestored,
    /// The restored values.
    Restored,
}

/// The keys, and what they hold by now.
pub(super) struct Values {
    padding: String,
    expected: Cell<Expected>,
}

pub(super) fn make_cold(setup: &mut Setup) {
    setup.maxmemory = COLD_MAXMEMORY;
    setup.cold_bytes_max = 1 << 30;
}

fn strings() -> impl Iterator<Item = String> {
    (0..STRINGS).map(|number| format!("a:{number}"))
}

/// Sends a command that has to succeed. It is repeated while the memory waits for values to move to the disk.
pub(super) async fn require(cluster: &TestCluster, client: &mut Client, command: &str) -> Result<String, Violation> {
    for _ in 0..100 {
        match client.pipeline(&[command]).await.remove(0) {
            Some(reply) if reply.starts_with("-OOM") || reply.starts_with("-TRYAGAIN") => cluster.sleep_ms(50).await,
            Some(reply) if !reply.starts_with('-') => return Ok(reply),
            reply => return Err(format!("a request has failed:\n{command:.40} gave {reply:?}")),
        }
    }
    Err(format!("a request has failed:\n{command:.40} is refused again and again"))
}

/// Uses keys whose names a script computes, so that it does not wait for them to move. It changes none of the old values.
pub(super) async fn run_scripts(cluster: &TestCluster) {
    let read = "EVAL return(redis.call('STRLEN','a:'..ARGV[1])) 0 0";
    let push = "EVAL return(redis.call('RPUSH','a:'..ARGV[1],'later')) 0 list";
    cluster.node(0).local().membership.until(|state| state.former_tags.is_some()).await;
    cluster.connect(0).pipeline(&[read, push]).await;
}

impl Values {
    pub(super) fn new(setup: &Setup) -> Self {
        let bytes = if setup.cold_bytes_max > 0 { COLD_BYTES } else { 0 };
        Self { padding: "_".repeat(bytes), expected: Cell::new(Expected::Old) }
    }

    pub(super) fn expected(&self) -> Expected {
        self.expected.get()
    }

    pub(super) fn expect(&self, expected: Expected) {
        self.expected.set(expected);
    }

    /// Gives all keys a value that begins with this word.
    pub(super) async fn write(&self, cluster: &TestCluster, client: &mut Client, word: &str) -> Result<(), Violation> {
        let sets = strings().map(|key| format!("SET {key} {word}{}", self.padding));
        for command in sets.chain([format!("RPUSH {LIST} {word}")]) {
            require(cluster, client, &command).await?;
        }
        Ok(())
    }

    /// Writes the old values, and has all running nodes save them. The files of node 0 have an older state as well.
    pub(super) async fn save_old(&self, cluster: &TestCluster) -> Result<(), Violation> {
        let mut client = cluster.connect(0);
        require(cluster, &mut client, &format!("SET {DELETED} old")).await?;
        require(cluster, &mut client, "SAVE").await?;
        self.write(cluster, &mut client, "old").await?;
        require(cluster, &mut client, &format!("DEL {DELETED}")).await?;
        cluster.sleep_ms(cluster.config.request_timeout_ms / 2).await;
        for node in cluster.running() {
            require(cluster, &mut cluster.connect(node), "SAVE").await?;
        }
        // Nodes without a log are ahead of their files from now on.
        for number in 0..8 {
            require(cluster, &mut client, &format!("SET b:{number} unsaved")).await?;
        }
        Ok(())
    }

    /// Reads at all nodes until `end`. A node may give errors, but no wrong reply.
    pub(super) async fn watch_until(
        &self,
        cluster: &TestCluster,
        expected: Expected,
        end: impl Future<Output = ()>,
    ) -> Result<(), Violation> {
        let mut readers = tokio::task::JoinSet::<Result<(), Violation>>::new();
        for node in cluster.running() {
            let mut client = cluster.connect(node);
            readers.spawn(async move {
                let mut lists = true;
                while let Some(found) = read(&mut client, lists).await {
                    judge(node, &found, expected)?;
                    // A listing goes through all slots, which takes long. So only the first one that succeeds is judged.
                    lists &= found.iter().any(|(_, reply)| reply.starts_with('-'));
                    tokio::time::sleep(std::time::Duration::from_millis(READ_PAUSE_MS)).await;
                }
                Ok(())
            });
        }
        let violation = async {
            while let Some(outcome) = readers.join_next().await {
                outcome.unwrap()?;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            violation = violation => violation,
            () = end => Ok(()),
        }
    }

    /// Checks that each node shows all values, unless an interrupted restore has left the cluster locked.
    pub(super) async fn check_at_rest(&self, cluster: &TestCluster, expected: Expected) -> Result<(), Violation> {
        for node in cluster.running() {
            let found = read(&mut cluster.connect(node), node == 0).await.ok_or("a node has closed a connection")?;
            judge(node, &found, expected)?;
            let is_excused = |error: &&String| expected != Expected::Old && error.starts_with("-LOADING");
            if let Some(error) =
                found.iter().map(|(_, reply)| reply).find(|reply| reply.starts_with('-') && !is_excused(reply))
            {
                return Err(format!("a value cannot be read:\nnode {node} says {error}"));
            }
        }
        Ok(())
    }
}

/// Each command with its reply; `None` if the connection is closed.
async fn read(client: &mut Client, lists: bool) -> Option<Vec<(String, String)>> {
    let mut commands = if lists { vec!["KEYS a:*".to_owned()] } else { Vec::new() };
    commands.push(format!("LINDEX {LIST} 0"));
    commands.extend(strings().map(|key| format!("GETRANGE {key} 0 2")));
    let replies: Option<Vec<String>> = client.pipeline(&commands).await.into_iter().collect();
    Some(commands.into_iter().zip(replies?).collect())
}

fn judge(node: usize, found: &[(String, String)], expected: Expected) -> Result<(), Violation> {
    let allowed: &[&str] = match expected {
        Expected::Old => &["old"],
        Expected::OldOrRestored => &["old", "new"],
        Expected::Restored => &["new"],
    };
    let mut words = BTreeSet::new();
    for (command, reply) in found.iter().filter(|(_, reply)| !reply.starts_with('-')) {
        if command.starts_with("KEYS") {
            if !reply.starts_with(&format!("*{}\r", STRINGS + 1)) || reply.contains(DELETED) {
                return Err(format!("a listing lacks keys, or has too many:\nnode {node} gave {reply:?}"));
            }
            continue;
        }
        let word = reply.rsplit('\n').next().filter(|word| allowed.contains(word));
        words.insert(word.ok_or_else(|| {
            format!("a value that was on the disks is missing:\n{command} at node {node} gave {reply:?}")
        })?);
    }
    if words.len() > 1 { Err(format!("half of a restore is served:\nnode {node} gave {found:?}")) } else { Ok(()) }
}

//! Brings what an import or a restore has written onto the disks, before it counts as done.
//!
//! An acknowledged write may be only in the memory of its replicas. So the nodes are made to sync their logs or to write snapshots.
//! That does not bring back what they have lost meanwhile, and they cannot know of such a loss. So their restarts are watched, too.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::time::Duration;

use ringkv_base::health::node_report::NodeState;

use super::client::{Backoff, Target};
use super::nodes::{NodeInfo, ask_each};
use super::progress::{self, Warnings};
use super::with_advice;
use crate::Failure;
use crate::connection::Reply;

/// How long one attempt waits for the logs, in milliseconds. It is well below the timeout of a connection.
const SYNC_MS: &[u8] = b"10000";
/// SAVE shows no progress, and a node with cold values may have to write hundreds of gigabytes.
const SAVE_TIME_MAX: Duration = Duration::from_hours(1);

/// What has become of the writes that a cluster has acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Writes {
    Kept,
    /// A write quorum of nodes has restarted together, as after a power cut.
    MayBeLost,
    /// Too many nodes do not answer.
    Unknown,
}

/// One run of a node.
#[derive(Clone, Copy)]
struct Process {
    incarnation: Option<u64>,
    has_caught_up: bool,
}

/// The nodes that answer, by their names.
type Processes = BTreeMap<String, Process>;

/// Watches over the writes to a cluster from its creation on.
pub(super) struct Durability {
    /// It has the addresses of all members.
    target: Target,
    /// The runs of the nodes that have seen all these writes, or have fetched them.
    known: Processes,
    write_quorum: usize,
}

impl Durability {
    pub(super) fn watch(target: &Target) -> Result<Self, Failure> {
        let mut watch = Self { target: target.with_members()?, known: Processes::new(), write_quorum: 1 };
        watch.look()?;
        Ok(watch)
    }

    /// The cluster with the addresses of all its members.
    pub(super) fn target(&self) -> &Target {
        &self.target
    }

    /// Asks the nodes once. After [`Writes::MayBeLost`], only later writes are watched.
    pub(super) fn look(&mut self) -> Result<Writes, Failure> {
        let mut present = Processes::new();
        for NodeInfo { report, .. } in NodeInfo::of_all(&self.target)? {
            self.write_quorum = report.write_quorum.into();
            let has_caught_up = report.own_state() == NodeState::Alive;
            present.insert(report.id, Process { incarnation: report.incarnation, has_caught_up });
        }
        Ok(compare(&mut self.known, present, self.write_quorum))
    }

    /// As [`Self::look`], and waits until enough nodes answer.
    pub(super) fn may_have_lost_writes(&mut self) -> Result<bool, Failure> {
        let mut backoff = Backoff::new(self.target.retry_period);
        loop {
            match self.look()? {
                Writes::Kept => return Ok(false),
                Writes::MayBeLost => return Ok(true),
                Writes::Unknown => backoff.pause("too few nodes answer to tell whether they have kept the writes")?,
            }
        }
    }

    /// Makes each further step give up after one attempt. It is for a command that has failed, and has waited long enough.
    pub(super) fn stop_waiting(&mut self) {
        self.target.retry_period = Duration::ZERO;
    }

    /// Returns when the nodes have all their keys on their disks. The result is false if they may have lost writes before that.
    pub(super) fn sync(&mut self) -> Result<bool, Failure> {
        let advice = |failure| with_advice(failure, "The keys are written, but may not be on the disks.");
        let nodes = self.save_snapshots().map_err(advice)?;
        let without_log = nodes.iter().filter(|node| !node.has_log()).count();
        if nodes.is_empty() {
            // The user may not call INFO, so it is unknown whether there are logs to wait for.
            if !matches!(self.sync_logs(1)?, Some(1..)) {
                Warnings::last("it is unknown whether the keys are on the disks; for that, the user needs +info");
            }
        } else if without_log < nodes.len() {
            self.wait_for_logs(self.write_quorum.saturating_sub(without_log)).map_err(advice)?;
        }
        Ok(!self.may_have_lost_writes()?)
    }

    fn wait_for_logs(&self, needed: usize) -> Result<(), Failure> {
        let mut backoff = Backoff::new(self.target.retry_period);
        while let Some(synced) = self.sync_logs(needed)? {
            if synced >= needed {
                return Ok(());
            }
            backoff.pause("too few nodes have synchronised their logs")?;
        }
        Warnings::last("the last keys may not be on the disks yet; to wait for that, the user needs +waitaof");
        Ok(())
    }

    /// Has all nodes sync their logs, and waits for `needed` replicas of each slot. Returns how many have; `None` if the user may not ask, or the server is no node.
    fn sync_logs(&self, needed: usize) -> Result<Option<usize>, Failure> {
        let (mut cluster, others) = (self.target.connect()?, needed.saturating_sub(1).to_string());
        let reply = cluster.call(0, &[b"WAITAOF", b"0", others.as_bytes(), SYNC_MS])?;
        match &reply {
            Reply::Array(counts) if let [Reply::Integer(local), Reply::Integer(others)] = counts[..] => {
                Ok(Some(usize::try_from(local.saturating_add(others)).unwrap_or(0)))
            }
            _ if matches!(reply.error_code(), Some("NOPERM" | "ERR")) => Ok(None),
            _ => Err(cluster.unexpected("WAITAOF", &reply)),
        }
    }

    /// Has the nodes write a snapshot that keep their data only so. Returns all nodes that answer.
    pub(super) fn save_snapshots(&self) -> Result<Vec<NodeInfo>, Failure> {
        let mut backoff = Backoff::new(self.target.retry_period);
        loop {
            let nodes = NodeInfo::of_all(&self.target)?;
            let errors = self.save_once(&nodes)?;
            // Each slot keeps a write quorum without so many nodes.
            let spare =
                nodes.first().map_or(0, |it| it.report.replication_factor.saturating_sub(it.report.write_quorum));
            if errors.len() <= spare.into() {
                errors.iter().for_each(Warnings::last);
                return Ok(nodes);
            }
            backoff.pause(&errors.join("; "))?;
        }
    }

    /// Returns what has gone wrong at each node that has failed to save.
    fn save_once(&self, nodes: &[NodeInfo]) -> Result<Vec<String>, Failure> {
        let due: Vec<String> = nodes.iter().filter(|node| needs_snapshot(node)).map(|it| it.address.clone()).collect();
        if due.is_empty() {
            return Ok(Vec::new());
        }
        progress::note("Waiting for the snapshots of the nodes that have no log");
        let (mut errors, mut unsaved) = (Vec::new(), out_of_reach(nodes));
        for (address, reply) in ask_each(&self.target, &due, &[b"SAVE"], SAVE_TIME_MAX)? {
            match reply {
                Ok(Reply::Simple(_)) => {}
                Ok(reply) => errors.push(format!("{address} has written no snapshot: {}", reply.problem())),
                Err(error) if error.kind() == ErrorKind::PermissionDenied => _ = unsaved.insert(address),
                Err(reason) => errors.push(format!("{address} has written no snapshot: {reason}")),
            }
        }
        if !unsaved.is_empty() {
            Warnings::last(format!(
                "the keys may not be on the disks of {} before their next snapshots; for that, the user needs +save, and has to reach each node",
                Vec::from_iter(unsaved).join(", ")
            ));
        }
        Ok(errors)
    }
}

/// Compares the `present` runs of the nodes with the `known` ones, and brings those up to date.
fn compare(known: &mut Processes, present: Processes, write_quorum: usize) -> Writes {
    let has_restarted =
        |(id, before): &(&String, &Process)| present.get(*id).is_some_and(|now| now.incarnation != before.incarnation);
    let restarted = known.iter().filter(has_restarted).count();
    let absent = known.keys().filter(|id| !present.contains_key(*id)).count();
    if restarted >= write_quorum {
        *known = present;
        return Writes::MayBeLost;
    }
    // A node that has caught up beside the others has lost nothing, so nodes may restart one after the other.
    for (id, process) in present {
        if process.has_caught_up || !known.contains_key(&id) {
            known.insert(id, process);
        }
    }
    if restarted + absent < write_quorum { Writes::Kept } else { Writes::Unknown }
}

fn needs_snapshot(node: &NodeInfo) -> bool {
    node.takes_snapshots() && !node.has_log() && node.field("rdb_changes_since_last_save") != Some(0_u64)
}

/// The addresses of the members that are up, and do not answer this client.
fn out_of_reach(nodes: &[NodeInfo]) -> BTreeSet<String> {
    let peers = nodes.iter().flat_map(|node| node.report.peers.iter());
    let is_silent = |id: &String| nodes.iter().all(|node| node.report.id != *id);
    peers
        .filter(|(id, peer)| peer.state == NodeState::Alive && is_silent(id))
        .map(|(_, it)| it.address.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a node: `-` does not answer, `1` and `2` are its runs, and `s` is its second run while it catches up.
    fn processes(letters: &str) -> Processes {
        let process =
            |letter| Process { incarnation: Some(if letter == '1' { 1 } else { 2 }), has_caught_up: letter != 's' };
        let present = letters.char_indices().filter(|&(_, letter)| letter != '-');
        present.map(|(id, letter)| (id.to_string(), process(letter))).collect()
    }

    #[test]
    fn writes_may_be_lost_only_if_a_write_quorum_restarts_together() {
        use Writes::{Kept, MayBeLost, Unknown};
        for looks in [
            &[("-11", Kept), ("s11", Kept), ("2-1", Unknown), ("221", Kept), ("222", Kept)][..],
            &[("---", Unknown), ("s--", Unknown), ("ss-", MayBeLost), ("222", Kept)],
            &[("221", MayBeLost), ("221", Kept)],
        ] {
            let mut known = processes("111");
            for &(letters, writes) in looks {
                assert_eq!(compare(&mut known, processes(letters), 2), writes, "{letters} in {looks:?}");
            }
        }
    }
}

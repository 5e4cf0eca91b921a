//! The *inquiry*: finds out what has become of a write that other updates have kept from its quorum, and that cannot be
//! reverted because it was read.
//!
//! Such a write takes effect if a read copies it to enough replicas, or if an update *adopts* it: finds it on too few, and
//! makes it the base of its own write. Every proposer notes that (`replica/update/adoptions.rs`), so while all nodes answer, the
//! outcome is nearly always known:
//!
//! * It has taken effect if an update that adopted it has succeeded, or if W replicas have it and no update has adopted it.
//! * It is *abandoned* if no update has or is about to, all nodes have agreed to adopt it no more, and after that so many
//!   replicas refuse it for good that it cannot reach a quorum. Then it may be written again.
//!
//! The copies that a failed update has made prove nothing: they may lie below the ballot of a third one.

use bytes::Bytes;

use super::deferral::wait_before_asking;
use super::write::Finding;
use crate::coordinator::ConsistentHashingKvStore;
use crate::mutation::{Mutation, is_on};
use crate::peer::{PeerReply, Question};
use crate::ring::{NodeNumber, Slot};
use crate::time::UnixMs;
use crate::version::Version;

/// The write that an inquiry is about.
pub(in crate::coordinator) struct Inquiry {
    pub(in crate::coordinator) slot: Slot,
    pub(in crate::coordinator) key: Bytes,
    pub(in crate::coordinator) version: Version,
    /// A time before it was first sent.
    pub(in crate::coordinator) began: UnixMs,
    /// How many replicas have to have it, or else to refuse it.
    pub(in crate::coordinator) acks_needed: u16,
    pub(in crate::coordinator) refusals_needed: u16,
}

/// What the replicas together have decided about a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Kept,
    Refused,
    /// One that has it waits for a transaction.
    Deferred,
    Unknown,
}

/// What all nodes together say about the updates that have adopted a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Adopted {
    Yes,
    UnderWay,
    No,
    Unknown,
}

impl Adopted {
    /// By the replies of all nodes, about a write that is `age_ms` old when they have arrived.
    fn of(replies: &[Option<PeerReply>], age_ms: u64) -> Self {
        let denies =
            |reply: &Option<PeerReply>| matches!(reply, Some(PeerReply::Integer(known_ms)) if *known_ms > age_ms);
        if replies.contains(&Some(PeerReply::Ok)) {
            Self::Yes
        } else if replies.iter().any(|reply| matches!(reply, Some(PeerReply::Unstable(_)))) {
            Self::UnderWay
        } else if replies.iter().all(denies) {
            Self::No
        } else {
            Self::Unknown
        }
    }
}

impl ConsistentHashingKvStore {
    /// Carries out an inquiry. It gives up when the write is two `request_timeout`s old.
    pub(in crate::coordinator) async fn inquire(&self, inquiry: Inquiry) -> Finding {
        let (replica, mut asked) = (&self.replica, 0);
        let nodes: Vec<NodeNumber> = replica.topology.numbers().collect();
        let age_ms = || replica.wall.now().0.abs_diff(inquiry.began.0);
        let is_in_time = || age_ms() < 2 * replica.config.request_timeout_ms;
        while is_in_time() && nodes.iter().all(|&node| self.incarnation_of(node).is_some()) {
            let verdict = self.ask_replicas(&inquiry).await;
            let is_refused = verdict == Verdict::Refused;
            let question = if is_refused { Question::Abandon } else { Question::Adopted };
            let replies = self.ask_all(&nodes, question, &inquiry).await;
            tracing::debug!(version = %inquiry.version, ?verdict, ?replies, "asked whether a write was adopted");
            match Adopted::of(&replies, age_ms()) {
                Adopted::Yes | Adopted::UnderWay if is_on(Mutation::AdoptedWriteIsRepeated) => {
                    return Finding::Abandoned;
                }
                Adopted::Yes => return Finding::TookEffect,
                Adopted::No if verdict == Verdict::Kept => return Finding::TookEffect,
                Adopted::No if verdict == Verdict::Deferred => {}
                Adopted::UnderWay => {}
                // An update that has failed meanwhile may have left copies of it.
                Adopted::No if is_refused && self.ask_replicas(&inquiry).await == verdict && is_in_time() => {
                    return Finding::Abandoned;
                }
                Adopted::No | Adopted::Unknown => break,
            }
            wait_before_asking(asked, replica.config.request_timeout()).await;
            asked += 1;
        }
        Finding::Unknown
    }

    /// Has each replica keep or refuse the write for good.
    async fn ask_replicas(&self, inquiry: &Inquiry) -> Verdict {
        let replies = self.ask_all(&self.replicas_of([inquiry.slot]), Question::Decide, inquiry).await;
        let reach =
            |needed: u16, reply| replies.iter().flatten().filter(|&given| *given == reply).count() >= needed.into();
        if reach(inquiry.refusals_needed, PeerReply::Aborted) {
            Verdict::Refused
        } else if reach(inquiry.acks_needed, PeerReply::Ok) {
            Verdict::Kept
        } else if reach(1, PeerReply::Unstable(inquiry.version)) {
            Verdict::Deferred
        } else {
            Verdict::Unknown
        }
    }

    async fn ask_all(&self, nodes: &[NodeNumber], question: Question, inquiry: &Inquiry) -> Vec<Option<PeerReply>> {
        let asked: Vec<_> = nodes.iter().map(|&node| self.ask(node, question, &inquiry.key, inquiry.version)).collect();
        let mut replies = Vec::with_capacity(asked.len());
        for reply in asked {
            replies.push(reply.await.map(|(reply, _)| reply));
        }
        replies
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_known_not_to_be_adopted_only_if_all_nodes_remember_its_whole_life() {
        let with = |reply| Adopted::of(&[Some(PeerReply::Integer(900)), reply], 20);
        assert_eq!(with(Some(PeerReply::Integer(21))), Adopted::No);
        assert_eq!(with(Some(PeerReply::Integer(20))), Adopted::Unknown, "it has started, or forgotten, since");
        assert_eq!(with(Some(PeerReply::NotReverted)), Adopted::Unknown);
        assert_eq!(with(None), Adopted::Unknown);
        assert_eq!(with(Some(PeerReply::Unstable(Version::default()))), Adopted::UnderWay);
        assert_eq!(Adopted::of(&[None, Some(PeerReply::Ok)], 20), Adopted::Yes);
    }
}

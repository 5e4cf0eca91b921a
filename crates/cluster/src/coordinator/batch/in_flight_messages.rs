//! Messages in flight: the next response, and which operations its replies belong to.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use ringkv_base::ring::NodeNumber;
use ringkv_peer::{Exchange, LinkFault, PeerReply, PeerResponse, ReadResult, ReadResults};
use smallvec::SmallVec;

use super::message_builder::{ReplyTarget, RequestKind, SharedRequests};

/// A message whose response is awaited.
pub(in crate::coordinator) struct InFlightMessage {
    pub(in crate::coordinator) to: NodeNumber,
    pub(in crate::coordinator) reply_map: ReplyMap,
    pub(in crate::coordinator) exchange: Exchange,
}

/// Which operations the replies to a message belong to.
#[derive(Clone, Default)]
pub(in crate::coordinator) struct ReplyMap {
    /// Empty if the message has the first attempt of every operation of its batch, all of them writes.
    pub(super) targets: Vec<ReplyTarget>,
    pub(super) is_of_all_writes: bool,
    /// Whether the operations have stopped waiting for it. Its response then only tells which hints are needed.
    pub(super) is_given_up: bool,
    /// The requests for several operations.
    pub(in crate::coordinator) shared: SharedRequests,
}

impl ReplyMap {
    /// For a message with all writes of its batch, in order.
    pub(super) fn of_all_writes(shared: SharedRequests) -> Self {
        Self { targets: Vec::new(), is_of_all_writes: true, is_given_up: false, shared }
    }

    /// Whether the message has first attempts of writes.
    pub(super) fn is_of_first_attempts(&self) -> bool {
        let is_first = |target: &ReplyTarget| matches!(target.kind, RequestKind::Write { attempt: 1 });
        self.is_of_all_writes || self.targets.iter().any(is_first)
    }

    /// Whether the message has a write.
    pub(in crate::coordinator) fn has_writes(&self) -> bool {
        self.is_of_all_writes || self.targets.iter().any(|target| matches!(target.kind, RequestKind::Write { .. }))
    }

    /// Passes each target its reply, out of the `replies` to the message's requests: `None` for a value that has to be
    /// requested alone, and `fault` where there is none.
    pub(super) fn route_replies(
        &self,
        replies: Vec<PeerReply>,
        fault: Option<&LinkFault>,
        mut take: impl FnMut(ReplyTarget, Option<Result<PeerReply, LinkFault>>),
    ) {
        let unanswered = || Some(Err(fault.cloned().unwrap_or(LinkFault::TimedOut)));
        let (mut replies, mut shared) = (replies.into_iter(), self.shared.iter().copied().peekable());
        let mut position = 0;
        while position < self.targets.len() {
            let count = shared.next_if(|&(first, _)| first == position).map_or(1, |(_, count)| count);
            let targets = self.targets[position..position + count].iter().copied();
            position += count;
            match replies.next() {
                None => targets.for_each(|target| take(target, unanswered())),
                Some(PeerReply::WriteReplies(each) | PeerReply::StepReplies(each)) if each.len() == count => {
                    targets.zip(each).for_each(|(target, reply)| take(target, Some(Ok(reply))));
                }
                Some(PeerReply::ReadResults(ReadResults(each))) if each.len() == count => {
                    targets.zip(each).for_each(|(target, result)| take(target, single_reply(result).map(Ok)));
                }
                Some(reply) => targets.for_each(|target| take(target, Some(Ok(reply.clone())))),
            }
        }
    }
}

/// The reply to a request for this key alone; `None` if the value is so large that this is needed.
pub(super) fn single_reply(result: ReadResult) -> Option<PeerReply> {
    match result {
        ReadResult::Record(record) => Some(PeerReply::Record(record)),
        ReadResult::Missing => Some(PeerReply::Missing),
        ReadResult::Syncing => Some(PeerReply::Syncing),
        ReadResult::Large => None,
    }
}

/// The messages of a batch that are in flight.
pub(super) type InFlightMessages = SmallVec<[InFlightMessage; 2]>;

/// A response: from which peer, for which operations, and the replies.
type NodeResponse = (NodeNumber, ReplyMap, PeerResponse);

/// Waits for the next response.
pub(in crate::coordinator) async fn next_response(in_flight: &mut InFlightMessages) -> NodeResponse {
    assert!(!in_flight.is_empty(), "an undecided operation awaits an answer");
    poll_fn(|context| {
        for position in 0..in_flight.len() {
            if let Poll::Ready(response) = Pin::new(&mut in_flight[position].exchange).poll(context) {
                let InFlightMessage { to, reply_map, .. } = in_flight.swap_remove(position);
                return Poll::Ready((to, reply_map, response));
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::Version;

    use super::*;

    /// A message with five operations, of which the middle three share the second request.
    fn reply_map() -> ReplyMap {
        let target = |operation| ReplyTarget { operation, kind: RequestKind::Write { attempt: 1 } };
        let shared = [(1, 3)].into_iter().collect();
        ReplyMap { targets: (0..5).map(target).collect(), is_of_all_writes: false, is_given_up: false, shared }
    }

    fn routed(replies: Vec<PeerReply>) -> Vec<Option<PeerReply>> {
        let mut routed = Vec::new();
        reply_map().route_replies(replies, Some(&LinkFault::TimedOut), |target, reply| {
            assert_eq!(target.operation, routed.len());
            routed.push(reply.and_then(Result::ok));
        });
        routed
    }

    #[test]
    fn each_operation_gets_its_reply() {
        let stale = PeerReply::Stale(Version::default());
        let each = PeerReply::WriteReplies(vec![PeerReply::Ok, stale.clone(), PeerReply::Aborted]);
        let found = routed(vec![PeerReply::NotReverted, each, PeerReply::Syncing]);
        let expected = [PeerReply::NotReverted, PeerReply::Ok, stale, PeerReply::Aborted, PeerReply::Syncing];
        assert_eq!(found, expected.map(Some));
    }

    #[test]
    fn each_read_gets_its_record_unless_the_value_was_left_out() {
        let each =
            PeerReply::ReadResults(ReadResults(vec![ReadResult::Missing, ReadResult::Large, ReadResult::Syncing]));
        let found = routed(vec![PeerReply::NotReverted, each, PeerReply::Aborted]);
        let expected =
            [PeerReply::NotReverted, PeerReply::Missing, PeerReply::Ok, PeerReply::Syncing, PeerReply::Aborted];
        let mut expected = expected.map(Some);
        expected[2] = None;
        assert_eq!(found, expected);
    }

    #[test]
    fn one_reply_may_answer_several_operations() {
        let found = routed(vec![PeerReply::NotReverted, PeerReply::Ok, PeerReply::Syncing]);
        let expected = [PeerReply::NotReverted, PeerReply::Ok, PeerReply::Ok, PeerReply::Ok, PeerReply::Syncing];
        assert_eq!(found, expected.map(Some));
    }

    #[test]
    fn a_missing_reply_is_a_fault() {
        assert_eq!(routed(vec![]), [None, None, None, None, None]);
        assert_eq!(routed(vec![PeerReply::Ok]), [Some(PeerReply::Ok), None, None, None, None]);
        let found = routed(vec![PeerReply::Ok, PeerReply::Ok]);
        assert_eq!(found.iter().filter(|reply| reply.is_none()).count(), 1);
    }

    #[test]
    fn too_few_replies_to_a_shared_request_acknowledge_none() {
        let few = PeerReply::WriteReplies(vec![PeerReply::Ok]);
        let found = routed(vec![PeerReply::Ok, few.clone(), PeerReply::Ok]);
        assert!(found[1..4].iter().all(|reply| *reply == Some(few.clone())), "{found:?}");
    }
}

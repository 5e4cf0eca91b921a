//! The wait of replies for the disk.
//!
//! The session of a client waits with its replies, unless they show only keys that are synced. That of a peer speaks for many clients, so with `appendfsync always` it holds
//! the replies and serves the next requests. Otherwise a link would carry only one batch for each sync.

use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll};

use ringkv_base::codec::Request;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::util::phases::{Phase, PhaseTimer};
use ringkv_command::catalog::table;
use ringkv_command::{LargeValue, Server};
use ringkv_peer::ReplyHold;
use smallvec::SmallVec;
use tokio::time::Instant;

/// A session serves nothing more while it holds so many bytes. The disk's backlog does not bound them, since reads add nothing to it.
pub(super) const HELD_BYTES_MAX: usize = 8 << 20;
/// About the memory that a hold takes beside its replies.
const HOLD_BYTES: usize = 256;

/// Whether a request only reads keys that it names, and the latest changes of these are synced.
pub(super) fn reads_only_synced_keys(server: &Server, request: &Request<'_>) -> bool {
    let Ok(spec) = table::resolve(request.args()) else { return false };
    let args: SmallVec<[&[u8]; 8]> = request.args().collect();
    spec.reads_only_named_keys()
        && spec.key_positions(&args).into_iter().all(|position| server.node.persistence.is_key_synced(args[position]))
}

/// Waits until replies may be sent, because the changes before them are in the log.
pub(super) async fn await_disk(hold: ReplyHold, phases: &mut PhaseTimer) -> io::Result<()> {
    let before = phases.advance(Instant::now());
    phases.end_group_wait(before);
    let is_logged = hold.await;
    phases.spent_until(Phase::Disk, Instant::now());
    if is_logged { Ok(()) } else { Err(disk_failure()) }
}

pub(super) fn disk_failure() -> io::Error {
    io::Error::other("the disk has failed before the replies were durable")
}

/// Encoded replies, and the large values that belong between their bytes.
#[derive(Default)]
pub(super) struct Replies {
    pub(super) out: Vec<u8>,
    pub(super) large: Vec<LargeValue>,
    bytes: usize,
}

impl Replies {
    /// Returns how many bytes they have.
    fn append(&mut self, out: &[u8], large: Vec<LargeValue>) -> usize {
        let bytes = out.len() + large.iter().flat_map(LargeValue::parts).map(<[u8]>::len).sum::<usize>();
        self.large.extend(large.into_iter().map(|large| LargeValue { at: self.out.len() + large.at, ..large }));
        self.out.extend_from_slice(out);
        self.bytes += bytes;
        bytes
    }
}

/// The replies that wait for the disk while their session goes on, in order.
#[derive(Default)]
pub(super) struct HeldReplies {
    queue: VecDeque<(ReplyHold, Replies)>,
    bytes: usize,
}

impl HeldReplies {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Makes all further replies wait for `hold`, too.
    pub(super) fn add_hold(&mut self, hold: ReplyHold) {
        if !is_on(Mutation::HeldReplyIsSent) {
            self.queue.push_back((hold, Replies::default()));
            self.bytes += HOLD_BYTES;
        }
    }

    /// The memory that they take, which is zero only if none is held.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn append(&mut self, out: &[u8], large: Vec<LargeValue>) {
        let (_, last) = self.queue.back_mut().expect("replies are held only behind a hold");
        self.bytes += last.append(out, large);
    }

    /// Takes all replies before the first that still has to wait.
    pub(super) fn poll_release(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Replies>> {
        let mut released = None::<Replies>;
        while let Some((hold, _)) = self.queue.front_mut()
            && let Poll::Ready(is_logged) = hold.as_mut().poll(context)
            && let Some((_, replies)) = self.queue.pop_front()
        {
            if !is_logged {
                *self = Self::default();
                return Poll::Ready(Err(disk_failure()));
            }
            self.bytes -= HOLD_BYTES + replies.bytes;
            match &mut released {
                Some(released) => _ = released.append(&replies.out, replies.large),
                None => released = Some(replies),
            }
        }
        released.map_or(Poll::Pending, |replies| Poll::Ready(Ok(replies)))
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::sync::oneshot;

    use super::*;

    /// Holds these replies, and returns the senders that say whether each is logged.
    fn hold_all<const N: usize>(held: &mut HeldReplies, replies: [&str; N]) -> [oneshot::Sender<bool>; N] {
        replies.map(|reply| {
            let (sender, is_logged) = oneshot::channel();
            held.add_hold(Box::pin(async { is_logged.await.unwrap() }));
            held.append(reply.as_bytes(), Vec::new());
            sender
        })
    }

    fn release(held: &mut HeldReplies) -> Poll<Option<Vec<u8>>> {
        held.poll_release(&mut Context::from_waker(Waker::noop())).map(|replies| Some(replies.ok()?.out))
    }

    #[test]
    fn replies_leave_in_order_and_together() {
        let mut held = HeldReplies::default();
        let [first, second, third] = hold_all(&mut held, ["a", "b", "c"]);
        held.append(b"d", Vec::new());
        second.send(true).unwrap();
        assert_eq!(release(&mut held), Poll::Pending);
        first.send(true).unwrap();
        assert_eq!(release(&mut held), Poll::Ready(Some(b"ab".to_vec())));
        assert_eq!(held.bytes, HOLD_BYTES + 2);
        third.send(true).unwrap();
        assert_eq!(release(&mut held), Poll::Ready(Some(b"cd".to_vec())));
        assert!(held.is_empty() && held.bytes == 0);
    }

    #[test]
    fn no_reply_follows_one_whose_changes_are_lost() {
        let mut held = HeldReplies::default();
        let [first, second] = hold_all(&mut held, ["a", "b"]);
        first.send(false).unwrap();
        second.send(true).unwrap();
        assert_eq!(release(&mut held), Poll::Ready(None));
        assert!(held.is_empty());
    }
}

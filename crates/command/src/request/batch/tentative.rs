//! The commands of a batch from its first blocking one on. They are *tentative*: if a blocking command has to wait, it is
//! taken back with all behind it, and the session dispatches them again. `blocking/pipelined.rs` says which commands these may be.

use super::{OPERATIONS_MAX, REPLY_BYTES_MAX, RequestBatch};
use crate::admin::metrics::CountedCommands;

/// By this factor a batch may have fewer tentative updates after one that was taken back, and more after one that was not.
/// So a pipeline in which each command waits is not dispatched again and again.
const WINDOW_FACTOR: usize = 8;
const WINDOW_MIN: usize = 2;

/// What a connection keeps once it has sent a blocking command in a pipeline.
#[derive(Debug)]
pub(super) struct Tentative {
    /// One for each blocking command of the batch.
    checkpoints: Vec<Checkpoint>,
    /// How many tentative updates a batch may have.
    window: usize,
    /// The part of its room that the batch leaves to other clients.
    unused_room: usize,
    /// The number of its commands, which are counted when it is known how many stand.
    served: usize,
    /// Whether the next blocking command was taken back, and so is served on its own.
    was_taken_back: bool,
}

/// What a batch has had before a blocking command.
#[derive(Debug)]
struct Checkpoint {
    /// The position of the request, and the number of commands before it.
    position: usize,
    served: usize,
    updates: usize,
    replies: usize,
    reply_bytes: usize,
    counted: CountedCommands,
}

/// What has become of the tentative commands of a batch.
pub(crate) struct TentativeEnd {
    /// How many commands of the batch stand.
    pub(crate) served: usize,
    /// The position of the first request that was taken back.
    pub(crate) taken_back: Option<usize>,
}

impl RequestBatch {
    /// Whether the batch has a blocking command, so that this and all later commands may be taken back.
    #[inline]
    pub fn is_tentative(&self) -> bool {
        self.tentative.as_ref().is_some_and(|tentative| !tentative.checkpoints.is_empty())
    }

    /// Whether the blocking command that is being dispatched was taken back from the batch before.
    pub(crate) fn take_was_taken_back(&mut self) -> bool {
        self.tentative.as_mut().is_some_and(|tentative| std::mem::take(&mut tentative.was_taken_back))
    }

    /// Notes that the next update is that of a blocking command. All later commands have to follow it, as they follow a script.
    pub(crate) fn begin_tentative(&mut self) {
        let tentative = self.tentative.get_or_insert_with(|| {
            let checkpoints = Vec::new();
            Box::new(Tentative {
                checkpoints,
                window: OPERATIONS_MAX,
                unused_room: 0,
                served: 0,
                was_taken_back: false,
            })
        });
        if tentative.checkpoints.is_empty() {
            tentative.unused_room = std::mem::replace(&mut self.room.unused, OPERATIONS_MAX);
        }
        self.work.has_open_update = true;
        tentative.checkpoints.push(Checkpoint {
            position: 0,
            served: 0,
            updates: self.work.updates.len(),
            replies: self.replies.len(),
            reply_bytes: self.out.len(),
            counted: self.timer.counted_before_last(),
        });
    }

    /// Notes where the request of that command is, and how many the batch has served before it.
    pub fn place_tentative(&mut self, position: usize, served: usize) {
        if let Some(last) = self.tentative.as_mut().and_then(|tentative| tentative.checkpoints.last_mut()) {
            (last.position, last.served) = (position, served);
        }
    }

    /// Lets no further tentative command join.
    pub(crate) fn close_tentative(&mut self) {
        self.tentative.iter_mut().for_each(|tentative| tentative.unused_room = OPERATIONS_MAX);
    }

    /// Whether it has tentative commands, and room for one more.
    pub(crate) fn has_room_for_tentative(&self) -> bool {
        self.tentative.as_ref().is_some_and(|tentative| {
            tentative
                .checkpoints
                .first()
                .is_some_and(|first| self.work.updates.len() - first.updates < tentative.window)
                && self.room() > tentative.unused_room
                && self.out.len() < REPLY_BYTES_MAX
        })
    }

    /// Notes how many commands were dispatched.
    pub fn count_tentative(&mut self, served: usize) {
        self.tentative.iter_mut().for_each(|tentative| tentative.served = served);
    }

    /// Keeps the commands of the first so many updates, which were carried out, and takes back the others.
    pub(crate) fn end_tentative(&mut self, done: usize) -> TentativeEnd {
        let tentative = self.tentative.as_mut().expect("the batch has had a blocking command");
        let checkpoints = std::mem::take(&mut tentative.checkpoints);
        let first = checkpoints[0].updates;
        let Some(stop) = checkpoints.into_iter().find(|checkpoint| checkpoint.updates == done) else {
            tentative.window = OPERATIONS_MAX.min(tentative.window * WINDOW_FACTOR);
            return TentativeEnd { served: tentative.served, taken_back: None };
        };
        tentative.window = (tentative.window / WINDOW_FACTOR).max(2 * (done - first)).clamp(WINDOW_MIN, OPERATIONS_MAX);
        tentative.was_taken_back = true;
        self.truncate(stop.reply_bytes);
        self.quorum_error.0.take_if(|at| *at >= stop.reply_bytes);
        self.replies.truncate(stop.replies);
        self.messages.queued.retain(|message| message.position <= done);
        self.timer.keep_only(stop.counted);
        self.unfinished.qualified = None;
        TentativeEnd { served: stop.served, taken_back: Some(stop.position) }
    }
}

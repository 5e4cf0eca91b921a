//! What is left to do for a batch once its commands have been dispatched.

use bytes::Bytes;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Quorum;
use ringkv_cluster::coordinator::{Operation, Operations, Update};
use smallvec::SmallVec;

use super::strict_commands::StrictCommands;
use super::{PendingReply, ReplyKind, RequestBatch};
use crate::admin::client::state::SessionState;
use crate::server::Server;

/// The reads, plain writes and updates that the commands of a batch have queued.
#[derive(Debug, Default)]
pub(crate) struct Work {
    /// The reads and plain writes, which go side by side.
    pub(crate) operations: Operations,
    /// The slots of the reads among the operations.
    pub(super) read_slots: Vec<Slot>,
    /// The slots of the writes among the operations.
    pub(super) write_slots: Vec<Slot>,
    /// The queries whose keys are among the reads. Those of a strict connection are added after the check.
    pub(super) queries: Vec<Update>,
    /// The commands of the reads, if the connection is strict.
    pub(crate) strict: StrictCommands,
    /// The updates, in the order in which the client has sent them.
    pub(super) updates: Vec<Update>,
    /// The slots of the keys that the updates name.
    pub(super) updated_slots: SmallVec<[Slot; 4]>,
    /// Whether an update may use any key.
    pub(super) has_open_update: bool,
}

/// How the work of a batch is carried out. The session runs it, and has the batch put the replies together.
pub enum Plan {
    /// The batch is one read that has to see every acknowledged write.
    StrictRead(Operation, Quorum),
    /// The batch is one plain write, or one read with R = 1.
    Operation(Operation, Quorum),
    /// The batch is a command of very many keys on a single node, which runs on another thread.
    LongCommand,
    /// The batch is anything else: an update, or a pipeline.
    Stages(Stages),
}

impl Plan {
    /// The key, if the batch is one plain write.
    #[inline]
    #[must_use]
    pub fn written_key(&self) -> Option<&Bytes> {
        match self {
            Self::Operation(operation, _) if !operation.is_read() => Some(&operation.key),
            _ => None,
        }
    }
}

/// Reads or plain writes, and then updates. `request/stages.rs` runs them.
pub struct Stages {
    /// The first stage, whose operations go side by side.
    pub(crate) operations: Operations,
    /// The quorum of these operations.
    pub(crate) quorum: Quorum,
    /// The second stage, in the order in which the client has sent it.
    pub(crate) updates: Vec<Update>,
    /// The slots of the keys that the updates name.
    pub(crate) updated_slots: SmallVec<[Slot; 4]>,
    /// Whether an update may also change keys that it does not name.
    pub(crate) has_open_update: bool,
}

impl RequestBatch {
    /// Takes the work out of a batch that [has any](Self::has_pending).
    #[inline]
    pub fn take_plan(&mut self, server: &Server, state: &SessionState, now: UnixMs) -> Plan {
        // Such a command begins only in a batch that waits for nothing else, and ends that batch.
        if self.unfinished.long_command.is_due() {
            return Plan::LongCommand;
        }
        let quorum = self.quorum(state.quorum, server.coordinator.quorum(), now);
        match self.take_single() {
            Some(read) if self.conditions.reads_strictly && read.is_read() => Plan::StrictRead(read, quorum),
            Some(operation) => Plan::Operation(operation, quorum),
            None => Plan::Stages(self.take_stages(quorum)),
        }
    }

    /// Takes the operation of a batch that consists of one operation and its reply, as those of a client without
    /// pipelining do. A query counts only if it has a draft.
    pub(super) fn take_single(&mut self) -> Option<Operation> {
        let is_alone = |reply: &PendingReply| {
            self.out.len() == reply.draft_bytes && (reply.kind != ReplyKind::Query || reply.draft_bytes > 0)
        };
        let is_single = self.work.operations.len() == 1
            && matches!(&self.replies[..], [only] if is_alone(only))
            && self.work.updates.is_empty()
            && self.large.is_empty();
        if !is_single {
            return None;
        }
        self.forget_operations();
        self.work.operations.pop()
    }

    /// Takes all operations and updates. The next batch gets as much room for them as this one has used.
    pub(crate) fn take_stages(&mut self, quorum: Quorum) -> Stages {
        self.forget_operations();
        let no_operations = Operations::with_capacity(self.work.operations.len());
        let no_updates = Vec::with_capacity(self.work.updates.len());
        Stages {
            operations: std::mem::replace(&mut self.work.operations, no_operations),
            quorum,
            updates: std::mem::replace(&mut self.work.updates, no_updates),
            updated_slots: std::mem::take(&mut self.work.updated_slots),
            has_open_update: std::mem::take(&mut self.work.has_open_update),
        }
    }

    /// Lets later commands no longer wait for the operations, except for a WAIT.
    #[inline]
    fn forget_operations(&mut self) {
        self.work.read_slots.clear();
        self.work.write_slots.drain(..).for_each(|slot| self.written_slots.insert(slot));
    }
}

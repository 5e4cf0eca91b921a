//! State machine for a RENAME or COPY between keys that no single update can change together.

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::time::UnixMs;
use ringkv_cluster::coordinator::Update;

use crate::data::key::updates::moves::MovedValue;
use crate::errors::CommandError;

use super::steps::{
    DeleteResult, Overwrite, Resolution, WriteResult, delete_source, finish_destination, parse_delete_result,
    parse_finished, parse_source, parse_write_result, read_source, write_destination,
};

/// How often a move is tried while its source keeps changing.
const ATTEMPTS_MAX: u8 = 8;

/// Earliest temporary expiry of a value that never expires: the year 10000.
const TEMP_EXPIRY_MIN: u64 = 253_402_300_800_000;
/// Size of the range from which such a temporary expiry is chosen.
const TEMP_EXPIRY_RANGE: u64 = 1 << 48;
/// How much later than the true expiry, if there is one, a temporary one may be.
const TEMP_EXPIRY_DELAY_MS: u64 = 1 << 12;

/// A key to rename or copy, and its destination.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Move {
    pub(super) kind: MoveKind,
    pub(super) source: Bytes,
    pub(super) destination: Bytes,
}

/// The differences between RENAME, RENAMENX and COPY.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MoveKind {
    Rename,
    RenameNx,
    Copy { replace: bool },
}

/// The caller's next step.
#[derive(Debug)]
pub(super) enum NextStep {
    /// Run this update, and continue with its reply.
    Update(Update),
    /// Nothing more: this is the reply to the command.
    Reply(Bytes),
}

/// A RENAME or COPY in progress.
#[derive(Debug)]
pub(super) struct MoveSequence {
    task: Move,
    /// Unique; temporary expiries are derived from it.
    id: u64,
    stage: Stage,
    written: Option<WrittenValue>,
    attempts: u8,
}

/// The value that a move has last written to its destination.
#[derive(Clone, Copy, Debug)]
struct WrittenValue {
    temp_expiry: UnixMs,
    /// The true expiry.
    expires_at: Option<UnixMs>,
    /// Whether another move of the same key may have written the same value and rely on it.
    is_shared: bool,
}

/// The step whose reply is awaited.
#[derive(Debug)]
enum Stage {
    /// Reads the source.
    ReadingSource,
    /// Writes this value to the destination, with this temporary expiry if it is a RENAME.
    WritingDestination(MovedValue, Option<UnixMs>),
    /// Deletes the source if it still holds the value.
    DeletingSource(WrittenValue),
    /// Sets the true expiry, or deletes the destination. Then this is the reply.
    Finishing(Bytes),
}

impl MoveSequence {
    /// A new move, and its first step. `id` must be unique.
    pub(super) fn begin(task: Move, id: u64) -> (Self, Update) {
        let first = read_source(task.source.clone());
        (Self { task, id, stage: Stage::ReadingSource, written: None, attempts: 1 }, first)
    }

    /// Continues with the reply to the last step.
    pub(super) fn next(&mut self, reply: Bytes) -> NextStep {
        let next = match std::mem::replace(&mut self.stage, Stage::ReadingSource) {
            Stage::ReadingSource => parse_source(reply).map(|source| self.on_source_read(source)),
            Stage::WritingDestination(content, temp_expiry) => {
                parse_write_result(reply).map(|result| self.on_destination_written(content, temp_expiry, result))
            }
            Stage::DeletingSource(written) => {
                parse_delete_result(reply).map(|result| self.on_source_deleted(written, result))
            }
            Stage::Finishing(final_reply) => parse_finished(reply).map(|_| NextStep::Reply(final_reply)),
        };
        next.unwrap_or_else(NextStep::Reply)
    }

    /// Continues with the source's value.
    fn on_source_read(&mut self, source: Option<MovedValue>) -> NextStep {
        let Some(content) = source else {
            return match (self.task.kind, self.written) {
                (MoveKind::Copy { .. }, _) => NextStep::Reply(self.final_reply(false)),
                (_, None) => NextStep::Reply(reply::encoded_error(&CommandError::NoSuchKey)),
                (_, Some(written)) => self.abort(written, &CommandError::NoSuchKey),
            };
        };
        let (temp_expiry, overwrite) = match self.task.kind {
            MoveKind::Copy { replace: true } => (None, Overwrite::Always),
            MoveKind::Copy { replace: false } => (None, Overwrite::Never),
            MoveKind::Rename => (Some(self.temp_expiry_for(&content)), Overwrite::Always),
            MoveKind::RenameNx => (Some(self.temp_expiry_for(&content)), Overwrite::Never),
        };
        let moved = MovedValue { expires_at: temp_expiry.or(content.expires_at), ..content.clone() };
        let before = self.written.map(|placed| placed.temp_expiry);
        self.stage = Stage::WritingDestination(content, temp_expiry);
        NextStep::Update(write_destination(self.task.destination.clone(), moved, before, overwrite))
    }

    /// Continues after writing `content` to the destination, if that was possible.
    fn on_destination_written(
        &mut self,
        content: MovedValue,
        temp_expiry: Option<UnixMs>,
        result: WriteResult,
    ) -> NextStep {
        let Some(temp_expiry) = temp_expiry.filter(|_| result != WriteResult::Occupied) else {
            return NextStep::Reply(self.final_reply(result != WriteResult::Occupied));
        };
        let written =
            WrittenValue { temp_expiry, expires_at: content.expires_at, is_shared: result == WriteResult::SameValue };
        self.written = Some(written);
        self.stage = Stage::DeletingSource(written);
        NextStep::Update(delete_source(self.task.source.clone(), content))
    }

    /// Continues after trying to delete the source.
    fn on_source_deleted(&mut self, written: WrittenValue, result: DeleteResult) -> NextStep {
        match result {
            DeleteResult::Deleted => {
                self.finish(written.temp_expiry, Resolution::Keep(written.expires_at), self.final_reply(true))
            }
            DeleteResult::Missing => self.abort(written, &CommandError::NoSuchKey),
            DeleteResult::Changed if self.attempts >= ATTEMPTS_MAX => {
                self.abort(written, &CommandError::SourceKeptChanging)
            }
            DeleteResult::Changed => {
                self.attempts += 1;
                NextStep::Update(read_source(self.task.source.clone()))
            }
        }
    }

    /// Ends with `error`. Deletes what was written to the destination, unless another move may rely on it.
    fn abort(&mut self, written: WrittenValue, error: &CommandError) -> NextStep {
        let resolution = if written.is_shared { Resolution::Keep(written.expires_at) } else { Resolution::Delete };
        self.finish(written.temp_expiry, resolution, reply::encoded_error(error))
    }

    fn finish(&mut self, temp_expiry: UnixMs, resolution: Resolution, reply: Bytes) -> NextStep {
        self.stage = Stage::Finishing(reply);
        NextStep::Update(finish_destination(self.task.destination.clone(), temp_expiry, resolution))
    }

    /// An expiry by which this move recognises its own value. It must not be earlier than the true one.
    fn temp_expiry_for(&self, content: &MovedValue) -> UnixMs {
        UnixMs(match content.expires_at {
            None => TEMP_EXPIRY_MIN + self.id % TEMP_EXPIRY_RANGE,
            Some(at) => at.0.saturating_add(1 + self.id % TEMP_EXPIRY_DELAY_MS).min(i64::MAX.unsigned_abs()),
        })
    }

    /// The final reply; `done` tells whether the value was moved or copied.
    fn final_reply(&self, done: bool) -> Bytes {
        let mut out = Vec::new();
        match self.task.kind {
            MoveKind::Rename => reply::simple(&mut out, "OK"),
            MoveKind::RenameNx | MoveKind::Copy { .. } => reply::integer(&mut out, i64::from(done)),
        }
        out.into()
    }
}

#[cfg(test)]
mod tests;

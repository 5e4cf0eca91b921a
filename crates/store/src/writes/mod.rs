//! Plain writes and copies, and what is kept of a write for as long as it can be reverted.

pub(super) mod abort_markers;
pub(super) mod commit;
pub(super) mod copy;
pub(super) mod pending;
mod revert;
pub(super) mod uncommitted;
mod undo;
mod watermark;
pub(super) mod write;

//! The wait of a batch for the disk.

use std::io;

use tokio::time::Instant;

use crate::peer::ReplyHold;
use crate::util::phases::{Phase, PhaseTimer};

/// Waits until replies may be sent, because the changes before them are in the log.
pub(super) async fn await_disk(hold: ReplyHold, phases: &mut PhaseTimer) -> io::Result<()> {
    let before = phases.advance(Instant::now());
    phases.end_group_wait(before);
    let is_logged = hold.await;
    phases.spent_until(Phase::Disk, Instant::now());
    if is_logged { Ok(()) } else { Err(io::Error::other("the disk has failed before the replies were durable")) }
}

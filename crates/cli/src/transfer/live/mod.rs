//! The live import: loads a server's snapshot as its replica would, and then follows its writes until it is stopped.
//!
//! Forwarding the replication stream is not enough. An INCR that ends as INDETERMINATE can be neither repeated nor left
//! out; a key may expire in the cluster while the command that prolongs it is on its way; the keys of a command may be on
//! different nodes; and newer servers have commands that ringkv lacks. All of these have one remedy: the key is *copied*
//! from the source together with the replication offset of that moment, and its commands up to that offset are dropped.
//! Common commands on one key are *replayed* instead, as long as that provably works, since a value may be large.

mod follower;
mod link;
mod plan;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use super::client::Client;
use super::loader::Loader;
use super::progress::Warnings;
use crate::Failure;
use crate::connection::IO_TIMEOUT;

use follower::Follower;
pub(super) use link::{FullSync, Link};

/// How far a source has been followed.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Position {
    pub(super) offset: u64,
    /// The bytes of the stream that the cluster lacks.
    pub(super) lag: u64,
    pub(super) replayed: u64,
    pub(super) copied: u64,
}

/// Returns when `is_stopping` is set and all that the source had done until then is in the cluster. The result tells
/// whether the source has taken writes since.
pub(super) fn follow(
    mut link: Link,
    source: &mut Client,
    loader: &mut Loader,
    (is_stopping, warnings): (&AtomicBool, &Warnings),
    mut report: impl FnMut(Position),
) -> Result<bool, Failure> {
    let mut follower = Follower::new(source, link.replication_id(), warnings.clone())?;
    let (mut last_offset, mut advanced_at) = (None, Instant::now());
    while last_offset.is_none_or(|last| link.offset() < last) {
        let before = link.offset();
        follower.apply(link.next_batch()?, link.offset(), loader)?;
        link.acknowledge()?;
        // The flag is read first, so that the offset includes every write before the signal.
        let has_signal = is_stopping.load(Ordering::Relaxed);
        let source_offset = follower.source_offset()?;
        last_offset = last_offset.or(has_signal.then_some(source_offset));
        let lag = source_offset.saturating_sub(link.offset());
        report(Position { offset: link.offset(), lag, replayed: follower.replayed, copied: follower.copied });
        if lag == 0 || link.offset() > before {
            advanced_at = Instant::now();
        } else if advanced_at.elapsed() > IO_TIMEOUT {
            link.resume(io::ErrorKind::TimedOut.into())?;
            advanced_at = Instant::now();
        }
    }
    follower.finish(loader)?;
    report(Position { offset: link.offset(), lag: 0, replayed: follower.replayed, copied: follower.copied });
    link.has_more_writes(follower.source_offset()?)
}

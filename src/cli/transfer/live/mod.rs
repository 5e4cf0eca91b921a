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
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use tokio::signal::unix::{SignalKind, signal};

use super::client::Client;
use super::connection::IO_TIMEOUT;
use super::failure;
use super::loader::Loader;
use super::progress::{self, Progress};
use super::summary::keys;
use crate::cli::{FAILURE, Failure, print};

use follower::Follower;
pub(super) use link::Link;

pub(super) fn run(mut link: Link, source: Client, mut loader: Loader) -> Result<(), Failure> {
    let mut follower = Follower::new(source, link.replication_id())?;
    let loaded = load_snapshot(&mut link, &mut loader);
    loaded.and(print(&loader.report()))?;
    follow(&mut link, &mut follower, &mut loader)?;
    print(&format!(
        "Stopped at offset {}, after replaying {} commands and copying {}\n{}",
        link.offset(),
        follower.replayed,
        keys(follower.copied),
        loader.report_omissions()
    ))?;
    if link.has_more_writes(follower.source_offset()?)? {
        return Err(failure("the source still takes writes, and those after the signal were not imported"));
    }
    loader.check_eviction()?;
    print("The cluster has every write of the source\n")
}

fn load_snapshot(link: &mut Link, loader: &mut Loader) -> Result<(), Failure> {
    let mut progress = Progress::new();
    link.read_snapshot(|item| {
        progress.show(|| format!("Loading the snapshot: {}", keys(loader.done())));
        loader.add(item)
    })?;
    loader.flush()
}

/// Returns when a signal has come and all that the source had done until then is in the cluster.
fn follow(link: &mut Link, follower: &mut Follower, loader: &mut Loader) -> Result<(), Failure> {
    let is_stopping = watch_signals().map_err(failure)?;
    progress::note("Following the source. To switch over, stop its writers and press Ctrl-C.");
    let (mut progress, mut last_offset, mut advanced_at) = (Progress::new(), None, Instant::now());
    while last_offset.is_none_or(|last| link.offset() < last) {
        let before = link.offset();
        follower.apply(link.next_batch()?, link.offset(), loader)?;
        link.acknowledge()?;
        // The flag is read first, so that the offset includes every write before the signal.
        let has_signal = is_stopping.load(Ordering::Relaxed);
        let source_offset = follower.source_offset()?;
        last_offset = last_offset.or(has_signal.then_some(source_offset));
        let lag = source_offset.saturating_sub(link.offset());
        progress.show(|| {
            format!("Lag: {lag} bytes; {} commands replayed, {} copied", follower.replayed, keys(follower.copied))
        });
        if lag == 0 || link.offset() > before {
            advanced_at = Instant::now();
        } else if advanced_at.elapsed() > IO_TIMEOUT {
            link.resume(io::ErrorKind::TimedOut.into())?;
            advanced_at = Instant::now();
        }
    }
    follower.finish(loader)
}

/// A flag that the first SIGINT or SIGTERM sets. The second one ends the process.
fn watch_signals() -> io::Result<Arc<AtomicBool>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };
    let flag = Arc::new(AtomicBool::new(false));
    let is_stopping = Arc::clone(&flag);
    thread::Builder::new().spawn(move || {
        let mut next_signal = || {
            runtime.block_on(async {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
            });
        };
        next_signal();
        progress::note("Importing the last writes; press Ctrl-C again to abort.");
        is_stopping.store(true, Ordering::Relaxed);
        next_signal();
        std::process::exit(FAILURE.into());
    })?;
    Ok(flag)
}

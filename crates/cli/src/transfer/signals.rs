//! The signals that end a transfer which follows its source.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, thread};

use tokio::signal::unix::{SignalKind, signal};

use super::progress;
use crate::FAILURE;

/// Makes the first SIGINT or SIGTERM set `is_stopping`. The second one ends the process.
pub(super) fn watch_signals(is_stopping: Arc<AtomicBool>, activity: &'static str) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };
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
        progress::note(format!("{activity} the last writes; press Ctrl-C again to abort."));
        is_stopping.store(true, Ordering::Relaxed);
        next_signal();
        progress::note("Aborted: the copy may lack the last writes, so do not switch over to it.");
        std::process::exit(FAILURE.into());
    })?;
    Ok(())
}

//! The signals that end a transfer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, thread};

use tokio::signal::unix::{SignalKind, signal};

use super::{cleanup, progress};

/// Makes the first SIGINT or SIGTERM set `is_stopping`. The second one ends the process.
pub(super) fn watch_signals(is_stopping: Arc<AtomicBool>, activity: &'static str) -> io::Result<()> {
    exit_after(move |next_signal| {
        next_signal();
        progress::note(format!("{activity} the last writes; press Ctrl-C again to abort."));
        is_stopping.store(true, Ordering::Relaxed);
        next_signal();
        progress::note("Aborted: the copy may lack the last writes, so do not switch over to it.");
    })
}

/// Makes SIGINT and SIGTERM end the process at once, but without leaving temporary files.
pub(super) fn exit_on_signal() -> io::Result<()> {
    exit_after(|next_signal| {
        next_signal();
        progress::note("Stopped by a signal. To continue, repeat the command.");
    })
}

/// Runs `wait` on a thread of its own, with a function that returns at the next signal, and then ends the process.
fn exit_after(wait: impl FnOnce(&mut dyn FnMut()) + Send + 'static) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };
    thread::Builder::new().spawn(move || {
        wait(&mut || {
            runtime.block_on(async {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
            });
        });
        cleanup::exit()
    })?;
    Ok(())
}

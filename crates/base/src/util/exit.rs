//! Ends the process from any thread, without losing the line of the log that says why.

use std::sync::OnceLock;

static FLUSH_LOG: OnceLock<Box<dyn Fn() + Send + Sync>> = OnceLock::new();

/// Says how to wait until the log is written. A process has one log, so only the first call counts.
pub fn flush_log_by(flush: impl Fn() + Send + Sync + 'static) {
    FLUSH_LOG.get_or_init(|| Box::new(flush));
}

/// Exits with 1. For the data, this is the same as a kill.
pub fn exit_with_failure() -> ! {
    if let Some(flush) = FLUSH_LOG.get() {
        flush();
    }
    std::process::exit(1)
}

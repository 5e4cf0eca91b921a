//! The signals that a node handles: two stop it, and those that Redis ignores are ignored.
//!
//! SIGHUP comes when a terminal closes, and from tools that want a daemon to read its configuration again. A node keeps
//! its data in memory, so it must not end by mistake. Every Rust program ignores SIGPIPE, and Redis ignores SIGALRM.
//! SIGXFSZ comes with a write beyond the limit of a file's size, which is an error of the disk like any other.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// SIGTERM and SIGINT.
pub(super) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Installs the handlers.
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Returns when one of them has arrived.
    pub(super) async fn received(mut self) {
        tokio::select! {
            _ = self.terminate.recv() => tracing::info!(signal = "SIGTERM", "stopping"),
            _ = self.interrupt.recv() => tracing::info!(signal = "SIGINT", "stopping"),
        }
    }
}

/// SIGHUP, SIGALRM and SIGXFSZ, which would end a process without handlers for them.
pub(super) struct IgnoredSignals {
    hangup: Signal,
    alarm: Signal,
    _file_size: Signal,
}

impl IgnoredSignals {
    /// Installs the handlers.
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            hangup: signal(SignalKind::hangup())?,
            alarm: signal(SignalKind::alarm())?,
            _file_size: signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))?,
        })
    }

    /// Logs each signal, until it is dropped.
    pub(super) async fn log(mut self) {
        loop {
            let signal = tokio::select! {
                _ = self.hangup.recv() => "SIGHUP",
                _ = self.alarm.recv() => "SIGALRM",
            };
            tracing::info!(signal, "ignored the signal; a node reads its configuration only when it starts");
        }
    }
}

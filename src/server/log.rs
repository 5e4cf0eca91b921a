//! The log: to standard error, filtered by `loglevel` or `RUST_LOG`, in colours on a terminal.
//!
//! Whatever happens to standard error, the node keeps running: lines go to a buffer, and a thread of its own writes
//! them ([`output`]). `tracing-appender` has such a writer, too. But it limits lines and not bytes, does not report how
//! many were lost, drops lines that fail to be written, and prints its own errors by `println!`, which panics if
//! nothing reads that.

mod output;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::panic::{self, PanicHookInfo};

use ringkv_base::config::{LogLevel, is_foreign_log_filter};
use ringkv_base::util::exit::flush_log_by;
use ringkv_command::on_log_level;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt;

use super::ServeError;

use output::Output;

pub(super) use output::FlushAtEnd;

/// Its warning about lost lines is logged, whatever else is filtered out.
const OUTPUT_MODULE: &str = concat!(module_path!(), "::output");
/// If this variable is set to anything, the log has no colours (<https://no-color.org>).
const NO_COLOR: &str = "NO_COLOR";

/// The level of a node that is given none: that of the variable `RUST_LOG`, unless it is meant for other programs.
pub(super) fn level_of_environment() -> Result<LogLevel, ServeError> {
    match std::env::var("RUST_LOG") {
        Ok(filter) if !filter.trim().is_empty() && !is_foreign_log_filter(&filter) => {
            filter.parse().map_err(|reason| ServeError::LogFilter { filter, reason })
        }
        _ => Ok(LogLevel::default()),
    }
}

/// Starts logging at `level`. The result has to be dropped last: it waits until the last lines are written.
pub(super) fn start(level: &LogLevel) -> Result<FlushAtEnd, ServeError> {
    let (filter, handle) = reload::Layer::new(targets(level));
    let stderr = io::stderr();
    let has_colors = stderr.is_terminal() && std::env::var_os(NO_COLOR).is_none_or(|value| value.is_empty());
    // Not through `io::stderr()`: its lock would be held while standard error blocks, and delay others that report an
    // error.
    let output = Output::start(stderr.as_fd().try_clone_to_owned()?, has_colors)?;
    let lines = output.clone();
    let log = tracing_subscriber::fmt::layer().with_writer(move || lines.clone()).with_ansi(has_colors);
    // A program that embeds the server may have set up its own log: that one stays.
    if tracing_subscriber::registry().with(log.log_internal_errors(false)).with(filter).try_init().is_ok() {
        panic::set_hook(Box::new(log_panic));
        let last_lines = output.clone();
        flush_log_by(move || drop(FlushAtEnd(last_lines.clone())));
        on_log_level(Box::new(move |level| handle.reload(targets(level)).expect("the global log is never dropped")));
    }
    Ok(FlushAtEnd(output))
}

fn targets(level: &LogLevel) -> Targets {
    level.targets().with_target(OUTPUT_MODULE, LevelFilter::WARN)
}

/// Replaces Rust's own panic report, which would block if nothing reads it.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let (thread, location) = (thread.name().unwrap_or_default(), panic.location().map(ToString::to_string));
    let message = panic.payload_as_str().unwrap_or_default();
    tracing::error!(thread, location, "panicked, which is a bug: {message}");
    // Only if `RUST_BACKTRACE` asks for it.
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        for line in backtrace.to_string().lines() {
            tracing::error!("{line}");
        }
    }
}

//! How a subcommand ends: what it prints, and its exit code.

use std::error::Error;
use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use ringkv_base::config::ConfigError;

/// The exit code for usage errors, the same as clap's.
pub(super) const USAGE_ERROR: u8 = 2;

/// The exit code for other failures.
pub(super) const FAILURE: u8 = 1;

/// Timeout for writing the help text or the reason of a failure.
pub(super) const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// Writes `text` to standard output. It is no failure if the reader closes the pipe early (`| head`).
pub(super) fn print(text: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(Failure::from_error(&error)),
        _ => Ok(()),
    }
}

/// Writes the last output of the process, which ends even if nothing reads it: a stream may be closed, or a full pipe.
/// The exit code still tells.
pub(super) fn write_final(write: impl FnOnce() -> io::Result<()> + Send + 'static) {
    let (done, is_done) = mpsc::sync_channel(1);
    thread::spawn(move || done.send(write()));
    let _ = is_done.recv_timeout(FINAL_WRITE_TIMEOUT);
}

pub(super) fn warn(warnings: Vec<String>) {
    if !warnings.is_empty() {
        write_final(move || warnings.iter().try_for_each(|warning| writeln!(io::stderr(), "warning: {warning}")));
    }
}

/// An error with which ringkv ends, with an exit code other than 0.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) exit_code: u8,
    pub(super) message: String,
}

impl Failure {
    pub(super) fn usage_error(message: String) -> Self {
        Self { exit_code: USAGE_ERROR, message }
    }

    pub(super) fn from_error(error: &dyn Error) -> Self {
        Self { exit_code: FAILURE, message: format!("ringkv: {error}") }
    }

    pub(super) fn report(self) -> ExitCode {
        let exit_code = ExitCode::from(self.exit_code);
        write_final(move || writeln!(io::stderr().lock(), "{}", self.message));
        exit_code
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::usage_error(error.to_string())
    }
}

/// A failure of the work itself, whose arguments were right.
pub(super) fn failure(reason: impl std::fmt::Display) -> Failure {
    Failure { exit_code: FAILURE, message: format!("ringkv: {reason}") }
}

/// Joins words into a command line, and quotes those that a shell would interpret.
pub(super) fn for_shell<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    shlex::Quoter::new().allow_nul(true).join(words).expect("only a NUL can be refused")
}

/// A table. Its first `text_columns` are aligned left, and the others right.
pub(super) fn aligned(lines: &[impl AsRef<[String]>], text_columns: usize) -> String {
    let mut widths = vec![0; lines.first().map_or(0, |line| line.as_ref().len())];
    for line in lines {
        for (width, cell) in widths.iter_mut().zip(line.as_ref()) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let mut text = String::new();
    for line in lines {
        let cells =
            line.as_ref().iter().zip(&widths).enumerate().map(|(column, (cell, width))| match column < text_columns {
                true => format!("{cell:width$}"),
                false => format!("{cell:>width$}"),
            });
        text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        text.push('\n');
    }
    text
}

//! What a transfer shows on standard error while it runs. A failure to write there does not stop it.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const CLEAR_LINE: &str = "\r\x1b[K";
const TERMINAL_INTERVAL: Duration = Duration::from_millis(100);
const LOG_INTERVAL: Duration = Duration::from_secs(5);
const BAR_WIDTH: u64 = 25;

/// Writes a line that stays.
pub(crate) fn note(text: impl Display) {
    let clear = if io::stderr().is_terminal() { CLEAR_LINE } else { "" };
    let _ = writeln!(io::stderr(), "{clear}{text}");
}

/// The warnings of a transfer. Each is shown at once, and again at the end, where it is not lost among lines of
/// progress. There are only a few for each server or file.
#[derive(Clone, Default)]
pub(super) struct Warnings {
    lines: Arc<Mutex<Vec<String>>>,
    is_incomplete: Arc<AtomicBool>,
}

impl Warnings {
    pub(super) fn add(&self, text: impl Display) {
        let (line, mut lines) = (format!("Warning: {text}"), self.lines.lock());
        if !lines.contains(&line) {
            note(&line);
            lines.push(line);
        }
    }

    /// Adds a warning that says that data may be missing.
    pub(super) fn add_missing(&self, text: impl Display) {
        self.is_incomplete.store(true, Ordering::Release);
        self.add(text);
    }

    /// Whether a warning has said that data may be missing.
    pub(super) fn is_incomplete(&self) -> bool {
        self.is_incomplete.load(Ordering::Acquire)
    }

    /// Shows a warning that arises at the end, and so is not repeated.
    pub(super) fn last(text: impl Display) {
        note(format!("Warning: {text}"));
    }

    pub(super) fn repeat(&self) {
        self.lines.lock().iter().for_each(note);
    }
}

/// A line that is redrawn on a terminal, and elsewhere is repeated now and then if it has changed.
pub(super) struct Progress {
    is_terminal: bool,
    shown_at: Instant,
    shown: String,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self { is_terminal: io::stderr().is_terminal(), shown_at: Instant::now(), shown: String::new() }
    }

    pub(super) fn show(&mut self, line: impl FnOnce() -> String) {
        if self.shown_at.elapsed() < if self.is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL } {
            return;
        }
        self.show_now(line());
    }

    /// Shows a line that the user waits for.
    pub(super) fn show_now(&mut self, line: String) {
        if self.is_terminal {
            let _ = write!(io::stderr(), "{CLEAR_LINE}{line}");
        } else if line != self.shown {
            note(&line);
        }
        (self.shown_at, self.shown) = (Instant::now(), line);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_terminal {
            let _ = write!(io::stderr(), "{CLEAR_LINE}");
        }
    }
}

/// A bar and a percentage. The total may be an estimate.
pub(super) fn bar(done: u64, total: u64) -> String {
    let percent = done.saturating_mul(100).checked_div(total).map_or(100, |percent| percent.min(100));
    let cells: String = (0..BAR_WIDTH).map(|cell| if cell < percent * BAR_WIDTH / 100 { '#' } else { '.' }).collect();
    format!("[{cells}] {percent:3}%")
}

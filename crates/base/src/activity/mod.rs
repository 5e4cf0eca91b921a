//! What the clients of a cluster do, and what holds them up: the data of `ringkv top` and of the dashboard.
//!
//! | file | what is in it |
//! |---|---|
//! | `recorder.rs` | what a node notes while it serves, in periods of five seconds |
//! | `totals.rs`, `tally.rs` | its counters, and its bounded tables of names |
//! | `report.rs` | what one node reports |
//! | `view.rs` | the reports of all nodes as one |
//! | `findings.rs` | the rules that name a cause |
//! | `errors.rs` | which first words of errors are the server's own |
//! | `text.rs` | names and amounts as text |

pub mod errors;
mod findings;
mod recorder;
pub mod report;
mod tally;
#[cfg(test)]
mod tests;
pub mod text;
mod totals;
mod view;

pub use recorder::{KEYS_MAX, Recorder, ScriptRun};
pub use totals::{Levels, Totals};
pub use view::View;

/// How many rows each table of a report or a view has.
const ROWS_MAX: usize = 10;

/// Keeps the `ROWS_MAX` rows with the largest weights, the largest first.
pub fn keep_largest<T>(rows: &mut Vec<T>, weight: impl Fn(&T) -> u64) {
    keep_largest_of_each(rows, weight, |_, _| false);
}

/// The same with only one of all rows that are alike, so that one cause does not hide the others.
pub fn keep_largest_of_each<T>(rows: &mut Vec<T>, weight: impl Fn(&T) -> u64, are_alike: fn(&T, &T) -> bool) {
    crate::util::sort::by_key(rows, |row| std::cmp::Reverse(weight(row)));
    for row in std::mem::take(rows) {
        if rows.len() < ROWS_MAX && !rows.iter().any(|kept| are_alike(kept, &row)) {
            rows.push(row);
        }
    }
}

/// A quotient, which is 0 if the divisor is.
#[expect(clippy::cast_precision_loss, reason = "it is shown with a few digits")]
#[must_use]
pub fn ratio(dividend: u64, divisor: u64) -> f64 {
    if divisor == 0 { 0.0 } else { dividend as f64 / divisor as f64 }
}

/// `time` in whole microseconds, saturating at `u64::MAX`.
#[must_use]
pub fn micros(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

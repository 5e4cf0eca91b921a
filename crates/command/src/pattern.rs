//! The limits of the patterns that clients send, whose length and shape decide how long matching takes.

use ringkv_base::util::glob::{Case, Glob, LINEAR_RUN_MAX, PATTERN_BYTES_MAX};

use super::errors::CommandError;
use crate::request::work::Work;

/// The most steps for one page of keys or elements: a few seconds, on a thread that serves no clients.
const STEPS_MAX: usize = 1 << 31;

/// Compiles a pattern for keys, channels or elements.
pub(super) fn compile(pattern: &[u8]) -> Result<Glob, CommandError> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(CommandError::text(format!("ERR the pattern is too long: at most {PATTERN_BYTES_MAX} bytes")));
    }
    Ok(Glob::new(pattern, Case::Sensitive))
}

/// The work of matching texts of these lengths. Fails if that is too much for any thread.
pub(super) fn work(glob: &Glob, lengths: impl Iterator<Item = usize>) -> Result<Work, CommandError> {
    let steps = lengths.map(|length| glob.steps(length)).fold(0, usize::saturating_add);
    if steps > STEPS_MAX && !glob.is_linear() {
        return Err(CommandError::text(TOO_COMPLEX));
    }
    Ok(Work::Steps(steps))
}

/// Checks a pattern for channels. These are matched under the lock of all subscriptions, so no other thread can do it.
pub(super) fn check_for_channels(pattern: &[u8]) -> Result<(), CommandError> {
    if pattern.len() <= LINEAR_RUN_MAX || compile(pattern)?.is_linear() {
        Ok(())
    } else {
        Err(CommandError::text(TOO_COMPLEX))
    }
}

const TOO_COMPLEX: &str =
    "ERR the pattern is too complex: between two stars, use at most 1024 characters if ? or [ is among them";

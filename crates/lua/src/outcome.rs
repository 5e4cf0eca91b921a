//! How long a run may take, and how it ends.

use std::time::Duration;

/// How long a script may run before it is interrupted, the time of its commands included.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimeLimit(pub Duration);

/// How a run has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptOutcome {
    /// The reply is in `out`; it may be an error.
    Replied,
    /// The host has stopped the script; `out` is as it was.
    Stopped,
    /// The script has run for longer than its [`TimeLimit`]; `out` is as it was.
    TimedOut,
}

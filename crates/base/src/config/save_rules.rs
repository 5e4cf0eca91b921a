//! The setting `save`: when snapshots are taken.

use std::fmt;
use std::str::FromStr;

/// A snapshot is due when both numbers have been reached since the last one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SaveRule {
    /// The seconds that have passed.
    pub seconds: u64,
    /// The changes that were made.
    pub changes: u64,
}

/// The setting `save`: pairs of seconds and changes, such as `3600 1 300 100`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SaveRules(pub Vec<SaveRule>);

impl SaveRules {
    /// The rules of a node that has a directory but no log, which are the default of Redis.
    pub(super) fn without_log() -> Self {
        Self([(3600, 1), (300, 100), (60, 10_000)].map(|(seconds, changes)| SaveRule { seconds, changes }).into())
    }
}

impl FromStr for SaveRules {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const ADVICE: &str = "write pairs of seconds (at least 1) and changes instead, such as \"3600 1 300 100\"";
        let numbers: Result<Vec<u32>, _> = text.split_ascii_whitespace().map(str::parse).collect();
        match numbers.map_err(|_| ADVICE)?.as_chunks::<2>() {
            (pairs, []) if pairs.iter().all(|&[seconds, _]| seconds > 0) => {
                let rule =
                    |&[seconds, changes]: &[u32; 2]| SaveRule { seconds: seconds.into(), changes: changes.into() };
                Ok(Self(pairs.iter().map(rule).collect()))
            }
            _ => Err(ADVICE.to_owned()),
        }
    }
}

impl fmt::Display for SaveRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<String> = self.0.iter().map(|rule| format!("{} {}", rule.seconds, rule.changes)).collect();
        f.write_str(&pairs.join(" "))
    }
}

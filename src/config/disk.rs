//! The settings of persistence, and the defaults that depend on each other.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use super::{AppendFsync, ServerConfig};

/// The settings of persistence.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskConfig {
    /// The directory of this node alone.
    pub dir: PathBuf,
    /// Whether every write goes to a log.
    pub appendonly: bool,
    /// When the log is synchronised with the disk.
    pub appendfsync: AppendFsync,
    /// When snapshots are taken, if that was set.
    pub save: Option<SaveRules>,
}

impl DiskConfig {
    /// When snapshots are taken. The default follows `appendonly`, also if that is changed while the node runs.
    #[must_use]
    pub fn save_rules(&self) -> SaveRules {
        self.save.clone().unwrap_or_else(if self.appendonly { SaveRules::default } else { SaveRules::without_log })
    }

    /// Whether the node has to keep its data on disk, by a log or by snapshots.
    #[must_use]
    pub fn persists(&self) -> bool {
        self.appendonly || self.save.as_ref().is_none_or(|rules| !rules.0.is_empty())
    }
}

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
    fn without_log() -> Self {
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

impl ServerConfig {
    /// How the node keeps its data on disk; `None` if it keeps them in memory alone.
    #[must_use]
    pub fn disk(&self) -> Option<DiskConfig> {
        Some(DiskConfig {
            dir: self.dir.clone()?,
            appendonly: self.appendonly.unwrap_or(true),
            appendfsync: self.appendfsync,
            save: self.save.clone(),
        })
    }

    /// Refuses settings that promise data on disk without saying where.
    pub(super) fn check_disk(&self) -> Result<(), String> {
        let key = match self {
            Self { dir: Some(_), .. } => return Ok(()),
            Self { appendonly: Some(true), .. } => "appendonly",
            Self { appendfsync: AppendFsync::Always, .. } => "appendfsync",
            Self { save: Some(rules), .. } if !rules.0.is_empty() => "save",
            _ => return Ok(()),
        };
        Err(format!("`{key}` needs a directory for the data; name one with `dir` or --dir"))
    }
}

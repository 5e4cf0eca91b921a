//! The settings of persistence, and the defaults that depend on each other.

use std::path::PathBuf;

use super::{AppendFsync, SaveRules, ServerConfig};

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

//! The settings of persistence, and the defaults that depend on each other.

use std::path::{Path, PathBuf};

use super::{AppendFsync, SaveRules, ServerConfig};

/// The folder in the working directory that has the directories of nodes without `dir`.
const DEFAULT_PARENT: &str = "ringkv-data";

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
    /// The directory of the node: `dir`, or else one that has this `name`. `None` if the node is to keep nothing on disk.
    #[must_use]
    pub fn directory(&self, name: &str) -> Option<PathBuf> {
        let saves_nothing = self.appendonly != Some(true) && self.save.as_ref().is_some_and(|rules| rules.0.is_empty());
        match &self.dir {
            _ if self.in_memory => None,
            None if saves_nothing => None,
            None => Some(Path::new(DEFAULT_PARENT).join(directory_name(name))),
            Some(dir) => Some(dir.clone()),
        }
    }

    /// The directory that has a relative `unixsocket`. Clients do not look for one in the default directory.
    #[must_use]
    pub fn socket_directory(&self) -> Option<&Path> {
        self.dir.as_deref().filter(|dir| dir.parent() != Some(Path::new(DEFAULT_PARENT)))
    }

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

    /// Refuses settings that promise data on disk at a node that has no directory.
    pub(super) fn check_disk(&self) -> Result<(), String> {
        let key = match self {
            Self { dir: Some(_), .. } => return Ok(()),
            Self { appendonly: Some(true), .. } => "appendonly",
            Self { save: Some(rules), .. } if !rules.0.is_empty() => "save",
            _ => return Ok(()),
        };
        Err(format!("`{key}` needs a directory for the data; leave out either it or `in_memory`"))
    }
}

/// A node's id as one component of a path, different for each id.
pub(super) fn directory_name(id: &str) -> String {
    match id {
        "." | ".." => id.replace('.', "%2E"),
        _ => id.replace('%', "%25").replace('/', "%2F"),
    }
}

//! The names of files, and their headers: which format, whose data, and what comes before.
//!
//! The header is the first block of a file in every format: lines of a name, a space and a value. Unknown names are
//! ignored.

use std::fmt::{self, Write as _};

use ringkv_base::config::ClusterConfig;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::{ClusterId, Topology};
use ringkv_base::version::Incarnation;

use super::OpenError;

/// The format that this release writes. Each format only adds to the one before, so the same code reads them all.
const FORMAT: u8 = 6;
/// Ends the name of a file that is not complete yet.
pub(super) const TEMPORARY: &str = ".tmp";

/// The name of a file. A snapshot has the number of the log that began with it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum FileName {
    /// The last or only file of a snapshot, by which that is complete.
    Snapshot(u64),
    /// An earlier file of a snapshot, with the slots from `first` on and below `end`.
    Part {
        number: u64,
        first: u16,
        end: u16,
    },
    Log(u64),
}

impl FileName {
    /// The name of a file with data. Their numbers begin at 1: a directory may have files with the number 0, which only
    /// state a format.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let mut numbers = name.split('-').skip(1);
        let number = numbers.next()?.parse().ok().filter(|&number| number > 0 && i64::try_from(number).is_ok())?;
        let mut slot = || numbers.next().and_then(|slot| slot.parse().ok()).unwrap_or_default();
        let part = Self::Part { number, first: slot(), end: slot() };
        let names = [Self::Snapshot(number), part, Self::Log(number)];
        names.into_iter().find(|known| known.to_string() == name)
    }

    pub(super) fn number(self) -> u64 {
        let (Self::Snapshot(number) | Self::Part { number, .. } | Self::Log(number)) = self;
        number
    }

    /// Its name while it is written. Whether a file of a snapshot is the last one shows only at its end.
    pub(super) fn temporary(self) -> String {
        match self {
            Self::Part { number, .. } => Self::Snapshot(number).temporary(),
            _ => format!("{self}{TEMPORARY}"),
        }
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Snapshot(number) => write!(formatter, "snapshot-{number:08}"),
            Self::Part { number, first, end } => write!(formatter, "part-{number:08}-{first:05}-{end:05}"),
            Self::Log(number) => write!(formatter, "log-{number:08}"),
        }
    }
}

/// Where a log ends. The default is the end of none, which the first log of a directory continues.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct LogEnd {
    pub(super) number: u64,
    pub(super) bytes: u64,
}

/// The node and cluster of a directory: all that decides which keys a node keeps, and what the numbers in versions mean.
#[derive(Clone, Debug)]
pub struct Identity {
    pub(super) node: NodeNumber,
    /// Whether the cluster has no other node.
    pub(super) is_alone: bool,
    fields: [(&'static str, String); 6],
}

impl Identity {
    /// The identity of `node` in file headers. It lists the configured members, whatever has changed since.
    pub fn new(config: &ClusterConfig, topology: &Topology, node: NodeNumber) -> Self {
        // Later epochs are in a file of their own.
        let zone = |id| config.zones.get(id).map(|zone| format!(" in {zone}")).unwrap_or_default();
        let members: Vec<_> = config
            .nodes
            .iter()
            .enumerate()
            .map(|(number, node)| format!("{number}={}{}", node.id, zone(&node.id)))
            .collect();
        // The rules decide which keys a node keeps, so a file whose header names no rules must not match.
        let rules = (!config.hash_tags.is_empty()).then(|| format!(" with [hash_tags] {}", config.hash_tags));
        let fields = [
            ("cluster", config.name.clone()),
            ("node", topology.name(node).to_owned()),
            ("epoch", "0".to_owned()),
            ("members", members.join(",") + &rules.unwrap_or_default()),
            ("replication_factor", config.replication_factor.to_string()),
            ("virtual_nodes", config.virtual_nodes.to_string()),
        ];
        let fields = fields.map(|(name, value)| (name, value.as_bytes().escape_ascii().to_string()));
        Self { node, is_alone: topology.members().len() == 1, fields }
    }
}

/// Which of the clusters with one [`Identity`] the data belong to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    /// The one with this id.
    Cluster(ClusterId),
    /// The node knows no id yet, only [when it began](ringkv_peer::History::began).
    Began(UnixMs),
}

/// What differs between the headers of one directory.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    /// The process that wrote the file.
    pub(super) incarnation: Incarnation,
    pub(super) origin: Origin,
    /// The log that this one continues. `None` for a snapshot, and for a log that is of use only with its snapshot.
    pub(super) previous: Option<LogEnd>,
    /// The slots below this one are in other files of the snapshot. 0 for a log.
    pub(super) first_slot: u16,
}

impl Header {
    pub(super) fn encode(self, identity: &Identity) -> Vec<u8> {
        let (release, incarnation) = (env!("CARGO_PKG_VERSION"), self.incarnation.get());
        let first_slot = (self.first_slot > 0).then(|| ("first_slot", self.first_slot.to_string()));
        let mut text = format!("\nformat {FORMAT}\nwriter ringkv {release}\nincarnation {incarnation}\n");
        let previous = self.previous.map(|LogEnd { number, bytes }| ("previous", format!("{number} {bytes}")));
        let origin = match self.origin {
            Origin::Cluster(id) => ("cluster_id", id.to_string()),
            Origin::Began(began) => ("began", began.0.to_string()),
        };
        for (name, value) in identity.fields.iter().chain([&origin]).chain(&previous).chain(&first_slot) {
            writeln!(text, "{name} {value}").expect("a string takes any text");
        }
        text.into_bytes()
    }

    /// Reads a header whose checksum is right, unless this node must not use the file.
    pub(super) fn parse(file: FileName, payload: &[u8], identity: &Identity) -> Result<Self, OpenError> {
        let text = String::from_utf8_lossy(payload);
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let shown = |name| field(name).unwrap_or("?").to_owned();
        let unknown = || OpenError::Format { file: file.to_string(), format: shown("format"), writer: shown("writer") };
        if !field("format").and_then(|format| format.parse().ok()).is_some_and(|format| (1..=FORMAT).contains(&format))
        {
            return Err(unknown());
        }
        let first_slot = field("first_slot").map_or(Ok(0), str::parse).map_err(|_| unknown())?;
        if let Some((name, ours)) = identity.fields.iter().find(|(name, ours)| field(name) != Some(ours)) {
            return Err(OpenError::Foreign { file: file.to_string(), name, theirs: shown(name), ours: ours.clone() });
        }
        let incarnation = field("incarnation").and_then(|number| number.parse().ok()).ok_or_else(unknown)?;
        let log_end = |text: &str| {
            let (number, bytes) = text.split_once(' ')?;
            Some(LogEnd { number: number.parse().ok()?, bytes: bytes.parse().ok()? })
        };
        let previous = field("previous").map(|text| log_end(text).ok_or_else(unknown)).transpose()?;
        let origin = match field("cluster_id") {
            Some(id) => Origin::Cluster(ClusterId::parse(id.as_bytes()).ok_or_else(unknown)?),
            None => Origin::Began(UnixMs(field("began").map_or(Ok(0), str::parse).map_err(|_| unknown())?)),
        };
        Ok(Self { incarnation: Incarnation::new(incarnation), origin, previous, first_slot })
    }
}

//! The sections of INFO, and how a request selects them.

/// A part of INFO.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Section {
    Server,
    Clients,
    Memory,
    Persistence,
    Stats,
    Replication,
    Cpu,
    Modules,
    CommandStatistics,
    ErrorStatistics,
    LatencyStatistics,
    Cluster,
    Keyspace,
    Ring,
    Convergence,
    Settings,
    Activity,
    History,
    DeletedUsers,
}

impl Section {
    /// The sections that `all` selects, in the order of the reply.
    pub(super) const ALL: [Self; 16] = [
        Self::Server,
        Self::Clients,
        Self::Memory,
        Self::Persistence,
        Self::Stats,
        Self::Replication,
        Self::Cpu,
        Self::Modules,
        Self::CommandStatistics,
        Self::ErrorStatistics,
        Self::LatencyStatistics,
        Self::Cluster,
        Self::Keyspace,
        Self::Ring,
        Self::Convergence,
        Self::Settings,
    ];

    /// The sections for `ringkv top`, the dashboard and a restore, which are selected only by their names.
    const ENCODED: [Self; 3] = [Self::Activity, Self::History, Self::DeletedUsers];

    /// The title in the section's first line, which also selects it.
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Server => "Server",
            Self::Clients => "Clients",
            Self::Memory => "Memory",
            Self::Persistence => "Persistence",
            Self::Stats => "Stats",
            Self::Replication => "Replication",
            Self::Cpu => "CPU",
            Self::Modules => "Modules",
            Self::CommandStatistics => "Commandstats",
            Self::ErrorStatistics => "Errorstats",
            Self::LatencyStatistics => "Latencystats",
            Self::Cluster => "Cluster",
            Self::Keyspace => "Keyspace",
            Self::Ring => "Ring",
            Self::Convergence => "Convergence",
            Self::Settings => "Settings",
            Self::Activity => "Activity",
            Self::History => "History",
            Self::DeletedUsers => "Deletedusers",
        }
    }

    /// Whether the section is sent only if selected by its name or by `all`, because it has a line for each command or setting.
    fn is_on_demand(self) -> bool {
        matches!(self, Self::CommandStatistics | Self::LatencyStatistics | Self::Settings)
    }

    /// The sections that `names` select, each once and in the order of [`Self::ALL`]. Unknown names select none, no
    /// names the default sections.
    pub(super) fn select<'a>(names: impl ExactSizeIterator<Item = &'a [u8]>) -> Vec<Self> {
        let names: Vec<&[u8]> = names.collect();
        let has = |word: &str| names.iter().any(|name| name.eq_ignore_ascii_case(word.as_bytes()));
        let (has_all, has_default) = (has("all") || has("everything"), names.is_empty() || has("default"));
        let is_selected = |section: &Self| has_all || has_default && !section.is_on_demand() || has(section.title());
        let encoded = Self::ENCODED.into_iter().filter(|section| has(section.title()));
        Self::ALL.into_iter().filter(is_selected).chain(encoded).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn titles(names: &[&str]) -> Vec<&'static str> {
        Section::select(names.iter().map(|name| name.as_bytes())).into_iter().map(Section::title).collect()
    }

    #[test]
    fn sections_appear_once_and_in_order() {
        assert_eq!(titles(&["KEYSPACE", "cpu", "foo", "Keyspace"]), ["CPU", "Keyspace"]);
        assert_eq!(titles(&["foo"]), [""; 0]);
        for all in [&["ALL"][..], &["ring", "everything"]] {
            assert_eq!(titles(all).len(), Section::ALL.len(), "{all:?}");
        }
    }

    #[test]
    fn sections_with_a_line_for_each_command_appear_on_demand() {
        for default in [&[][..], &["default"], &["ring", "DEFAULT"]] {
            assert_eq!(titles(default).len(), Section::ALL.len() - 3, "{default:?}");
        }
        assert_eq!(titles(&["default", "commandstats"]).len(), Section::ALL.len() - 2);
        assert_eq!(titles(&["LatencyStats"]), ["Latencystats"]);
    }
}

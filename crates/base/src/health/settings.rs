//! The settings that a node reports in INFO, and the warnings about those in which nodes differ.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::Setting;
use crate::util::vec_map::VecMap;

/// The field with the keys of the settings that have a value for all nodes.
pub const OF_CLUSTER_FIELD: &str = "cluster_settings";
/// Begins the field with the value that is in force.
pub const VALUE_PREFIX: &str = "setting_";
/// Begins the field with the reason why a node cannot use the value for all nodes.
pub const REFUSAL_PREFIX: &str = "refused_setting_";
/// The settings that INFO also shows to users without CONFIG GET.
const SHOWN_TO_ALL: [&str; 2] = ["maxmemory_policy", "read_quorum"];

/// The field of `INFO deletedusers`: the name of each deleted user, with the time of its deletion by the hybrid clock.
pub const DELETED_USERS: &str = "deleted_users";

/// The field with the [`Safeguard`]s that a node has.
pub const SAFEGUARDS_FIELD: &str = "safeguards";

/// What `ringkv check` has to know of a node, and cannot tell from the values of its settings.
#[derive(Clone, Copy)]
pub enum Safeguard {
    /// Writes are logged to disk (`appendonly`).
    Log,
    /// Clients must authenticate.
    Login,
    /// There are users besides the default one.
    Users,
    /// The secret between nodes is set and differs from `requirepass`.
    OwnSecret,
    /// The main port requires TLS.
    OnlyTls,
    /// The HTTP listener is configured.
    Http,
    /// The limit on open files is high enough for `max_clients`.
    OpenFiles,
    /// The machine or container has enough memory for `maxmemory` and its margin.
    MemoryMargin,
}

impl Safeguard {
    /// Its name in the `safeguards` field of INFO.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Login => "login",
            Self::Users => "users",
            Self::OwnSecret => "own_secret",
            Self::OnlyTls => "only_tls",
            Self::Http => "http",
            Self::OpenFiles => "open_files",
            Self::MemoryMargin => "memory_margin",
        }
    }
}

/// The settings of one node, by their keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReportedSettings {
    values: BTreeMap<String, String>,
    /// The reason for each cluster-wide value that the node cannot use.
    pub refusals: BTreeMap<String, String>,
    /// The names of its safeguards, separated by spaces; `None` if it does not report them.
    pub safeguards: Option<String>,
}

impl ReportedSettings {
    /// Reads the `fields` of INFO. Each text goes through `sanitize`.
    pub(super) fn of(fields: &BTreeMap<&str, &str>, sanitize: fn(&str) -> String) -> Self {
        let with_prefix = |prefix: &str| -> BTreeMap<String, String> {
            fields
                .iter()
                .filter_map(|(name, text)| Some((sanitize(name.strip_prefix(prefix)?), sanitize(text))))
                .collect()
        };
        let mut values = with_prefix(VALUE_PREFIX);
        for key in SHOWN_TO_ALL {
            values.extend(fields.get(key).map(|value| (key.to_owned(), sanitize(value))));
        }
        Self {
            values,
            refusals: with_prefix(REFUSAL_PREFIX),
            safeguards: fields.get(SAFEGUARDS_FIELD).map(|text| sanitize(text)),
        }
    }

    /// The value in force for a setting; `None` if the node does not report it.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// Whether the node lists `safeguard` in its INFO.
    #[must_use]
    pub fn has(&self, safeguard: Safeguard) -> bool {
        self.safeguards.iter().flat_map(|words| words.split(' ')).any(|word| word == safeguard.word())
    }
}

/// A line for each setting in which these nodes differ, and for each value that one of them cannot use.
pub(super) fn warnings(nodes: &[(&str, &ReportedSettings)]) -> Vec<String> {
    let keys: BTreeSet<&String> = nodes.iter().flat_map(|(_, settings)| settings.values.keys()).collect();
    let mut warnings: Vec<String> = keys.into_iter().filter_map(|key| difference(nodes, key)).collect();
    for (id, settings) in nodes {
        warnings.extend(settings.refusals.iter().map(|(key, reason)| refusal(id, key, reason)));
    }
    warnings
}

/// What is said of a node that cannot use the value for all nodes.
#[must_use]
pub fn refusal(id: &str, key: &str, reason: &str) -> String {
    format!("{id} cannot use the {key} of the cluster and keeps its own ({reason})")
}

fn difference(nodes: &[(&str, &ReportedSettings)], key: &str) -> Option<String> {
    let mut nodes_by_value = VecMap::<&str, Vec<&str>>::new();
    for (id, settings) in nodes {
        if let Some(value) = settings.values.get(key) {
            nodes_by_value.get_or_insert_default(if value.is_empty() { "none" } else { value }).push(id);
        }
    }
    let groups: Vec<String> =
        nodes_by_value.iter().map(|(value, ids)| format!("{value} at {}", ids.join(", "))).collect();
    let can_be_set = Setting::of_key(key).is_some_and(|setting| setting.is_mutable() || !setting.is_of_node());
    let is_refused = nodes.iter().any(|(_, settings)| settings.refusals.contains_key(key));
    let means = if can_be_set && !is_refused { " with `ringkv set`" } else { "" };
    (groups.len() > 1).then(|| format!("{key} differs ({}); set the same at all nodes{means}", groups.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_read_quorum_is_compared_without_the_section_of_settings() {
        let without = ReportedSettings::of(&[("read_quorum", "1")].into(), str::to_owned);
        let with = ReportedSettings::of(&[("setting_read_quorum", "2")].into(), str::to_owned);
        assert_eq!(
            warnings(&[("a", &without), ("b", &with)]),
            ["read_quorum differs (1 at a; 2 at b); set the same at all nodes with `ringkv set`"]
        );
    }

    #[test]
    fn nodes_are_compared_in_the_settings_that_they_report() {
        let node = |fields: &[(&str, &str)]| ReportedSettings::of(&fields.iter().copied().collect(), str::to_owned);
        let a = node(&[("setting_save", "60 1"), ("setting_timeout", "0"), ("setting_client_view", "mixed")]);
        let b = node(&[("setting_save", ""), ("setting_timeout", "0"), ("refused_setting_save", "no disk")]);
        let c = node(&[("setting_client_view", "single")]);
        assert_eq!(
            warnings(&[("a", &a), ("b", &b), ("c", &c)]),
            [
                "client_view differs (mixed at a; single at c); set the same at all nodes",
                "save differs (60 1 at a; none at b); set the same at all nodes",
                "b cannot use the save of the cluster and keeps its own (no disk)",
            ]
        );
    }
}

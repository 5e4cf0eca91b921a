//! What the state of a cluster consists of, and what a backup does with each part.
//!
//! A restore goes by this list. Its tests fail for a setting, a shared table or a field of the membership that no part accounts for.

/// What becomes of a part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fate {
    Restored,
    /// A backup has it, and a restore only says where the cluster differs. The value of another cluster could keep clients out, let
    /// strangers in or lose data here, or cannot be set while the nodes run.
    Compared,
    /// No backup has it, and a restore says so.
    LeftOut,
}

struct Part {
    name: &'static str,
    fate: Fate,
    /// The keys of the settings that belong to it. Those that no part lists are restored.
    settings: &'static [&'static str],
}

const fn part(name: &'static str, fate: Fate, settings: &'static [&'static str]) -> Part {
    Part { name, fate, settings }
}

const PARTS: &[Part] = &[
    part("keys", Fate::Restored, &[]),
    part("function libraries", Fate::Restored, &[]),
    part("search indexes", Fate::Restored, &[]),
    part("users", Fate::Restored, &[]),
    part("rules for hash tags", Fate::Restored, &[]),
    part("all other settings", Fate::Restored, &[]),
    part("the memory and the log", Fate::Compared, &["maxmemory", "appendonly", "appendfsync"]),
    part(
        "who may connect",
        Fate::Compared,
        &[
            "requirepass",
            "sentinel_requirepass",
            "protected_mode",
            "http_anonymous_kv",
            "tls_auth_clients",
            "tls_replication",
        ],
    ),
    part(
        "quorums and timeouts",
        Fate::Compared,
        &[
            "replication_factor",
            "write_quorum",
            "read_quorum",
            "virtual_nodes",
            "request_timeout_ms",
            "max_clock_drift_ms",
            "sync_timeout_ms",
            "hint_ttl_ms",
            "move_rate",
        ],
    ),
    part(
        "what a node reads at its start",
        Fate::Compared,
        &[
            "client_view",
            "sentinel_master_name",
            "track_idle_time",
            "hint_bytes_max",
            "tombstone_bytes_max",
            "anti_entropy_interval_ms",
            "read_repair_chance",
        ],
    ),
    part("members and zones", Fate::LeftOut, &[]),
    part("the cluster's name and secret", Fate::LeftOut, &["name", "secret"]),
    part(
        "the paths, ports and threads of nodes",
        Fate::LeftOut,
        &[
            "dir",
            "in_memory",
            "unixsocket",
            "unixsocketperm",
            "http",
            "sentinel_port",
            "tls_port",
            "tls_cert_file",
            "tls_key_file",
            "tls_ca_cert_file",
            "worker_threads",
            "supervised",
            "ignore_cluster_settings",
        ],
    ),
    part("cached scripts", Fate::LeftOut, &[]),
];

/// What becomes of the setting with this key.
pub(super) fn fate_of_setting(key: &str) -> Fate {
    PARTS.iter().find(|part| part.settings.contains(&key)).map_or(Fate::Restored, |part| part.fate)
}

/// The line by which a restore names the parts that it cannot bring back.
pub(super) fn left_out() -> String {
    let names: Vec<&str> = PARTS.iter().filter(|part| part.fate == Fate::LeftOut).map(|part| part.name).collect();
    format!("Not part of any backup: {}\n", names.join("; "))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use ringkv_base::config::Setting;

    use super::*;

    /// Stands for what only describes a running process or its history, and means nothing to another cluster.
    const BOOKKEEPING: &str = "";

    /// The places in the source that hold state of a cluster, by their parts. Fields that are settings are left out.
    const HOLDERS: &[(&str, &str)] = &[
        ("keys", "Server.coordinator Server.replica"),
        ("function libraries", "Server.libraries Named:Library"),
        ("search indexes", "Server.indexes Named:Entry"),
        ("users", "ClusterConfig.users RuntimeConfig.users SharedTable:Users"),
        ("rules for hash tags", "ClusterConfig.hash_tags Settings.hash_tags"),
        (
            "all other settings",
            "Server.settings RuntimeConfig.settings RuntimeConfig.of_cluster SharedTable:SettingsTable SharedTable:EventTable",
        ),
        ("quorums and timeouts", "Settings.times Settings.grows Settings.full_quorum"),
        (
            "members and zones",
            "ClusterConfig.nodes ClusterConfig.zones ClusterState.members Settings.zones Settings.overrides Server.node_config",
        ),
        ("the cluster's name and secret", "Settings.secret_epoch"),
        ("the paths, ports and threads of nodes", "ClusterConfig.ports Server.config_file Server.tls Server.port"),
        ("cached scripts", "Server.scripts"),
        (
            BOOKKEEPING,
            "ClusterState.epoch ClusterState.switched_at ClusterState.clock ClusterState.next_number \
             ClusterState.settings ClusterState.change ClusterState.leavers ClusterState.was_cancelled ClusterState.former_tags \
             Settings.tag_changes RuntimeConfig.changing RuntimeConfig.restore_lock SharedTable:NamedTable<T> Server.node \
             Server.updates Server.runtime_config Server.clients Server.pause Server.shutdown Server.rejected_peers Server.sentinel \
             Server.statistics Server.barriers Server.captures Server.free_disk_bytes Server.metrics Server.started_at Server.run_id",
        ),
    ];

    fn text_below(path: &Path) -> String {
        match fs::read_dir(path) {
            Ok(entries) => entries.map(|entry| text_below(&entry.unwrap().path())).collect(),
            Err(_) => fs::read_to_string(path).unwrap(),
        }
    }

    fn text_of(path: &str) -> String {
        text_below(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path))
    }

    /// The fields of a struct that are no settings.
    fn fields(path: &str, name: &str) -> Vec<String> {
        let text = text_of(path);
        let (_, rest) = text.split_once(&format!("pub struct {name} {{\n")).unwrap();
        let lines = rest.lines().take_while(|line| *line != "}").map(str::trim);
        let declarations = lines.filter(|line| !line.starts_with(['/', '#'])).filter_map(|line| line.split_once(": "));
        let fields = declarations.filter_map(|(front, _)| front.rsplit(' ').next());
        fields.filter(|field| Setting::of_key(field).is_none()).map(|field| format!("{name}.{field}")).collect()
    }

    /// The types that implement a trait.
    fn implementors(source: &str, name: &str) -> Vec<String> {
        let (heads, between) = (source.lines().filter(|line| line.starts_with("impl")), format!(" {name} for "));
        heads.filter_map(|line| Some(format!("{name}:{}", line.split_once(&between)?.1.strip_suffix(" {")?))).collect()
    }

    #[test]
    fn all_that_holds_state_of_a_cluster_belongs_to_a_part() {
        let source = text_of("crates/command/src") + &text_of("crates/cluster/src/node");
        let found = [
            fields("crates/base/src/config/mod.rs", "ClusterConfig"),
            fields("crates/base/src/topology/state.rs", "ClusterState"),
            fields("crates/base/src/topology/settings.rs", "Settings"),
            fields("crates/command/src/server.rs", "Server"),
            fields("crates/command/src/admin/config/runtime_config.rs", "RuntimeConfig"),
            implementors(&source, "SharedTable"),
            implementors(&source, "Named"),
        ];
        let found: BTreeSet<&str> = found.iter().flatten().map(String::as_str).collect();
        let listed: BTreeSet<&str> = HOLDERS.iter().flat_map(|(_, places)| places.split_whitespace()).collect();
        let differing: Vec<_> = found.symmetric_difference(&listed).collect();
        assert!(differing.is_empty(), "decide what a backup does with {differing:?}, and say so in PARTS and HOLDERS");
        for &(name, _) in HOLDERS {
            assert!(name == BOOKKEEPING || PARTS.iter().any(|part| part.name == name), "no part is named {name}");
        }
    }

    #[test]
    fn each_setting_is_restored_or_belongs_to_a_part_that_says_why_not() {
        for setting in Setting::all() {
            // A backup has the settings that INFO shows.
            let is_in_backup = !setting.is_of_machine && !setting.names.is_empty();
            let is_possible = match fate_of_setting(setting.key) {
                Fate::Restored => is_in_backup && setting.is_mutable(),
                Fate::Compared => is_in_backup,
                Fate::LeftOut => !is_in_backup,
            };
            assert!(is_possible, "give the setting {} to the right one of PARTS", setting.key);
        }
        for key in PARTS.iter().flat_map(|part| part.settings) {
            assert!(Setting::of_key(key).is_some(), "{key} is no setting");
        }
    }

    #[test]
    fn the_manual_has_a_row_for_each_part() {
        let manual = text_of("docs/backups.md");
        for Part { name, fate, .. } in PARTS {
            let word = match fate {
                Fate::Restored => "restored",
                Fate::Compared => "compared",
                Fate::LeftOut => "left out",
            };
            assert!(manual.contains(&format!("| {name} | {word} |")), "docs/backups.md lacks {name}");
        }
    }
}

//! What one node's INFO reports: its own state, and its view of each other node.
//!
//! Nodes of another version may report more or fewer fields. A missing field is unknown; only `node_id` is required.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::placement::Placement;
use super::settings::ReportedSettings;
use crate::util::vec_map::VecMap;

/// State of a node, from good to bad.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum NodeState {
    /// It answers in time and counts toward quorums.
    Alive,
    /// Slow to answer.
    Suspect,
    /// It does not count toward quorums until it has caught up.
    Syncing,
    /// It replies, but refuses its own clients, because it reaches too few others.
    NoQuorum,
    /// It cannot be reached.
    Down,
}

impl NodeState {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Syncing => "syncing",
            Self::NoQuorum => "noquorum",
            Self::Down => "down",
        }
    }
}

/// One node's INFO.
#[derive(Clone, PartialEq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of INFO")]
pub struct NodeReport {
    /// The name of the node, from `node_id`.
    pub id: String,
    /// The name of its cluster; empty if it is not reported.
    pub cluster: String,
    /// N: how many replicas each key has.
    pub replication_factor: u16,
    /// W: how many replicas must acknowledge a write.
    pub write_quorum: u16,
    pub(crate) read_quorum: u16,
    pub(crate) virtual_nodes: u32,
    pub(crate) ring_fingerprint: String,
    /// The ring, unless it follows from the names.
    pub placement: Option<Placement>,
    /// How often members or settings have begun or ended to change.
    pub epoch: u64,
    /// Whether members or settings are being changed.
    pub is_changing: bool,
    /// Why it has just refused a change for lack of memory.
    pub(crate) refusal: Option<String>,
    /// How much of its next slots it has copied for that change.
    pub(crate) copied_percent: Option<u8>,
    /// Changes when the node restarts.
    pub incarnation: Option<u64>,
    /// The number of live keys in its store.
    pub keys_held: Option<u64>,
    /// The number of slots of which it is a replica.
    pub slots_owned: Option<u16>,
    /// The number of its slots that have yet to catch up with other replicas.
    pub slots_syncing: u16,
    /// How far it has caught up after its start.
    pub sync_percent: Option<u8>,
    /// How far its search indexes are built, unless they all are.
    pub(crate) indexed_percent: Option<u8>,
    pub(crate) clock: ReportedClock,
    /// What is wrong with its disk, if that keeps it from counting for writes.
    pub disk_trouble: Option<String>,
    /// Why it is slow, if it is.
    pub(crate) slow_cause: Option<String>,
    /// Whether it has found damaged files at its start.
    pub(crate) has_found_damage: bool,
    pub(crate) is_disk_space_low: bool,
    /// The seconds that its certificates have left, if these are few.
    pub(crate) certificate_expires_in: Option<i64>,
    /// For how many seconds it has run, if its data has never had a scheduled backup.
    pub seconds_without_backup: Option<u64>,
    /// Whether it is at its `maxmemory` and cannot evict.
    pub(crate) is_full: bool,
    /// Whether it is near the memory limit of its container or machine.
    pub(crate) is_near_system_limit: bool,
    /// Whether its values stay in memory because its disk is full or has failed.
    pub(crate) cannot_cool: bool,
    /// Its disk, if it has cold values and reports that.
    pub cold_disk: Option<ColdDisk>,
    /// How many of its search indexes do not fit into its memory.
    pub(crate) dropped_indexes: u64,
    /// The settings that it uses, and the cluster-wide values that it cannot use.
    pub settings: ReportedSettings,
    pub(crate) backups: Option<Backups>,
    /// An earlier backup that has far more than the last one.
    pub(crate) fuller_backup: Option<String>,
    /// The backup from which a standby has taken over.
    pub(crate) replaced_from: Option<String>,
    /// The backup whose restore has begun and not ended.
    pub(crate) unfinished_restore: Option<String>,
    pub(crate) is_standby: bool,
    /// The age of the moment that a standby has.
    pub(crate) standby_age_seconds: Option<u64>,
    /// The members that are kept out because they have taken writes as a cluster of their own. It may be among them.
    pub separate_nodes: Vec<String>,
    /// The members that it refuses for their release.
    pub unsupported_nodes: Vec<String>,
    /// The other nodes by their ids.
    pub peers: VecMap<String, PeerView>,
}

/// What is known of a cluster's scheduled backups.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backups {
    pub(crate) has_last_failed: bool,
    /// That of the last good one.
    pub age_seconds: Option<u64>,
    /// Set for a continuous one.
    pub(crate) interval_seconds: Option<u64>,
}

impl Backups {
    /// Whether a continuous backup has stored nothing for long. The alert has the same limit.
    pub(crate) fn has_stalled(self) -> bool {
        self.age_seconds
            .zip(self.interval_seconds)
            .is_some_and(|(age, interval)| age > interval.saturating_mul(3).saturating_add(300))
    }
}

/// What a node reports of its clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum ReportedClock {
    /// Nothing is wrong, or the node does not report it.
    #[default]
    Right,
    /// Its machine's clock is so many milliseconds ahead of most nodes', or behind. It follows theirs.
    Off(i64),
    /// Its clock is so far from the others', and no majority agrees on which is right.
    Disputed(i64),
}

impl ReportedClock {
    fn of(fields: &BTreeMap<&str, &str>) -> Self {
        let ms = |name| number(fields, name).unwrap_or(0);
        match fields.get("clock_state").map(|word| word.trim()) {
            Some("off") => Self::Off(ms("clock_off_by_ms")),
            Some("disputed") => Self::Disputed(ms("clock_off_by_ms")),
            _ => Self::Right,
        }
    }
}

/// A node as another one sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerView {
    /// Its `host:port`; empty if it is not reported.
    pub address: String,
    pub(crate) tls_port: Option<u16>,
    /// Its health according to the reporting node.
    pub state: NodeState,
    /// Why it is slow, if it is.
    pub(crate) slow_cause: Option<String>,
    /// How far its clock is ahead of the other one's.
    pub(crate) clock_offset_ms: Option<i64>,
    pub(crate) convergence: Convergence,
    /// Hints that the other one keeps for it, and their bytes.
    pub hints: Option<(u64, u64)>,
}

/// Result of comparing the slots that both nodes keep.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Convergence {
    pub(crate) slots_differing: Option<u64>,
    /// How long ago all of them were equal.
    pub(crate) agreed_age_ms: Option<u64>,
}

/// The disk of a node that has cold values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ColdDisk {
    /// The size of the node's files, with those that no listing shows.
    pub used_bytes: u64,
    /// The room that is left.
    pub free_bytes: u64,
    /// The node's setting.
    pub cold_bytes_max: u64,
}

impl ColdDisk {
    fn of(fields: &BTreeMap<&str, &str>) -> Option<Self> {
        Some(Self {
            used_bytes: number(fields, "cold_disk_bytes")?,
            free_bytes: number(fields, "disk_free_bytes")?,
            cold_bytes_max: number(fields, "cold_bytes_max")?,
        })
    }
}

impl NodeReport {
    /// Reads the text of INFO.
    ///
    /// # Errors
    /// The text is not from a node of ringkv.
    pub fn parse(text: &str) -> Result<Self, String> {
        let fields: BTreeMap<&str, &str> = text.lines().filter_map(|line| line.split_once(':')).collect();
        let id = fields.get("node_id").ok_or("no node of ringkv answers there: its INFO has no node_id")?;
        let replication_factor = number(&fields, "replication_factor").unwrap_or(1).max(1);
        Ok(Self {
            id: sanitize(id),
            cluster: fields.get("cluster_name").map(|name| sanitize(name)).unwrap_or_default(),
            replication_factor,
            write_quorum: number(&fields, "write_quorum").unwrap_or(replication_factor),
            read_quorum: number(&fields, "read_quorum").unwrap_or(1),
            virtual_nodes: number(&fields, "virtual_nodes").unwrap_or(0),
            ring_fingerprint: fields.get("ring_fingerprint").map(|text| (*text).to_owned()).unwrap_or_default(),
            placement: fields.get("ring_layout").and_then(|text| Placement::decode(text)),
            epoch: number(&fields, "topology_epoch").unwrap_or(0),
            copied_percent: number(&fields, "topology_copied_percent"),
            is_changing: number(&fields, "topology_changing") == Some(1),
            refusal: fields.get("topology_refusal").map(|text| sanitize(text)),
            incarnation: number(&fields, "start_number"),
            keys_held: number(&fields, "keys_held"),
            slots_owned: number(&fields, "slots_owned"),
            slots_syncing: number(&fields, "slots_syncing").unwrap_or(0),
            sync_percent: number(&fields, "sync_percent"),
            indexed_percent: number(&fields, "search_percent_indexed").filter(|&percent| percent < 100),
            clock: ReportedClock::of(&fields),
            disk_trouble: (number(&fields, "disk_unwell") == Some(1))
                .then(|| sanitize(fields.get("disk_error").unwrap_or(&"too slow"))),
            slow_cause: fields.get("slow_cause").map(|word| sanitize(word)).filter(|word| word != "none"),
            has_found_damage: number::<u64>(&fields, "disk_damage_found").is_some_and(|count| count > 0),
            is_disk_space_low: number(&fields, "disk_space_low") == Some(1),
            certificate_expires_in: ["tls_server_cert_expires_in_seconds", "tls_ca_cert_expires_in_seconds"]
                .iter()
                .filter_map(|name| number(&fields, name))
                .min()
                .filter(|_| number(&fields, "tls_cert_expires_soon") == Some(1)),
            seconds_without_backup: number(&fields, "uptime_in_seconds")
                .filter(|_| number(&fields, "backup_missing") == Some(1)),
            is_full: number(&fields, "maxmemory_reached") == Some(1),
            is_near_system_limit: number(&fields, "system_memory_limit_near") == Some(1),
            cannot_cool: number(&fields, "cold_disk_failed") == Some(1),
            cold_disk: ColdDisk::of(&fields),
            dropped_indexes: number(&fields, "search_indexes_out_of_memory").unwrap_or(0),
            settings: ReportedSettings::of(&fields, sanitize),
            backups: fields.get("last_backup_status").map(|status| Backups {
                has_last_failed: status.trim() != "ok",
                age_seconds: number(&fields, "last_backup_age_seconds"),
                interval_seconds: number(&fields, "backup_interval_seconds"),
            }),
            fuller_backup: fields.get("last_backup_shrunk_from").copied().map(sanitize),
            replaced_from: fields.get("replaced_from_backup").copied().map(sanitize),
            unfinished_restore: fields.get("restore_name").copied().map(sanitize),
            is_standby: fields.get("restore_state") == Some(&"standby"),
            standby_age_seconds: match number::<u8>(&fields, "standby_loading") {
                Some(1) => None,
                _ => number(&fields, "standby_age_seconds"),
            },
            separate_nodes: fields.get("separate_nodes").unwrap_or(&"").split_whitespace().map(sanitize).collect(),
            unsupported_nodes: fields
                .get("unsupported_nodes")
                .unwrap_or(&"")
                .split_whitespace()
                .map(sanitize)
                .collect(),
            peers: peers(&fields),
        })
    }

    /// This report, with the TLS ports in the addresses of the peers that have one.
    #[must_use]
    pub fn with_tls_addresses(mut self) -> Self {
        for peer in self.peers.values_mut() {
            if let Some(((host, _), port)) = peer.address.rsplit_once(':').zip(peer.tls_port) {
                peer.address = format!("{host}:{port}");
            }
        }
        self
    }

    /// The names of this node and of its peers.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.id.as_str()).chain(self.peers.keys().map(String::as_str))
    }

    /// The zone that the node `id` has on the ring.
    #[must_use]
    pub fn zone_of(&self, id: &str) -> Option<&str> {
        self.placement.as_ref()?.zone(id)
    }

    /// How much of what it has to fetch it has: after its start, or else for a change.
    pub(crate) fn caught_up_percent(&self) -> Option<u8> {
        // Of no slots it reports 0 %.
        let of_own_slots = self.sync_percent.filter(|_| self.slots_owned != Some(0));
        if self.slots_syncing > 0 { self.sync_percent } else { self.copied_percent.or(of_own_slots) }
    }

    /// Whether something is wrong with its disk, its memory, its speed or its clock.
    #[must_use]
    pub fn is_in_trouble(&self) -> bool {
        self.disk_trouble.is_some()
            || self.is_full
            || self.dropped_indexes > 0
            || self.slow_cause.is_some()
            || self.clock != ReportedClock::Right
    }

    /// What the node says of itself.
    #[must_use]
    pub fn own_state(&self) -> NodeState {
        if self.slots_syncing > 0 { NodeState::Syncing } else { NodeState::Alive }
    }

    /// How this node sees `id`; `None` if it does not know it.
    #[must_use]
    pub fn view_of(&self, id: &str) -> Option<NodeState> {
        if id == self.id { Some(self.own_state()) } else { self.peers.get(id).map(|peer| peer.state) }
    }
}

fn peers(fields: &BTreeMap<&str, &str>) -> VecMap<String, PeerView> {
    let mut peers = VecMap::new();
    for position in 0.. {
        let name = format!("peer{position}");
        let Some(line) = fields.get(name.as_str()) else { break };
        let more = fields.get(format!("{name}_convergence").as_str()).copied().unwrap_or_default();
        let (about, more) = (words(line), words(more));
        // Both lines are of the same peer unless the node is of another version.
        let more = if about.get("id") == more.get("id") { more } else { BTreeMap::new() };
        if let Some(id) = about.get("id") {
            peers.insert(sanitize(id), PeerView::of(&about, &more));
        }
    }
    peers
}

impl PeerView {
    fn of(about: &BTreeMap<&str, &str>, more: &BTreeMap<&str, &str>) -> Self {
        Self {
            address: address(about),
            tls_port: number(about, "tls_port"),
            state: state(about.get("health").or(about.get("state")).copied().unwrap_or_default()),
            slow_cause: about.get("slow").map(|word| sanitize(word)),
            clock_offset_ms: number(about, "clock_offset_ms"),
            convergence: Convergence {
                slots_differing: number(more, "slots_differing"),
                agreed_age_ms: number(more, "agreed_age_ms"),
            },
            hints: number(more, "hints").map(|hints| (hints, number(more, "hint_bytes").unwrap_or(0))),
        }
    }
}

/// The address of a peer. It is empty if the line lacks its host or its port.
fn address(about: &BTreeMap<&str, &str>) -> String {
    match (about.get("host").map(|host| sanitize(host)), about.get("port")) {
        (Some(host), Some(port)) if host.contains(':') => format!("[{host}]:{}", sanitize(port)),
        (Some(host), Some(port)) => format!("{host}:{}", sanitize(port)),
        _ => String::new(),
    }
}

/// The fields of a line such as `id=node-2,state=up`.
fn words(line: &str) -> BTreeMap<&str, &str> {
    line.split(',').filter_map(|word| word.split_once('=')).collect()
}

fn number<T: FromStr>(fields: &BTreeMap<&str, &str>, name: &str) -> Option<T> {
    fields.get(name)?.trim().parse().ok()
}

fn state(word: &str) -> NodeState {
    match word {
        "alive" | "up" => NodeState::Alive,
        "suspect" => NodeState::Suspect,
        "syncing" => NodeState::Syncing,
        _ => NodeState::Down,
    }
}

/// Makes a name safe for a terminal, since the reply may contain anything. INFO writes a colon within a value as `%3A`.
#[must_use]
pub fn sanitize(text: &str) -> String {
    text.replace("%3A", ":").chars().filter(|character| !character.is_control()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::sample::info;

    #[test]
    fn a_peers_address_is_made_of_its_host_and_its_port() {
        for (fields, expected) in
            [("host=10.0.0.1,port=7002", "10.0.0.1:7002"), ("host=%3A%3A1,port=7002", "[::1]:7002")]
        {
            let report = NodeReport::parse(&format!("node_id:a\npeer0:id=b,{fields},state=up\n")).unwrap();
            assert_eq!(report.peers["b"].address, expected);
        }
    }

    #[test]
    fn a_node_and_its_peers_are_read() {
        let more = "\r\n# Convergence\r\npeer0_convergence:id=node-2,slots_equal=9,slots_differing=4,agreed_age_ms=600,\
                    hints=12,hint_bytes=3456,hint_oldest_ms=7,hints_dropped=0\r\nsync_percent:100\r\n";
        let report = NodeReport::parse(&(info(1, &[(2, "suspect"), (3, "syncing")]) + more)).unwrap();
        assert_eq!((report.id.as_str(), report.keys_held, report.sync_percent), ("node-1", Some(7), Some(100)));
        assert_eq!((report.replication_factor, report.write_quorum, report.read_quorum), (3, 2, 1));
        let expected = PeerView {
            tls_port: None,
            slow_cause: None,
            address: "h:7002".to_owned(),
            state: NodeState::Suspect,
            clock_offset_ms: Some(20),
            convergence: Convergence { slots_differing: Some(4), agreed_age_ms: Some(600) },
            hints: Some((12, 3456)),
        };
        assert_eq!(report.peers["node-2"], expected);
        let third = &report.peers["node-3"];
        assert_eq!((third.state, third.convergence, third.hints), (NodeState::Syncing, Convergence::default(), None));
        assert_eq!(report.view_of("node-1"), Some(NodeState::Alive));
        assert_eq!((report.view_of("node-3"), report.view_of("node-9")), (Some(NodeState::Syncing), None));
    }

    #[test]
    fn the_clock_state_is_read() {
        for (more, clock) in [
            ("", ReportedClock::Right),
            ("clock_state:ok\r\nclock_off_by_ms:3\r\n", ReportedClock::Right),
            ("clock_state:off\r\nclock_off_by_ms:-3600000\r\n", ReportedClock::Off(-3_600_000)),
            ("clock_state:disputed\r\nclock_off_by_ms:70000\r\n", ReportedClock::Disputed(70_000)),
        ] {
            assert_eq!(NodeReport::parse(&format!("node_id:a\r\n{more}")).unwrap().clock, clock);
        }
    }

    #[test]
    fn missing_fields_are_unknown() {
        let report = NodeReport::parse("node_id:a\npeer0:id=b,state=up\npeer1:nonsense\nkeys_held:many\n").unwrap();
        assert_eq!((report.keys_held, report.slots_owned, report.replication_factor), (None, None, 1));
        assert_eq!(report.peers.len(), 1);
        assert_eq!((report.peers["b"].state, report.peers["b"].clock_offset_ms), (NodeState::Alive, None));
    }

    #[test]
    fn names_bring_no_control_characters_to_the_terminal() {
        assert_eq!(NodeReport::parse("node_id:a\u{1b}[2Jb\n").unwrap().id, "a[2Jb");
    }

    #[test]
    fn a_reply_without_node_id_is_refused() {
        assert!(NodeReport::parse("redis_version:7.0.15\r\n").unwrap_err().contains("no node of ringkv"));
    }
}

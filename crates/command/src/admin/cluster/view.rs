//! One node's view of the ring, in the formats of Redis Cluster.
//!
//! Clients keep one role for each address, so a node is shown as a master or as a replica, and never as both.

use std::fmt::Write as _;

use ringkv_base::codec::{Protocol, reply};
use ringkv_base::ring::{NodeNumber, PreferenceList, SLOT_COUNT, Slot};
use ringkv_base::util::sort;

/// State of a node as this node sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MemberHealth {
    /// Up and in sync.
    Online,
    /// In sync, but slow to reply: perhaps it is failing.
    Suspect,
    /// Up, but syncing: its copies do not count yet, and it forwards requests.
    Loading,
    /// It does not reply.
    Failed,
}

impl MemberHealth {
    /// Its `health` in CLUSTER SHARDS.
    fn name(self) -> &'static str {
        match self {
            Self::Online | Self::Suspect => "online",
            Self::Loading => "loading",
            Self::Failed => "fail",
        }
    }
}

/// A node as it is reported to clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Member {
    pub(super) number: NodeNumber,
    /// [`super::hex_node_id`] of its name.
    pub(super) id: String,
    /// Without the brackets of an IPv6 address.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) health: MemberHealth,
    /// When the oldest unanswered request was sent, in Unix milliseconds; 0 if there is none.
    pub(super) ping_sent: u64,
    /// When the node last replied, in Unix milliseconds; 0 if never.
    pub(super) pong_received: u64,
}

pub(super) struct ClusterView {
    members: Vec<Member>,
    me: NodeNumber,
    epoch: u64,
    /// Ranges of slots with the same replicas, reachable ones first.
    ranges: Vec<(u16, u16, Vec<NodeNumber>)>,
    /// The master of all slots, if the cluster is shown as one shard. All other nodes are then its replicas. Otherwise
    /// each node is a shard, with the slots of which it is the first replica.
    only_master: Option<NodeNumber>,
}

impl ClusterView {
    pub(super) fn new<'r>(
        members: Vec<Member>,
        me: NodeNumber,
        ring: impl Iterator<Item = (Slot, Slot, PreferenceList<'r>)>,
    ) -> Self {
        let is_failed = |node: &NodeNumber| members[position(&members, *node)].health == MemberHealth::Failed;
        let mut ranges: Vec<(u16, u16, Vec<NodeNumber>)> = Vec::new();
        for (first, last, list) in ring {
            let mut nodes = list.to_vec();
            sort::by_key(&mut nodes, is_failed);
            match ranges.last_mut() {
                Some((_, end, same)) if *same == nodes => *end = last.number(),
                _ => ranges.push((first.number(), last.number(), nodes)),
            }
        }
        Self { members, me, epoch: 0, ranges, only_master: None }
    }

    pub(super) fn in_epoch(self, epoch: u64) -> Self {
        Self { epoch, ..self }
    }

    pub(super) fn with_only_master(self, only_master: Option<NodeNumber>) -> Self {
        Self { only_master, ..self }
    }

    /// The nodes that are shown as replicas.
    fn replicas(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| self.master_of(member).is_some())
    }

    /// The master of `member`, if that is shown as a replica.
    fn master_of(&self, member: &Member) -> Option<&Member> {
        self.only_master.filter(|&master| master != member.number).map(|master| self.member(master))
    }

    fn member(&self, node: NodeNumber) -> &Member {
        &self.members[position(&self.members, node)]
    }

    /// The ranges of slots with the same master, in ascending order.
    fn master_ranges(&self) -> Vec<(u16, u16, NodeNumber)> {
        let mut ranges: Vec<(u16, u16, NodeNumber)> = Vec::new();
        for (first, last, nodes) in &self.ranges {
            let master = self.only_master.unwrap_or(nodes[0]);
            match ranges.last_mut() {
                Some((_, end, same)) if *same == master => *end = *last,
                _ => ranges.push((*first, *last, master)),
            }
        }
        ranges
    }

    /// For each node, the slot ranges that it is reported as the master of.
    fn primary_ranges(&self) -> Vec<Vec<(u16, u16)>> {
        let mut of_nodes = vec![Vec::new(); self.members.len()];
        for (first, last, master) in self.master_ranges() {
            of_nodes[position(&self.members, master)].push((first, last));
        }
        of_nodes
    }

    pub(super) fn info(&self, write_quorum: u16) -> String {
        let epoch = self.epoch;
        let slots_ok = self.slots_with(write_quorum, &[MemberHealth::Online]);
        let slots_not_failed = self.slots_with(write_quorum, &[MemberHealth::Online, MemberHealth::Suspect]);
        let state = if slots_not_failed == SLOT_COUNT { "ok" } else { "fail" };
        let size = self.primary_ranges().iter().filter(|ranges| !ranges.is_empty()).count();
        format!(
            "cluster_state:{state}\r\n\
             cluster_slots_assigned:{SLOT_COUNT}\r\n\
             cluster_slots_ok:{slots_ok}\r\n\
             cluster_slots_pfail:{}\r\n\
             cluster_slots_fail:{}\r\n\
             cluster_known_nodes:{}\r\n\
             cluster_size:{size}\r\n\
             cluster_current_epoch:{epoch}\r\n\
             cluster_my_epoch:0\r\n\
             cluster_stats_messages_sent:0\r\n\
             cluster_stats_messages_received:0\r\n\
             total_cluster_links_buffer_limit_exceeded:0\r\n",
            slots_not_failed - slots_ok,
            SLOT_COUNT - slots_not_failed,
            self.members.len(),
        )
    }

    /// Number of slots that have at least `quorum` replicas in one of these states.
    fn slots_with(&self, quorum: u16, states: &[MemberHealth]) -> u16 {
        let counts = |node: &&NodeNumber| states.contains(&self.member(**node).health);
        let has_quorum = |nodes: &[NodeNumber]| nodes.iter().filter(counts).count() >= quorum.into();
        self.ranges.iter().filter(|range| has_quorum(&range.2)).map(|(first, last, _)| last - first + 1).sum()
    }

    /// CLUSTER NODES.
    pub(super) fn nodes(&self) -> String {
        let mut text = String::new();
        for (member, ranges) in self.members.iter().zip(self.primary_ranges()) {
            text.push_str(&self.line(member));
            for (first, last) in ranges {
                let _ = if first == last { write!(text, " {first}") } else { write!(text, " {first}-{last}") };
            }
            text.push('\n');
        }
        text
    }

    /// CLUSTER REPLICAS; `None` if `node` is a replica itself.
    pub(super) fn replica_lines(&self, node: NodeNumber) -> Option<Vec<String>> {
        let is_master = self.master_of(self.member(node)).is_none();
        is_master.then(|| self.replicas().map(|replica| self.line(replica)).collect())
    }

    /// A line of CLUSTER NODES without its slots. Nodes use the clients' port, so that is the bus port behind the `@`,
    /// too.
    fn line(&self, member: &Member) -> String {
        let Member { id, host, port, health, ping_sent, pong_received, .. } = member;
        let myself = if member.number == self.me { "myself," } else { "" };
        let (role, master) = self.master_of(member).map_or(("master", "-"), |master| ("slave", &master.id));
        let (flag, link) = match health {
            MemberHealth::Online => ("", "connected"),
            // No flag of Redis, and ignored by its clients: the node is up, but its copies do not count yet.
            MemberHealth::Loading => (",loading", "connected"),
            MemberHealth::Suspect => (",fail?", "connected"),
            MemberHealth::Failed => (",fail", "disconnected"),
        };
        format!("{id} {host}:{port}@{port} {myself}{role}{flag} {master} {ping_sent} {pong_received} 0 {link}")
    }

    pub(super) fn slots(&self, out: &mut Vec<u8>, protocol: Protocol) {
        let ranges = self.master_ranges();
        let replicas: Vec<&Member> = self.replicas().filter(|replica| replica.health != MemberHealth::Failed).collect();
        reply::array(out, ranges.len());
        for (first, last, master) in ranges {
            reply::array(out, 3 + replicas.len());
            reply::integer(out, first.into());
            reply::integer(out, last.into());
            for member in [self.member(master)].iter().chain(&replicas) {
                reply::array(out, 4);
                reply::bulk(out, member.host.as_bytes());
                reply::integer(out, member.port.into());
                reply::bulk(out, member.id.as_bytes());
                reply::map(out, protocol, 0);
            }
        }
    }

    pub(super) fn shards(&self, out: &mut Vec<u8>, protocol: Protocol) {
        let replica_count = self.replicas().count();
        reply::array(out, self.members.len() - replica_count);
        let members = self.members.iter().zip(self.primary_ranges());
        for (master, ranges) in members.filter(|(member, _)| self.master_of(member).is_none()) {
            reply::map(out, protocol, 2);
            reply::bulk(out, b"slots");
            reply::array(out, 2 * ranges.len());
            for (first, last) in ranges {
                reply::integer(out, first.into());
                reply::integer(out, last.into());
            }
            reply::bulk(out, b"nodes");
            reply::array(out, 1 + replica_count);
            master.shard_entry("master", out, protocol);
            for replica in self.replicas() {
                replica.shard_entry("replica", out, protocol);
            }
        }
    }
}

impl Member {
    /// The node's entry in CLUSTER SHARDS.
    fn shard_entry(&self, role: &str, out: &mut Vec<u8>, protocol: Protocol) {
        reply::map(out, protocol, 7);
        bulk_field(out, "id", &self.id);
        integer_field(out, "port", self.port.into());
        bulk_field(out, "ip", &self.host);
        bulk_field(out, "endpoint", &self.host);
        bulk_field(out, "role", role);
        integer_field(out, "replication-offset", 0);
        bulk_field(out, "health", self.health.name());
    }
}

fn bulk_field(out: &mut Vec<u8>, name: &str, value: &str) {
    reply::bulk(out, name.as_bytes());
    reply::bulk(out, value.as_bytes());
}

fn integer_field(out: &mut Vec<u8>, name: &str, value: i64) {
    reply::bulk(out, name.as_bytes());
    reply::integer(out, value);
}

/// Where a replica stands among the members, which are sorted by number.
fn position(members: &[Member], node: NodeNumber) -> usize {
    members.partition_point(|member| member.number < node)
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::{HashRing, NodeId};

    use super::*;

    /// A node with a short id: `n0` at h0:7000 and so on.
    fn member(number: u16, health: MemberHealth) -> Member {
        let (id, host) = (format!("n{number}"), format!("h{number}"));
        Member { number: NodeNumber(number), id, host, port: 7000 + number, health, ping_sent: 0, pong_received: 0 }
    }

    fn ring(nodes: u16, replicas: u16) -> HashRing {
        let ids: Vec<NodeId> = (0..nodes).map(|number| NodeId::from(format!("node-{number}").as_str())).collect();
        HashRing::new(&ids, 4, replicas)
    }

    /// The first node's view of three nodes that all keep every slot.
    fn view(health: [MemberHealth; 3]) -> ClusterView {
        let members = (0..).zip(health).map(|(number, health)| member(number, health)).collect();
        ClusterView::new(members, NodeNumber(0), ring(3, 3).ranges())
    }

    fn slots_of(line: &str) -> u16 {
        let bounds = |range: &str| -> (u16, u16) {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            (first.parse().unwrap(), last.parse().unwrap())
        };
        line.split(' ').skip(8).map(bounds).map(|(first, last)| last - first + 1).sum()
    }

    #[test]
    fn every_slot_is_on_one_line_of_a_living_node() {
        for (health, masters) in [
            ([MemberHealth::Online, MemberHealth::Online, MemberHealth::Loading], 3),
            ([MemberHealth::Online, MemberHealth::Failed, MemberHealth::Online], 2),
            ([MemberHealth::Loading, MemberHealth::Failed, MemberHealth::Failed], 1),
        ] {
            let text = view(health).nodes();
            let lines: Vec<&str> = text.lines().collect();
            assert_eq!(lines.iter().map(|line| slots_of(line)).sum::<u16>(), SLOT_COUNT, "{text}");
            assert_eq!(lines.iter().filter(|line| slots_of(line) > 0).count(), masters, "{text}");
            assert!(lines.iter().all(|line| line.contains("fail") == (slots_of(line) == 0)), "{text}");
        }
    }

    #[test]
    fn a_line_of_nodes_has_the_fields_of_redis() {
        let members = vec![member(0, MemberHealth::Failed), member(1, MemberHealth::Online)];
        let view = ClusterView::new(members, NodeNumber(1), ring(2, 2).ranges());
        let expected = "n0 h0:7000@7000 master,fail - 0 0 0 disconnected\n\
                        n1 h1:7001@7001 myself,master - 0 0 0 connected 0-16383\n";
        assert_eq!(view.nodes(), expected);
    }

    #[test]
    fn a_node_that_is_syncing_is_marked_and_stays_a_master() {
        let view = ClusterView::new(vec![member(0, MemberHealth::Loading)], NodeNumber(0), ring(1, 1).ranges());
        assert_eq!(view.nodes(), "n0 h0:7000@7000 myself,master,loading - 0 0 0 connected 0-16383\n");
    }

    #[test]
    fn a_suspect_is_marked_and_keeps_its_slots() {
        let suspect = Member {
            ping_sent: 1_700_000_000_400,
            pong_received: 1_700_000_000_000,
            ..member(0, MemberHealth::Suspect)
        };
        let view = ClusterView::new(vec![suspect, member(1, MemberHealth::Online)], NodeNumber(1), ring(2, 2).ranges());
        let text = view.nodes();
        let line = text.lines().next().unwrap();
        assert!(line.starts_with("n0 h0:7000@7000 master,fail? - 1700000000400 1700000000000 0 connected "), "{text}");
        assert!(slots_of(line) > 0, "{text}");
        let info = view.info(2);
        assert!(info.starts_with("cluster_state:ok\r\n"), "{info}");
        assert!(info.contains("cluster_slots_ok:0\r\ncluster_slots_pfail:16384\r\ncluster_slots_fail:0\r\n"), "{info}");
        let mut out = Vec::new();
        view.shards(&mut out, Protocol::Resp3);
        assert!(String::from_utf8(out).unwrap().contains("$6\r\nhealth\r\n$6\r\nonline\r\n"));
    }

    #[test]
    fn slots_lists_the_reachable_nodes() {
        let members = vec![member(0, MemberHealth::Failed), member(1, MemberHealth::Online)];
        let view = ClusterView::new(members, NodeNumber(1), ring(2, 2).ranges());
        let mut out = Vec::new();
        view.slots(&mut out, Protocol::Resp2);
        let expected = "*1\r\n*3\r\n:0\r\n:16383\r\n*4\r\n$2\r\nh1\r\n:7001\r\n$2\r\nn1\r\n*0\r\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn one_shard_has_one_master_and_all_other_nodes_as_its_replicas() {
        let health = [MemberHealth::Online, MemberHealth::Online, MemberHealth::Failed];
        let view = view(health).with_only_master(Some(NodeNumber(1)));
        let expected = "n0 h0:7000@7000 myself,slave n1 0 0 0 connected\n\
                        n1 h1:7001@7001 master - 0 0 0 connected 0-16383\n\
                        n2 h2:7002@7002 slave,fail n1 0 0 0 disconnected\n";
        assert_eq!(view.nodes(), expected);
        assert_eq!([0, 1].map(|node| view.replica_lines(NodeNumber(node)).map(|lines| lines.len())), [None, Some(2)]);
        assert!(view.info(2).contains("cluster_size:1\r\n"));
        let mut out = Vec::new();
        view.slots(&mut out, Protocol::Resp2);
        let expected = "*1\r\n*4\r\n:0\r\n:16383\r\n*4\r\n$2\r\nh1\r\n:7001\r\n$2\r\nn1\r\n*0\r\n\
                        *4\r\n$2\r\nh0\r\n:7000\r\n$2\r\nn0\r\n*0\r\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn no_master_is_named_as_a_replica_too() {
        let view = view([MemberHealth::Online; 3]);
        let mut slots = Vec::new();
        let mut shards = Vec::new();
        view.slots(&mut slots, Protocol::Resp2);
        view.shards(&mut shards, Protocol::Resp2);
        assert_eq!(String::from_utf8(slots).unwrap().matches("\r\nh").count(), view.master_ranges().len());
        let shards = String::from_utf8(shards).unwrap();
        assert_eq!(["\nmaster\r", "\nreplica\r"].map(|role| shards.matches(role).count()), [3, 0]);
    }

    #[test]
    fn a_slot_without_reachable_replicas_is_still_listed() {
        let view = ClusterView::new(vec![member(0, MemberHealth::Failed)], NodeNumber(0), ring(1, 1).ranges());
        let mut out = Vec::new();
        view.slots(&mut out, Protocol::Resp3);
        let expected = "*1\r\n*3\r\n:0\r\n:16383\r\n*4\r\n$2\r\nh0\r\n:7000\r\n$2\r\nn0\r\n%0\r\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn shards_name_every_node_with_its_health() {
        let members = vec![member(0, MemberHealth::Failed), member(1, MemberHealth::Loading)];
        let view = ClusterView::new(members, NodeNumber(1), ring(2, 2).ranges());
        let mut out = Vec::new();
        view.with_only_master(Some(NodeNumber(1))).shards(&mut out, Protocol::Resp3);
        let entry = |number, role: &str, health: &str| {
            format!(
                "%7\r\n$2\r\nid\r\n$2\r\nn{number}\r\n$4\r\nport\r\n:700{number}\r\n$2\r\nip\r\n$2\r\nh{number}\r\n\
                 $8\r\nendpoint\r\n$2\r\nh{number}\r\n$4\r\nrole\r\n${}\r\n{role}\r\n\
                 $18\r\nreplication-offset\r\n:0\r\n$6\r\nhealth\r\n${}\r\n{health}\r\n",
                role.len(),
                health.len()
            )
        };
        let expected = format!(
            "*1\r\n%2\r\n$5\r\nslots\r\n*2\r\n:0\r\n:16383\r\n$5\r\nnodes\r\n*2\r\n{}{}",
            entry(1, "master", "loading"),
            entry(0, "replica", "fail")
        );
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn shards_hold_every_slot_once() {
        let view = view([MemberHealth::Online; 3]);
        let slots: u16 = view.ranges.iter().map(|(first, last, _)| last - first + 1).sum();
        assert_eq!(slots, SLOT_COUNT);
        assert!(view.ranges.windows(2).all(|pair| pair[0].1 + 1 == pair[1].0 && pair[0].2 != pair[1].2));
    }

    #[test]
    fn the_state_fails_with_the_first_slot_below_its_write_quorum() {
        for (health, write_quorum, state) in [
            ([MemberHealth::Online; 3], 3, "ok"),
            ([MemberHealth::Online, MemberHealth::Online, MemberHealth::Failed], 2, "ok"),
            ([MemberHealth::Online, MemberHealth::Online, MemberHealth::Failed], 3, "fail"),
            ([MemberHealth::Online, MemberHealth::Loading, MemberHealth::Failed], 2, "fail"),
        ] {
            let text = view(health).info(write_quorum);
            assert!(text.starts_with(&format!("cluster_state:{state}\r\n")), "{health:?}: {text}");
            assert!(text.contains("cluster_known_nodes:3\r\n"));
        }
    }
}

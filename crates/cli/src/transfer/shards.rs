//! What a node of a Redis Cluster tells of its shards.
//!
//! CLUSTER SLOTS has the addresses that are meant for clients. Only CLUSTER NODES shows slots that are being moved, whose
//! keys an import could miss at both of their masters.

use ringkv_base::util::sort;
use ringkv_base::util::vec_map::VecMap;

use crate::connection::Reply;

pub(super) const SLOTS_HAVE_MOVED: &str = "the Redis Cluster has moved slots during the import, so keys may be missing. \
                                           Wait until it has finished, empty the cluster, and import again.";

/// The first and the last slot of each range, in ascending order.
pub(super) type SlotRanges = Vec<(i64, i64)>;

/// A master with slots.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Shard {
    pub(super) master_id: String,
    pub(super) address: String,
    pub(super) slots: SlotRanges,
}

/// The shards in a reply to CLUSTER SLOTS from the node at `asked`.
pub(super) fn parse_shards(reply: &Reply, asked: &str) -> Option<Vec<Shard>> {
    let Reply::Array(ranges) = reply else { return None };
    let mut shards = VecMap::new();
    for range in ranges {
        let Reply::Array(range) = range else { return None };
        let [Reply::Integer(first), Reply::Integer(last), Reply::Array(master), ..] = &range[..] else { return None };
        let [host, Reply::Integer(port), id, ..] = &master[..] else { return None };
        let address = match host.text().unwrap_or_default() {
            // A node that knows no host means the one that was asked.
            "" | "?" => format!("{}:{port}", asked.rsplit_once(':')?.0),
            host if host.contains(':') => format!("[{host}]:{port}"),
            host => format!("{host}:{port}"),
        };
        let id = id.text()?;
        let shard = shards.get_or_insert_with(id, || Shard { master_id: id.to_owned(), address, slots: Vec::new() });
        shard.slots.push((*first, *last));
    }
    let mut shards: Vec<Shard> = shards.into_values().collect();
    for shard in &mut shards {
        sort::ascending(&mut shard.slots);
    }
    sort::by_key(&mut shards, |shard| shard.slots[0]);
    Some(shards)
}

/// The shard of a node, as that node sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct OwnShard {
    pub(super) master_id: String,
    pub(super) slots: SlotRanges,
    /// Whether keys of a slot are on their way to or from another master.
    pub(super) is_moving: bool,
    pub(super) is_replica: bool,
}

impl OwnShard {
    /// Reads a reply to CLUSTER NODES, whose lines are: id, address, flags, master, four more fields, slots.
    pub(super) fn parse(reply: &Reply) -> Option<Self> {
        let lines = reply.text()?.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let nodes: Vec<_> = lines.filter(|fields| fields.len() >= 8).collect();
        let own = nodes.iter().find(|fields| fields[2].split(',').any(|flag| flag == "myself"))?;
        let is_replica = own[3] != "-";
        let master = if is_replica { nodes.iter().find(|fields| fields[0] == own[3])? } else { own };
        let (moving, settled): (Vec<&str>, Vec<&str>) = master[8..].iter().partition(|field| field.starts_with('['));
        let range = |field: &str| {
            let (first, last) = field.split_once('-').unwrap_or((field, field));
            first.parse().ok().zip(last.parse().ok())
        };
        let slots = settled.into_iter().map(range).collect::<Option<_>>()?;
        Some(Self { master_id: master[0].to_owned(), slots, is_moving: !moving.is_empty(), is_replica })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bulk(text: &str) -> Reply {
        Reply::Bulk(text.into())
    }

    #[test]
    fn ranges_are_gathered_by_their_master() {
        let range = |first, last, host, id| {
            let master = Reply::Array(vec![host, Reply::Integer(7), bulk(id)]);
            Reply::Array(vec![Reply::Integer(first), Reply::Integer(last), master])
        };
        let ranges = vec![range(9, 9, bulk("::1"), "b"), range(5, 8, Reply::Null, "a"), range(0, 4, bulk("::1"), "b")];
        let shard = |id: &str, address: &str, slots| Shard { master_id: id.into(), address: address.into(), slots };
        let expected = vec![shard("b", "[::1]:7", vec![(0, 4), (9, 9)]), shard("a", "asked:7", vec![(5, 8)])];
        assert_eq!(parse_shards(&Reply::Array(ranges), "asked:1"), Some(expected));
        assert_eq!(parse_shards(&Reply::Array(vec![Reply::Null]), "asked:1"), None);
    }

    #[test]
    fn a_replica_has_the_slots_of_its_master() {
        let nodes = "a h:1@2 master - 0 0 1 connected 0-4 9 [3->-c]\nb h:3@4 myself,slave a 0 0 1 connected\n";
        let expected =
            OwnShard { master_id: "a".into(), slots: vec![(0, 4), (9, 9)], is_moving: true, is_replica: true };
        assert_eq!(OwnShard::parse(&bulk(nodes)), Some(expected));
        assert_eq!(OwnShard::parse(&bulk("b h:3@4 myself")), None);
    }
}

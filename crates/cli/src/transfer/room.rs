//! Whether the keys of a backup or an import fit into the memory and the disk of each node that is going to keep them.
//!
//! A key counts as the store counts it. Where something is unknown, the lower figure is taken, so that no backup is refused that fits.

use std::collections::BTreeMap;

use ringkv_base::activity::text::bytes as shown;
use ringkv_base::database::Database;
use ringkv_base::hash_tags::HashTags;
use ringkv_base::health::ring::reported_ring;
use ringkv_base::memory::working::capacity_for_request;
use ringkv_base::rdb::Entry;
use ringkv_base::record::Record;
use ringkv_base::ring::{HashRing, NodeNumber, Slot};
use ringkv_base::value::{Kind, Value};
use ringkv_base::version::Version;
use ringkv_cluster::node::Memory;
use ringkv_store::{ColdValues, Footprint, NewValue, StoredRecord};

use super::index_size::{IndexSize, scale};
use super::nodes::NodeInfo;

/// What one node can keep.
#[derive(Clone, Debug)]
struct Room {
    name: String,
    /// `None` if only the memory of its machine limits it.
    maxmemory: Option<u64>,
    /// What that limit leaves for keys and indexes.
    memory: u64,
    /// The part of that which its present keys take.
    held: u64,
    /// How many bytes of values may be cold, and how many are.
    cold_bytes_max: u64,
    cold_bytes: u64,
    /// The room for its files, if they have all its keys.
    disk: Option<u64>,
    /// How often RESTORE has a collection in its working memory: as sent, as decoded, and for other replicas or the log.
    copies: u64,
    evicts: bool,
}

/// What a node is going to be given.
#[derive(Clone, Copy, Default, Debug)]
struct Load {
    /// The memory of the keys, before any value moves to the disk.
    memory: u64,
    /// The part of that which can move, and its size on disk.
    movable: u64,
    movable_on_disk: u64,
    /// The size of all names and values.
    on_disk: u64,
    /// The memory of the present values that they replace.
    freed: u64,
    /// The most memory at any time, with the copies of the collection that is being written.
    peak: u64,
}

impl Room {
    /// `cold_bytes_max` is that of the backup, if the restore is going to set it.
    fn of(node: &NodeInfo, cold_bytes_max: Option<u64>) -> Self {
        let number = |name| node.field::<u64>(name).unwrap_or(0);
        let maxmemory = node.field("maxmemory").filter(|&bytes| bytes > 0);
        let may_cool = maxmemory.is_some() && node.has_directory();
        let cold_bytes_max = if may_cool { cold_bytes_max.unwrap_or_else(|| number("cold_bytes_max")) } else { 0 };
        let (memory, held) = match maxmemory.map(Memory::key_share) {
            // Up to this share is taken by the ledger, which gives it back.
            Some(bytes) => {
                (bytes as u64, number("used_memory_dataset").saturating_sub(Memory::ledger_share(bytes) as u64))
            }
            None => (node.field("system_memory_limit").unwrap_or(u64::MAX), number("used_memory")),
        };
        // The files that it has are replaced.
        let files = number("aof_current_size").max(number("cold_bytes"));
        let disk = node.field::<u64>("disk_free_bytes").map(|free| free.saturating_add(files));
        let is_replicated = node.report.replication_factor > 1;
        Self {
            name: node.report.id.clone(),
            maxmemory,
            memory,
            held,
            cold_bytes_max,
            cold_bytes: number("cold_bytes"),
            disk: if node.has_log() || node.takes_snapshots() { disk } else { None },
            copies: 2 + if is_replicated { 2 } else { u64::from(node.has_directory()) },
            evicts: node.evicts(),
        }
    }

    /// The memory that counts toward its limit under this load.
    fn needed(&self, load: Load) -> u64 {
        // A large collection takes less on disk than in memory, so the room on the disk is converted into memory.
        let room_on_disk = self.cold_bytes_max.saturating_sub(self.cold_bytes).min(load.movable_on_disk);
        let room = scale(load.movable, room_on_disk, load.movable_on_disk);
        let [memory, movable, room] =
            [self.held + load.memory, load.movable, room].map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        (Footprint { memory, movable, cold: 0 }.counted(room) as u64).saturating_sub(load.freed)
    }

    /// Why it cannot take this load, if it cannot.
    fn shortage(&self, load: Load) -> Option<String> {
        let (name, needed) = (&self.name, self.needed(load));
        let limit = match (self.maxmemory, self.cold_bytes_max) {
            (None, _) => "its machine has".to_owned(),
            (Some(bytes), 0) => format!("its maxmemory of {} leaves", shown(bytes)),
            (Some(bytes), cold) => {
                format!("beside {} of cold values, its maxmemory of {} leaves", shown(cold), shown(bytes))
            }
        };
        let ceiling = self.maxmemory.map_or(self.memory, Memory::with_allowance);
        if needed > self.memory {
            let effect = if self.evicts { ", so it would evict keys" } else { "" };
            let [needed, lack] = [needed, needed - self.memory].map(shown);
            Some(format!("{name} needs {needed} of memory, and {limit} {lack} too little{effect}"))
        } else if load.peak > ceiling {
            let [peak, ceiling] = [load.peak, ceiling].map(shown);
            Some(format!("{name} needs {peak} while it takes a large value, and {limit} {ceiling} for that"))
        } else {
            let needed = self.needed_on_disk(load);
            let disk = self.disk.filter(|&disk| needed > disk)?;
            Some(format!("{name} needs {} on its disk, which has room for {}", shown(needed), shown(disk)))
        }
    }

    /// Its files, and what has to stay free beside them if values have to move.
    fn needed_on_disk(&self, load: Load) -> u64 {
        match load.memory.saturating_sub(self.memory) {
            0 => load.on_disk,
            excess => load.on_disk + ColdValues::disk_reserve(scale(load.movable_on_disk, excess, load.movable)),
        }
    }
}

/// Whether the keys that a cluster has stay.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PresentKeys {
    Stay,
    AreIgnored,
}

/// The nodes of a cluster, each with the keys that have been added so far.
#[derive(Clone)]
pub(super) struct Forecast {
    pub(super) present_keys: PresentKeys,
    ring: HashRing,
    rules: HashTags,
    nodes: BTreeMap<NodeNumber, (Room, Load)>,
    indexes: Vec<IndexSize>,
}

impl Forecast {
    /// `None` if no node answers, or this release cannot compute their ring.
    pub(super) fn new(
        answering: &[NodeInfo],
        present_keys: PresentKeys,
        (rules, cold_bytes_max): (HashTags, Option<u64>),
        indexes: Vec<IndexSize>,
    ) -> Option<Self> {
        let report = &answering.iter().max_by_key(|node| node.report.epoch)?.report;
        let (ring, placement) = reported_ring(report, &report.names().collect())?;
        let rooms: Vec<Room> = answering.iter().map(|node| Room::of(node, cold_bytes_max)).collect();
        let largest = rooms.iter().max_by_key(|room| room.memory.saturating_add(room.cold_bytes_max))?;
        let room_of = |name: String| match (rooms.iter().find(|room| room.name == name), present_keys) {
            (Some(room), PresentKeys::Stay) => room.clone(),
            (Some(room), PresentKeys::AreIgnored) => Room { held: 0, cold_bytes: 0, ..room.clone() },
            // A node that does not answer has to take its keys later.
            (None, _) => Room { name, held: 0, cold_bytes: 0, disk: None, ..largest.clone() },
        };
        let nodes = placement.numbers.into_iter().map(|(name, number)| (number, (room_of(name), Load::default())));
        Some(Self { present_keys, ring, rules, nodes: nodes.collect(), indexes })
    }

    /// Adds a key with its `value`, which stands for `count` such keys.
    pub(super) fn add(&mut self, entry: &Entry, value: &Value, count: u64) {
        let Some(database) = u16::try_from(entry.database).ok().and_then(Database::new) else { return };
        let key = self.rules.key_of(database, &entry.key);
        let record = Record::new(&key, Some(NewValue::from(value)), entry.expires_at);
        let record = StoredRecord::detached(record, Version::default());
        let replicas = self.ring.preference_list(Slot::of_key(&key));
        let mut is_indexed = false;
        for index in self.indexes.iter_mut().filter(|index| index.covers(entry, value)) {
            index.add(&record, &replicas, count);
            is_indexed = true;
        }
        let Footprint { memory, movable, .. } = Footprint::of(&record);
        // An index keeps its documents in memory.
        let movable = if is_indexed { 0 } else { movable as u64 };
        let value_bytes = record.value_bytes().min(memory) as u64;
        for number in replicas.iter() {
            let Some((room, load)) = self.nodes.get_mut(number) else { continue };
            // SET keeps a string where it has arrived.
            if value.as_ref().kind() != Kind::String || !entry.is_whole() {
                // The earlier parts stay in memory while they are added to, even if the value moves to the disk later.
                let earlier = entry.earlier.memory as u64;
                let before = room.needed(*load).saturating_sub(room.held).max(earlier);
                load.peak = load.peak.max(before + capacity_for_request(value_bytes * room.copies));
            }
            load.memory += count * memory as u64;
            load.movable += count * movable;
            load.movable_on_disk += if movable > 0 { count * value_bytes } else { 0 };
            load.on_disk += count * (key.len() as u64 + value_bytes);
        }
    }

    /// Notes that the key with this name gives up so much memory.
    pub(super) fn free(&mut self, name: &[u8], bytes: u64) {
        for number in self.ring.preference_list(self.rules.slot_of(name)).iter() {
            if let Some((_, load)) = self.nodes.get_mut(number) {
                load.freed += bytes;
            }
        }
    }

    /// A line for each node that lacks room.
    pub(super) fn shortages(&self) -> Vec<String> {
        let shortage = |(&number, (room, load)): (&NodeNumber, &(Room, Load))| {
            let indexes: u64 = self.indexes.iter().map(|index| index.memory_at(number)).sum();
            room.shortage(Load { memory: load.memory + indexes, ..*load })
        };
        self.nodes.iter().filter_map(shortage).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_load_fits_if_the_memory_holds_what_cannot_move_and_the_disk_holds_all() {
        let room = |cold: u64, disk: u64| Room {
            name: "a".to_owned(),
            maxmemory: Some(16 * MIB),
            memory: 16 * MIB,
            held: 0,
            cold_bytes_max: cold * MIB,
            cold_bytes: 0,
            disk: Some(disk * MIB),
            copies: 3,
            evicts: false,
        };
        // Large collections take half as much on disk as in memory.
        let load = |memory: u64, movable: u64, peak: u64| Load {
            memory: memory * MIB,
            movable: movable * MIB,
            movable_on_disk: movable * MIB / 2,
            on_disk: memory * MIB / 2,
            freed: 0,
            peak: peak * MIB,
        };
        for (room, load, expected) in [
            (room(0, 100), load(16, 10, 0), None),
            (room(0, 100), load(17, 10, 0), Some("of memory")),
            (room(0, 7), load(16, 10, 0), Some("on its disk")),
            (room(42, 199), load(100, 90, 0), None),
            (room(41, 199), load(100, 90, 0), Some("of memory")),
            (room(1000, 199), load(100, 83, 0), Some("of memory")),
            (room(1000, 198), load(100, 90, 0), Some("on its disk")),
            (room(0, 100), load(16, 0, 81), Some("a large value")),
        ] {
            let shortage = room.shortage(load);
            assert_eq!(shortage.is_some(), expected.is_some(), "{room:?} {load:?}");
            assert!(shortage.unwrap_or_default().contains(expected.unwrap_or_default()), "{room:?} {load:?}");
        }
    }
}

//! Loads a directory: the newest snapshot, the parts of later ones, then the logs from its number on. No file is changed.
//!
//! Each log names the one before it and that one's length, and a snapshot ends with the length of its log. So a file
//! that is missing or too short is noticed like one with a wrong checksum. Only the end of the last log may be torn.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::ClusterId;
use ringkv_base::util::sort;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::value::freeing_at_once;
use ringkv_base::version::{Incarnation, LogPosition, Version};
use ringkv_store::{ColdFile, Entry, LocalKvStore, Replay};

use super::block::{Block, BlockReader};
use super::entry_reader::{Item, ReadError, read_entries};
use super::header::{FileName, Header, Identity, LogEnd, Origin};
use super::spill::LoadLimit;
use super::voucher::CEILING_NODE;
use super::{ACCEPT_DAMAGE, Directory, OpenError};

/// The position of this node, which cannot exist, is not the default from the discovery of damage until the node has caught up.
/// So the damage is remembered when the damaged files have been replaced. The last position in the log counts.
pub(super) const DAMAGE_NODE: NodeNumber = NodeNumber(NodeNumber::LIMIT - 3);

/// What a directory held besides the contents of the store.
#[derive(Clone, Debug, Default)]
pub struct Loaded {
    /// The largest version; the default if there was none.
    pub(crate) newest: Version,
    /// The last process that wrote to the directory.
    pub(crate) incarnation: Incarnation,
    pub(crate) cluster_id: Option<ClusterId>,
    /// The earliest [`Origin::Began`] of any file.
    pub(crate) began: Option<UnixMs>,
    /// How far each node had come. After damage there is only this node's own position, the last one before a gap.
    pub(crate) positions: VecMap<NodeNumber, LogPosition>,
    /// What is damaged or missing.
    pub damage: Vec<String>,
    /// Whether the operator lets the node go on with what is left of damaged files.
    pub(super) is_damage_accepted: bool,
    /// The files that were loaded.
    pub(super) files: Vec<FileName>,
    pub(super) end: LogEnd,
    /// The end of the last log, from where no block says that it was synced. If a sync of it has failed, it was read from
    /// the page cache and is not on the disk.
    pub(super) unconfirmed: Range<u64>,
    /// Whether that end has changes, which it does not after an orderly stop.
    pub(super) has_unconfirmed_changes: bool,
    /// The largest number of any file.
    pub(super) last_number: u64,
    pub(super) snapshot_bytes: u64,
    pub(super) log_bytes: u64,
}

struct Loader<'a> {
    directory: &'a dyn Directory,
    identity: &'a Identity,
    store: &'a LocalKvStore,
    replay: Replay<'a>,
    limit: Option<LoadLimit<'a>>,
    loaded: Loaded,
    /// Whether changes are missing from the log so far, so that older values may be left.
    has_gap: bool,
    /// How long the file that is being loaded says that its log is at least.
    stated_log_bytes: Option<u64>,
}

/// Fills an empty store from a directory.
pub(super) fn load<'a>(
    directory: &'a dyn Directory,
    identity: &'a Identity,
    store: &'a LocalKvStore,
    limit: Option<LoadLimit<'a>>,
    now: UnixMs,
) -> Result<Loaded, OpenError> {
    let listed = directory.list()?;
    let is_damage_accepted = listed.iter().any(|name| name == ACCEPT_DAMAGE);
    let mut names: Vec<FileName> = listed.iter().filter_map(|name| FileName::parse(name)).collect();
    sort::ascending(&mut names);
    let last_number = names.iter().map(|name| name.number()).max().unwrap_or_default();
    let (replay, loaded) = (Replay::new(store, now), Loaded { last_number, ..Loaded::default() });
    let mut loader =
        Loader { directory, identity, store, replay, limit, loaded, has_gap: false, stated_log_bytes: None };

    let snapshot = names.iter().copied().rfind(|name| matches!(name, FileName::Snapshot(_)));
    let first = snapshot.map_or(0, FileName::number);
    let (mut logs, mut first_slot) = (Vec::new(), 0);
    for &name in &names {
        let header = loader.read_header(name)?;
        if Some(name) == snapshot {
            first_slot = header.map_or(0, |header| header.first_slot);
        }
        // A log that continues none was begun for a snapshot, which was not finished if older logs are still in use.
        let is_unfinished = !logs.is_empty() && header.is_some_and(|header| header.previous.is_none());
        if name >= FileName::Log(first) && !is_unfinished {
            logs.push((name, header.and_then(|header| header.previous)));
        }
    }
    // A part of a later snapshot is of use only if the logs lead up to it.
    let is_reached = |number| number == first || logs.iter().any(|(log, _)| log.number() == number);
    let mut parts = names;
    parts.retain(|name| matches!(*name, FileName::Part { number, .. } if is_reached(number)));
    let mut stated_bytes = BTreeMap::new();
    for &name in snapshot.iter().chain(&parts) {
        let known = stated_bytes.entry(name.number()).or_default();
        *known = loader.load_snapshot(name)?.max(*known);
    }
    if let Some(snapshot) = snapshot {
        let missing = first_missing_slot(&parts);
        if missing < first_slot {
            loader.report(snapshot, &format!("lacks the part with slot {missing}"));
        }
        if logs.first().is_none_or(|(name, _)| name.number() != first) {
            loader.report(FileName::Log(first), "is missing");
        }
    }
    for (index, &(name, previous)) in logs.iter().enumerate() {
        if name.number() != first && previous.is_none_or(|previous| previous.number != loader.loaded.end.number) {
            loader.report(name, "does not continue the files before it");
        }
        let end = logs.get(index + 1).and_then(|(_, previous)| *previous).filter(|end| end.number == name.number());
        loader.load_log(name, end.map(|end| end.bytes), stated_bytes.remove(&name.number()).flatten())?;
    }
    // A peer drops its records if this node remembers a later state of it. So only a whole copy may remember any.
    if !loader.loaded.damage.is_empty() && !is_on(Mutation::DamagedCopyOutdatesPeers) {
        loader.loaded.positions.retain(|&node, _| node == identity.node);
    }
    if !loader.loaded.damage.is_empty() {
        loader.loaded.positions.insert(DAMAGE_NODE, LogPosition { sequence: 1, ..LogPosition::default() });
    }
    let newest = loader.replay.finish();
    loader.limit.map_or(Ok(()), LoadLimit::finish)?;
    Ok(Loaded { newest, is_damage_accepted, ..loader.loaded })
}

/// The first slot that none of these parts has.
fn first_missing_slot(parts: &[FileName]) -> u16 {
    let end_of_part_with = |slot: &u16| {
        parts.iter().find_map(|part| match *part {
            FileName::Part { first, end, .. } if (first..end).contains(slot) => Some(end),
            _ => None,
        })
    };
    std::iter::successors(Some(0), end_of_part_with).last().unwrap_or_default()
}

impl Loader<'_> {
    fn open(&self, name: FileName) -> Result<BlockReader, OpenError> {
        let reader = self.directory.open(&name.to_string()).and_then(|file| BlockReader::new(file, name.number()));
        reader.map_err(|source| OpenError::Unreadable { file: name.to_string(), source })
    }

    /// The header of a file; `None` if it is damaged.
    fn read_header(&mut self, name: FileName) -> Result<Option<Header>, OpenError> {
        let mut reader = self.open(name)?;
        let Some(_) = reader.block_at(0) else { return Ok(None) };
        let header = Header::parse(name, &reader.payload, self.identity)?;
        self.loaded.incarnation = self.loaded.incarnation.max(header.incarnation);
        if let Origin::Began(began) = header.origin {
            self.loaded.began = Some(self.loaded.began.map_or(began, |other| other.min(began)));
        }
        if let Origin::Cluster(theirs) = header.origin
            && let ours = *self.loaded.cluster_id.get_or_insert(theirs)
            && ours != theirs
        {
            let (theirs, ours) = (theirs.to_string(), ours.to_string());
            return Err(OpenError::Foreign { file: name.to_string(), name: "cluster_id", theirs, ours });
        }
        Ok(Some(header))
    }

    /// Loads a file of a snapshot. Returns how long it says that its log is at least.
    fn load_snapshot(&mut self, name: FileName) -> Result<Option<u64>, OpenError> {
        let mut reader = self.open(name)?;
        let bytes = reader.limit;
        self.loaded.snapshot_bytes += bytes;
        self.load_blocks(name, &mut reader, bytes);
        if self.stated_log_bytes.is_none() {
            self.report(name, "lacks its end");
        }
        Ok(self.stated_log_bytes.take())
    }

    /// Loads a log, up to the length that the next one names. A snapshot may have stated a least length.
    fn load_log(&mut self, name: FileName, length: Option<u64>, stated: Option<u64>) -> Result<(), OpenError> {
        let mut reader = self.open(name)?;
        reader.limit = reader.limit.min(length.unwrap_or(u64::MAX));
        // A log gets its name only when its header is synced.
        let synced_bytes = length.max(stated).unwrap_or(1);
        let bytes = self.load_blocks(name, &mut reader, synced_bytes);
        if (synced_bytes..reader.limit).contains(&bytes) {
            tracing::info!(file = %name, bytes = reader.limit - bytes, "ignored an incomplete record at the end of the log");
        }
        self.loaded.end = LogEnd { number: name.number(), bytes };
        self.loaded.log_bytes += bytes;
        Ok(())
    }

    /// Applies the valid blocks of a file of which at least `synced_bytes` were synced. Returns where the last one ends.
    fn load_blocks(&mut self, name: FileName, reader: &mut BlockReader, synced_bytes: u64) -> u64 {
        self.loaded.files.push(name);
        self.loaded.unconfirmed = 0..0;
        let file = self.store.cold().file(name.to_string(), Arc::clone(&reader.file));
        let mut offset = 0;
        loop {
            let mut block = reader.block_at(offset);
            if block.is_none() && (offset < synced_bytes || reader.was_synced(offset) || reader.error.is_some()) {
                let reason = reader.error.take().map(|error| format!(" ({error})")).unwrap_or_default();
                self.report(name, &format!("is damaged at byte {offset}{reason}"));
                block = reader.find(offset);
            }
            let Some(block) = block else { return offset };
            if block.begin > 0
                && let Err(error) = freeing_at_once(|| self.apply(reader, block, &file))
            {
                let what = match error {
                    ReadError::Invalid => format!("has an invalid entry in the block at byte {}", block.begin),
                    ReadError::Io(error) => format!("is damaged at byte {} ({error})", block.begin),
                };
                self.report(name, &what);
            }
            // A log gets its name only when its header is synced, and an empty block follows a sync.
            let is_header = block.begin == 0;
            self.loaded.unconfirmed = if is_header { block.end } else { block.synced_bytes }..block.end;
            self.loaded.has_unconfirmed_changes = !is_header && !block.payload().is_empty();
            offset = block.end;
        }
    }

    /// Applies the entries of the block that `reader` has returned last.
    fn apply(&mut self, reader: &mut BlockReader, block: Block, file: &Arc<ColdFile>) -> Result<(), ReadError> {
        let mut is_valid = true;
        read_entries(reader, block, |item| {
            match item {
                Item::Entry(Entry::End { log_bytes }, _) => self.stated_log_bytes = Some(log_bytes),
                Item::Entry(Entry::Position { node, position }, _) => {
                    let is_own = node == self.identity.node;
                    if is_own {
                        self.loaded.incarnation = self.loaded.incarnation.max(position.incarnation);
                    }
                    if !is_own || is_valid && !self.has_gap {
                        let known = self.loaded.positions.get_or_insert_default(node);
                        *known =
                            if node == CEILING_NODE || node == DAMAGE_NODE { position } else { position.max(*known) };
                    }
                }
                Item::Entry(entry, end) if self.limit.as_ref().is_some_and(LoadLimit::wants_stubs) => {
                    is_valid &= self.replay.apply_as_stub(entry, file, end).is_ok();
                }
                Item::Entry(entry, _) => is_valid &= self.replay.apply(entry).is_ok(),
                Item::Decoded(record, version) => self.replay.put(record, version),
            }
            if let Some(limit) = &mut self.limit {
                limit.make_room();
            }
        })?;
        if is_valid { Ok(()) } else { Err(ReadError::Invalid) }
    }

    fn report(&mut self, name: FileName, what: &str) {
        // What a snapshot lacks is merely missing, and no older value shows in its place.
        self.has_gap |= matches!(name, FileName::Log(_));
        self.loaded.damage.push(format!("{name} {what}"));
    }
}

//! What only some slots need. It is behind a pointer, since a slot has to fit into a cache line.

use std::cell::RefCell;

use ringkv_base::database::Database;
use ringkv_base::flush::MarkerSet;
use ringkv_base::util::prefetch::prefetch;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Version;

use super::record::StoredRecord;
use super::segments::position_of;
use crate::removal::eviction::SlotUsage;
use crate::removal::frequency::FrequencySketch;
use crate::removal::last_reads::LastReads;

/// Versions up to which a slot refuses records.
#[derive(Default)]
pub(super) struct MinVersions {
    /// Everything up to these is deleted and refused.
    pub(crate) flush_markers: MarkerSet,
    /// The newest tombstone that was deleted as obsolete.
    pub(crate) gc_version: Version,
    /// The horizon of an eviction that has reached only some pages of the slot.
    pub(super) partial_horizon: Option<PartialHorizon>,
}

impl MinVersions {
    /// The version up to which a key is deleted and refused.
    #[inline]
    pub(super) fn flush_marker(&self, key: &[u8]) -> Version {
        let marker = self.flush_markers.of_key(key);
        self.partial_horizon.as_ref().map_or(marker, |horizon| marker.max(horizon.of_key(key)))
    }
}

/// A flush marker for the keys before a position.
#[derive(Clone, Copy)]
pub(super) struct PartialHorizon {
    pub(super) version: Version,
    pub(super) end: u32,
}

impl PartialHorizon {
    /// The version up to which it deletes a key.
    #[cold]
    pub(super) fn of_key(&self, key: &[u8]) -> Version {
        if position_of(key) < self.end { self.version } else { Version::default() }
    }
}

/// Nothing, until a slot is flushed, loses a tombstone, or gets a hash with expiring fields or a key of
/// another database, or until memory or reads are counted.
#[derive(Default)]
pub(crate) struct Extras(Option<Box<Fields>>);

/// What most requests look at comes first.
#[derive(Default)]
#[repr(C, align(64))]
struct Fields {
    usage: Option<SlotUsage>,
    /// A lookup changes it, and only borrows its slot.
    frequencies: Option<RefCell<FrequencySketch>>,
    last_reads: Option<Box<RefCell<LastReads>>>,
    min_versions: MinVersions,
    /// The live records that are hashes with expiries of fields.
    expiring_hashes: u32,
    /// Each database but the default one that may have a record here, live or not, with the number of its live keys.
    databases: VecMap<Database, u32>,
}

impl Extras {
    #[inline]
    pub(super) fn min_versions(&self) -> Option<&MinVersions> {
        self.0.as_ref().map(|extras| &extras.min_versions)
    }

    /// A version above which no write of any key of the slot is refused.
    pub(crate) fn highest_min_version(&self) -> Version {
        let Some(versions) = self.min_versions() else { return Version::default() };
        let horizon = versions.partial_horizon.map(|horizon| horizon.version).unwrap_or_default();
        versions.flush_markers.newest().max(versions.gc_version).max(horizon)
    }

    pub(super) fn min_versions_mut(&mut self) -> &mut MinVersions {
        &mut self.0.get_or_insert_default().min_versions
    }

    #[inline]
    pub(crate) fn expiring_hashes(&self) -> u32 {
        self.0.as_ref().map_or(0, |extras| extras.expiring_hashes)
    }

    /// Each database but the default one that may have a record here, with the number of its live keys.
    pub(crate) fn databases(&self) -> &VecMap<Database, u32> {
        static NONE: VecMap<Database, u32> = VecMap::new();
        self.0.as_ref().map_or(&NONE, |extras| &extras.databases)
    }

    /// Begins to load what a request is going to look at.
    #[inline]
    pub(crate) fn prefetch(&self) {
        if let Some(extras) = &self.0 {
            prefetch(std::ptr::from_ref(&extras.usage).cast());
            prefetch(std::ptr::from_ref(&extras.expiring_hashes).cast());
        }
    }

    /// Notes that no record of a database is left.
    pub(super) fn forget_database(&mut self, database: Database) {
        self.0.get_or_insert_default().databases.remove(&database);
    }

    pub(super) fn reset_counts(&mut self) {
        let extras = self.0.get_or_insert_default();
        extras.expiring_hashes = 0;
        extras.databases.clear();
        if let Some(usage) = self.usage() {
            usage.clear();
        }
        if let Some(sketch) = self.frequencies() {
            sketch.borrow_mut().clear();
        }
        if let Some(reads) = self.last_reads() {
            reads.borrow_mut().clear();
        }
    }

    #[inline]
    pub(crate) fn frequencies(&self) -> Option<&RefCell<FrequencySketch>> {
        self.0.as_ref()?.frequencies.as_ref()
    }

    #[inline]
    pub(crate) fn last_reads(&self) -> Option<&RefCell<LastReads>> {
        self.0.as_ref()?.last_reads.as_deref()
    }

    /// Whether each read has to be noted.
    #[inline]
    pub(crate) fn notes_reads(&self) -> bool {
        self.0.as_ref().is_some_and(|extras| extras.frequencies.is_some() || extras.last_reads.is_some())
    }

    pub(crate) fn set_last_reads(&mut self, reads: LastReads) {
        self.0.get_or_insert_default().last_reads = Some(Box::new(RefCell::new(reads)));
    }

    pub(crate) fn set_frequencies(&mut self, sketch: Option<FrequencySketch>) {
        self.0.get_or_insert_default().frequencies = sketch.map(RefCell::new);
    }

    #[inline]
    pub(crate) fn usage(&mut self) -> Option<&mut SlotUsage> {
        self.0.as_mut()?.usage.as_mut()
    }

    pub(crate) fn set_usage(&mut self, usage: SlotUsage) {
        self.0.get_or_insert_default().usage = Some(usage);
    }

    /// Counts a record that comes (1) or goes (-1). Returns whether it has a value.
    #[inline(never)]
    pub(crate) fn count(&mut self, record: &StoredRecord, change: i32) -> bool {
        let database = Database::of(record.key());
        if database != Database::DEFAULT {
            let keys = self.0.get_or_insert_default().databases.get_or_insert_default(database);
            if !record.is_tombstone() {
                *keys = keys.strict_add_signed(change);
            }
        }
        if record.is_tombstone() {
            if let Some(usage) = self.usage() {
                usage.count_tombstone(record, change);
            }
            return false;
        }
        if record.is_collection() && record.has_field_expiries() {
            let hashes = &mut self.0.get_or_insert_default().expiring_hashes;
            *hashes = hashes.strict_add_signed(change);
        }
        true
    }
}

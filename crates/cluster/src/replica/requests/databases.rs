//! The little that a replica knows of databases: how many keys each has, and whether any but the default one is in use.

use std::sync::atomic::{Ordering, fence};

use ringkv_base::database::Database;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use ringkv_peer::PeerReply;

use crate::replica::Replica;

impl Replica {
    /// Whether no write of this node's slots is acknowledged without it, so that its copies are complete without a
    /// comparison.
    pub fn is_in_every_write_quorum(&self) -> bool {
        self.topology.quorum.stale_limit() == 1 && self.syncing.count() == 0
    }

    /// As `count_keys`, for one database. A slot with an overdue transaction makes the reply `Unstable`.
    pub(crate) fn count_keys_in(&self, alive: &[NodeNumber], database: Database, now: UnixMs) -> PeerReply {
        let overdue = self.store.overdue_slots(now);
        if overdue.is_empty() && self.counts_all_slots(alive) {
            return PeerReply::Integer(self.store.counts().live_keys_in(database) as u64);
        }
        let mut keys = 0;
        for slot in self.counted_slots(alive) {
            if overdue.binary_search(&slot).is_ok() {
                return PeerReply::Unstable(Version::default());
            }
            keys += self.store.live_keys_in(slot, database) as u64;
        }
        PeerReply::Integer(keys)
    }

    /// How many databases the commands within an update may name. The basic ones are always among them, so a lower setting at
    /// the proposer does not fail the scripts of another node's clients.
    pub fn usable_databases(&self) -> u16 {
        self.limits.databases().max(Database::BASIC_COUNT)
    }

    /// Notes that keys of `database` are about to be written through this node.
    pub fn use_database(&self, database: Database) {
        if database != Database::DEFAULT && !database.is_hidden() {
            self.has_selected_database.store(true, Ordering::SeqCst);
        }
    }

    /// Whether this node holds or may be writing keys of other databases than 0. If not, all that it stamps from now on
    /// is above `marker`.
    pub(crate) fn uses_databases(&self, marker: Version, now: UnixMs) -> bool {
        let is_behind = self.observe_version(marker, None, now).is_err();
        fence(Ordering::SeqCst);
        is_behind || self.has_selected_database.load(Ordering::SeqCst) || self.holds_other_databases()
    }

    /// Whether this node holds keys of other databases than 0.
    fn holds_other_databases(&self) -> bool {
        self.store.counts().live_keys_by_database.keys().any(|&database| database != Database::DEFAULT)
    }
}

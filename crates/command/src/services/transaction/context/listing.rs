//! KEYS, SCAN, DBSIZE, RANDOMKEY and the flushes within a script: the keys of this node if its copies are complete, or
//! else of a quorum, corrected by the working copies.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::database::{Database, name_of};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{ScanPosition, Slot};
use ringkv_cluster::coordinator::{ClusterReader, KeyListing, QuorumError, RunScope, ScanRange};
use ringkv_cluster::handler::{Change, Interruption};

use crate::catalog::spec::CommandId;
use crate::data::key::cursor::{cursor_at, under_rules};
use crate::data::key::scan::{self, Pattern, ScanRequest};
use crate::errors::CommandError;
use crate::request::work::Work;

use super::TransactionContext;
use super::cold_values::Access;

/// The memory of all listings of one update, and what a key or a listing takes beside its bytes.
const LISTED_BYTES_MAX: usize = 64 << 20;
const ENTRY_BYTES: usize = 64;

/// A listing from other nodes has at least so many keys, since each costs a round trip to all of them.
const CLUSTER_PAGE_KEYS: usize = 2048;

/// RANDOMKEY chooses among about so many keys from a random slot on, so that gaps between keys favour none much.
const RANDOM_PAGE_KEYS: usize = 32;

const TOO_MANY: &str =
    "ERR a script or transaction can list or flush 64 MB of keys at most: send that command on its own";

impl TransactionContext<'_> {
    /// Carries out KEYS, SCAN or DBSIZE. Without an error or an interruption, the reply is appended.
    pub(crate) fn list_keys(
        &mut self,
        (command, args): (CommandId, &[&[u8]]),
        database: Database,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        let request = match command {
            CommandId::Scan => scan::parse(&args[1..], self.tagging)?,
            CommandId::Keys => ScanRequest::all(Pattern::new(args[1], &self.tagging.rules)?),
            _ => ScanRequest::all(Pattern::Any),
        };
        let range = request.range.unwrap_or(ScanRange { until: 0, ..ScanRange::ALL });
        let wanted = (command != CommandId::DbSize).then_some(&request);
        let Some(listing) = self.listing(args, (database, range), wanted)? else { return Ok(()) };
        if command == CommandId::DbSize {
            reply::count(out, listing.count.saturating_add_signed(self.added_keys(database)));
            return Ok(());
        }
        let created = self.created.iter().map(|&position| self.keys[position].name().len());
        if !self.may_match(&request.pattern, created.collect())? {
            return Ok(());
        }
        if command == CommandId::Scan {
            let cursor = listing.next.map_or(0, |next| under_rules(cursor_at(next), self.tagging));
            reply::array(out, 2);
            reply::bulk(out, cursor.to_string().as_bytes());
        }
        let names = self.corrected(&listing, (database, range), &request);
        reply::array(out, names.len());
        for name in names {
            reply::bulk(out, name);
        }
        Ok(())
    }

    /// Carries out RANDOMKEY. Each run of a script draws the same numbers and gets the same listings, so the same key.
    pub(crate) fn random_key(
        &mut self,
        database: Database,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        let request = ScanRequest { count: RANDOM_PAGE_KEYS, ..ScanRequest::all(Pattern::Any) };
        let (start, mut names) = (fastrand::u16(..ScanRange::ALL.until), Vec::new());
        for (first, until) in [(start, ScanRange::ALL.until), (0, start)] {
            let mut next = start_of_slot(first, until);
            // A slot that was begun is read to its end, or its later keys would never be chosen.
            while let Some(from) = next.filter(|from| names.len() < RANDOM_PAGE_KEYS || from.hash() > 0) {
                let range = ScanRange { from, until, ..ScanRange::ALL };
                let words: [&[u8]; 3] = [b"RANDOMKEY", &from.cursor().to_be_bytes(), &until.to_be_bytes()];
                let Some(listing) = self.listing(&words, (database, range), Some(&request))? else { return Ok(()) };
                names.extend(self.corrected(&listing, (database, range), &request).into_iter().map(<[u8]>::to_vec));
                next = listing.next;
            }
        }
        match fastrand::choice(names) {
            Some(name) => reply::bulk(out, &name),
            None => reply::null(out, protocol),
        }
        Ok(())
    }

    /// Carries out FLUSHDB or FLUSHALL: deletes each key of these databases as a part of the update.
    pub(crate) fn flush(
        &mut self,
        databases: impl Iterator<Item = Database>,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        let (request, mut keys) = (ScanRequest::all(Pattern::Any), Vec::new());
        for database in databases {
            let all = (database, ScanRange::ALL);
            let listing = self.listing(&[b"KEYS", b"*"], all, Some(&request));
            let Some(listing) = listing.inspect_err(|error| self.flush_error = Some(error.clone()))? else {
                return Ok(());
            };
            keys.extend(
                self.corrected(&listing, all, &request)
                    .into_iter()
                    .map(|name| self.tagging.rules.key_of(database, name)),
            );
        }
        if self.may_do(Work::Elements(keys.len()))
            && let Ok(positions) = self.find_keys(keys.iter().map(|key| &**key), Some(Access::Skip))
        {
            for position in positions {
                self.keys[position].apply(Change::Delete);
            }
            reply::ok(out);
        }
        Ok(())
    }

    /// The listing for the command with these words: that of an earlier run, or a new one. `None`: it is interrupted.
    fn listing(
        &mut self,
        words: &[&[u8]],
        (database, range): (Database, ScanRange),
        wanted: Option<&ScanRequest>,
    ) -> Result<Option<Arc<KeyListing>>, CommandError> {
        let listings = self.scope.ok_or(CommandError::NotInUpdate("scan"))?.listings;
        let query = (database, words.iter().map(|word| word.to_vec()).collect());
        if let Some(known) = listings.lock().get(&query).filter(|_| !self.follows_changes()) {
            return Ok(Some(Arc::clone(known)));
        }
        self.count_listed(words.iter().map(|word| word.len() + ENTRY_BYTES).sum())?;
        let listing = self.read_listing((database, range), wanted)?;
        Ok(listing.map(|listing| Arc::clone(listings.lock().entry(query).or_insert(Arc::new(listing)))))
    }

    /// Reads pages of slots until they have the `wanted` number of keys, or only counts all. `None`: it is interrupted.
    fn read_listing(
        &mut self,
        (database, range): (Database, ScanRange),
        wanted: Option<&ScanRequest>,
    ) -> Result<Option<KeyListing>, CommandError> {
        let Some(scope) = self.scope_without_locks() else { return Ok(None) };
        let Some(has_complete_copies) = self.has_complete_copies(scope) else { return Ok(None) };
        if !has_complete_copies {
            return self.fetch_listing(scope, (database, range), wanted);
        }
        let store = &scope.replica.store;
        let Some(request) = wanted else {
            let count = store.counts().live_keys_in(database);
            return Ok(Some(KeyListing { count, ..KeyListing::default() }));
        };
        let mut listing = KeyListing { next: (!range.is_over()).then_some(range.from), ..KeyListing::default() };
        while listing.count < request.count
            && let Some(from) = listing.next
        {
            listing.next = start_of_slot(from.slot().number() + 1, range.until);
            let live_keys = store.live_keys_in(from.slot(), database);
            if live_keys == 0 {
                continue;
            }
            let in_database = Cell::new(0);
            // The slot is locked meanwhile, so only a short match is made there.
            let is_candidate = |key: &[u8]| {
                let is_in_database = Database::of(key) == database;
                in_database.set(in_database.get() + usize::from(is_in_database));
                is_in_database && request.pattern.may_match(name_of(key))
            };
            let page = store.list(from, self.now, is_candidate);
            listing.count += in_database.get().min(live_keys);
            listing.next = page.next.or(listing.next);
            if !self.may_do(Work::Elements(page.visited)) {
                return Ok(None);
            }
            let mut found = page.keys;
            if !self.may_match(&request.pattern, found.iter().map(|(key, _)| key.len()).collect())? {
                return Ok(None);
            }
            found.retain(|(key, _)| request.pattern.matches(name_of(key)));
            self.count_listed(found.iter().map(|(key, _)| key.len() + ENTRY_BYTES).sum())?;
            listing.keys.extend(found.into_iter().map(|(key, kind)| (key, request.wants(kind))));
        }
        Ok(Some(listing))
    }

    /// Whether this node's store has all keys, and all writes that were acknowledged before the update. A run asks only
    /// once. `None`: it is interrupted.
    fn has_complete_copies(&mut self, scope: RunScope<'_>) -> Option<bool> {
        let replica = scope.replica;
        let needs_no_quorum = replica.is_in_every_write_quorum() || is_on(Mutation::ScriptListsOwnCopies);
        if needs_no_quorum && replica.topology.is_fully_replicated() {
            return Some(true);
        }
        if self.are_copies_complete.is_none() {
            self.are_copies_complete = self.wait_for(|| scope.cluster.has_complete_copies());
        }
        self.are_copies_complete
    }

    /// As [`Self::read_listing`], from a quorum. That blocks the thread.
    fn fetch_listing(
        &mut self,
        scope: RunScope<'_>,
        keys: (Database, ScanRange),
        wanted: Option<&ScanRequest>,
    ) -> Result<Option<KeyListing>, CommandError> {
        let cluster = scope.cluster;
        let Some(listed) = self.wait_for(|| list_cluster(cluster, keys, wanted)) else { return Ok(None) };
        let mut listing = match listed {
            Ok(listing) => listing,
            Err(error) => {
                tracing::debug!(%error, "cannot list the keys for an update");
                self.interruption = Some(Interruption::CannotList);
                return Ok(None);
            }
        };
        self.count_listed(listing.keys.iter().map(|(key, _)| key.len() + ENTRY_BYTES).sum())?;
        if let Some(ScanRequest { pattern, .. }) = wanted {
            if !self.may_match(pattern, listing.keys.iter().map(|(key, _)| key.len()).collect())? {
                return Ok(None);
            }
            listing.keys.retain(|(key, _)| pattern.matches(name_of(key)));
        }
        Ok(Some(listing))
    }

    /// Whether there is time to match names of these lengths on this thread. If not, the run is stopped.
    fn may_match(&mut self, pattern: &Pattern, lengths: Vec<usize>) -> Result<bool, CommandError> {
        if self.time_left().is_zero() {
            self.time_out();
            return Ok(false);
        }
        Ok(self.may_do(pattern.work(lengths.into_iter())?))
    }

    fn count_listed(&mut self, bytes: usize) -> Result<(), CommandError> {
        self.listed_bytes += bytes;
        if self.listed_bytes > LISTED_BYTES_MAX { Err(CommandError::text(TOO_MANY)) } else { Ok(()) }
    }

    /// How many more keys a database has than before the update.
    fn added_keys(&self, database: Database) -> isize {
        let copies = self.keys.all.iter().filter(|copy| Database::of(copy.name()) == database);
        copies
            .map(|copy| isize::from(copy.exists(self.now)) - isize::from(copy.version_before(self.now).is_some()))
            .sum()
    }

    /// The names in a listing, without those that the update has deleted and with those that it has created.
    fn corrected<'k>(
        &'k self,
        listing: &'k KeyListing,
        (database, range): (Database, ScanRange),
        request: &ScanRequest,
    ) -> Vec<&'k [u8]> {
        let has_type = |position| self.keys[position].kind(self.now).is_some_and(|kind| request.wants(kind));
        let listed =
            listing.keys.iter().map(|(key, had_type)| (&**key, self.keys.position_of(key).map_or(*had_type, has_type)));
        let is_covered = |position: ScanPosition| {
            position >= range.from
                && position.slot().number() < range.until
                && listing.next.is_none_or(|next| position < next)
        };
        let created = self.created.iter().map(|&position| (self.keys[position].name(), has_type(position)));
        let created = created.filter(|(key, _)| {
            Database::of(key) == database
                && is_covered(ScanPosition::of_key(key))
                && request.pattern.matches(name_of(key))
        });
        let mut names: Vec<&[u8]> =
            listed.chain(created).filter(|(_, is_wanted)| *is_wanted).map(|(key, _)| name_of(key)).collect();
        names.sort_unstable();
        names.dedup();
        names
    }
}

/// The first position of the slot with this number, if that is below `until`.
fn start_of_slot(number: u16, until: u16) -> Option<ScanPosition> {
    Slot::new(number).filter(|slot| slot.number() < until).map(|slot| ScanPosition::new(slot, 0))
}

/// Lists keys of the cluster until it has the `wanted` number of keys or too many bytes, or only counts all. Keys
/// that take long to match are listed without that.
async fn list_cluster(
    cluster: &dyn ClusterReader,
    (database, range): (Database, ScanRange),
    wanted: Option<&ScanRequest>,
) -> Result<KeyListing, QuorumError> {
    let mut listing = KeyListing::default();
    let Some(request) = wanted else {
        listing.count = cluster.count_keys(database).await?.try_into().unwrap_or(usize::MAX);
        return Ok(listing);
    };
    let mut keys = Vec::new();
    let mut bytes = 0;
    let mut last_stop = range.from;
    let mut visit = |key: &[u8]| {
        let stop = ScanRange::stop_before(ScanPosition::of_key(key));
        if std::mem::replace(&mut last_stop, stop) != stop && listing.count >= request.count.max(CLUSTER_PAGE_KEYS) {
            listing.next = Some(stop);
            return false;
        }
        listing.count += 1;
        if request.pattern.may_match(name_of(key)) {
            bytes += key.len() + ENTRY_BYTES;
            keys.push(Bytes::copy_from_slice(key));
        }
        bytes <= LISTED_BYTES_MAX
    };
    cluster.walk(range.in_database(database), &mut visit).await?;
    let have_type = request.check_types(keys.len(), cluster.kinds_of(&keys)).await?;
    listing.keys = keys.into_iter().zip(have_type).collect();
    Ok(listing)
}

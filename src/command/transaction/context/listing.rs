//! KEYS, SCAN and DBSIZE within an update: what this node's store has, corrected by the working copies.

use std::sync::Arc;

use bytes::Bytes;

use crate::codec::reply;
use crate::command::catalog::spec::CommandId;
use crate::command::errors::CommandError;
use crate::command::key::cursor::CursorFormat;
use crate::command::key::scan::{self, Pattern, ScanRequest};
use crate::coordinator::{Interruption, KeyListing, RunScope, ScanRange};
use crate::database::{Database, name_of};
use crate::ring::{ScanPosition, Slot};
use crate::value::Kind;

use super::TransactionContext;

/// The memory of all listings of one update, and what a key or a listing takes beside its bytes.
const LISTED_BYTES_MAX: usize = 64 << 20;
const ENTRY_BYTES: usize = 64;

const NOT_ALL_KEYS: &str = "ERR KEYS, SCAN and DBSIZE work in scripts only where a node keeps all keys and is in sync: \
                            use SCAN before the script, and pass the keys to it";
const TOO_MANY: &str = "ERR a script can list 64 MB of keys at most: divide its work among several calls";

impl TransactionContext<'_> {
    /// Carries out KEYS, SCAN or DBSIZE. Without an error or an interruption, the reply is appended.
    pub(in crate::command) fn list_keys(
        &mut self,
        (command, args): (CommandId, &[&[u8]]),
        database: Database,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        let owned = |index: usize| Bytes::copy_from_slice(args[index + 1]);
        let request = match command {
            CommandId::Scan => scan::parse(&args[1..], CursorFormat::Short, owned)?,
            CommandId::Keys => ScanRequest::all(Pattern::new(owned(0))),
            _ => ScanRequest::all(Pattern::Any),
        };
        let range = request.range.unwrap_or(ScanRange { until: 0, ..ScanRange::ALL });
        let scope = self.scope.filter(|scope| scope.replica.topology.is_fully_replicated());
        let scope = scope.ok_or_else(|| CommandError::text(NOT_ALL_KEYS))?;
        let query = (database, args.iter().map(|word| word.to_vec()).collect());
        let known = scope.listings.lock().get(&query).cloned();
        let listing = match known {
            Some(listing) => listing,
            None => {
                self.count_listed(args.iter().map(|word| word.len() + ENTRY_BYTES).sum())?;
                let wanted = (command != CommandId::DbSize).then_some(&request);
                let Some(listing) = self.read_listing(scope, (database, range), wanted)? else { return Ok(()) };
                Arc::clone(scope.listings.lock().entry(query).or_insert(Arc::new(listing)))
            }
        };
        if command == CommandId::DbSize {
            super::write_count(listing.count.saturating_add_signed(self.added_keys(database)), out);
            return Ok(());
        }
        if command == CommandId::Scan {
            let next = Slot::new(listing.end).filter(|_| listing.end < range.until);
            let cursor = next.map_or(0, |slot| CursorFormat::Short.encode(ScanPosition::new(slot, 0)));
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

    /// Reads whole slots until they have the `wanted` number of keys, or only counts all. `None`: it is interrupted.
    fn read_listing(
        &mut self,
        scope: RunScope<'_>,
        (database, range): (Database, ScanRange),
        wanted: Option<&ScanRequest>,
    ) -> Result<Option<KeyListing>, CommandError> {
        if scope.holds_locks {
            self.interruption = Some(Interruption::NeedsStore);
            return Ok(None);
        }
        let (store, mut listing) = (&scope.replica.store, KeyListing { end: range.until, ..KeyListing::default() });
        for slot in (range.from.slot().number()..range.until).filter_map(Slot::new) {
            if !scope.replica.may_serve_reads(slot) {
                return Err(CommandError::text(NOT_ALL_KEYS));
            }
            let count = store.live_keys_in(slot, database);
            listing.count += count;
            let Some(request) = wanted.filter(|_| count > 0) else { continue };
            if self.time_left().is_zero() {
                self.time_out();
                return Ok(None);
            }
            let is_wanted = |key: &[u8]| Database::of(key) == database && request.pattern.matches(name_of(key));
            let found = store.list(slot, self.now, is_wanted);
            self.count_listed(found.iter().map(|(key, _)| key.len() + ENTRY_BYTES).sum())?;
            listing.keys.extend(found);
            if listing.count >= request.count {
                listing.end = slot.number() + 1;
                break;
            }
        }
        Ok(Some(listing))
    }

    fn count_listed(&mut self, bytes: usize) -> Result<(), CommandError> {
        self.listed_bytes += bytes;
        if self.listed_bytes > LISTED_BYTES_MAX { Err(CommandError::text(TOO_MANY)) } else { Ok(()) }
    }

    /// How many more keys a database has than before the update.
    fn added_keys(&self, database: Database) -> isize {
        let copies = self.keys.iter().filter(|copy| Database::of(&copy.name) == database);
        copies.map(|copy| isize::from(copy.current(self.now).is_some()) - isize::from(copy.before().is_some())).sum()
    }

    /// The names in a listing, without those that the update has deleted and with those that it has created.
    fn corrected<'k>(
        &'k self,
        listing: &'k KeyListing,
        (database, range): (Database, ScanRange),
        request: &ScanRequest,
    ) -> Vec<&'k [u8]> {
        let kind_at = |position| self.current(position).map(|current| current.value.kind());
        let listed = listing
            .keys
            .iter()
            .map(|(key, kind)| (&**key, self.positions.get(&**key).map_or(Some(*kind), |&position| kind_at(position))));
        let slots = range.from.slot().number()..listing.end;
        let created = self.created.iter().map(|&position| (&*self.keys[position].name, kind_at(position)));
        let created = created.filter(|(key, _)| {
            Database::of(key) == database
                && slots.contains(&Slot::of_key(key).number())
                && request.pattern.matches(name_of(key))
        });
        let is_wanted =
            |kind: Kind| request.kind.as_ref().is_none_or(|name| name.eq_ignore_ascii_case(kind.name().as_bytes()));
        let mut names: Vec<&[u8]> = listed
            .chain(created)
            .filter(|(_, kind)| kind.is_some_and(is_wanted))
            .map(|(key, _)| name_of(key))
            .collect();
        names.sort_unstable();
        names.dedup();
        names
    }
}

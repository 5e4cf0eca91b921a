//! The cursors of FT.AGGREGATE. The client's node keeps the rows that are left, or only their keys. The id names that node, so any other can ask it for them.

use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use parking_lot::Mutex;
use ringkv_base::codec::Protocol;
use ringkv_base::memory::working::Charge;
use ringkv_base::version::Version;
use ringkv_cluster::replica::Replica;
use ringkv_search::{CursorOptions, Listed, Options, Outcome, Plan, Row, Verb};
use tokio::time::Instant;

use super::messages::{Failure, Search};
use super::{cursor_ids, replies};

/// The cursors of one node, and their memory. They take a quarter of the room of requests at most.
const CURSORS_MAX: usize = 1024;
const _: () = assert!(CURSORS_MAX + 1 < cursor_ids::IDS_MIN, "an id is always free");
const BYTES_MAX: usize = 1 << 30;
const ROOM_DIVISOR: usize = 4;
/// A page ends with the row with which it has so many bytes, since it is made on a thread that serves clients.
pub(super) const PAGE_BYTES: usize = 4 << 20;

/// The open cursors of a node.
#[derive(Default)]
pub(super) struct Cursors(Mutex<Table>);

#[derive(Default)]
struct Table {
    open: HashMap<u64, OpenCursor>,
    /// Counts the ids, from a random number on.
    counter: Option<u32>,
}

pub(super) struct OpenCursor<T = Left> {
    /// The version of the definition of its index.
    index: Version,
    pub(super) left: T,
    /// The most rows of a page.
    pub(super) count: usize,
    idle_max: Duration,
    read_at: Instant,
    charge: Charge,
}

/// What a cursor has not returned yet.
pub(super) enum Left {
    /// The last row is the next one.
    Rows(Options, Outcome),
    Documents(Documents),
}

/// The documents of an aggregation whose rows are not loaded yet.
pub(super) struct Documents {
    pub(super) search: Search,
    pub(super) plan: Arc<Plan>,
    /// How many have matched.
    pub(super) total: u64,
    /// The last one is the next.
    pub(super) listed: Vec<Listed>,
}

/// What is left to do for a request on a cursor.
pub(super) enum Served {
    Reply(Vec<u8>),
    /// Its next page has to be loaded. Meanwhile the cursor is not in the table, so no other request gets the same rows.
    Load(Box<OpenCursor<Documents>>),
}

impl Table {
    fn new_id(&mut self, replica: &Replica) -> u64 {
        loop {
            let counter = self.counter.unwrap_or_else(|| fastrand::u32(..)).wrapping_add(1);
            self.counter = Some(counter);
            let id = cursor_ids::make(replica.number, replica.incarnation(), counter);
            if id != 0 && !self.open.contains_key(&id) {
                return id;
            }
        }
    }
}

pub(super) fn not_found(id: u64) -> String {
    format!("Cursor not found, id: {id}")
}

/// The most memory that the cursors of a node may take at present.
pub(super) fn bytes_max(replica: &Replica) -> usize {
    BYTES_MAX.min(replica.working_memory.room().capacity / ROOM_DIVISOR)
}

impl Cursors {
    /// The reply to a request with this outcome. It has all rows if no cursor is wanted, or none can be kept.
    pub(super) fn first_reply(
        &self,
        replica: &Replica,
        index: Version,
        (verb, options): (Verb, &Options),
        mut outcome: Outcome,
        protocol: Protocol,
    ) -> Vec<u8> {
        let bytes = || outcome.rows.iter().map(Row::byte_len).sum();
        let wanted = options.cursor.filter(|cursor| cursor.count < outcome.rows.len());
        let Some((id, cursor)) = wanted.and_then(|wanted| self.open(replica, index, wanted, bytes())) else {
            return replies::write(verb, options, &outcome, 0, protocol);
        };
        outcome.rows.reverse();
        let reply = next_page(options, &mut outcome, (id, cursor.count), protocol);
        self.put(id, cursor.with(Left::Rows(*options, outcome)));
        reply
    }

    /// A new cursor for content of so many bytes, with its id. `None` if the node has no room for it.
    pub(super) fn open(
        &self,
        replica: &Replica,
        index: Version,
        CursorOptions { count, idle_max }: CursorOptions,
        bytes: usize,
    ) -> Option<(u64, OpenCursor<()>)> {
        self.expire();
        let bytes_max = bytes_max(replica);
        let mut all = self.0.lock();
        let taken: usize = all.open.values().map(|cursor| cursor.charge.bytes()).sum();
        if all.open.len() >= CURSORS_MAX || taken + bytes > bytes_max {
            return None;
        }
        let charge = replica.working_memory.charge(bytes);
        Some((all.new_id(replica), OpenCursor { index, left: (), count, idle_max, read_at: Instant::now(), charge }))
    }

    /// Keeps a cursor that has just been read, unless it is at its end.
    pub(super) fn put(&self, id: u64, mut cursor: OpenCursor) {
        let has_more = match &cursor.left {
            Left::Rows(_, outcome) => !outcome.rows.is_empty(),
            Left::Documents(documents) => !documents.listed.is_empty(),
        };
        if has_more {
            cursor.read_at = Instant::now();
            self.0.lock().open.insert(id, cursor);
        }
    }

    /// Serves FT.CURSOR READ. A `count` other than 0 holds from now on. Without one, it serves FT.CURSOR DEL.
    pub(super) fn serve(
        &self,
        index: Version,
        id: u64,
        count: Option<usize>,
        protocol: Protocol,
    ) -> Result<Served, Failure> {
        self.expire();
        let mut all = self.0.lock();
        let cursor = match all.open.entry(id) {
            Entry::Occupied(cursor) if cursor.get().index == index => cursor.remove(),
            _ if count.is_some() => return Err(Failure::Refused(not_found(id))),
            _ => return Err(Failure::Refused("Cursor does not exist".to_owned())),
        };
        let Some(count) = count else { return Ok(Served::Reply(b"+OK\r\n".to_vec())) };
        let (left, mut cursor) = cursor.split();
        if count > 0 {
            cursor.count = count;
        }
        let (options, mut outcome) = match left {
            Left::Documents(documents) => return Ok(Served::Load(Box::new(cursor.with(documents)))),
            Left::Rows(options, outcome) => (options, outcome),
        };
        let reply = next_page(&options, &mut outcome, (id, cursor.count), protocol);
        // It is put back under the same lock, so clients that share it never find it missing.
        if !outcome.rows.is_empty() {
            cursor.read_at = Instant::now();
            all.open.insert(id, cursor.with(Left::Rows(options, outcome)));
        }
        Ok(Served::Reply(reply))
    }

    pub(super) fn expire(&self) {
        let now = Instant::now();
        self.0.lock().open.retain(|_, cursor| now - cursor.read_at < cursor.idle_max);
    }
}

impl<T> OpenCursor<T> {
    /// Takes out what it has left.
    pub(super) fn split(self) -> (T, OpenCursor<()>) {
        let Self { index, left, count, idle_max, read_at, charge } = self;
        (left, OpenCursor { index, left: (), count, idle_max, read_at, charge })
    }
}

impl OpenCursor<()> {
    /// Gives it what it has left.
    pub(super) fn with<T>(self, left: T) -> OpenCursor<T> {
        let Self { index, left: (), count, idle_max, read_at, charge } = self;
        OpenCursor { index, left, count, idle_max, read_at, charge }
    }
}

/// Takes up to `count` rows from the end of `left`, and returns the reply with them.
fn next_page(options: &Options, left: &mut Outcome, (id, count): (u64, usize), protocol: Protocol) -> Vec<u8> {
    let mut page = Outcome { rows: Vec::new(), names: left.names.clone(), ..*left };
    let mut bytes = 0;
    while page.rows.len() < count
        && bytes < PAGE_BYTES
        && let Some(row) = left.rows.pop()
    {
        bytes += row.byte_len();
        page.rows.push(row);
    }
    replies::write(Verb::Aggregate, options, &page, if left.rows.is_empty() { 0 } else { id }, protocol)
}

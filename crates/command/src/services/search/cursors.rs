//! The cursors of FT.AGGREGATE. The client's node keeps the rows that are left. The id names that node, so any other can ask it for them.

use std::time::Duration;

use foldhash::HashMap;
use parking_lot::Mutex;
use ringkv_base::codec::Protocol;
use ringkv_base::memory::working::Charge;
use ringkv_base::version::Version;
use ringkv_cluster::replica::Replica;
use ringkv_search::{CursorOptions, Options, Outcome, Row, Verb};
use tokio::time::Instant;

use super::messages::Failure;
use super::{cursor_ids, replies};

/// The cursors of one node, and their memory. They take a quarter of the room of requests at most.
const CURSORS_MAX: usize = 1024;
const _: () = assert!(CURSORS_MAX + 1 < cursor_ids::IDS_MIN, "an id is always free");
const BYTES_MAX: usize = 1 << 30;
const ROOM_DIVISOR: usize = 4;
/// A page ends with the row with which it has so many bytes, since it is made on a thread that serves clients.
const PAGE_BYTES: usize = 4 << 20;

/// The open cursors of a node.
#[derive(Default)]
pub(super) struct Cursors(Mutex<Table>);

#[derive(Default)]
struct Table {
    open: HashMap<u64, OpenCursor>,
    /// Counts the ids, from a random number on.
    counter: Option<u32>,
}

struct OpenCursor {
    /// The version of the definition of its index.
    index: Version,
    options: Options,
    /// The last row is the next one.
    left: Outcome,
    count: usize,
    idle_max: Duration,
    read_at: Instant,
    charge: Charge,
}

impl Table {
    fn new_id(&mut self, replica: &Replica) -> u64 {
        loop {
            let counter = self.counter.unwrap_or_else(|| fastrand::u32(..)).wrapping_add(1);
            self.counter = Some(counter);
            let id = cursor_ids::make(replica, counter);
            if id != 0 && !self.open.contains_key(&id) {
                return id;
            }
        }
    }
}

pub(super) fn not_found(id: u64) -> String {
    format!("Cursor not found, id: {id}")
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
        let wanted = options.cursor.filter(|cursor| cursor.count < outcome.rows.len());
        if let Some(CursorOptions { count, idle_max }) = wanted {
            self.expire();
            let bytes: usize = outcome.rows.iter().map(Row::byte_len).sum();
            let bytes_max = BYTES_MAX.min(replica.working_memory.room().capacity / ROOM_DIVISOR);
            let mut all = self.0.lock();
            let taken: usize = all.open.values().map(|cursor| cursor.charge.bytes()).sum();
            if all.open.len() < CURSORS_MAX && taken + bytes <= bytes_max {
                let id = all.new_id(replica);
                outcome.rows.reverse();
                let charge = replica.working_memory.charge(bytes);
                let cursor = OpenCursor {
                    index,
                    options: *options,
                    left: outcome,
                    count,
                    idle_max,
                    read_at: Instant::now(),
                    charge,
                };
                return all.open.entry(id).or_insert(cursor).next_page(id, protocol);
            }
        }
        replies::write(verb, options, &outcome, 0, protocol)
    }

    /// The reply to FT.CURSOR READ. A `count` other than 0 holds from now on. Without one, it is the reply to FT.CURSOR DEL.
    pub(super) fn serve(
        &self,
        index: Version,
        id: u64,
        count: Option<usize>,
        protocol: Protocol,
    ) -> Result<Vec<u8>, Failure> {
        self.expire();
        let mut all = self.0.lock();
        let Some(cursor) = all.open.get_mut(&id).filter(|cursor| cursor.index == index) else {
            return Err(Failure::Refused(if count.is_some() {
                not_found(id)
            } else {
                "Cursor does not exist".to_owned()
            }));
        };
        cursor.count = count.filter(|&count| count > 0).unwrap_or(cursor.count);
        let page = count.map(|_| cursor.next_page(id, protocol));
        if page.is_none() || cursor.left.rows.is_empty() {
            all.open.remove(&id);
        }
        Ok(page.unwrap_or_else(|| b"+OK\r\n".to_vec()))
    }

    pub(super) fn expire(&self) {
        let now = Instant::now();
        self.0.lock().open.retain(|_, cursor| now - cursor.read_at < cursor.idle_max);
    }
}

impl OpenCursor {
    fn next_page(&mut self, id: u64, protocol: Protocol) -> Vec<u8> {
        let mut page = Outcome { rows: Vec::new(), names: self.left.names.clone(), ..self.left };
        let mut bytes = 0;
        while page.rows.len() < self.count
            && bytes < PAGE_BYTES
            && let Some(row) = self.left.rows.pop()
        {
            bytes += row.byte_len();
            page.rows.push(row);
        }
        self.read_at = Instant::now();
        replies::write(Verb::Aggregate, &self.options, &page, if self.left.rows.is_empty() { 0 } else { id }, protocol)
    }
}

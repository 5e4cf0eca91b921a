//! IDs and entries in replies.

use ringkv_base::codec::reply;
use ringkv_base::value::stream::{Entry, StreamId};
use ringkv_cluster::handler::UpdateContext;

use crate::data::collections::replies::{Replies, check_size};
use crate::errors::CommandError;
use crate::integer::saturating_i64;
use crate::request::updates::UpdateContextExt;

/// Appends an ID as a bulk string.
#[inline]
pub(super) fn write_id(out: &mut Vec<u8>, id: StreamId) {
    let mut ms = itoa::Buffer::new();
    let mut sequence = itoa::Buffer::new();
    let parts = [ms.format(id.ms), "-", sequence.format(id.sequence)];
    reply::bulk_header(out, parts.iter().map(|part| part.len()).sum());
    for part in parts {
        out.extend_from_slice(part.as_bytes());
    }
    reply::line_end(out);
}

/// The parts that replies about streams are made of.
pub(super) trait StreamReplies {
    /// Writes the key of a pair in a map; the value follows.
    fn label(&mut self, name: &str) -> &mut Self;
    /// Replies with a time or a counter.
    fn unsigned(&mut self, number: u64);
    /// Replies with an ID.
    fn id(&mut self, id: StreamId);
    /// Replies with an entry: its ID, then its fields and values.
    fn entry(&mut self, entry: Entry<'_>);
    /// Replies with the fields and values of an entry.
    fn fields(&mut self, entry: Entry<'_>);
    /// Replies with an array of what `write` makes of each item. Fails if that grows too large.
    fn array_of<T>(
        &mut self,
        items: impl ExactSizeIterator<Item = T>,
        write: impl FnMut(&mut Self, T),
    ) -> Result<(), CommandError>;
    /// Replies with an array of entries. Fails if that grows too large.
    fn entries<'e>(&mut self, entries: impl ExactSizeIterator<Item = Entry<'e>>) -> Result<(), CommandError> {
        self.array_of(entries, Self::entry)
    }
}

impl StreamReplies for UpdateContext<'_> {
    fn label(&mut self, name: &str) -> &mut Self {
        self.bulk(name.as_bytes());
        self
    }

    fn unsigned(&mut self, number: u64) {
        self.integer(saturating_i64(number));
    }

    fn id(&mut self, id: StreamId) {
        write_id(self.out, id);
    }

    fn entry(&mut self, entry: Entry<'_>) {
        self.array(2);
        self.id(entry.id);
        self.fields(entry);
    }

    #[inline]
    fn fields(&mut self, entry: Entry<'_>) {
        self.array(2 * entry.fields().count());
        for (field, value) in entry.fields() {
            self.bulk(field);
            self.bulk(value);
        }
    }

    fn array_of<T>(
        &mut self,
        items: impl ExactSizeIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T),
    ) -> Result<(), CommandError> {
        let start = self.out.len();
        self.array(items.len());
        for item in items {
            // Checked before an item, so that every entry can be read with a COUNT of 1.
            check_size(self, start)?;
            write(self, item);
        }
        Ok(())
    }
}

//! How a handler leaves a large reply to be encoded while it is sent, so that the reply needs no memory of its own.
//!
//! Each function returns whether it has done so. If not, the handler writes the reply as usual. If so, the streamed
//! bytes follow all that the handler writes, and the handler must not fail afterwards.

use std::ops::Range;

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::rdb::{PayloadEncoder, StreamFormat};
use ringkv_base::value::pieces::{Cursor, Piece, SHORT_BYTES};
use ringkv_base::value::{StringRef, Value, ValueRef};
use ringkv_cluster::handler::{HeldValue, StreamedReply, UpdateContext};

use super::reserve;

/// The replies of a request are built as usual until they have this size.
const REPLIES_BYTES_MAX: usize = 1 << 20;
/// A shorter reply takes hardly more memory than it takes to stream it.
const REPLY_BYTES_MIN: usize = 2 << 10;
/// What a reply has for each element beside its bytes.
const ELEMENT_BYTES: usize = 8;

/// Why the function that encodes elements can open its collection.
pub(crate) const OPENS: &str = "the handler has opened this value as the same kind";

/// Where a call of the function that encodes elements continues, and where it ends.
pub(crate) struct Rest<'a> {
    cursor: &'a mut Cursor,
    out: &'a mut Vec<u8>,
    end: usize,
}

impl Rest<'_> {
    /// Those of `positions` that are left if the reply goes through them upward.
    pub(crate) fn ascending(&self, positions: &Range<usize>) -> Range<usize> {
        positions.start + self.cursor.elements()..positions.end
    }

    /// Those of `positions` that are left if the reply goes through them downward.
    pub(crate) fn descending(&self, positions: &Range<usize>) -> Range<usize> {
        positions.start..positions.end - self.cursor.elements()
    }

    /// Encodes as many of the elements that are left as fit into the piece, and returns whether these were all.
    pub(crate) fn append<T>(self, elements: impl Iterator<Item = T>, encode: impl FnMut(&mut Piece<'_>, T)) -> bool {
        self.cursor.append(self.out, self.end, elements, encode)
    }
}

/// Streams `count` elements of the first key's collection with `encode`, which gets that collection for each piece.
#[inline]
pub(crate) fn elements(
    context: &mut UpdateContext<'_>,
    count: usize,
    encode: impl Fn(ValueRef<'_>, Rest<'_>) -> bool + Send + Sync + 'static,
) -> bool {
    let Some(current) = context.current[0].filter(|_| context.streamed.is_some()) else { return false };
    let bytes = count * (current.value.byte_len() / current.value.length().max(1) + ELEMENT_BYTES);
    if !is_large(context, bytes) {
        return false;
    }
    let Some(value) = current.shared() else { return false };
    let mut cursor = Cursor::default();
    let values = vec![held(context, 0, value)];
    stream(context, values, bytes, move |values, out, end| {
        encode(values[0].value.as_ref(), Rest { cursor: &mut cursor, out, end })
    })
}

/// Streams the strings of all keys, with nil for a key that has none.
pub(crate) fn strings(context: &mut UpdateContext<'_>, bytes: usize) -> bool {
    if !is_large(context, bytes) || bytes < context.current.len() * REPLY_BYTES_MIN {
        return false;
    }
    let mut values = Vec::new();
    let mut places = Vec::new();
    for (position, current) in context.current.iter().enumerate() {
        let Some(current) = current.filter(|current| current.value.as_string().is_some()) else {
            places.push(None);
            continue;
        };
        let copy = || (current.value.byte_len() <= SHORT_BYTES).then(|| current.value.to_value());
        let Some(value) = current.shared().or_else(copy) else { return false };
        places.push(Some(values.len()));
        values.push(held(context, position, value));
    }
    let protocol = context.protocol;
    let mut cursor = Cursor::default();
    stream(context, values, bytes, move |values, out, end| {
        cursor.append(out, end, &places[cursor.elements()..], |piece, place| {
            match place.and_then(|place| values[place].value.as_ref().as_string()) {
                Some(string) => put_string(piece, string),
                None => piece.put_short(|out| reply::null(out, protocol)),
            }
        })
    })
}

/// Streams the reply of DUMP.
pub(crate) fn payload(context: &mut UpdateContext<'_>) -> bool {
    let Some(current) = context.current[0].filter(|current| is_large(context, current.value.byte_len())) else {
        return false;
    };
    let Some(value) = current.shared().and_then(|value| value.without_expired_fields(context.now)) else {
        return false;
    };
    let scratch_bytes = PayloadEncoder::memory_for(value.as_ref());
    if reserve::building(context, || scratch_bytes).is_err() {
        return false;
    }
    let values = vec![held(context, 0, value.clone())];
    let mut encoder = PayloadEncoder::new(value, StreamFormat::New);
    let charge = context.memory.map(|memory| memory.charge_buffer(encoder.memory_len()));
    reply::bulk_header(context.out, encoder.payload_len());
    stream(context, values, encoder.payload_len(), move |_, out, end| {
        let _kept = &charge;
        let is_complete = encoder.append(out, end);
        if is_complete {
            reply::line_end(out);
        }
        is_complete
    })
}

/// Adds a bulk string to a piece.
pub(crate) fn put_bulk(piece: &mut Piece<'_>, bytes: &[u8]) {
    put_string(piece, StringRef::Block(bytes));
}

fn put_string(piece: &mut Piece<'_>, string: StringRef<'_>) {
    if string.len() <= SHORT_BYTES {
        return piece.put_short(|out| reply::string(out, string));
    }
    piece.put_short(|out| reply::bulk_header(out, string.len()));
    piece.put(string);
    piece.put_short(reply::line_end);
}

/// Whether a reply of about so many bytes is to be streamed.
#[inline]
fn is_large(context: &UpdateContext<'_>, bytes: usize) -> bool {
    context.streamed.is_some() && bytes >= REPLY_BYTES_MIN && context.out.len() + bytes >= REPLIES_BYTES_MAX
}

fn held(context: &UpdateContext<'_>, position: usize, value: Value) -> HeldValue {
    HeldValue { key: Bytes::copy_from_slice(context.keys[position]), value }
}

fn stream(
    context: &mut UpdateContext<'_>,
    values: Vec<HeldValue>,
    bytes: usize,
    encode: impl FnMut(&[HeldValue], &mut Vec<u8>, usize) -> bool + Send + Sync + 'static,
) -> bool {
    let Some(place) = &mut context.streamed else { return false };
    **place = Some(StreamedReply::new(values, bytes, encode));
    true
}

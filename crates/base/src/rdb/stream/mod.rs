//! Streams, in the five record types of Redis 5.0 to 8.8. Each adds fields to the one before; the first two are written.
//!
//! A record has the entries in nodes, then the stream's counters, then its groups. A group lists its pending entries,
//! and then its consumers, each with the IDs of those that it owns.

mod node;

use std::collections::BTreeMap;

use bytes::BufMut;

use super::format::value_type::{STREAM_2, STREAM_3, STREAM_4, STREAM_5};
use super::input::Input;
use super::parts::Parts;
use super::{Decoded, RdbError, output, skip};
use crate::time::UnixMs;
use crate::value::Stream;
use crate::value::stream::{ConsumerTimes, Group, Metadata, Pending, Progress, StreamId};

pub(super) use node::{encode_node, node_count};

/// Stands for an unknown number of entries that a group has read.
const UNKNOWN: u64 = u64::MAX;
const INVALID_GROUP: RdbError = RdbError::Invalid("consumer group");

pub(super) fn decode(input: &mut Input<'_>, value_type: u8, parts: &mut Parts<'_>) -> Result<Decoded, RdbError> {
    let mut stream = Stream::default();
    let mut first_id = None;
    for _ in 0..input.length()? {
        parts.end_if_full(|| {
            let metadata = stream.metadata();
            let part = std::mem::take(&mut stream);
            stream.set_metadata(metadata);
            part.into_value()
        })?;
        let before = stream.len();
        node::decode(input, &mut stream)?;
        for entry in stream.at(before..stream.len()) {
            first_id = first_id.or(Some(entry.id));
            parts.count(entry.byte_len());
        }
    }
    let found = stream.metadata();
    let len = input.length()?;
    let mut metadata = Metadata { last_id: read_id(input)?, max_deleted_id: StreamId::MIN, entries_added: len };
    if value_type >= STREAM_2 {
        let _first_id = read_id(input)?;
        (metadata.max_deleted_id, metadata.entries_added) = (read_id(input)?, input.length()?);
    }
    if len != found.entries_added || metadata.last_id < found.last_id || metadata.entries_added < len {
        return Err(RdbError::Invalid("counters of a stream"));
    }
    stream.set_metadata(metadata);
    for _ in 0..input.length()? {
        let (name, last_delivered) = (input.string()?, read_id(input)?);
        let entries_read = if value_type >= STREAM_2 {
            input.length()?
        } else {
            metadata.entries_up_to(last_delivered, first_id, len).unwrap_or(UNKNOWN)
        };
        if stream.group(&name).is_some() {
            return Err(INVALID_GROUP);
        }
        let group = stream.put_group(
            &name,
            Progress { last_delivered, entries_read: (entries_read != UNKNOWN).then_some(entries_read) },
        );
        decode_consumers(input, value_type, &mut stream, group)?;
    }
    let unsupported = if value_type >= STREAM_4 { skip::idempotency_records(input)? } else { None };
    Ok(Decoded { value: stream.into_value(), unsupported: unsupported.into_iter().collect() })
}

fn decode_consumers(
    input: &mut Input<'_>,
    value_type: u8,
    stream: &mut Stream<'_>,
    group: Group,
) -> Result<(), RdbError> {
    let mut unowned = BTreeMap::new();
    for _ in 0..input.length()? {
        if unowned.insert(input.array()?, (UnixMs(input.time()?), input.length()?)).is_some() {
            return Err(INVALID_GROUP);
        }
    }
    for _ in 0..input.length()? {
        let (name, seen_at) = (input.string()?, UnixMs(input.time()?));
        if value_type >= STREAM_3 {
            let _active_at = input.time()?;
        }
        if stream.consumer(group, &name).is_some() {
            return Err(INVALID_GROUP);
        }
        let consumer = stream.put_consumer(group, &name, ConsumerTimes::active(seen_at));
        for _ in 0..input.length()? {
            let (id, (delivered_at, deliveries)) = unowned.remove_entry(&input.array::<16>()?).ok_or(INVALID_GROUP)?;
            stream.put_pending(Pending { id: StreamId::from_bytes(id), consumer, delivered_at, deliveries });
        }
    }
    let released = if value_type >= STREAM_5 { input.length()? } else { 0 };
    for _ in 0..released {
        let (id, (_, deliveries)) = unowned.remove_entry(&input.array::<16>()?).ok_or(INVALID_GROUP)?;
        stream.release(group, StreamId::from_bytes(id), deliveries);
    }
    if unowned.is_empty() { Ok(()) } else { Err(INVALID_GROUP) }
}

/// Whether a counter of the stream or of a group differs from what a reader of the first record type assumes.
pub(super) fn needs_counters(stream: &Stream<'_>) -> bool {
    let metadata = stream.metadata();
    metadata.max_deleted_id != StreamId::MIN
        || metadata.entries_added != stream.len() as u64
        || stream.groups().any(|(_, _, group)| group.entries_read != stream.entries_up_to(group.last_delivered))
}

/// Appends what follows the nodes: the counters that the record type has, and the groups.
pub(super) fn encode_end(out: &mut Vec<u8>, stream: &Stream<'_>, value_type: u8) {
    let has_counters = value_type >= STREAM_2;
    let metadata = stream.metadata();
    output::length(out, stream.len() as u64);
    write_id(out, metadata.last_id);
    if has_counters {
        write_id(out, stream.first().map_or(StreamId::MIN, |entry| entry.id));
        write_id(out, metadata.max_deleted_id);
        output::length(out, metadata.entries_added);
    }
    output::sequence(out, stream.groups(), |out, (name, group, progress)| {
        output::string(out, name);
        write_id(out, progress.last_delivered);
        if has_counters {
            output::length(out, progress.entries_read.unwrap_or(UNKNOWN));
        }
        output::sequence(out, stream.pending(group, StreamId::ALL), |out, pending| {
            out.put_slice(&pending.id.to_bytes());
            out.put_u64_le(pending.delivered_at.0);
            output::length(out, pending.deliveries);
        });
        output::sequence(out, stream.consumers(group), |out, (name, consumer, times)| {
            output::string(out, name);
            out.put_u64_le(times.seen_at.0);
            output::sequence(out, stream.pending_of(consumer, StreamId::ALL), |out, pending| {
                out.put_slice(&pending.id.to_bytes());
            });
        });
    });
}

fn read_id(input: &mut Input<'_>) -> Result<StreamId, RdbError> {
    Ok(StreamId::new(input.length()?, input.length()?))
}

fn write_id(out: &mut Vec<u8>, id: StreamId) {
    output::length(out, id.ms);
    output::length(out, id.sequence);
}

//! The large values of one connection from a peer: those that it has sent for its requests, and those that it is to
//! fetch.

use bytes::Bytes;
use fnv::FnvHashMap;
use ringkv_base::time::UnixMs;
use ringkv_base::value::Encoder;
use ringkv_base::version::Version;

use super::incoming::{ArrivedValue, ChunkError, IncomingValue};

/// The large values of a connection, for as long as it lasts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConnectionValues {
    /// Boxed, because only connections from peers have any, and rarely.
    maps: Option<Box<ValueMaps>>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct ValueMaps {
    incoming: FnvHashMap<u64, IncomingValue>,
    complete: FnvHashMap<u64, ArrivedValue>,
    offered: FnvHashMap<u64, OfferedRecord>,
    last_offer: u64,
}

/// A record whose value the peer fetches in chunks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OfferedRecord {
    /// The key.
    pub key: Box<[u8]>,
    /// The version.
    pub version: Version,
    /// When it expires.
    pub expires_at: Option<UnixMs>,
    /// When the peer asked for it.
    pub requested_at: UnixMs,
    /// The part of the value that the peer has not fetched yet.
    pub unsent: Encoder,
}

impl ConnectionValues {
    /// Adds the next chunk of value `number`, which has `bytes` bytes in all.
    ///
    /// # Errors
    ///
    /// See `ChunkError`.
    pub fn put(&mut self, number: u64, bytes: usize, chunk: &[u8]) -> Result<(), ChunkError> {
        let maps = self.maps.get_or_insert_default();
        let mut incoming = maps.incoming.remove(&number).map_or_else(|| IncomingValue::new(bytes), Ok)?;
        incoming.push(chunk)?;
        if incoming.is_complete() {
            maps.complete.insert(number, incoming.finish());
        } else {
            maps.incoming.insert(number, incoming);
        }
        Ok(())
    }

    /// Value `number`, if all of it has arrived.
    #[must_use]
    pub fn get(&self, number: u64) -> Option<ArrivedValue> {
        self.maps.as_ref()?.complete.get(&number).cloned()
    }

    /// Keeps a record whose value the peer is to fetch. Returns the number under which it is offered.
    pub fn offer(&mut self, offered: OfferedRecord) -> u64 {
        let maps = self.maps.get_or_insert_default();
        maps.last_offer += 1;
        maps.offered.insert(maps.last_offer, offered);
        maps.last_offer
    }

    /// Takes the next `bytes` bytes of the value offered under `number`. The returned record has what remains. Once
    /// that is empty, the record is no longer kept.
    pub fn take_chunk(&mut self, number: u64, bytes: usize) -> Option<(Bytes, OfferedRecord)> {
        let offered = &mut self.maps.as_mut()?.offered;
        let record = offered.get_mut(&number)?;
        let chunk = record.unsent.take(bytes)?;
        let record = record.clone();
        if record.unsent.remaining() == 0 {
            offered.remove(&number);
        }
        Some((chunk, record))
    }

    /// Forgets value `number`, which no request will use any more.
    pub fn forget(&mut self, number: u64) {
        if let Some(maps) = &mut self.maps {
            maps.incoming.remove(&number);
            maps.complete.remove(&number);
        }
    }

    /// Drops the record that was offered under `number`.
    pub fn decline(&mut self, number: u64) {
        if let Some(maps) = &mut self.maps {
            maps.offered.remove(&number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_complete_when_all_its_chunks_have_come() {
        let mut values = ConnectionValues::default();
        for chunk in [b"ab".as_slice(), b"c", b"def"] {
            assert_eq!(values.get(7), None);
            values.put(7, 6, chunk).unwrap();
        }
        assert_eq!(values.get(7).unwrap().bytes, "abcdef");
        assert_eq!(values.get(8), None);
        values.forget(7);
        assert_eq!(values.get(7), None);
    }

    #[test]
    fn what_cannot_be_a_chunk_is_refused_and_ends_the_value() {
        let mut values = ConnectionValues::default();
        let huge = usize::MAX;
        assert_eq!(values.put(1, huge, b"x"), Err(ChunkError::TooLarge(huge)));
        values.put(2, 3, b"ab").unwrap();
        assert_eq!(values.put(2, 3, b"cd"), Err(ChunkError::TooMuch(3)));
        assert_eq!(values.get(2), None);
    }

    #[test]
    fn an_offer_is_kept_until_it_is_fetched_or_declined() {
        let mut values = ConnectionValues::default();
        let record = OfferedRecord {
            key: Box::from(b"k".as_slice()),
            version: Version::default(),
            expires_at: None,
            requested_at: UnixMs(1),
            unsent: Encoder::new(Bytes::from_static(b"abcde").into()),
        };
        let (first, second) = (values.offer(record.clone()), values.offer(record));
        let take = |values: &mut ConnectionValues, number, bytes| {
            values.take_chunk(number, bytes).map(|(chunk, record)| (chunk, record.unsent.remaining()))
        };
        assert_eq!(take(&mut values, first, 3), Some((Bytes::from_static(b"abc"), 2)));
        assert_eq!(take(&mut values, first, 3), None, "that is more than there is");
        assert_eq!(take(&mut values, first, 2), Some((Bytes::from_static(b"de"), 0)));
        assert_eq!(take(&mut values, first, 0), None);
        values.decline(second);
        assert_eq!(take(&mut values, second, 1), None);
    }
}

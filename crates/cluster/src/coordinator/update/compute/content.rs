//! What a key holds while it is updated. A large transaction has this for a million keys, so it is two words, and clones share it.

use std::borrow::Cow;

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::time::UnixMs;
use ringkv_base::value::wire::{Reader, put_bytes};
use ringkv_base::value::{Value, ValueRef};
use ringkv_base::version::Version;
use ringkv_store::{Edit, StoredRecord};
use triomphe::{Arc, ThinArc};

use crate::handler::Owner;

/// A longer value keeps its own allocations, which are a small part of its memory.
const POOLED_BYTES_MAX: usize = 256;

/// A value, or none, and its expiry.
pub(in crate::coordinator::update) type KeyContent = (Option<Value>, Option<UnixMs>);

/// A [`KeyContent`] that is kept elsewhere.
#[derive(Clone, Default)]
pub(in crate::coordinator::update) enum SharedContent {
    #[default]
    Absent,
    /// That of a record of this node.
    Record(StoredRecord),
    /// It has a value.
    Value(Arc<KeyContent>),
    /// It has a short value, which lies among others in a pool: first its expiry if it has one, then its length and its bytes.
    Pooled { pool: ThinArc<(), u8>, at: u32, is_string: bool, expires: bool },
}

impl From<KeyContent> for SharedContent {
    #[inline]
    fn from(content: KeyContent) -> Self {
        if content.0.is_some() { Self::Value(Arc::new(content)) } else { Self::Absent }
    }
}

impl SharedContent {
    /// The value, even if it has expired.
    #[inline]
    pub(in crate::coordinator::update) fn value(&self) -> Option<ValueRef<'_>> {
        match self {
            Self::Absent => None,
            Self::Record(record) => record.value(),
            Self::Value(content) => content.0.as_ref().map(Value::as_ref),
            Self::Pooled { .. } => Some(self.read_pooled().0),
        }
    }

    /// What has the memory of the value.
    #[inline]
    pub(in crate::coordinator::update) fn owner(&self) -> Owner<'_> {
        match self {
            Self::Record(record) => Owner::Record(record),
            Self::Value(content) => content.0.as_ref().map_or(Owner::Unknown, Owner::Value),
            Self::Absent | Self::Pooled { .. } => Owner::Unknown,
        }
    }

    /// The size of the value; 0 without one. This never reads one from the disk.
    pub(in crate::coordinator::update) fn byte_len(&self) -> usize {
        if let Self::Record(record) = self { record.value_bytes() } else { self.value().map_or(0, ValueRef::byte_len) }
    }

    /// The expiry of the value, if it has one. This never reads the value from the disk.
    pub(in crate::coordinator::update) fn expires_at(&self) -> Option<UnixMs> {
        if let Self::Record(record) = self { record.expires_at() } else { self.get().1 }
    }

    /// The value and its expiry, unless it has expired.
    #[inline]
    pub(in crate::coordinator::update) fn live(&self, now: UnixMs) -> Option<(ValueRef<'_>, Option<UnixMs>)> {
        match self {
            Self::Absent => None,
            Self::Record(record) => Some((record.value().filter(|_| record.is_live(now))?, record.expires_at())),
            Self::Value(content) => {
                let value = content.0.as_ref()?.as_ref();
                value.ends_at(content.1).is_none_or(|at| now < at).then_some((value, content.1))
            }
            Self::Pooled { .. } => {
                Some(self.read_pooled()).filter(|&(value, expiry)| value.ends_at(expiry).is_none_or(|at| now < at))
            }
        }
    }

    /// Whether there is such a value. This never reads one from the disk.
    #[inline]
    pub(in crate::coordinator::update) fn is_live(&self, now: UnixMs) -> bool {
        if let Self::Record(record) = self { record.is_live(now) } else { self.live(now).is_some() }
    }

    /// Its record, if that has a cold value.
    #[inline]
    pub(in crate::coordinator::update) fn cold_record(&self) -> Option<&StoredRecord> {
        if let Self::Record(record) = self { record.stub().map(|_| record) } else { None }
    }

    /// Its record and its value, if that is an edit of the record with this version.
    #[inline]
    pub(in crate::coordinator::update) fn edit_of(&self, base: Version) -> Option<(&StoredRecord, &Edit)> {
        let record = self.cold_record()?;
        let edit = record.edit().filter(|edit| edit.base().version() == base)?;
        Some((record, edit))
    }

    #[cold]
    fn read_pooled(&self) -> (ValueRef<'_>, Option<UnixMs>) {
        let &Self::Pooled { ref pool, at, is_string, expires } = self else { unreachable!("its callers have checked") };
        let (expiry, rest) = pool.slice[at as usize..].split_at(if expires { size_of::<u64>() } else { 0 });
        let bytes = Reader(rest).bytes().expect("a pool has whole values");
        let value = if is_string { ValueRef::String(bytes) } else { ValueRef::Flat(bytes) };
        (value, expiry.first_chunk().map(|&time| UnixMs(u64::from_le_bytes(time))))
    }

    /// Copies a value out of the buffer in which it has arrived among others, unless it is large.
    pub(in crate::coordinator::update) fn detach(&mut self) {
        if let Self::Value(content) = self
            && let Some((Some(Value::String(bytes) | Value::Flat(bytes)), _)) = Arc::get_mut(content)
            && bytes.len() < LARGE_BULK_BYTES
        {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }

    pub(in crate::coordinator::update) fn get(&self) -> Cow<'_, KeyContent> {
        match self {
            Self::Absent => Cow::Borrowed(&(None, None)),
            Self::Record(record) => Cow::Owned((record.to_value(), record.expires_at())),
            Self::Value(content) => Cow::Borrowed(content),
            Self::Pooled { .. } => {
                let (value, expires_at) = self.read_pooled();
                Cow::Owned((Some(value.to_value()), expires_at))
            }
        }
    }

    #[inline]
    pub(in crate::coordinator::update) fn into_owned(self) -> KeyContent {
        match self {
            Self::Value(content) => Arc::unwrap_or_clone(content),
            Self::Absent | Self::Record(_) | Self::Pooled { .. } => self.get().into_owned(),
        }
    }
}

/// Moves the short values of the keys at these positions into one allocation. Each would otherwise take about 70 bytes more.
pub(in crate::coordinator::update) fn pool_values<K>(
    keys: &mut [K],
    positions: &[usize],
    content_of: impl Fn(&mut K) -> Option<&mut SharedContent>,
) {
    let mut bytes = Vec::new();
    let mut moved = Vec::new();
    for &position in positions {
        if let Some(SharedContent::Value(content)) = content_of(&mut keys[position])
            && let (Some(value @ (Value::String(short) | Value::Flat(short))), expires_at) = &**content
            && short.len() <= POOLED_BYTES_MAX
            && let Ok(at) = u32::try_from(bytes.len())
        {
            moved.push((position, at, matches!(value, Value::String(_)), expires_at.is_some()));
            bytes.extend(expires_at.iter().flat_map(|time| time.0.to_le_bytes()));
            put_bytes(&mut bytes, short);
        }
    }
    let pool = ThinArc::from_header_and_slice((), &bytes);
    for (position, at, is_string, expires) in moved {
        if let Some(content) = content_of(&mut keys[position]) {
            *content = SharedContent::Pooled { pool: pool.clone(), at, is_string, expires };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_two_words() {
        assert_eq!(size_of::<SharedContent>(), 2 * size_of::<u64>());
    }

    #[test]
    fn short_values_are_pooled_and_all_stay_as_they_were() {
        let mut before = vec![SharedContent::Absent];
        for length in [0, 1, 200, POOLED_BYTES_MAX, POOLED_BYTES_MAX + 1] {
            for expires_at in [None, Some(UnixMs(7))] {
                before.push((Some(Value::String(vec![b'x'; length].into())), expires_at).into());
            }
        }
        let mut after = before.clone();
        pool_values(&mut after, &(0..before.len()).rev().collect::<Vec<_>>(), |content| Some(content));
        assert_eq!(after.iter().filter(|content| matches!(content, SharedContent::Pooled { .. })).count(), 8);
        for (before, after) in before.iter().zip(&after) {
            assert_eq!((before.get(), before.value()), (after.get(), after.value()));
            assert_eq!([6, 7].map(|now| before.live(UnixMs(now))), [6, 7].map(|now| after.live(UnixMs(now))));
        }
    }
}

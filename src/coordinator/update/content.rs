//! What a key holds while it is updated. A large transaction has this for a million keys, so it is two words, and clones share it.

use std::borrow::Cow;

use bytes::Bytes;
use triomphe::Arc;

use crate::codec::LARGE_BULK_BYTES;
use crate::store::StoredRecord;
use crate::time::UnixMs;
use crate::value::{Value, ValueRef};

/// A value, or none, and its expiry.
pub(super) type KeyContent = (Option<Value>, Option<UnixMs>);

/// A [`KeyContent`] that is kept elsewhere.
#[derive(Clone, Default)]
pub(super) enum SharedContent {
    #[default]
    Absent,
    /// That of a record of this node.
    Record(StoredRecord),
    /// It has a value.
    Value(Arc<KeyContent>),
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
    pub(super) fn value(&self) -> Option<ValueRef<'_>> {
        match self {
            Self::Absent => None,
            Self::Record(record) => record.value(),
            Self::Value(content) => content.0.as_ref().map(Value::as_ref),
        }
    }

    /// The size of the value; 0 without one.
    pub(super) fn byte_len(&self) -> usize {
        self.value().map_or(0, ValueRef::byte_len)
    }

    /// The value and its expiry, unless it has expired.
    #[inline]
    pub(super) fn live(&self, now: UnixMs) -> Option<(ValueRef<'_>, Option<UnixMs>)> {
        match self {
            Self::Absent => None,
            Self::Record(record) => Some((record.value().filter(|_| record.is_live(now))?, record.expires_at())),
            Self::Value(content) => {
                let value = content.0.as_ref()?.as_ref();
                value.ends_at(content.1).is_none_or(|at| now < at).then_some((value, content.1))
            }
        }
    }

    /// Copies a value out of the buffer in which it has arrived among others, unless it is large.
    pub(super) fn detach(&mut self) {
        if let Self::Value(content) = self
            && let Some((Some(Value::String(bytes) | Value::Flat(bytes)), _)) = Arc::get_mut(content)
            && bytes.len() < LARGE_BULK_BYTES
        {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }

    pub(super) fn get(&self) -> Cow<'_, KeyContent> {
        match self {
            Self::Absent => Cow::Borrowed(&(None, None)),
            Self::Record(record) => Cow::Owned((record.to_value(), record.expires_at())),
            Self::Value(content) => Cow::Borrowed(content),
        }
    }

    #[inline]
    pub(super) fn into_owned(self) -> KeyContent {
        match self {
            Self::Value(content) => Arc::unwrap_or_clone(content),
            Self::Absent | Self::Record(_) => self.get().into_owned(),
        }
    }
}

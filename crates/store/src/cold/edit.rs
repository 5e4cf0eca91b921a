//! An *edit* is the new value of a cold key in the form of its old stub and a delta.
//!
//! A script may change more cold values than fit into memory, and none may be stored before it has ended. Meanwhile it keeps them
//! as edits. The stub of an edit gives its value like any other one, by reading the old value and applying the delta.
//!
//! Unless the disk fails, edits last no longer than their update. A node without other replicas stores them, because it has to write all keys in one step,
//! and then replaces them one after the other by their values.

use ringkv_base::record::Record;
use ringkv_base::time::UnixMs;
use ringkv_base::value::{Value, ValueInfo, ValueRef, delta};
use ringkv_base::version::Version;
use triomphe::Arc;

use super::stub::Stub;
use crate::records::memory::COLD_BYTES;
use crate::{NewValue, StoredRecord};

/// A cold value with a delta.
#[derive(Debug)]
pub struct Edit {
    /// The record before the change, which has a stub.
    base: StoredRecord,
    delta: Box<[u8]>,
    /// The type, size and form of the value after the change.
    info: ValueInfo,
}

/// A record without a key and a version, whose value is an [`Edit`].
#[derive(Clone, Debug)]
pub struct EditedRecord(StoredRecord);

impl Edit {
    /// A shorter value would save less memory than its edit takes.
    pub const BASE_BYTES_MIN: usize = 1 << 10;

    /// The record before the change.
    #[must_use]
    pub fn base(&self) -> &StoredRecord {
        &self.base
    }

    /// What differs from the value of [`Self::base`].
    #[must_use]
    pub fn delta(&self) -> &[u8] {
        &self.delta
    }

    /// The value after the change, given the value of [`Self::base`].
    ///
    /// # Panics
    /// If it is given another value.
    #[must_use]
    pub fn apply(&self, before: ValueRef<'_>) -> Value {
        delta::apply(before, &self.delta).expect("the delta was made from this value")
    }

    /// Reads the values before and after the change, and keeps neither. It blocks.
    #[must_use]
    #[expect(clippy::missing_panics_doc, reason = "no tombstone is cold")]
    pub fn read(&self) -> (Value, Value) {
        let before = self.base.to_value_once().expect("no tombstone is cold");
        let after = self.apply(before.as_ref());
        (before, after)
    }

    /// A stub that gives the value after the change.
    pub(crate) fn to_stub(edit: &Arc<Self>) -> Stub {
        edit.base.stub().expect("only a cold value is edited").with_edit(Arc::clone(edit), edit.info)
    }
}

impl EditedRecord {
    /// The change of a cold record from its value `before` to the value `after`, with the new expiry.
    /// `None` if that would save little memory, or if the new value cannot be cold.
    #[must_use]
    pub fn new(
        base: &StoredRecord,
        before: ValueRef<'_>,
        after: ValueRef<'_>,
        expires_at: Option<UnixMs>,
    ) -> Option<Self> {
        let may_be_cold = after.byte_len() <= *COLD_BYTES.end() && !after.has_field_expiries();
        if base.stub().is_none() || before.byte_len() < Edit::BASE_BYTES_MIN || !may_be_cold {
            return None;
        }
        let delta = delta::diff(before, after)?.into();
        let edit = Arc::new(Edit { base: base.clone(), delta, info: after.info() });
        let content = Record::new(b"", Some(NewValue::Edited(&edit)), expires_at);
        Some(Self(StoredRecord::detached(content, Version::default())))
    }

    /// The record, which reads its value when it is asked for it.
    #[must_use]
    pub fn record(&self) -> &StoredRecord {
        &self.0
    }

    /// Its value.
    #[must_use]
    #[expect(clippy::missing_panics_doc, reason = "the only constructor makes it from an edit")]
    pub fn edit(&self) -> &Arc<Edit> {
        self.0.edit().expect("the record was made from an edit")
    }
}

impl PartialEq for EditedRecord {
    fn eq(&self, other: &Self) -> bool {
        self.0.address() == other.0.address()
    }
}

impl Eq for EditedRecord {}

impl StoredRecord {
    /// Its value, if that is an edit.
    #[must_use]
    #[inline]
    pub fn edit(&self) -> Option<&Arc<Edit>> {
        self.stub()?.edit()
    }

    /// The same record with its value in memory, if that is an edit. It blocks.
    pub(crate) fn without_edit(&self) -> Option<Self> {
        let (_, value) = self.edit()?.read();
        Some(Self::detached(Record::new(self.key(), Some(NewValue::from(&value)), self.expires_at()), self.version()))
    }
}

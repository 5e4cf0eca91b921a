//! Hashes, sets and sorted sets in one form: members with names, values and expiries.

use std::borrow::Cow;

use ringkv_base::value::{Hash, Set, SortedSet, ValueRef};

use super::rule::State;

/// The value of a field, the text of a score, or nothing for the member of a set.
pub(super) type Member<'a> = State<Cow<'a, [u8]>>;

pub(super) enum Members<'a> {
    Hash(Hash<'a>),
    Set(Set<'a>),
    Sorted(SortedSet<'a>),
}

impl<'a> Members<'a> {
    /// `None` for a value of another kind.
    pub(super) fn open(value: ValueRef<'a>) -> Option<Self> {
        let value = Some(value);
        let hash = Hash::open(value).map(Self::Hash);
        hash.or_else(|_| Set::open(value).map(Self::Set)).or_else(|_| SortedSet::open(value).map(Self::Sorted)).ok()
    }

    pub(super) fn names(&self) -> Vec<&[u8]> {
        match self {
            Self::Hash(hash) => hash.iter().map(|(name, _)| name).collect(),
            Self::Set(set) => set.iter().collect(),
            Self::Sorted(set) => set.iter().map(|(name, _)| name).collect(),
        }
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Member<'_>> {
        let (value, expires_at) = match self {
            Self::Hash(hash) => (hash.get(name)?.into(), hash.expiry(name)),
            Self::Set(set) => (set.contains(name).then(Cow::default)?, None),
            Self::Sorted(set) => (set.score(name)?.to_string().into_bytes().into(), None),
        };
        Some(State { value, expires_at })
    }

    /// What TYPE replies.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Hash(_) => "hash",
            Self::Set(_) => "set",
            Self::Sorted(_) => "zset",
        }
    }
}

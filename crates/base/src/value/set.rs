//! A set: distinct members. A compact one holds only integers, in ascending order.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::iter::Peekable;
use std::sync::{Arc, OnceLock};

use super::flat::{self, Flat};
use super::integers::{self, Gaps};
use super::limits::{SET_ENTRIES, SET_INTEGERS, SET_STRING};
use super::members::{self, BY_MEMBER};
use super::storage::{Either, Storage};
use super::tree::Entry;
use super::{Kind, Packed, Tree, TreeValue, Value, ValueRef, WrongType};

const EMPTY: [u8; flat::HEADER] = Flat::empty(Kind::Set);
/// So many integers fit into a compact set, however long their texts are.
const FITTING_INTEGERS: usize = 512;
/// A lookup in a tree takes as long as a walk past so many members.
const MEMBERS_PER_LOOKUP: usize = 8;
/// So many sets of an intersection are walked at most. Each walk takes memory, and few members get to the later sets.
const WALKS_MAX: usize = 4;

/// A set that borrows a value until it is written to.
#[derive(Clone, Debug)]
pub struct Set<'a>(Form<'a>);

#[derive(Clone, Debug)]
enum Form<'a> {
    Open(Storage<'a>),
    /// Members can be counted, looked up, added and removed as they are. For all else they are unpacked, once.
    Packed(Cow<'a, [u8]>, OnceLock<Storage<'static>>),
}

impl Default for Set<'_> {
    fn default() -> Self {
        Self(Form::Open(Storage::Flat(Flat::open(&EMPTY))))
    }
}

impl<'a> Set<'a> {
    /// Opens a value; a missing one is an empty set.
    ///
    /// # Errors
    /// If the value is not a set.
    pub fn open(value: Option<ValueRef<'a>>) -> Result<Self, WrongType> {
        Ok(Self(match value {
            Some(ValueRef::Packed(packed)) if packed.kind() == Kind::Set => {
                Form::Packed(packed.0.into(), OnceLock::new())
            }
            _ => Form::Open(Storage::open(value, &EMPTY)?),
        }))
    }

    /// Opens trees so that writes change them where they are.
    ///
    /// # Errors
    /// If they are not a set.
    pub fn in_place(value: &'a mut Arc<TreeValue>) -> Result<Self, WrongType> {
        Storage::in_place(value, Kind::Set).map(Form::Open).map(Self)
    }

    /// The set that results from adding these distinct integers, which are in ascending order.
    #[must_use]
    pub fn of_integers(ascending: &[i64]) -> Self {
        let fitting = ascending.len().min(SET_INTEGERS.get()).min(FITTING_INTEGERS);
        let (first, rest) = ascending.split_at(fitting);
        let flat = integers::flat_of(first.iter().copied(), fitting, flat::HEADER);
        let mut set = Self(Form::Open(Storage::Flat(flat)));
        let mut text = itoa::Buffer::new();
        for &number in rest {
            set.insert(text.format(number).as_bytes());
        }
        set
    }

    /// The members in ascending order, if the set is stored as integers. An empty set is.
    #[must_use]
    pub fn integers(&self) -> Option<Vec<i64>> {
        if let Some(gaps) = self.gaps() {
            return Some(gaps.numbers().collect());
        }
        match self.storage() {
            Storage::Flat(flat) if flat.is_compact() => {
                flat.iter().map(|(member, _)| integers::parse(member)).collect()
            }
            Storage::Flat(_) | Storage::Trees(_) => None,
        }
    }

    /// The value to store, or `None` if the set is empty.
    #[must_use]
    pub fn into_value(self) -> Option<Value> {
        match self.0 {
            Form::Open(storage) => storage.into_value(),
            Form::Packed(bytes, _) => Some(Value::Packed(bytes.into_owned().into())),
        }
    }

    /// The number of members.
    #[must_use]
    pub fn len(&self) -> usize {
        self.gaps().map_or_else(|| self.storage().len(), Gaps::len)
    }

    /// Whether there is no member.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether `member` is in the set.
    #[must_use]
    pub fn contains(&self, member: &[u8]) -> bool {
        match self.gaps() {
            Some(gaps) => gaps.contains(member),
            None => members::get(self.storage(), member).is_some(),
        }
    }

    /// The member at `position` in the order of [`Self::iter`].
    #[must_use]
    pub fn get_at(&self, position: usize) -> Option<&[u8]> {
        members::range(self.storage(), position..self.storage().len()).next().map(|(member, _)| member)
    }

    /// All members.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        self.range(0..self.len())
    }

    /// The members at `positions` in the order of [`Self::iter`].
    #[must_use]
    pub fn range(&self, positions: std::ops::Range<usize>) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        members::range(self.storage(), positions).map(|(member, _)| member)
    }

    /// The members that are also in all `others`, in the order of [`Self::iter`]. All trees have one order, so those of
    /// a like size are walked side by side.
    pub fn common_members<'s>(&'s self, others: &'s [Self]) -> impl Iterator<Item = &'s [u8]> {
        let Some(own) = self.tree() else {
            return Either::Flat(self.iter().filter(|member| others.iter().all(|other| other.contains(member))));
        };
        let is_walked = |tree: &&Tree| tree.len() / MEMBERS_PER_LOOKUP <= own.len();
        let trees = others.iter().take(WALKS_MAX).map_while(|other| other.tree().filter(is_walked));
        let mut walks: Vec<_> = trees.map(|tree| tree.iter().peekable()).collect();
        let looked_up = &others[walks.len()..];
        let in_walked = own.iter().filter(move |(key, _)| walks.iter_mut().all(|walk| walk_to(walk, key)));
        let members = in_walked.map(|(key, _)| members::split_key(key).1);
        Either::Tree(members.filter(|member| looked_up.iter().all(|other| other.contains(member))))
    }

    /// The next cursor, which is zero at the end, and about `count` members from `cursor` on.
    #[must_use]
    pub fn scan(&self, cursor: u64, count: usize) -> (u64, impl ExactSizeIterator<Item = &[u8]> + Clone) {
        let (next, positions) = members::page(self.storage(), cursor, count, || {
            members::is_within(self.storage(), &SET_ENTRIES, |(member, _)| member.len() <= SET_STRING.get())
                || members::is_within(self.storage(), &SET_INTEGERS, |(member, _)| is_integer(member))
        });
        (next, members::range(self.storage(), positions).map(|(member, _)| member))
    }

    /// Adds `member`, and returns whether it is new.
    pub fn insert(&mut self, member: &[u8]) -> bool {
        if let Some(is_new) = self.edit_packed(member, true) {
            return is_new;
        }
        let storage = self.storage_mut();
        match storage {
            Storage::Trees(trees) => trees.get_mut(BY_MEMBER).insert(&members::key_of(member), &[]),
            Storage::Flat(flat) => {
                let (mut span, None) = flat.find(member) else { return false };
                if flat.is_compact() && flat.len() < SET_INTEGERS.get() && is_integer(member) {
                    let position = flat.iter().take_while(|(other, _)| compare_integers(other, member).is_lt()).count();
                    span = flat.span(position..position);
                } else {
                    flat.clear_compact();
                }
                if !flat.try_put(&span, (member, &[])) {
                    *storage = members::grow(flat, (member, &[]));
                }
                true
            }
        }
    }

    /// Removes `member`, and returns whether it was there.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        self.edit_packed(member, false).unwrap_or_else(|| members::remove(self.storage_mut(), member))
    }

    /// Adds or removes a member, and returns whether that was a change. `None` if the set is not packed, or cannot stay so.
    fn edit_packed(&mut self, member: &[u8], adds: bool) -> Option<bool> {
        let Form::Packed(bytes, _) = &self.0 else { return None };
        let is_change = self.contains(member) != adds;
        if is_change {
            self.0 = Form::Packed(Packed(bytes).with_toggled(member, adds)?.into(), OnceLock::new());
        }
        Some(is_change)
    }

    fn tree(&self) -> Option<&Tree> {
        match &self.0 {
            Form::Open(Storage::Trees(trees)) => Some(trees.get(BY_MEMBER)),
            Form::Open(Storage::Flat(_)) | Form::Packed(..) => None,
        }
    }

    fn gaps(&self) -> Option<Gaps<'_>> {
        match &self.0 {
            Form::Open(_) => None,
            Form::Packed(bytes, _) => Packed(bytes).gaps(),
        }
    }

    fn storage(&self) -> &Storage<'a> {
        match &self.0 {
            Form::Open(storage) => storage,
            Form::Packed(bytes, unpacked) => unpacked.get_or_init(|| Packed(bytes).to_storage()),
        }
    }

    fn storage_mut(&mut self) -> &mut Storage<'a> {
        if let Form::Packed(bytes, unpacked) = &mut self.0 {
            self.0 = Form::Open(unpacked.take().unwrap_or_else(|| Packed(bytes).to_storage()));
        }
        let Form::Open(storage) = &mut self.0 else { unreachable!("the set has been unpacked") };
        storage
    }
}

impl<'m> FromIterator<&'m [u8]> for Set<'_> {
    fn from_iter<I: IntoIterator<Item = &'m [u8]>>(members: I) -> Self {
        let mut set = Self::default();
        for member in members {
            set.insert(member);
        }
        set
    }
}

/// Passes over the entries before `key`, and returns whether the next one has that key.
fn walk_to<'t>(entries: &mut Peekable<impl Iterator<Item = Entry<'t>>>, key: &[u8]) -> bool {
    while let Some((next, _)) = entries.peek() {
        match (*next).cmp(key) {
            Ordering::Less => entries.next(),
            order => return order.is_eq(),
        };
    }
    false
}

/// Whether the members are integers in ascending order if the set is compact.
pub(super) fn is_valid_flat(flat: &Flat<'_>) -> bool {
    let members = || flat.iter().map(|(member, _)| member);
    !flat.is_compact() || (members().all(is_integer) && members().is_sorted_by(|a, b| compare_integers(a, b).is_lt()))
}

/// Whether `text` is the shortest decimal form of a 64-bit integer.
fn is_integer(text: &[u8]) -> bool {
    integers::parse(text).is_some()
}

/// Compares two such integers without parsing them.
fn compare_integers(a: &[u8], b: &[u8]) -> Ordering {
    match (a.starts_with(b"-"), b.starts_with(b"-")) {
        (false, false) => (a.len(), a).cmp(&(b.len(), b)),
        (true, true) => (b.len(), b).cmp(&(a.len(), a)),
        (true, false) => Ordering::Less,
        (false, true) => Ordering::Greater,
    }
}

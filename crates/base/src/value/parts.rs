//! Joins a value from parts. Each part is a value of the same kind, with the next bytes or elements.

use super::{Hash, Kind, List, Set, SortedSet, Stream, StringEditor, Value, ValueRef, WrongType};

impl ValueRef<'_> {
    /// The bytes of a string, or the stored elements of a collection. A document counts as one element.
    #[must_use]
    pub fn length(self) -> usize {
        let value = Some(self);
        let length = match self.kind() {
            Kind::String => Ok(self.byte_len()),
            Kind::List => List::open(value).map(|list| list.len()),
            Kind::Set => Set::open(value).map(|set| set.len()),
            Kind::Hash => Hash::open(value).map(|hash| hash.iter().len()),
            Kind::SortedSet => SortedSet::open(value).map(|set| set.len()),
            Kind::Stream => Stream::open(value).map(|stream| stream.len()),
            Kind::Json => Ok(1),
        };
        length.unwrap_or_else(|WrongType| unreachable!("a value opens as its own kind"))
    }

    /// This value with the bytes or elements of `part` added. The last part of a stream also has its groups.
    /// `None` if `part` cannot continue this value.
    #[must_use]
    pub fn with_part(self, part: ValueRef<'_>) -> Option<Value> {
        match part.kind() {
            Kind::String => {
                let mut string = StringEditor::open(Some(self)).ok()?;
                string.write(self.byte_len(), &part.as_string()?.to_bytes());
                Some(string.into_value())
            }
            Kind::List => {
                let mut list = List::open(Some(self)).ok()?;
                for element in List::open(Some(part)).ok()?.iter() {
                    list.push_back(element);
                }
                list.into_value()
            }
            Kind::Set => {
                let mut set = Set::open(Some(self)).ok()?;
                for member in Set::open(Some(part)).ok()?.iter() {
                    set.insert(member);
                }
                set.into_value()
            }
            Kind::Hash => {
                let mut hash = Hash::open(Some(self)).ok()?;
                let part = Hash::open(Some(part)).ok()?;
                for (field, value) in part.iter() {
                    hash.insert(field, value);
                    if let Some(time) = part.expiry(field) {
                        hash.set_expiry(field, Some(time));
                    }
                }
                hash.into_value()
            }
            Kind::SortedSet => {
                let mut set = SortedSet::open(Some(self)).ok()?;
                for (member, score) in SortedSet::open(Some(part)).ok()?.iter() {
                    set.insert(member, score);
                }
                set.into_value()
            }
            Kind::Stream => Stream::open(Some(self)).ok()?.with_part(&Stream::open(Some(part)).ok()?)?.into_value(),
            Kind::Json => None,
        }
    }
}

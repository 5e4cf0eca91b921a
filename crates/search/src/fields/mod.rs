//! What an index keeps for each field of its schema. Documents are known by their numbers.

pub(super) mod numbers;
pub(super) mod places;
pub(super) mod terms;
pub(super) mod text;

use std::borrow::Cow;

use roaring::RoaringBitmap;

use self::numbers::Numbers;
use self::places::Places;
use self::terms::Terms;
use self::text::Text;
use super::definition::{Definition, Field, FieldKind, Flags};
use super::document::Values;
use super::ids::DocumentId;
use super::vector::Vectors;
use super::words::lower_case;

/// Is told now and then how many bytes an insertion has added so far, and returns whether it may go on.
pub(crate) type MayGrow<'a> = &'a mut dyn FnMut(usize) -> bool;

/// It is told after so many words or tags.
const TERMS_PER_CHECK: u32 = 1024;

/// The index of one field.
#[derive(Clone)]
pub(super) struct FieldIndex {
    /// The documents that have the field.
    pub(super) present: RoaringBitmap,
    pub(super) lookup: Lookup,
}

/// How documents are found by their values.
#[derive(Clone)]
pub(super) enum Lookup {
    Text(Text),
    Tags(Terms),
    Numbers(Numbers),
    Places(Places),
    Vectors(Vectors),
}

impl FieldIndex {
    pub(super) fn new(field: &Field) -> Self {
        let lookup = match &field.kind {
            FieldKind::Text { .. } => Lookup::Text(Text::default()),
            FieldKind::Tag { .. } => Lookup::Tags(Terms::default()),
            FieldKind::Numeric => Lookup::Numbers(Numbers::default()),
            FieldKind::Geo => Lookup::Places(Places::default()),
            FieldKind::Vector(options) => Lookup::Vectors(Vectors::new(options.clone())),
        };
        Self { present: RoaringBitmap::new(), lookup }
    }

    /// Adds the values of a document, and returns how many words they have.
    pub(super) fn insert(
        &mut self,
        (definition, field): (&Definition, &Field),
        id: DocumentId,
        values: Values<'_>,
        may_grow: MayGrow<'_>,
    ) -> u32 {
        self.present.insert(id);
        match (&mut self.lookup, values) {
            (Lookup::Numbers(index), Values::Numbers(numbers)) => index.insert(id, &numbers),
            _ if field.has(Flags::NOINDEX) => {}
            (Lookup::Text(index), Values::Texts(texts)) => {
                return index.insert((definition, field), id, &texts, may_grow);
            }
            (Lookup::Tags(index), Values::Texts(texts)) => {
                let before = index.memory();
                for (tag, count) in tags_in(field, &texts).zip(1_u32..) {
                    index.insert(&tag, id);
                    if count.is_multiple_of(TERMS_PER_CHECK) && !may_grow(index.memory() - before) {
                        break;
                    }
                }
            }
            (Lookup::Places(index), Values::Places(places)) => index.insert(id, &places),
            (Lookup::Vectors(index), Values::Vector(vector)) => index.insert(id, vector),
            _ => unreachable!("values have the kind of their field"),
        }
        0
    }

    /// Removes the values that were added for a document, and returns how many words they have.
    pub(super) fn remove(
        &mut self,
        (definition, field): (&Definition, &Field),
        id: DocumentId,
        values: &Values<'_>,
    ) -> u32 {
        self.present.remove(id);
        match (&mut self.lookup, values) {
            (Lookup::Numbers(index), Values::Numbers(numbers)) => index.remove(id, numbers),
            _ if field.has(Flags::NOINDEX) => {}
            (Lookup::Text(index), Values::Texts(texts)) => return index.remove((definition, field), id, texts),
            (Lookup::Tags(index), Values::Texts(texts)) => {
                for tag in tags_in(field, texts) {
                    index.remove(&tag, id);
                }
            }
            (Lookup::Places(index), Values::Places(places)) => index.remove(id, places),
            (Lookup::Vectors(index), Values::Vector(_)) => index.remove(id),
            _ => unreachable!("values have the kind of their field"),
        }
        0
    }

    /// About how much memory it takes.
    pub(super) fn memory(&self) -> usize {
        match &self.lookup {
            Lookup::Text(index) => index.memory(),
            Lookup::Tags(index) => index.memory(),
            Lookup::Numbers(index) => index.memory(),
            Lookup::Places(index) => index.memory(),
            Lookup::Vectors(index) => index.memory(),
        }
    }
}

/// The tags in the values of a field.
fn tags_in<'a>(field: &'a Field, texts: &'a [Cow<'a, [u8]>]) -> impl Iterator<Item = Cow<'a, [u8]>> {
    let separator = if let FieldKind::Tag { separator } = field.kind { separator } else { None };
    let tags = texts.iter().flat_map(move |text| text.split(move |&byte| Some(byte) == separator));
    tags.map(|tag| normalize_tag(field, tag)).filter(|tag| !tag.is_empty() || field.has(Flags::INDEXEMPTY))
}

/// A tag as the index has it.
pub(super) fn normalize_tag<'a>(field: &Field, tag: &'a [u8]) -> Cow<'a, [u8]> {
    if field.has(Flags::CASESENSITIVE) { tag.trim_ascii().into() } else { lower_case(tag.trim_ascii()) }
}

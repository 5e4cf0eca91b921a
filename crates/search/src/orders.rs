//! The documents in the orders that searches ask for, so that a first page needs no look at all matches.

use std::collections::BTreeSet;
use std::sync::Arc;

use roaring::RoaringBitmap;

use super::cell::Cell;
use super::definition::{Definition, Field, FieldKind, Flags};
use super::document::{Document, Form};
use super::error::Result;
use super::ids::{DocumentId, entry_of};
use super::words::lower_case;
use super::work::Work;

/// Texts that begin with so many equal bytes are told apart by their documents.
const TEXT_BYTES_MAX: usize = 64;
/// About what a document takes in the order of writes, and in that of a text beside its bytes.
const WRITE_BYTES: usize = 32;
const TEXT_BYTES: usize = 80;
/// The steps for a look at one document of an order.
const WALK_STEPS: usize = 20;

type Texts = BTreeSet<(Arc<[u8]>, DocumentId)>;

#[derive(Clone)]
pub(super) struct Orders {
    /// By the times of their versions.
    pub(super) writes: BTreeSet<(u64, DocumentId)>,
    /// One for each SORTABLE field of texts or tags. Numbers are in order in any case.
    texts: Vec<TextOrder>,
    text_bytes: usize,
}

#[derive(Clone, Default)]
struct TextOrder {
    field: usize,
    ordered: Texts,
    by_id: Vec<Option<Arc<[u8]>>>,
}

impl Orders {
    pub(super) fn new(definition: &Definition) -> Self {
        let is_sorted = |(_, field): &(usize, &Field)| {
            field.has(Flags::SORTABLE) && matches!(field.kind, FieldKind::Text { .. } | FieldKind::Tag { .. })
        };
        let texts = definition
            .fields
            .iter()
            .enumerate()
            .filter(is_sorted)
            .map(|(field, _)| TextOrder { field, ..TextOrder::default() });
        Self { writes: BTreeSet::new(), texts: texts.collect(), text_bytes: 0 }
    }

    /// Gives a document its places among the texts, or none.
    pub(super) fn set_texts(&mut self, definition: &Definition, id: DocumentId, document: Option<&Document<'_>>) {
        for TextOrder { field, ordered, by_id } in &mut self.texts {
            let new = document.and_then(|document| start_of(&definition.fields[*field], document));
            if let Some(old) = std::mem::replace(entry_of(by_id, id, None), new.clone()) {
                self.text_bytes -= TEXT_BYTES + old.len();
                ordered.remove(&(old, id));
            }
            if let Some(new) = new {
                self.text_bytes += TEXT_BYTES + new.len();
                ordered.insert((new, id));
            }
        }
    }

    pub(super) fn of_text(&self, field: usize) -> Option<&Texts> {
        Some(&self.texts.iter().find(|order| order.field == field)?.ordered)
    }

    pub(super) fn memory(&self) -> usize {
        self.writes.len() * WRITE_BYTES + self.text_bytes
    }
}

/// The first bytes of what a document is sorted by. One whose path fails is not indexed.
fn start_of(field: &Field, document: &Document<'_>) -> Option<Arc<[u8]>> {
    let text = match &field.path {
        Some(path) => document.selected(path, Form::First).ok()??,
        None => Cell::text(document.hash_field(&field.identifier)?),
    }
    .to_text()?;
    let text = if field.sorts_by_case() { text[..].into() } else { lower_case(&text) };
    Some(text[..text.len().min(TEXT_BYTES_MAX)].into())
}

/// The first `count` of the documents that were `found`, and those that are equal to the last of them.
/// `None` if they are not all in this order, or a look at all that were found is less work.
pub(super) fn first_of<'a, T: PartialEq + 'a>(
    (mut order, is_descending): (impl DoubleEndedIterator<Item = &'a (T, DocumentId)>, bool),
    (found, count): (&RoaringBitmap, u64),
    work: &mut Work<'_>,
) -> Result<Option<RoaringBitmap>> {
    let (mut first, mut last) = (RoaringBitmap::new(), None);
    for _ in 0..found.len() / 2 {
        work.spend(WALK_STEPS)?;
        let Some((value, id)) = (if is_descending { order.next_back() } else { order.next() }) else { break };
        if last != Some(value) && first.len() >= count {
            return Ok(Some(first));
        } else if found.contains(*id) {
            first.insert(*id);
            last = Some(value);
        }
    }
    Ok(None)
}

//! The numbers of documents, and what the indexes of all kinds of fields do with them.

use roaring::RoaringBitmap;

/// The number of a document. It is given to another one when the document is removed.
pub(super) type DocumentId = u32;

/// The entry of a document in a table that has one for each number. The table grows as needed.
pub(super) fn entry_of<T: Clone>(table: &mut Vec<T>, id: DocumentId, empty: T) -> &mut T {
    if table.len() <= id as usize {
        table.resize(id as usize + 1, empty);
    }
    &mut table[id as usize]
}

/// An integer that sorts as this number does.
pub(super) fn ordered(number: f64) -> u64 {
    // The sum makes both zeros one.
    let bits = (number + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}

/// The set of these documents.
pub(super) fn bitmap_of(mut ids: Vec<DocumentId>) -> RoaringBitmap {
    ids.sort_unstable();
    ids.dedup();
    RoaringBitmap::from_sorted_iter(ids).expect("they are sorted")
}

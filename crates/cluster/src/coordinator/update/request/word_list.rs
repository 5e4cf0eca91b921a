//! The words of the commands of a transaction. A handle for each would take more memory than most words do.

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use smallvec::SmallVec;

/// Room for the words of a short transaction. To grow the list costs as much as to queue a command.
const USUAL_WORDS: usize = 8;

/// Byte strings, which are read in order.
#[derive(Clone, Debug, Default)]
pub struct WordList {
    /// Each has one word or several, back to back. None is empty.
    buffers: Vec<Bytes>,
    lengths: SmallVec<[u32; USUAL_WORDS]>,
    /// So many buffers were packed.
    packed: usize,
}

/// Consecutive words of a list.
#[derive(Clone)]
pub struct Words<'a> {
    lengths: &'a [u32],
    buffers: &'a [Bytes],
    /// Where the next word begins in the first buffer.
    offset: usize,
}

/// One of them.
#[derive(Clone, Copy)]
pub struct Word<'a> {
    /// Its bytes.
    pub bytes: &'a [u8],
    buffer: Option<&'a Bytes>,
}

impl WordList {
    /// All words.
    #[must_use]
    #[inline]
    pub fn words(&self) -> Words<'_> {
        Words { lengths: &self.lengths, buffers: &self.buffers, offset: 0 }
    }

    /// About how many bytes they have, with one for each word.
    pub(in crate::coordinator::update) fn byte_len(&self) -> usize {
        self.lengths.len() + self.buffers.iter().map(Bytes::len).sum::<usize>()
    }

    /// Copies the words that were added since the last call together, so that they do not keep larger buffers alive. Only large
    /// words stay where they are.
    pub fn pack(&mut self) {
        let is_small = |word: &Bytes| word.len() < LARGE_BULK_BYTES;
        for run in self.buffers.split_off(self.packed).chunk_by(|one, next| is_small(one) && is_small(next)) {
            self.buffers.push(if is_small(&run[0]) { run.concat().into() } else { run[0].clone() });
        }
        self.packed = self.buffers.len();
    }
}

impl Extend<Bytes> for WordList {
    #[inline]
    fn extend<I: IntoIterator<Item = Bytes>>(&mut self, words: I) {
        if self.buffers.is_empty() {
            self.buffers.reserve(USUAL_WORDS);
        }
        for word in words {
            self.lengths.push(u32::try_from(word.len()).expect("the decoders bound a word far below 4 GiB"));
            if !word.is_empty() {
                self.buffers.push(word);
            }
        }
    }
}

impl PartialEq for WordList {
    fn eq(&self, other: &Self) -> bool {
        self.words().slices().eq(other.words().slices())
    }
}

impl Eq for WordList {}

impl<'a> Words<'a> {
    /// Takes the next so many words.
    ///
    /// # Panics
    /// If there are fewer.
    #[must_use]
    #[inline]
    pub fn split_to(&mut self, count: usize) -> Self {
        let taken = Self { lengths: &self.lengths[..count], ..*self };
        self.take(count).for_each(drop);
        taken
    }

    /// Their bytes.
    #[inline]
    pub fn slices(self) -> impl Iterator<Item = &'a [u8]> {
        self.map(|word| word.bytes)
    }

    /// Handles on them, without a copy.
    #[inline]
    pub fn handles(self) -> impl ExactSizeIterator<Item = Bytes> {
        self.map(Word::handle)
    }
}

impl<'a> Iterator for Words<'a> {
    type Item = Word<'a>;

    #[inline]
    fn next(&mut self) -> Option<Word<'a>> {
        let length = *self.lengths.split_off_first()? as usize;
        let Some(buffer) = self.buffers.first() else { return Some(Word { bytes: &[], buffer: None }) };
        let bytes = &buffer[self.offset..self.offset + length];
        self.offset += length;
        if self.offset == buffer.len() {
            self.buffers = &self.buffers[1..];
            self.offset = 0;
        }
        Some(Word { bytes, buffer: Some(buffer) })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.lengths.len(), Some(self.lengths.len()))
    }
}

impl ExactSizeIterator for Words<'_> {}

impl Word<'_> {
    /// A handle on it, without a copy.
    #[must_use]
    #[inline]
    pub fn handle(self) -> Bytes {
        self.buffer.map(|buffer| buffer.slice_ref(self.bytes)).unwrap_or_default()
    }
}

impl<'a> From<&'a Bytes> for Word<'a> {
    fn from(buffer: &'a Bytes) -> Self {
        Self { bytes: buffer, buffer: Some(buffer) }
    }
}

impl AsRef<[u8]> for Word<'_> {
    fn as_ref(&self) -> &[u8] {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_read_back_and_only_small_ones_are_copied() {
        let mut random = fastrand::Rng::with_seed(1);
        let source: Bytes = (0..2 * LARGE_BULK_BYTES).map(|_| random.u8(..)).collect();
        for _ in 0..100 {
            let mut list = WordList::default();
            let mut added = Vec::new();
            for _ in 0..random.usize(..12) {
                let start = random.usize(..LARGE_BULK_BYTES);
                added.push(source.slice(start..start + [0, 0, 1, 5, LARGE_BULK_BYTES][random.usize(..5)]));
                list.extend(added.last().cloned());
                if random.bool() {
                    list.pack();
                }
                let mut rest = list.words();
                assert!(rest.split_to(random.usize(..=added.len())).handles().chain(rest.handles()).eq(added.clone()));
            }
            list.pack();
            for word in list.words().slices().filter(|word| !word.is_empty()) {
                assert_eq!(source.as_ptr_range().contains(&word.as_ptr()), word.len() == LARGE_BULK_BYTES);
            }
        }
    }
}

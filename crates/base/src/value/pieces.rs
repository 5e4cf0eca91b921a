//! Encodes a sequence of elements piece by piece, so that the memory for it grows with neither the sequence nor an element.
//!
//! A stored value never changes, so the encoder needs to remember only a position. An element that does not fit into a piece is
//! encoded again for the next one, which skips the bytes that are already out.

use super::StringRef;

/// The usual size of a piece. Encoding one keeps a thread busy for well under a millisecond.
pub const PIECE_BYTES: usize = 128 << 10;
/// A string of up to this size is not worth dividing.
pub const SHORT_BYTES: usize = 1 << 10;

/// How far a sequence has been encoded.
#[derive(Clone, Copy, Default, Debug)]
pub struct Cursor {
    elements: usize,
    /// The bytes of the next element that earlier pieces have had.
    bytes: usize,
}

impl Cursor {
    /// The number of elements that are complete.
    #[must_use]
    pub fn elements(self) -> usize {
        self.elements
    }

    /// Appends `elements` until `out` has about `end` bytes, and returns whether all are complete.
    /// The iterator has to begin with the first element that is not complete.
    pub fn append<T>(
        &mut self,
        out: &mut Vec<u8>,
        end: usize,
        elements: impl IntoIterator<Item = T>,
        mut encode: impl FnMut(&mut Piece<'_>, T),
    ) -> bool {
        for element in elements {
            let start = out.len();
            if start >= end {
                return false;
            }
            let mut piece = Piece { out, end, skip: self.bytes, is_cut: false };
            encode(&mut piece, element);
            if piece.is_cut {
                self.bytes += out.len() - start;
                return false;
            }
            self.elements += 1;
            self.bytes = 0;
        }
        true
    }
}

/// Takes the bytes of one element, and keeps those that belong to the current piece.
pub struct Piece<'a> {
    out: &'a mut Vec<u8>,
    end: usize,
    /// How many of the next bytes belong to earlier pieces.
    skip: usize,
    /// Whether bytes were left for a later piece.
    is_cut: bool,
}

impl Piece<'_> {
    /// Adds the bytes that `write` appends. They are never divided, so they have to be few.
    #[inline]
    pub fn put_short(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.out.len();
        self.is_cut |= start >= self.end;
        if self.is_cut {
            return;
        }
        write(self.out);
        if self.skip > 0 {
            self.skip -= self.out.len() - start;
            self.out.truncate(start);
        }
    }

    /// Adds a string of any length.
    pub fn put(&mut self, string: StringRef<'_>) {
        if self.is_cut {
            return;
        }
        let start = self.skip.min(string.len());
        let room = self.end.saturating_sub(self.out.len());
        let end = string.len().min(start.saturating_add(room));
        self.skip -= start;
        self.is_cut = end < string.len();
        for part in string.parts(start..end) {
            self.out.extend_from_slice(part);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_of_any_size_add_up_to_the_same_bytes() {
        let words: [&[u8]; 6] = [b"", b"a", b"a longer word", b"", b"the longest of all these words", b"z"];
        let expected: Vec<u8> = words.iter().flat_map(|word| [b"<<", *word, b">"].concat()).collect();
        for size in 1..=expected.len() + 1 {
            let mut cursor = Cursor::default();
            let mut all = Vec::new();
            let mut is_complete = false;
            while !is_complete {
                let mut out = Vec::new();
                is_complete = cursor.append(&mut out, size, &words[cursor.elements()..], |piece, word| {
                    piece.put_short(|out| out.extend_from_slice(b"<<"));
                    piece.put(StringRef::Block(word));
                    piece.put_short(|out| out.push(b'>'));
                });
                assert!((1..=size + 1).contains(&out.len()), "{size}");
                all.extend(out);
            }
            assert_eq!(all, expected, "{size}");
        }
    }
}

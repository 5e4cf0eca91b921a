//! Replies that a client has not taken yet, as pieces that may lie in different buffers.

use std::io::IoSlice;

use smallvec::SmallVec;

/// The most pieces in one write. More would not make it cheaper.
const SLICES_MAX: usize = 16;

/// The bytes that are still to be sent, in order.
#[derive(Debug)]
pub(super) struct PendingOutput<'a> {
    pieces: &'a [&'a [u8]],
    /// Bytes of the first piece that were sent already.
    sent: usize,
    bytes: usize,
}

impl<'a> PendingOutput<'a> {
    pub(super) fn new(pieces: &'a [&'a [u8]]) -> Self {
        Self { pieces, sent: 0, bytes: pieces.iter().map(|piece| piece.len()).sum() }
    }

    /// How many bytes are still to be sent.
    pub(super) fn len(&self) -> usize {
        self.bytes
    }

    /// The first pieces, `bytes_max` bytes at most, for one write.
    pub(super) fn slices(&self, bytes_max: usize) -> SmallVec<[IoSlice<'a>; SLICES_MAX]> {
        let (mut slices, mut room, mut taken) = (SmallVec::new(), bytes_max, self.sent);
        for piece in self.pieces {
            let rest = &piece[taken..];
            taken = 0;
            if room == 0 || slices.len() == SLICES_MAX {
                break;
            }
            let slice = &rest[..rest.len().min(room)];
            room -= slice.len();
            if !slice.is_empty() {
                slices.push(IoSlice::new(slice));
            }
        }
        slices
    }

    /// Removes the first `count` bytes, which the client has taken.
    pub(super) fn advance(&mut self, count: usize) {
        self.bytes -= count;
        self.sent += count;
        while let Some((first, others)) = self.pieces.split_first().filter(|(first, _)| self.sent >= first.len()) {
            self.sent -= first.len();
            self.pieces = others;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(pending: &PendingOutput<'_>, bytes_max: usize) -> Vec<String> {
        pending.slices(bytes_max).iter().map(|slice| String::from_utf8(slice.to_vec()).unwrap()).collect()
    }

    #[test]
    fn pieces_are_taken_across_their_borders() {
        let pieces: [&[u8]; 5] = [b"", b"abc", b"", b"de", b"f"];
        let mut pending = PendingOutput::new(&pieces);
        assert_eq!((pending.len(), shown(&pending, 100)), (6, vec!["abc".into(), "de".into(), "f".into()]));
        assert_eq!(shown(&pending, 4), ["abc", "d"]);
        pending.advance(2);
        assert_eq!(shown(&pending, 2), ["c", "d"]);
        pending.advance(1);
        assert_eq!(shown(&pending, 2), ["de"]);
        pending.advance(3);
        assert_eq!((pending.len(), shown(&pending, 9)), (0, vec![]));
    }

    #[test]
    fn any_way_of_taking_them_gives_the_same_bytes() {
        let (long, pieces) = (vec![b'x'; 40], (0..50).map(|number| vec![number; usize::from(number) % 7]));
        let mut pieces: Vec<Vec<u8>> = pieces.collect();
        pieces.insert(20, long);
        let expected = pieces.concat();
        let pieces: Vec<&[u8]> = pieces.iter().map(Vec::as_slice).collect();
        for (room, step) in [(1, 1), (7, 3), (64, 64), (1000, 11)] {
            let (mut pending, mut got) = (PendingOutput::new(&pieces), Vec::new());
            while pending.len() > 0 {
                let part: Vec<u8> = pending.slices(room).iter().flat_map(|slice| slice.to_vec()).collect();
                let count = part.len().min(step);
                got.extend_from_slice(&part[..count]);
                pending.advance(count);
            }
            assert_eq!(got, expected, "{room} {step}");
        }
    }
}

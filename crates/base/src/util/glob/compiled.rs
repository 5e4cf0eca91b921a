//! A pattern that has been read once, and then matches a text without going back in it.
//!
//! The stars divide the elements into runs, each of which matches a fixed number of bytes. The first and the last run have
//! their places at the ends of the text, and each other one takes the first place that it finds. A run of plain bytes is
//! found by `memmem`. Any other is found by the shift-and algorithm, which tries 64 places with one instruction.

use std::ops::Range;

use smallvec::SmallVec;

use super::{Case, read_element};

const WORD_BITS: usize = u64::BITS as usize;
/// A pattern counts as linear if no run with wildcards between two stars has more elements.
pub const LINEAR_RUN_MAX: usize = 1024;

/// A compiled pattern. It takes about 32 bytes for each element, and 2 KiB at least.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Glob {
    /// The runs before the first star, between stars, and behind the last one. Without a star there is one.
    runs: Vec<Run>,
    /// The last member of each element: in a plain run, its bytes.
    bytes: Vec<u8>,
    /// For each byte value a row with a bit for each element: whether the byte is a member of it.
    members: Vec<u64>,
    /// A row with the elements that match the bytes that are not their members.
    negated: Vec<u64>,
    /// The elements of the longest run that needs shift-and.
    longest_search: usize,
}

/// Elements without a star between them.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Run {
    elements: Range<usize>,
    /// Whether each matches exactly one byte value.
    is_plain: bool,
}

impl Glob {
    /// Compiles a pattern.
    #[must_use]
    pub fn new(pattern: &[u8], case: Case) -> Self {
        let words = count_elements(pattern, case).div_ceil(WORD_BITS);
        let (members, negated) = (vec![0; 256 * words], vec![0; words]);
        let mut glob = Self { runs: Vec::new(), bytes: Vec::new(), members, negated, longest_search: 0 };
        let (mut rest, mut run) = (pattern, Run { elements: 0..0, is_plain: true });
        while let Some(&first) = rest.first() {
            if first == b'*' {
                let next = Run { elements: run.elements.end..run.elements.end, is_plain: true };
                let ended = std::mem::replace(&mut run, next);
                if glob.runs.is_empty() || !ended.elements.is_empty() {
                    glob.runs.push(ended);
                }
                rest = &rest[1..];
            } else {
                run.is_plain &= case == Case::Sensitive && !matches!(first, b'?' | b'[');
                run.elements.end += 1;
                rest = glob.add_element(rest, case);
            }
        }
        let searched = glob.runs.iter().skip(1).filter(|run| !run.is_plain);
        glob.longest_search = searched.map(|run| run.elements.len()).max().unwrap_or(0);
        glob.runs.push(run);
        glob
    }

    /// Adds the first element of `pattern`, and returns the rest.
    fn add_element<'a>(&mut self, pattern: &'a [u8], case: Case) -> &'a [u8] {
        let (element, words, mut last) = (self.bytes.len(), self.negated.len(), 0);
        let (word, bit) = (element / WORD_BITS, 1 << (element % WORD_BITS));
        let (is_negated, rest) = read_element(pattern, case, |members, case| {
            for member in members.filter(|&member| case.fold(member) == member) {
                let other_case = if case == Case::Insensitive { member.to_ascii_uppercase() } else { member };
                for byte in [member, other_case] {
                    self.members[usize::from(byte) * words + word] |= bit;
                }
                last = member;
            }
        });
        if is_negated {
            self.negated[word] |= bit;
        }
        self.bytes.push(last);
        rest
    }

    /// Whether the pattern matches the whole of `text`.
    #[must_use]
    pub fn matches(&self, text: &[u8]) -> bool {
        let [first, between @ .., last] = &self.runs[..] else {
            return text.len() == self.bytes.len() && self.runs.iter().all(|run| self.begins(run, text));
        };
        if text.len() < self.bytes.len() {
            return false;
        }
        let (text, end) = text.split_at(text.len() - last.elements.len());
        self.begins(first, text)
            && self.begins(last, end)
            && between.iter().try_fold(&text[first.elements.len()..], |rest, run| self.skip_past(run, rest)).is_some()
    }

    /// False if `text` does not match, unless it could take more than `steps_max` to find that out.
    #[must_use]
    pub fn may_match(&self, text: &[u8], steps_max: usize) -> bool {
        self.steps(text.len()) > steps_max || self.matches(text)
    }

    /// The most steps of about a nanosecond that [`Self::matches`] takes for a text of this length.
    #[must_use]
    pub fn steps(&self, text_len: usize) -> usize {
        match self.runs.len() {
            _ if text_len < self.bytes.len() => 1,
            ..=2 => 1 + self.bytes.len(),
            _ => text_len.saturating_mul(2 + self.longest_search.div_ceil(WORD_BITS)),
        }
    }

    /// Whether it takes only a few steps for each byte of a text.
    #[must_use]
    pub fn is_linear(&self) -> bool {
        self.longest_search <= LINEAR_RUN_MAX
    }

    /// A bit for each of the elements in one word of a row: whether it matches `byte`.
    #[inline]
    fn matching(&self, byte: u8, word: usize) -> u64 {
        self.members[usize::from(byte) * self.negated.len() + word] ^ self.negated[word]
    }

    /// Whether a run matches the beginning of `text`, which is long enough.
    fn begins(&self, run: &Run, text: &[u8]) -> bool {
        if run.is_plain {
            return text.starts_with(&self.bytes[run.elements.clone()]);
        }
        let mut pairs = run.elements.clone().zip(text);
        pairs.all(|(element, &byte)| self.matching(byte, element / WORD_BITS) >> (element % WORD_BITS) & 1 == 1)
    }

    /// The text behind the first place where a run matches; the run is not empty.
    fn skip_past<'a>(&self, run: &Run, text: &'a [u8]) -> Option<&'a [u8]> {
        let Range { start, end } = run.elements;
        if run.is_plain {
            return memchr::memmem::find(text, &self.bytes[start..end]).map(|at| &text[at + end - start..]);
        }
        let (words, last_bit) = (start / WORD_BITS..end.div_ceil(WORD_BITS), 1 << ((end - 1) % WORD_BITS));
        // A bit for each element: whether the run up to it matches the last bytes.
        let mut state = SmallVec::<[u64; 2]>::from_elem(0, words.len());
        let ends_here = |&byte: &u8| {
            let mut carry = 1 << (start % WORD_BITS);
            for (bits, word) in state.iter_mut().zip(words.clone()) {
                (*bits, carry) = ((*bits << 1 | carry) & self.matching(byte, word), *bits >> (WORD_BITS - 1));
            }
            state.last().is_some_and(|bits| bits & last_bit != 0)
        };
        text.iter().position(ends_here).map(|at| &text[at + 1..])
    }
}

/// The elements of a pattern, without its stars.
fn count_elements(mut pattern: &[u8], case: Case) -> usize {
    let mut count = 0;
    while let [first, after @ ..] = pattern {
        (pattern, count) =
            if *first == b'*' { (after, count) } else { (read_element(pattern, case, |_, _| {}).1, count + 1) };
    }
    count
}

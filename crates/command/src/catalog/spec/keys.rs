//! Where the keys of a command are among its arguments.
//!
//! Most commands have their keys at fixed positions. The others have what Redis calls movable keys: an argument says
//! how many follow, or a keyword comes before them. Malformed arguments yield the keys that can be found, which may be
//! none; reporting the mistake is the job of the command's handler.

use std::iter::StepBy;
use std::ops::Range;

use crate::integer::parse_i64;

/// Keywords with the number of values behind each. A value is never taken for a keyword, whatever it spells.
type Options = &'static [(&'static str, usize)];

const STREAM_OPTIONS: Options = &[("GROUP", 2), ("COUNT", 1), ("BLOCK", 1)];
const STORE_OPTIONS: Options = &[("STORE", 1), ("STOREDIST", 1), ("COUNT", 1), ("LIMIT", 2), ("BY", 1), ("GET", 1)];

/// The method by which the keys of a [`KeySpec`] are found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeySearch {
    /// They are the arguments from `first` to `last`.
    Fixed,
    /// The argument at `first` is their number, and they follow it.
    Counted,
    /// They are the first half of the arguments behind `STREAMS`.
    Streams,
    /// One key follows this keyword, which is an option at or behind `first`. If it is repeated, the last one counts.
    Keyword(&'static str),
    /// The destination of SORT. It is found like any key behind `STORE`, but Redis describes it as unknown.
    SortDestination,
    /// The keys that SORT makes from patterns. They are not among the arguments.
    SortPatterns,
}

/// The positions of keys among the arguments, counted from the command's name at 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeySpec {
    /// How the keys are found.
    pub search: KeySearch,
    /// The first key, or where the search for movable keys begins.
    pub first: u8,
    /// The last of fixed keys; a negative number counts from the end, -1 being the last argument.
    pub last: i8,
    /// The distance from one key to the next.
    pub step: u8,
    /// How the keys are used, in the words of Redis 7: `RO`, `RW`, `OW` or `RM`, then what becomes of the value.
    pub access: &'static [&'static str],
    /// Further keys behind these, which are used in another way.
    pub then: Option<&'static KeySpec>,
}

impl KeySpec {
    /// What [`Self::access`] says of names that are no keys: clients only need to know to which node they belong.
    pub(crate) const NOT_KEYS: &[&str] = &["not_key"];

    /// Whether these are keys.
    #[must_use]
    pub fn are_keys(&self) -> bool {
        self.access != Self::NOT_KEYS
    }

    /// The first argument is the only key.
    pub(crate) const fn first(access: &'static [&'static str]) -> Self {
        Self { search: KeySearch::Fixed, first: 1, last: 1, step: 1, access, then: None }
    }

    /// The first two arguments are the keys.
    pub(crate) const fn first_two(access: &'static [&'static str]) -> Self {
        Self { last: 2, ..Self::first(access) }
    }

    /// The second argument is the only key.
    pub(crate) const fn second(access: &'static [&'static str]) -> Self {
        Self { first: 2, last: 2, ..Self::first(access) }
    }

    /// From the first argument on, every `step`-th is a key.
    pub(crate) const fn every(step: u8, access: &'static [&'static str]) -> Self {
        Self { last: -1, step, ..Self::first(access) }
    }

    /// All arguments from `first` on are keys.
    #[must_use]
    pub const fn rest(first: u8, access: &'static [&'static str]) -> Self {
        Self { first, ..Self::every(1, access) }
    }

    /// All arguments but the last are keys.
    #[must_use]
    pub const fn all_but_last(access: &'static [&'static str]) -> Self {
        Self { last: -2, ..Self::first(access) }
    }

    /// The argument at `count_at` says how many keys follow it.
    #[must_use]
    pub const fn counted(count_at: u8, access: &'static [&'static str]) -> Self {
        Self::movable(KeySearch::Counted, count_at, access)
    }

    /// The keys follow `STREAMS`, which clients look for from the argument at `from` on.
    #[must_use]
    pub const fn streams(from: u8, access: &'static [&'static str]) -> Self {
        Self::movable(KeySearch::Streams, from, access)
    }

    /// Keys that are found by `search`, from the argument at `first` on.
    pub(crate) const fn movable(search: KeySearch, first: u8, access: &'static [&'static str]) -> Self {
        Self { search, first, ..Self::first(access) }
    }

    /// Adds further keys behind these, which are used in another way.
    pub(crate) const fn then(self, then: &'static Self) -> Self {
        Self { then: Some(then), ..self }
    }

    /// This description and those of the further keys behind these.
    pub fn each(self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self), |spec| spec.then.copied())
    }

    /// The positions of these keys, without the further ones, in a request that begins with the command's name.
    #[inline]
    pub fn positions_in(&self, args: &[impl AsRef<[u8]>]) -> StepBy<Range<usize>> {
        let range = match self.search {
            KeySearch::Fixed => self.fixed_range(args.len()),
            _ => self.movable_range(args).unwrap_or_default(),
        };
        range.step_by(usize::from(self.step))
    }

    fn fixed_range(&self, len: usize) -> Range<usize> {
        let distance = usize::from(self.last.unsigned_abs());
        let end = if self.last < 0 { (len + 1).saturating_sub(distance) } else { len.min(distance + 1) };
        usize::from(self.first)..end
    }

    fn movable_range(&self, args: &[impl AsRef<[u8]>]) -> Option<Range<usize>> {
        let first = usize::from(self.first);
        let (start, count) = match self.search {
            KeySearch::Counted => {
                let keys = usize::try_from(parse_i64(args.get(first)?.as_ref())?).ok()?;
                (first + 1, keys.checked_mul(self.step.into())?)
            }
            KeySearch::Streams => {
                let start = values_of("STREAMS", args, 1, STREAM_OPTIONS).next()?;
                (start, (args.len() - start) / 2)
            }
            KeySearch::Keyword(keyword) => (values_of(keyword, args, first, STORE_OPTIONS).last()?, 1),
            KeySearch::SortDestination => (values_of("STORE", args, first, STORE_OPTIONS).last()?, 1),
            KeySearch::Fixed | KeySearch::SortPatterns => return None,
        };
        (count <= args.len() - start).then(|| start..start + count)
    }
}

/// The kinds of access to the value of a key, as users are permitted them. A command such as EXISTS needs neither.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Access {
    pub(crate) read: bool,
    pub(crate) write: bool,
}

impl Access {
    pub(crate) const READ: Self = Self { read: true, write: false };
    pub(crate) const FULL: Self = Self { read: true, write: true };

    /// What a command may need of a key with this [`KeySpec::access`], whatever its arguments are.
    pub(crate) fn at_most(flags: &[&str]) -> Self {
        let write = flags.iter().any(|flag| matches!(*flag, "insert" | "update" | "delete"));
        Self { read: flags.contains(&"access"), write }
    }

    /// Whether this permits all that is `needed`.
    pub(crate) fn covers(self, needed: Self) -> bool {
        (self.read || !needed.read) && (self.write || !needed.write)
    }
}

/// The position behind each occurrence of `keyword` among the options that begin at `from`.
fn values_of(keyword: &str, args: &[impl AsRef<[u8]>], from: usize, options: Options) -> impl Iterator<Item = usize> {
    let is_at =
        |at: usize, word: &str| args.get(at).is_some_and(|arg| arg.as_ref().eq_ignore_ascii_case(word.as_bytes()));
    let next_option = move |&at: &usize| {
        let values = options.iter().find(|(name, _)| is_at(at, name)).map_or(0, |&(_, values)| values);
        Some(at + 1 + values)
    };
    let keywords = std::iter::successors(Some(from), next_option).take_while(|at| at + 1 < args.len());
    keywords.filter(move |&at| is_at(at, keyword)).map(|at| at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(spec: KeySpec, request: &str) -> String {
        let args: Vec<&str> = request.split(' ').collect();
        spec.positions_in(&args).map(|position| args[position]).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn fixed_keys_may_be_counted_from_the_end() {
        assert_eq!(keys(KeySpec::all_but_last(&[]), "blpop a b 0"), "a b");
        assert_eq!(keys(KeySpec::rest(2, &[]), "pfmerge a b c"), "b c");
        assert_eq!(keys(KeySpec::rest(2, &[]), "pfmerge a"), "");
    }

    #[test]
    fn a_count_that_does_not_fit_the_request_yields_no_keys() {
        assert_eq!(keys(KeySpec::counted(1, &[]), "lmpop 2 a b left"), "a b");
        for count in ["0", "-1", "4", "x", "01", "9223372036854775807"] {
            assert_eq!(keys(KeySpec::counted(1, &[]), &format!("lmpop {count} a b left")), "", "{count}");
        }
        assert_eq!(keys(KeySpec::counted(1, &[]), "lmpop"), "");
        let pairs = KeySpec { step: 2, ..KeySpec::counted(1, &[]) };
        assert_eq!(keys(pairs, "msetex 2 a 1 b 2 nx"), "a b");
        assert_eq!(keys(pairs, "msetex 2 a 1 b"), "");
    }

    #[test]
    fn values_of_options_are_not_taken_for_keywords() {
        let streams = KeySpec::streams(4, &[]);
        assert_eq!(keys(streams, "xreadgroup count 1 group streams streams STREAMS a streams 0 0"), "a streams");
        assert_eq!(keys(streams, "xreadgroup group g c streams"), "");
        let destination = KeySpec::movable(KeySearch::SortDestination, 2, &[]);
        assert_eq!(keys(destination, "sort store by store get x"), "");
        assert_eq!(keys(destination, "sort k store a store store desc"), "store");
        let distances = KeySpec::movable(KeySearch::Keyword("STOREDIST"), 6, &[]);
        assert_eq!(keys(distances, "georadius k 0 0 1 m store storedist asc"), "");
        assert_eq!(keys(distances, "georadius k 0 0 1 m asc storedist d"), "d");
    }
}

//! Splits text into words, and finds their stems.

use std::borrow::Cow;
use std::ops::Range;

use rust_stemmers::{Algorithm, Stemmer};

use super::error::{Result, not_offered, quoted};

/// The words that are not indexed unless a definition has its own. They are sorted.
#[rustfmt::skip]
const STOP_WORDS: [&[u8]; 33] = [
    b"a", b"an", b"and", b"are", b"as", b"at", b"be", b"but", b"by", b"for", b"if", b"in", b"into", b"is", b"it", b"no", b"not",
    b"of", b"on", b"or", b"such", b"that", b"the", b"their", b"then", b"there", b"these", b"they", b"this", b"to", b"was",
    b"will", b"with",
];
/// A longer word is its own stem.
const STEMMED_BYTES_MAX: usize = 64;

#[rustfmt::skip]
const LANGUAGES: [(&str, Algorithm); 18] = [
    ("english", Algorithm::English), ("arabic", Algorithm::Arabic), ("danish", Algorithm::Danish), ("dutch", Algorithm::Dutch),
    ("finnish", Algorithm::Finnish), ("french", Algorithm::French), ("german", Algorithm::German), ("greek", Algorithm::Greek),
    ("hungarian", Algorithm::Hungarian), ("italian", Algorithm::Italian), ("norwegian", Algorithm::Norwegian),
    ("portuguese", Algorithm::Portuguese), ("romanian", Algorithm::Romanian), ("russian", Algorithm::Russian),
    ("spanish", Algorithm::Spanish), ("swedish", Algorithm::Swedish), ("tamil", Algorithm::Tamil), ("turkish", Algorithm::Turkish),
];

/// A language that has a stemmer. The default is English.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Language(usize);

impl Language {
    pub(super) fn parse(word: &[u8]) -> Result<Self> {
        match LANGUAGES.iter().position(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes())) {
            Some(position) => Ok(Self(position)),
            None => not_offered(format_args!("the language {}", quoted(word))),
        }
    }

    /// Its name, unless it is the default.
    pub fn chosen_name(self) -> Option<&'static str> {
        (self != Self::default()).then_some(LANGUAGES[self.0].0)
    }

    /// The stem of a word in lower case.
    pub(super) fn stem(self, word: &[u8]) -> Vec<u8> {
        match str::from_utf8(word) {
            Ok(text) if word.len() <= STEMMED_BYTES_MAX => {
                Stemmer::create(LANGUAGES[self.0].1).stem(text).into_owned().into_bytes()
            }
            _ => word.to_vec(),
        }
    }
}

/// The words that are left out of texts and queries.
#[derive(Debug, Default)]
pub struct StopWords(Option<Vec<Vec<u8>>>);

impl StopWords {
    pub(super) fn of<'a>(words: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut words: Vec<_> = words.map(|word| lower_case(word).into_owned()).collect();
        ringkv_base::util::sort::ascending(&mut words);
        Self(Some(words))
    }

    /// The words, unless they are the default ones.
    pub fn chosen(&self) -> Option<&[Vec<u8>]> {
        self.0.as_deref()
    }

    pub(super) fn contains(&self, word: &[u8]) -> bool {
        match &self.0 {
            None => word.len() <= "these".len() && STOP_WORDS.binary_search(&word).is_ok(),
            Some(words) => words.binary_search_by(|known| known[..].cmp(word)).is_ok(),
        }
    }

    /// [The words](all_words) of a text without these.
    pub(super) fn split<'a>(&'a self, text: &'a [u8]) -> impl Iterator<Item = Cow<'a, [u8]>> {
        all_words(text).filter(|word| !self.contains(word))
    }
}

/// The words of a text in lower case. A backslash makes the next byte a part of its word.
pub(super) fn all_words(text: &[u8]) -> impl Iterator<Item = Cow<'_, [u8]>> {
    words_with_spans(text).map(|(word, _)| word)
}

/// The same, each with the bytes of the text that it takes.
pub(super) fn words_with_spans(mut text: &[u8]) -> impl Iterator<Item = (Cow<'_, [u8]>, Range<usize>)> {
    let length = text.len();
    let next = move || {
        text = &text[text.iter().position(|&byte| is_in_word(byte))?..];
        let start = length - text.len();
        let word = match take_word(&mut text) {
            Cow::Borrowed(word) => lower_case(word),
            Cow::Owned(word) => lower_case(&word).into_owned().into(),
        };
        Some((word, start..length - text.len()))
    };
    std::iter::from_fn(next).filter(|(word, _)| !word.is_empty())
}

pub(super) fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'\\' | 0x80..)
}

/// Takes the word with which a text begins, and removes its backslashes.
pub(super) fn take_word<'a>(text: &mut &'a [u8]) -> Cow<'a, [u8]> {
    take_until(text, |byte| !is_in_word(byte))
}

/// Takes the bytes before the first that `ends` them and follows no backslash, and removes the backslashes.
pub(super) fn take_until<'a>(text: &mut &'a [u8], ends: impl Fn(u8) -> bool) -> Cow<'a, [u8]> {
    let mut take_plain = || {
        let end = text.iter().position(|&byte| byte == b'\\' || ends(byte)).unwrap_or(text.len());
        let plain = text.split_off(..end).expect("the end is within the text");
        let escape = if text.first() == Some(&b'\\') { text.split_off(..text.len().min(2)) } else { None };
        (plain, escape.map(|escape| &escape[1..]))
    };
    let (first, mut escaped) = take_plain();
    let mut taken = Cow::Borrowed(first);
    while let Some(byte) = escaped {
        let plain;
        (plain, escaped) = take_plain();
        taken.to_mut().extend(byte.iter().chain(plain));
    }
    taken
}

/// Bytes that are no UTF-8 have only their ASCII letters changed.
pub(super) fn lower_case(text: &[u8]) -> Cow<'_, [u8]> {
    if text.iter().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
        return text.into();
    }
    str::from_utf8(text).map_or_else(|_| text.to_ascii_lowercase(), |text| text.to_lowercase().into_bytes()).into()
}

/// What is left of two lists of texts without the words with which both begin, and those with which both end.
pub(super) fn differences<'a>(one: &'a [Cow<'a, [u8]>], other: &'a [Cow<'a, [u8]>]) -> [Vec<&'a [u8]>; 2] {
    let lists = [one, other];
    let (head, tail) = common_ends(lists);
    let lists = lists.map(|list| &list[head..list.len() - tail]);
    let [[one], [other]] = lists else { return lists.map(|list| list.iter().map(|text| &**text).collect()) };
    let (head, tail) = common_ends([&**one, other]);
    // A separator stays at each cut, so no text becomes empty.
    let is_cut = |pair: &[u8]| pair[0] != b'\\' && !is_in_word(pair[1]);
    let head = one[..head].windows(2).rposition(is_cut).map_or(0, |before| before + 1);
    let tail = one[one.len() - tail..].windows(2).position(is_cut).map_or(0, |before| tail - before - 2);
    [one, other].map(|text| vec![&text[head..text.len() - tail]])
}

/// With how many equal items both begin, and with how many further ones they end.
fn common_ends<T: PartialEq>([one, other]: [&[T]; 2]) -> (usize, usize) {
    let is_equal = |(one, other): &(&T, &T)| one == other;
    let head = one.iter().zip(other).take_while(is_equal).count();
    (head, one[head..].iter().rev().zip(other[head..].iter().rev()).take_while(is_equal).count())
}

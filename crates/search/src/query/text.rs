//! The words, phrases and tags in a query.

use super::parser::Parser;
use super::{Condition, WantedWords, Words};
use crate::definition::{Field, Flags};
use crate::error::{Result, not_offered};
use crate::fields::normalize_tag;
use crate::fields::terms::Pattern;
use crate::words::{all_words, is_in_word, lower_case, take_until};

const EDITS_MAX: usize = 3;
const NEEDS_INDEX_EMPTY: &str = "Use `INDEXEMPTY` in field creation in order to index and query for empty strings";

/// Passes over what separates words and means nothing, and returns the next byte.
pub(super) fn skip_punctuation(parser: &mut Parser<'_>) -> Option<u8> {
    loop {
        let next = parser.peek()?;
        let is_apostrophe = next == b'\'' && !parser.rest[1..].contains(&next);
        if !is_apostrophe && !b"!#&+,./;<>?^`".contains(&next) {
            return Some(next);
        }
        parser.rest = &parser.rest[1..];
    }
}

/// Whether a word comes next, perhaps as a parameter or with a star before it.
pub(super) fn is_word_next(parser: &mut Parser<'_>) -> bool {
    skip_punctuation(parser);
    let word = parser.rest.strip_prefix(b"*").unwrap_or(parser.rest);
    word.first().is_some_and(|&byte| is_in_word(byte) || byte == b'$') && !word.starts_with(b"ismissing(")
}

/// Takes a hyphen between the last word and another one. It separates them as it does in a text, and negates nothing.
pub(super) fn take_hyphen(parser: &mut Parser<'_>) -> bool {
    parser.rest.get(1).copied().is_some_and(is_in_word) && parser.take_adjacent("-")
}

/// A word, a pattern or a phrase, to be found in these fields. `None` if the query itself spells it, and only with stop words.
pub(super) fn words(parser: &mut Parser<'_>, fields: &[usize]) -> Result<Option<Condition>> {
    let (start, definition) = (parser.rest, parser.settings.definition);
    let stop_words = &definition.stop_words;
    let wanted = if let Some(text) = parser.quotation() {
        if text.is_empty() && !fields.iter().any(|&field| definition.fields[field].has(Flags::INDEXEMPTY)) {
            return parser.fail_at(start, NEEDS_INDEX_EMPTY);
        }
        phrase(if text.is_empty() { vec![Vec::new()] } else { stop_words.split(text).map(Into::into).collect() })
    } else if parser.peek() == Some(b'%') {
        Some(WantedWords::Pattern(fuzzy(parser)?))
    } else {
        let has_star_before = parser.take("*");
        let parameter = parser.parameter()?;
        let word =
            lower_case(&parameter.map_or_else(|| parser.word("a word"), |value| Ok(value.to_vec()))?).into_owned();
        if parameter.is_none() && word == b"w" && parser.rest.starts_with(b"'") {
            return not_offered("wildcards in w'...'");
        }
        let has_star_behind = parser.take_adjacent("*");
        // An apostrophe within a word begins no phrase.
        parser.take_adjacent("'");
        match parameter {
            _ if has_star_before || has_star_behind => {
                Some(WantedWords::Pattern(Pattern::with_stars(word, has_star_before, has_star_behind)))
            }
            Some(value) => Some(words_of_parameter(parser, value)),
            None => (!stop_words.contains(&word)).then(|| with_stem(parser, word)),
        }
    };
    let (word_count, is_scored) = match &wanted {
        Some(WantedWords::Phrase(words)) => (words.len(), words.iter().any(|word| !stop_words.contains(word))),
        _ => (1, true),
    };
    parser.count_memory(size_of_val(fields) + word_count * size_of::<Vec<u8>>())?;
    Ok(wanted.map(|wanted| Condition::Words(Words { fields: fields.to_vec(), wanted, weight: 1.0, is_scored })))
}

/// A parameter keeps its stop words. Otherwise `Will Smith` would find every Smith, and `Will` would be no condition at all.
fn words_of_parameter(parser: &Parser<'_>, value: &[u8]) -> WantedWords {
    let mut words: Vec<Vec<u8>> = all_words(value).map(Into::into).collect();
    match &mut words[..] {
        [] if value.is_empty() => WantedWords::Word { word: Vec::new(), stem: None },
        [word] if !parser.settings.definition.stop_words.contains(word) => with_stem(parser, std::mem::take(word)),
        _ => WantedWords::Phrase(words),
    }
}

fn with_stem(parser: &Parser<'_>, word: Vec<u8>) -> WantedWords {
    WantedWords::Word { stem: parser.settings.language.map(|language| language.stem(&word)), word }
}

fn phrase(mut words: Vec<Vec<u8>>) -> Option<WantedWords> {
    match words.len() {
        0 | 1 => words.pop().map(|word| WantedWords::Word { word, stem: None }),
        _ => Some(WantedWords::Phrase(words)),
    }
}

/// A word between as many percent signs as it may have edits.
fn fuzzy(parser: &mut Parser<'_>) -> Result<Pattern> {
    let edits = (0..EDITS_MAX).take_while(|_| parser.take_adjacent("%")).count();
    let word = parser.parameter()?.map_or_else(|| parser.word("a word"), |value| Ok(value.to_vec()))?;
    parser.expect(&"%".repeat(edits))?;
    // Edits would make every short word of a value that has none.
    if all_words(&word).next().is_none() {
        return Ok(Pattern::Exact(word));
    }
    Ok(Pattern::Fuzzy(String::from_utf8_lossy(&lower_case(&word)).into_owned(), edits))
}

/// The tags behind an opening brace.
pub(super) fn tags(parser: &mut Parser<'_>, (position, field): (usize, &Field)) -> Result<Condition> {
    let mut patterns = vec![tag(parser, field)?];
    while parser.take("|") {
        parser.count_memory(0)?;
        patterns.push(tag(parser, field)?);
    }
    parser.expect("}").map(|()| Condition::Tags { field: position, patterns })
}

fn tag(parser: &mut Parser<'_>, field: &Field) -> Result<Pattern> {
    let start = parser.rest;
    if parser.take("w'") {
        return not_offered("wildcards in w'...'");
    }
    let has_star_before = parser.take("*");
    let text = if let Some(value) = parser.parameter()? {
        value.to_vec()
    } else if let Some(mut text) = parser.quotation() {
        take_until(&mut text, |_| false).into_owned()
    } else {
        match take_until(&mut parser.rest, |byte| b"|}*".contains(&byte)) {
            text if text.is_empty() => return parser.fail("expected a tag"),
            text => text.into_owned(),
        }
    };
    let text = normalize_tag(field, &text).into_owned();
    if text.is_empty() && !field.has(Flags::INDEXEMPTY) {
        return parser.fail_at(start, NEEDS_INDEX_EMPTY);
    }
    Ok(Pattern::with_stars(text, has_star_before, parser.take("*")))
}

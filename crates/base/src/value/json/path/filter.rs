//! The expression of a filter, and what its comparisons and patterns mean.

use std::cmp::Ordering;

use regex_lite::{Regex, RegexBuilder};

use super::Segment;
use crate::value::json::{Budget, JsonError, JsonType, JsonValue, Numbers, Text};

/// The memory of a compiled pattern, and about how many states fit into it.
const PATTERN_BYTES_MAX: usize = 64 << 10;
const STATES_MAX: usize = 2048;
/// What it takes to compile a state, and to follow one for a byte of the text.
const COMPILE_STEPS: usize = 200;
const MATCH_STEPS: usize = 4;

#[derive(Debug)]
pub(super) enum Filter {
    Any(Vec<Self>),
    All(Vec<Self>),
    Not(Box<Self>),
    Exists(Query),
    Compare(Operand, Comparison, Operand),
    Matches(Operand, Pattern),
    /// The pattern is a string of the document. It may have to match the whole text.
    MatchesValue(Operand, Query, bool),
}

#[derive(Debug)]
pub(super) enum Operand {
    Literal(Text),
    Query(Query),
    /// The functions `length` and `count`.
    Length(Query),
    Count(Query),
}

/// A path within a filter.
#[derive(Debug)]
pub(super) struct Query {
    /// Whether it begins at the root, and not at the value that is tested.
    pub(super) is_absolute: bool,
    pub(super) segments: Vec<Segment>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Comparison {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

impl Comparison {
    /// Each with its sign, and none behind one whose sign begins its own.
    pub(super) const SIGNS: [(&str, Self); 6] = [
        ("==", Self::Equal),
        ("!=", Self::NotEqual),
        ("<=", Self::AtMost),
        (">=", Self::AtLeast),
        ("<", Self::Less),
        (">", Self::Greater),
    ];

    /// Whether it holds between two values, which may be missing.
    pub(super) fn holds(
        self,
        left: Option<JsonValue<'_>>,
        right: Option<JsonValue<'_>>,
        budget: &mut Budget,
    ) -> Result<bool, JsonError> {
        let order = match (left, right) {
            (None, None) => Some(Ordering::Equal),
            (Some(left), Some(right)) => order_of(left, right, budget)?,
            _ => None,
        };
        Ok(match self {
            Self::Equal => order.is_some_and(Ordering::is_eq),
            Self::NotEqual => order.is_none_or(Ordering::is_ne),
            Self::Less => order.is_some_and(Ordering::is_lt),
            Self::AtMost => order.is_some_and(Ordering::is_le),
            Self::Greater => order.is_some_and(Ordering::is_gt),
            Self::AtLeast => order.is_some_and(Ordering::is_ge),
        })
    }
}

/// Only two numbers or two strings have an order. Other values are equal or not.
fn order_of(left: JsonValue<'_>, right: JsonValue<'_>, budget: &mut Budget) -> Result<Option<Ordering>, JsonError> {
    if let Some((left, right)) = left.number().zip(right.number()) {
        return Ok(Some(left.compare(right)));
    }
    if [left, right].map(JsonValue::json_type) == [JsonType::String; 2] {
        return Ok(Some(left.string(budget)?.cmp(&right.string(budget)?)));
    }
    Ok(left.equals(right, Numbers::ByValue, budget)?.then_some(Ordering::Equal))
}

/// A regular expression. Its time is the product of its states and the length of the text.
#[derive(Debug)]
pub(super) struct Pattern {
    regex: Regex,
    states: usize,
}

impl Pattern {
    /// The pattern that a value spells, if it is a string with a valid one. It may have to match a whole text.
    pub(super) fn of(value: JsonValue<'_>, is_whole: bool, budget: &mut Budget) -> Result<Option<Self>, JsonError> {
        if value.json_type() != JsonType::String {
            return Ok(None);
        }
        let source = value.string(budget)?;
        let states = states_of(&source);
        budget.spend(COMPILE_STEPS * (states + source.len()))?;
        let source = String::from_utf8_lossy(&source);
        let source = if is_whole { format!("^(?:{source})$").into() } else { source };
        let regex = RegexBuilder::new(&source).size_limit(PATTERN_BYTES_MAX).build();
        Ok(regex.ok().map(|regex| Self { regex, states }))
    }

    /// Whether a value is a string in which the pattern is found.
    pub(super) fn finds(&self, subject: Option<JsonValue<'_>>, budget: &mut Budget) -> Result<bool, JsonError> {
        let Some(subject) = subject.filter(|subject| subject.json_type() == JsonType::String) else { return Ok(false) };
        let string = subject.string(budget)?;
        budget.spend(MATCH_STEPS * self.states * (1 + string.len()))?;
        Ok(self.regex.is_match(&String::from_utf8_lossy(&string)))
    }
}

/// About the most states that a pattern can have. Only a counted repetition has more than letters.
fn states_of(source: &[u8]) -> usize {
    // With the flag `x`, a comment may stand between a group and its count.
    let may_have_comments = source.contains(&b'#');
    let repeat = |states: usize, brace: usize| {
        // A count in any other form than plain digits may be the largest.
        let inside = source[brace + 1..].split(|byte| b"{}".contains(byte)).next().unwrap_or_default();
        let last = inside.rsplit(|&byte| byte == b',').find(|digits| !digits.is_empty());
        let count = last
            .and_then(|digits| str::from_utf8(digits).ok()?.parse().ok())
            .unwrap_or(STATES_MAX)
            .clamp(1, STATES_MAX);
        let is_of_one_letter = !may_have_comments
            && source[..brace].last().is_some_and(|&byte| byte.is_ascii_alphanumeric() || b"].".contains(&byte));
        STATES_MAX.min(if is_of_one_letter { states + 2 * count } else { states * count })
    };
    memchr::memchr_iter(b'{', source).fold(STATES_MAX.min(4 + source.len()), repeat)
}

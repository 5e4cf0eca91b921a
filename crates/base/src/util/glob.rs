//! Glob patterns as Redis reads them: `*`, `?`, `[abc]`, `[^a]`, `[a-z]` and `\` before a byte meant literally.
//!
//! The obvious matcher recurses at every `*` and takes exponential time for a pattern such as `*a*a*a*a*b`, which any
//! client may send. [`matches()`] only ever retries the latest `*`: if the rest of the pattern can match later in the text,
//! no earlier `*` has to take more. That can still take the product of both lengths, so it soon leaves a long match to a
//! [`Glob`], which also suits a pattern that is matched against many texts.
//!
//! Malformed patterns match what they match in Redis: a class without its `]` ends with the pattern, `[]` matches
//! nothing and `[^]` any byte, and a `\` at the end stands for itself. There is one difference: several stars in a row
//! match an empty text here.

mod compiled;

use std::ops::RangeInclusive;

pub use compiled::{Glob, LINEAR_RUN_MAX};

/// The longest pattern that a client may send.
pub const PATTERN_BYTES_MAX: usize = 64 << 10;

/// [`matches`] compiles a pattern once it has taken about as long as that: so many steps, and some for each of its bytes.
const STEPS_TO_COMPILE: usize = 256;
const STEPS_PER_BYTE: usize = 8;

/// Whether letters of the ASCII alphabet match their other case.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Case {
    /// `a` is not `A`: keys.
    Sensitive,
    /// `a` is `A`: names of commands and settings.
    Insensitive,
}

impl Case {
    /// `byte` in the form in which it is compared.
    fn fold(self, byte: u8) -> u8 {
        match self {
            Self::Sensitive => byte,
            Self::Insensitive => byte.to_ascii_lowercase(),
        }
    }
}

/// Whether `pattern` matches the whole of `text`.
///
/// ```
/// # use ringkv_base::util as ringkv;
/// use ringkv::glob::{Case, matches};
/// assert!(matches(b"user:[0-9]*", b"user:17", Case::Sensitive));
/// assert!(!matches(b"user:[^0-9]*", b"user:17", Case::Sensitive));
/// ```
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8], case: Case) -> bool {
    let (mut rest, mut at) = (pattern, 0);
    let mut steps_left = STEPS_TO_COMPILE + STEPS_PER_BYTE * pattern.len();
    // The pattern after the latest star, and the position in the text where it was last tried.
    let mut retry: Option<(&[u8], usize)> = None;
    loop {
        if let [b'*', after @ ..] = rest {
            if after.is_empty() {
                return true;
            }
            (rest, retry) = (after, Some((after, at)));
            continue;
        }
        let Some(&byte) = text.get(at) else { return rest.is_empty() };
        if !rest.is_empty() {
            let mut is_member = false;
            let (is_negated, after) =
                read_element(rest, case, |members, case| is_member |= members.contains(&case.fold(byte)));
            let Some(left) = steps_left.checked_sub(rest.len() - after.len()) else {
                return Glob::new(pattern, case).matches(text);
            };
            steps_left = left;
            if is_member != is_negated {
                (rest, at) = (after, at + 1);
                continue;
            }
        }
        let Some((after, tried)) = retry else { return false };
        (rest, at, retry) = (after, tried + 1, Some((after, tried + 1)));
    }
}

/// Reads the first element of `pattern`, which is no star and matches one byte. Shows `visit` its members, each as a range
/// of folded bytes with the way in which they are folded. Returns whether it matches all other bytes in their place, and
/// the rest of the pattern.
#[inline]
fn read_element(pattern: &[u8], case: Case, mut visit: impl FnMut(RangeInclusive<u8>, Case)) -> (bool, &[u8]) {
    match pattern {
        [] => (false, pattern),
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => (true, read_class(class, case, visit)),
        [b'[', class @ ..] => (false, read_class(class, case, visit)),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => {
            visit(case.fold(*literal)..=case.fold(*literal), case);
            (false, rest)
        }
    }
}

/// As [`read_element`], for a class whose opening bracket is already removed.
fn read_class(mut pattern: &[u8], case: Case, mut visit: impl FnMut(RangeInclusive<u8>, Case)) -> &[u8] {
    loop {
        let (one, other, case, rest) = match pattern {
            [] => return pattern,
            // Redis compares an escaped member without regard to the case option.
            [b'\\', literal, rest @ ..] => (literal, literal, Case::Sensitive, rest),
            [b']', rest @ ..] => return rest,
            [one, b'-', other, rest @ ..] => (one, other, case, rest),
            [literal, rest @ ..] => (literal, literal, case, rest),
        };
        // Put in order before folding, as Redis does: `[H-f]` is empty, `[h-F]` is f to h.
        visit(case.fold(*one.min(other))..=case.fold(*one.max(other)), case);
        pattern = rest;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The obvious matcher: at a star it tries every remainder of the text.
    fn naive(pattern: &[u8], text: &[u8], case: Case) -> bool {
        match (pattern, text) {
            ([], _) => text.is_empty(),
            ([b'*', after @ ..], _) => (0..=text.len()).any(|skipped| naive(after, &text[skipped..], case)),
            (_, []) => false,
            ([b'[', class @ ..], [byte, text @ ..]) => {
                let (wanted, class) = class.strip_prefix(b"^").map_or((true, class), |class| (false, class));
                let (members, after) = naive_class(class);
                members.iter().any(|&(low, high, folds)| naive_member(low, high, folds, *byte, case)) == wanted
                    && naive(after, text, case)
            }
            ([b'?', after @ ..], [_, text @ ..]) => naive(after, text, case),
            ([b'\\', a, after @ ..] | [a, after @ ..], [b, text @ ..]) => {
                naive_member(*a, *a, true, *b, case) && naive(after, text, case)
            }
        }
    }

    fn naive_member(low: u8, high: u8, folds: bool, byte: u8, case: Case) -> bool {
        if folds && case == Case::Insensitive {
            low.to_ascii_lowercase() <= byte.to_ascii_lowercase()
                && byte.to_ascii_lowercase() <= high.to_ascii_lowercase()
        } else {
            low <= byte && byte <= high
        }
    }

    /// The members of the class as ranges, each with whether it respects the case option, and the pattern after the
    /// class.
    fn naive_class(class: &[u8]) -> (Vec<(u8, u8, bool)>, &[u8]) {
        let (mut members, mut index) = (Vec::new(), 0);
        while index < class.len() {
            match &class[index..] {
                [b'\\', literal, ..] => {
                    members.push((*literal, *literal, false));
                    index += 2;
                }
                [b']', after @ ..] => return (members, after),
                [a, b'-', b, ..] => {
                    members.push((*a.min(b), *a.max(b), true));
                    index += 3;
                }
                literal => {
                    members.push((literal[0], literal[0], true));
                    index += 1;
                }
            }
        }
        (members, &[])
    }

    /// The texts among `texts` that `pattern` matches.
    fn matched<'a>(pattern: &str, texts: &[&'a str], case: Case) -> Vec<&'a str> {
        texts.iter().copied().filter(|text| matches(pattern.as_bytes(), text.as_bytes(), case)).collect()
    }

    #[test]
    fn broken_and_odd_patterns_match_what_redis_matches() {
        // Recorded from KEYS of redis-server 7.0.15.
        let texts = ["-", "A", "[", "\\", "]", "^", "_", "a", "a-", "ab", "abc", "b"];
        let expected: [(&str, &[&str]); 16] = [
            ("[", &[]),
            ("[]", &[]),
            ("[^", &["-", "A", "[", "\\", "]", "^", "_", "a", "b"]),
            ("[^]", &["-", "A", "[", "\\", "]", "^", "_", "a", "b"]),
            ("[a-]", &["]", "^", "_", "a"]),
            ("[a-", &["-", "a"]),
            ("[a-c", &["a", "b"]),
            ("[b-a]", &["a", "b"]),
            ("[\\]]", &["]"]),
            ("[\\", &["\\"]),
            ("\\", &["\\"]),
            ("[a-\\b]", &["\\", "]", "^", "_", "a", "b"]),
            ("[\\a-b]", &["-", "a", "b"]),
            ("[a\\-c]", &["-", "a"]),
            ("[]-a]", &[]),
            ("[!a]", &["a"]),
        ];
        for (pattern, found) in expected {
            assert_eq!(matched(pattern, &texts, Case::Sensitive), found, "{pattern}");
        }
    }

    #[test]
    fn case_is_ignored_where_redis_ignores_it() {
        // Recorded from COMMAND LIST FILTERBY PATTERN of redis-server 7.0.15.
        for pattern in ["GET", "\\Get", "[G]et", "[G-G]et", "[h-F]et", "[z-_]et"] {
            assert!(matches(pattern.as_bytes(), b"get", Case::Insensitive), "{pattern}");
        }
        for pattern in ["[\\G]et", "[f-H]et", "[H-f]et", "[^G]et", "[Z-_]et"] {
            assert!(!matches(pattern.as_bytes(), b"get", Case::Insensitive), "{pattern}");
        }
        assert!(!matches(b"GET", b"get", Case::Sensitive));
    }

    #[test]
    fn stars_match_any_text_even_an_empty_one() {
        for pattern in ["*", "**"] {
            assert_eq!(matched(pattern, &["", "a", "\\["], Case::Sensitive), ["", "a", "\\["], "{pattern}");
        }
        assert_eq!(matched("", &["", "a"], Case::Sensitive), [""]);
        assert_eq!(matched("a*b*c", &["abc", "aXbXbc", "abcX", "ac"], Case::Sensitive), ["abc", "aXbXbc"]);
    }

    #[test]
    fn many_stars_take_no_exponential_time() {
        // A recursive matcher would need longer than the age of the universe for this pattern.
        let pattern = [b"*a".repeat(64), b"*b".to_vec()].concat();
        let text = b"a".repeat(4096);
        assert!(!matches(&pattern, &text, Case::Sensitive));
    }

    #[test]
    fn long_patterns_take_steps_in_proportion_to_the_text() {
        let (run, text) = ("a".repeat(30_000), b"a".repeat(60_000));
        for pattern in
            [format!("*{run}b"), format!("*{run}b*"), format!("*[{run}]b*"), format!("{}b", "*".repeat(30_000))]
        {
            let glob = Glob::new(pattern.as_bytes(), Case::Sensitive);
            assert!(glob.is_linear() && glob.steps(text.len()) <= 3 * text.len());
            assert!(!glob.matches(&text) && !matches(pattern.as_bytes(), &text, Case::Sensitive));
        }
        let wildcards = Glob::new(format!("*{}b*", "?".repeat(2000)).as_bytes(), Case::Sensitive);
        assert!(!wildcards.is_linear() && wildcards.steps(100) == 1);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2048))]
        #[test]
        fn agrees_with_the_naive_matcher(pattern in r"[abABC*?\[\]\\^-]{0,9}", text in r"[abABC\]\\-]{0,7}") {
            for case in [Case::Sensitive, Case::Insensitive] {
                let expected = naive(pattern.as_bytes(), text.as_bytes(), case);
                prop_assert_eq!(matches(pattern.as_bytes(), text.as_bytes(), case), expected);
                prop_assert_eq!(Glob::new(pattern.as_bytes(), case).matches(text.as_bytes()), expected);
            }
        }

        #[test]
        fn long_runs_between_stars_agree_with_the_naive_matcher(
            pattern in r"a{0,70}\*(a|a|\?|\[\^b\]){0,140}b?\*?\??a{0,3}",
            text in "a{0,150}b?a{0,150}b?a{0,3}",
        ) {
            let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
            let expected = naive(pattern, text, Case::Sensitive);
            prop_assert_eq!(matches(pattern, text, Case::Sensitive), expected);
            prop_assert_eq!(Glob::new(pattern, Case::Sensitive).matches(text), expected);
        }

        #[test]
        fn an_escaped_text_matches_itself_alone(text: Vec<u8>, other: Vec<u8>) {
            let pattern: Vec<u8> = text.iter().flat_map(|&byte| [b'\\', byte]).collect();
            prop_assert!(matches(&pattern, &text, Case::Sensitive));
            prop_assert_eq!(matches(&pattern, &other, Case::Sensitive), text == other);
        }
    }
}

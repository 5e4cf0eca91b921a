//! Matches Lua's patterns.
//!
//! Lua's own matcher calls no hook while it runs and recurses for each item of a pattern, in C: with 30 times `a?` it runs for
//! minutes, with 200,000 it overflows the stack and ends the process. This one looks at the clock and bounds its depth. The results
//! and errors are those of Lua 5.1.

use mlua::{Lua, Value};

use super::limits::Limits;
use super::{errors, numbers};

/// As many captures may a pattern have.
const CAPTURES_MAX: usize = 32;
/// As deep may items of a pattern nest that can match in several ways. Lua has this limit since 5.2.
const DEPTH_MAX: usize = 200;
/// After as many steps the clock is looked at: some 100 µs.
const STEPS_PER_CHECK: usize = 1 << 14;

/// Lua's own matcher gets the searches that take at most so many steps: a few milliseconds.
const FEW_STEPS_MAX: usize = 1 << 20;

/// The most steps that a search can take in a subject of this length, if these are few.
pub(super) fn few_steps(pattern: &[u8], subject_len: usize) -> Option<usize> {
    if pattern.len() > DEPTH_MAX {
        return None;
    }
    // Each item that has no fixed length may try every length, at every start.
    let (mut steps, mut previous) = ((subject_len + 1).saturating_mul(pattern.len() + 1), 0);
    for &byte in pattern {
        if matches!((previous, byte), (_, b'*' | b'+' | b'-' | b'?') | (b'%', b'b' | b'0'..=b'9')) {
            steps = steps.saturating_mul(subject_len + 1);
        }
        previous = byte;
    }
    (steps <= FEW_STEPS_MAX).then_some(steps)
}

/// A part of the subject in parentheses.
#[derive(Clone, Copy)]
struct Capture {
    start: usize,
    kind: CaptureKind,
}

#[derive(Clone, Copy)]
enum CaptureKind {
    /// Its closing parenthesis is not reached.
    Open,
    /// `()`: the position itself is what is captured.
    Position,
    Closed {
        end: usize,
    },
}

/// A pattern and the text that it is matched with.
pub(super) struct Matcher<'a> {
    lua: &'a Lua,
    limits: &'a Limits,
    subject: &'a [u8],
    pattern: &'a [u8],
    captures: [Capture; CAPTURES_MAX],
    /// How many captures are in use.
    level: usize,
    /// Since the last look at the clock.
    steps: usize,
    /// The level of Lua's stack whose line an error names.
    caller: usize,
}

impl<'a> Matcher<'a> {
    /// A pattern ends at its first NUL.
    pub(super) fn new(lua: &'a Lua, limits: &'a Limits, subject: &'a [u8], pattern: &'a [u8]) -> Self {
        let pattern = memchr::memchr(0, pattern).map_or(pattern, |end| &pattern[..end]);
        let captures = [Capture { start: 0, kind: CaptureKind::Open }; CAPTURES_MAX];
        Self { lua, limits, subject, pattern, captures, level: 0, steps: 0, caller: 1 }
    }

    /// The same for a function that the script has called through another one.
    pub(super) fn called_indirectly(self) -> Self {
        Self { caller: 2, ..self }
    }

    /// Matches at one position; the result is where the match ends.
    pub(super) fn match_at(&mut self, position: usize) -> mlua::Result<Option<usize>> {
        self.level = 0;
        self.matches(position, 0, 0)
    }

    /// Finds the first match at or after a position, or only there.
    pub(super) fn find(&mut self, from: usize, anchored: bool) -> mlua::Result<Option<(usize, usize)>> {
        let last = if anchored { from } else { self.subject.len() };
        for start in from..=last {
            if let Some(end) = self.match_at(start)? {
                return Ok(Some((start, end)));
            }
        }
        Ok(None)
    }

    pub(super) fn subject(&self) -> &'a [u8] {
        self.subject
    }

    /// How many values a match has: the whole of it counts as one if there are no captures.
    pub(super) fn values(&self) -> usize {
        self.level.max(1)
    }

    /// The captures alone.
    pub(super) fn captures(&self) -> usize {
        self.level
    }

    /// One of the values of the match from `start` to `end`.
    pub(super) fn value(&self, index: usize, start: usize, end: usize) -> mlua::Result<Value> {
        let text = |start, end| self.lua.create_string(&self.subject[start..end]).map(Value::String);
        match self.captures[..self.level].get(index) {
            None if index == 0 => text(start, end),
            None => Err(self.error("invalid capture index")),
            Some(Capture { kind: CaptureKind::Open, .. }) => Err(self.error("unfinished capture")),
            Some(Capture { start, kind: CaptureKind::Position }) => {
                Ok(Value::Number(numbers::from_integer(i64::try_from(start + 1).unwrap_or(i64::MAX))))
            }
            Some(&Capture { start, kind: CaptureKind::Closed { end } }) => text(start, end),
        }
    }

    /// All values of a match as Lua returns them.
    pub(super) fn all_values(&self, start: usize, end: usize) -> mlua::Result<Vec<Value>> {
        (0..self.values()).map(|index| self.value(index, start, end)).collect()
    }

    fn error(&self, message: &str) -> mlua::Error {
        errors::text_at(self.lua, self.caller, message)
    }

    /// Counts a step for each byte that is read of the pattern or compared with a capture.
    fn count(&mut self, steps: usize) -> mlua::Result<()> {
        self.steps += steps;
        if self.steps < STEPS_PER_CHECK {
            return Ok(());
        }
        self.steps = 0;
        self.limits.check_time(self.lua)
    }

    /// Matches the rest of the pattern from `item` on at `at`.
    fn matches(&mut self, mut at: usize, mut item: usize, depth: usize) -> mlua::Result<Option<usize>> {
        if depth > DEPTH_MAX {
            return Err(self.error("pattern too complex"));
        }
        let depth = depth + 1;
        loop {
            self.count(1)?;
            let next = self.pattern.get(item + 1).copied();
            match (self.pattern.get(item), next) {
                (None, _) => return Ok(Some(at)),
                (Some(b'('), Some(b')')) => return self.open_capture(at, item + 2, CaptureKind::Position, depth),
                (Some(b'('), _) => return self.open_capture(at, item + 1, CaptureKind::Open, depth),
                (Some(b')'), _) => return self.close_capture(at, item + 1, depth),
                (Some(b'$'), None) => return Ok((at == self.subject.len()).then_some(at)),
                (Some(b'%'), Some(b'b')) => {
                    let Some(end) = self.balanced(at, item + 2)? else { return Ok(None) };
                    (at, item) = (end, item + 4);
                }
                (Some(b'%'), Some(b'f')) => {
                    let Some(end) = self.frontier(at, item + 2)? else { return Ok(None) };
                    item = end;
                }
                (Some(b'%'), Some(digit @ b'0'..=b'9')) => {
                    let Some(end) = self.same_as_capture(at, digit)? else { return Ok(None) };
                    (at, item) = (end, item + 2);
                }
                _ => {
                    let end = self.class_end(item)?;
                    self.count(end - item)?;
                    let fits = self.fits(at, item, end);
                    match self.pattern.get(end) {
                        Some(b'?') => {
                            if fits && let Some(found) = self.matches(at + 1, end + 1, depth)? {
                                return Ok(Some(found));
                            }
                            item = end + 1;
                        }
                        Some(b'*') => return self.longest(at, item, end, depth),
                        Some(b'+') => return if fits { self.longest(at + 1, item, end, depth) } else { Ok(None) },
                        Some(b'-') => return self.shortest(at, item, end, depth),
                        _ if fits => (at, item) = (at + 1, end),
                        _ => return Ok(None),
                    }
                }
            }
        }
    }

    fn longest(&mut self, at: usize, item: usize, end: usize, depth: usize) -> mlua::Result<Option<usize>> {
        let mut count = 0;
        while self.fits(at + count, item, end) {
            self.count(end - item)?;
            count += 1;
        }
        for count in (0..=count).rev() {
            if let Some(found) = self.matches(at + count, end + 1, depth)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, mut at: usize, item: usize, end: usize, depth: usize) -> mlua::Result<Option<usize>> {
        loop {
            if let Some(found) = self.matches(at, end + 1, depth)? {
                return Ok(Some(found));
            }
            self.count(end - item)?;
            if !self.fits(at, item, end) {
                return Ok(None);
            }
            at += 1;
        }
    }

    fn open_capture(&mut self, at: usize, item: usize, kind: CaptureKind, depth: usize) -> mlua::Result<Option<usize>> {
        if self.level == CAPTURES_MAX {
            return Err(self.error("too many captures"));
        }
        self.captures[self.level] = Capture { start: at, kind };
        self.level += 1;
        let found = self.matches(at, item, depth)?;
        if found.is_none() {
            self.level -= 1;
        }
        Ok(found)
    }

    fn close_capture(&mut self, at: usize, item: usize, depth: usize) -> mlua::Result<Option<usize>> {
        let open = self.captures[..self.level].iter().rposition(|capture| matches!(capture.kind, CaptureKind::Open));
        let open = open.ok_or_else(|| self.error("invalid pattern capture"))?;
        self.captures[open].kind = CaptureKind::Closed { end: at };
        let found = self.matches(at, item, depth)?;
        if found.is_none() {
            self.captures[open].kind = CaptureKind::Open;
        }
        Ok(found)
    }

    /// `%1`: the same bytes as that capture.
    fn same_as_capture(&mut self, at: usize, digit: u8) -> mlua::Result<Option<usize>> {
        let index = usize::from(digit).checked_sub(usize::from(b'1'));
        let capture = index.and_then(|index| self.captures[..self.level].get(index));
        let captured = match capture {
            None | Some(Capture { kind: CaptureKind::Open, .. }) => return Err(self.error("invalid capture index")),
            // A position has a length that nothing has.
            Some(Capture { kind: CaptureKind::Position, .. }) => return Ok(None),
            Some(&Capture { start, kind: CaptureKind::Closed { end } }) => &self.subject[start..end],
        };
        self.count(captured.len())?;
        Ok(self.subject[at..].starts_with(captured).then_some(at + captured.len()))
    }

    /// `%bxy`: from x to the y that closes it.
    fn balanced(&mut self, at: usize, item: usize) -> mlua::Result<Option<usize>> {
        let Some(&[open, close]) = self.pattern.get(item..item + 2) else {
            return Err(self.error("unbalanced pattern"));
        };
        if self.subject.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1_usize;
        for index in at + 1..self.subject.len() {
            self.count(1)?;
            if self.subject[index] == close {
                depth -= 1;
                if depth == 0 {
                    return Ok(Some(index + 1));
                }
            } else if self.subject[index] == open {
                depth += 1;
            }
        }
        Ok(None)
    }

    /// `%f[set]`: between a byte outside of the set and one in it. Returns where the set ends in the pattern.
    fn frontier(&mut self, at: usize, item: usize) -> mlua::Result<Option<usize>> {
        if self.pattern.get(item) != Some(&b'[') {
            return Err(self.error("missing '[' after '%f' in pattern"));
        }
        let end = self.class_end(item)?;
        self.count(end - item)?;
        let before = at.checked_sub(1).map_or(0, |before| self.subject[before]);
        let after = self.subject.get(at).copied().unwrap_or(0);
        let set = &self.pattern[item + 1..end - 1];
        Ok((!in_set(before, set) && in_set(after, set)).then_some(end))
    }

    /// Where the class that begins at `item` ends.
    fn class_end(&self, item: usize) -> mlua::Result<usize> {
        match self.pattern[item] {
            b'%' if item + 1 == self.pattern.len() => Err(self.error("malformed pattern (ends with '%')")),
            b'%' => Ok(item + 2),
            b'[' => {
                let mut end = item + 1;
                if self.pattern.get(end) == Some(&b'^') {
                    end += 1;
                }
                // The first byte belongs to the set, even if it is a bracket.
                loop {
                    match self.pattern.get(end) {
                        None => return Err(self.error("malformed pattern (missing ']')")),
                        Some(b'%') if end + 1 < self.pattern.len() => end += 2,
                        Some(_) => end += 1,
                    }
                    if self.pattern.get(end) == Some(&b']') {
                        return Ok(end + 1);
                    }
                }
            }
            _ => Ok(item + 1),
        }
    }

    /// Whether the byte at `at` belongs to the class from `item` to `end`.
    fn fits(&self, at: usize, item: usize, end: usize) -> bool {
        let Some(&byte) = self.subject.get(at) else { return false };
        match self.pattern[item] {
            b'.' => true,
            b'%' => in_class(byte, self.pattern[item + 1]),
            b'[' => in_set(byte, &self.pattern[item + 1..end - 1]),
            literal => literal == byte,
        }
    }
}

/// Whether a set, given without its brackets, has a byte.
fn in_set(byte: u8, set: &[u8]) -> bool {
    let (negated, mut rest) = match set {
        [b'^', rest @ ..] => (true, rest),
        _ => (false, set),
    };
    loop {
        let found = match rest {
            [] => return negated,
            [b'%', class, ..] => in_class(byte, *class),
            [first, b'-', last, ..] => (*first..=*last).contains(&byte),
            [literal, ..] => *literal == byte,
        };
        if found {
            return !negated;
        }
        rest = match rest {
            [b'%', _, after @ ..] | [_, b'-', _, after @ ..] | [_, after @ ..] => after,
            [] => return negated,
        };
    }
}

/// Whether a byte belongs to a class such as `%a`; that of a capital letter has all other bytes.
fn in_class(byte: u8, class: u8) -> bool {
    let found = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    found != class.is_ascii_uppercase()
}

/// Whether a text has no byte with a meaning in patterns.
pub(super) fn is_plain(text: &[u8]) -> bool {
    let text = memchr::memchr(0, text).map_or(text, |end| &text[..end]);
    !text.iter().any(|byte| b"^$*+?.([%-".contains(byte))
}

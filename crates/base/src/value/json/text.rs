//! Scans canonical text, and spells its strings.
//!
//! The text is trusted to be well formed. Other bytes give meaningless results, but no panic and no endless loop.

use std::borrow::Cow;

/// A member's name with its quotes, which is empty for an element, and the text of its value.
pub(super) type Child<'a> = (&'a [u8], &'a [u8]);

/// How many arrays and objects may lie within each other. The parser takes no more, and every document has to be read again.
pub(crate) const DEPTH_MAX: usize = 127;

/// The characters that have a short escape, each with its letter.
const ESCAPES: [(u8, u8); 7] =
    [(b'"', b'"'), (b'\\', b'\\'), (8, b'b'), (12, b'f'), (b'\n', b'n'), (b'\r', b'r'), (b'\t', b't')];

/// The length of the string with which `text` begins.
#[inline]
pub(super) fn string_len(text: &[u8]) -> usize {
    let mut at = 1;
    while let Some(found) = text.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        if text[at + found] == b'"' {
            return at + found + 1;
        }
        at += found + 2;
    }
    text.len()
}

/// The length of the value with which `text` begins.
#[inline]
fn value_len(text: &[u8]) -> usize {
    match text.first() {
        Some(b'"') => string_len(text),
        Some(b'[' | b'{') => container_len(text),
        _ => text.iter().position(|&byte| byte == b',').unwrap_or(text.len()),
    }
}

/// The length of the array or object with which `text` begins.
pub(super) fn container_len(text: &[u8]) -> usize {
    let (mut at, mut depth) = (1, 1);
    while depth > 0 && at < text.len() {
        match text[at] {
            b'"' => at += string_len(&text[at..]) - 1,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    at
}

/// The bytes of `text` that lie outside of its strings.
pub(super) fn outside_strings(mut text: &[u8]) -> impl Iterator<Item = u8> {
    std::iter::from_fn(move || {
        while text.first() == Some(&b'"') {
            text = &text[string_len(text)..];
        }
        text.split_off_first().copied()
    })
}

/// How many arrays and objects lie within each other.
pub(super) fn depth(text: &[u8]) -> usize {
    let (mut open, mut deepest) = (0_usize, 0);
    for byte in outside_strings(text) {
        match byte {
            b'[' | b'{' => (open, deepest) = (open + 1, deepest.max(open + 1)),
            b']' | b'}' => open = open.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

/// What stands between the brackets or the quotes.
pub(super) fn inside(text: &[u8]) -> &[u8] {
    text.get(1..text.len().saturating_sub(1)).unwrap_or_default()
}

/// Divides `"name":value`.
#[inline]
pub(super) fn split_member(member: &[u8]) -> Child<'_> {
    let (name, rest) = member.split_at(string_len(member));
    (name, rest.get(1..).unwrap_or_default())
}

/// The members or the elements in the text of a value. A scalar has none.
#[derive(Clone)]
pub(super) struct Children<'a> {
    rest: &'a [u8],
    has_names: bool,
}

impl<'a> Children<'a> {
    #[inline]
    pub(super) fn of(text: &'a [u8]) -> Self {
        let has_names = text.first() == Some(&b'{');
        Self { rest: if has_names || text.first() == Some(&b'[') { inside(text) } else { &[] }, has_names }
    }

    /// The text of those that are left, with commas between them.
    pub(super) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Passes so many, and returns their text.
    pub(super) fn pass(&mut self, count: usize) -> &'a [u8] {
        let all = self.rest;
        self.by_ref().take(count).for_each(drop);
        let passed = &all[..all.len() - self.rest.len()];
        passed.strip_suffix(b",").unwrap_or(passed)
    }
}

impl<'a> Iterator for Children<'a> {
    type Item = Child<'a>;

    #[inline]
    fn next(&mut self) -> Option<Child<'a>> {
        if self.rest.is_empty() {
            return None;
        }
        let (name, rest) = if self.has_names { split_member(self.rest) } else { (&[][..], self.rest) };
        let (value, rest) = rest.split_at(value_len(rest));
        self.rest = rest.get(1..).unwrap_or_default();
        Some((name, value))
    }
}

/// Begins the next child of the container whose text `out` ends with: appends a comma unless it is the first, and its name.
pub(super) fn begin_child(out: &mut Vec<u8>, name: &[u8]) {
    if !matches!(out.last(), Some(b'[' | b'{')) {
        out.push(b',');
    }
    if !name.is_empty() {
        out.extend_from_slice(name);
        out.push(b':');
    }
}

/// Appends a string with its quotes. Names are compared in this spelling, so it can never change.
pub fn write_string(out: &mut Vec<u8>, string: &str) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut rest = string.as_bytes();
    out.push(b'"');
    while let Some(at) = rest.iter().position(|&byte| byte < b' ' || byte == b'"' || byte == b'\\') {
        out.extend_from_slice(&rest[..at]);
        let byte = usize::from(rest[at]);
        match ESCAPES.iter().find(|escape| escape.0 == rest[at]) {
            Some(&(_, letter)) => out.extend([b'\\', letter]),
            None => out.extend([b'\\', b'u', b'0', b'0', DIGITS[byte >> 4], DIGITS[byte & 15]]),
        }
        rest = &rest[at + 1..];
    }
    out.extend_from_slice(rest);
    out.push(b'"');
}

/// The length of the escape with which `text` begins.
fn escape_len(text: &[u8]) -> usize {
    text.len().min(if text.get(1) == Some(&b'u') { 6 } else { 2 })
}

/// The bytes of a string that is given with its quotes.
#[must_use]
pub fn unescape(string: &[u8]) -> Cow<'_, [u8]> {
    let (mut rest, mut bytes) = (inside(string), Vec::new());
    while let Some(at) = memchr::memchr(b'\\', rest) {
        let (escape, behind) = rest[at..].split_at(escape_len(&rest[at..]));
        let byte = match escape {
            [_, b'u', digits @ ..] => str::from_utf8(digits).ok().and_then(|hex| u8::from_str_radix(hex, 16).ok()),
            _ => ESCAPES.iter().find(|known| escape.last() == Some(&known.1)).map(|known| known.0),
        };
        bytes.extend_from_slice(&rest[..at]);
        bytes.push(byte.unwrap_or(b'?'));
        rest = behind;
    }
    if bytes.is_empty() {
        return rest.into();
    }
    bytes.extend_from_slice(rest);
    bytes.into()
}

/// Divides the inside of a string into parts of about `bytes`, between its characters and escapes.
pub(super) fn parts(string: &[u8], bytes: usize) -> impl Iterator<Item = &[u8]> {
    let mut rest = inside(string);
    std::iter::from_fn(move || {
        let (mut end, wanted) = (0, bytes.min(rest.len()));
        while let Some(found) = rest.get(end..wanted).and_then(|part| memchr::memchr(b'\\', part)) {
            end += found + escape_len(&rest[end + found..]);
        }
        end = end.max(wanted);
        end += rest[end..].iter().take_while(|&&byte| byte & 0xc0 == 0x80).count();
        rest.split_off(..end).filter(|part| !part.is_empty())
    })
}

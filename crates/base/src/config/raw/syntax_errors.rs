//! Explains a line that is no TOML by what was probably meant.
//!
//! A parser says what it expected next: `nan` behind `id = n`. That tells an operator little, and most mistakes are one
//! of a few: the quotes are missing, or a word processor, a chat or a web page has put typographic ones in their place.
//! So the line with the mistake is examined again. Values are repeated only where they cannot be secrets.

use std::borrow::Cow;

use crate::config::characters::{is_dash, is_invisible};
use crate::config::{Kind, Setting};

/// The keys of `[[nodes]]` whose values are text.
const TEXT_KEYS: [&str; 3] = ["id", "addr", "announce"];
/// The key of `[[users]]` whose value must not appear in a log.
const SECRET_KEY: &str = "rules";
/// The longest value that is repeated.
const SHOWN_BYTES_MAX: usize = 64;

/// What is wrong with `line`, which holds a mistake, and what to write instead; `None` if that cannot be told.
pub(super) fn explain(line: &str) -> Option<String> {
    let line = line.trim_matches(|c: char| c.is_ascii_whitespace());
    if line.starts_with("```") {
        return Some("this line is Markdown's, not the file's; write nothing here instead".to_owned());
    }
    if line.starts_with(';') || line.starts_with("//") {
        return Some("comments do not begin like this here; write `#` before them instead".to_owned());
    }
    let scan = LineScan::new(line);
    if let Some(unexpected) = scan.unexpected {
        return Some(explain_char(unexpected));
    }
    if line.starts_with('[') {
        return Some("the brackets do not match; write `[cluster]`, `[server]` or `[[nodes]]` instead".to_owned());
    }
    let Some((key, value)) = scan.unquoted.split_once('=') else {
        return Some("this line has no `=`; write `key = value` instead".to_owned());
    };
    let (key, value) = (key.trim(), value.trim());
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if key.is_empty() || !key.chars().all(is_plain) {
        return None;
    }
    explain_value(key, value, scan.quotes)
}

/// What is wrong with the value of `key`.
fn explain_value(key: &str, value: &str, quotes: Quotes) -> Option<String> {
    let switch = match value.to_ascii_lowercase().as_str() {
        "yes" | "on" | "true" => Some("true"),
        "no" | "off" | "false" => Some("false"),
        _ => None,
    };
    let kind = Setting::of_key(key).map(|setting| setting.kind);
    let is_text = TEXT_KEYS.contains(&key) || kind.is_some_and(Kind::is_quoted);
    Some(match (quotes, switch) {
        (Quotes::Open, _) => format!("the text of `{key}` has no quote at its end; write one there instead"),
        (Quotes::Closed, _) if !value.is_empty() => {
            format!("something stands behind the text of `{key}`; write nothing, or a comment with `#`, there instead")
        }
        (Quotes::Closed, _) => {
            format!("the text of `{key}` has a `\\` in it; write `\\\\`, or single quotes around the text, instead")
        }
        (Quotes::None, _) if value.is_empty() => {
            format!("`{key}` has no value; write one behind the `=`, or leave the line out, instead")
        }
        (Quotes::None, _) if key == SECRET_KEY || matches!(kind, Some(Kind::Password)) => {
            format!("`{key}` has no quotes; write `{key} = \"...\"` with the text between them instead")
        }
        (Quotes::None, _) if is_text && value.len() <= SHOWN_BYTES_MAX => {
            format!("`{key}` has no quotes; write `{key} = \"{value}\"` instead")
        }
        (Quotes::None, Some(switch)) => format!("`{key}` is `{value}`; write `{key} = {switch}` instead"),
        (Quotes::None, None) if matches!(kind, Some(Kind::Share)) => {
            format!("`{key}` is no number; write a share from 0.0 to 1.0, such as `{key} = 0.5`, instead")
        }
        (Quotes::None, None) if value.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) => {
            format!(
                "`{key}` is no whole number; write its digits alone, without units, commas and leading zeros, instead"
            )
        }
        (Quotes::None, None) => return None,
    })
}

/// The state of a line's quotes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Quotes {
    None,
    Closed,
    /// The text does not end on the line.
    Open,
}

/// The result of scanning the characters of a line.
#[derive(Debug)]
struct LineScan {
    /// All that stands neither in quotes nor in a comment.
    unquoted: String,
    quotes: Quotes,
    /// The first character that may only stand in quotes or in a comment, or that was meant to be a quote.
    unexpected: Option<char>,
}

impl LineScan {
    fn new(line: &str) -> Self {
        let mut scan = Self { unquoted: String::new(), quotes: Quotes::None, unexpected: None };
        let mut quote = None;
        let mut signs = line.chars();
        let mut typographic = None;
        while let Some(sign) = signs.next() {
            match quote {
                Some(end) if sign == end => {
                    quote = None;
                    scan.quotes = Quotes::Closed;
                }
                Some('"') if sign == '\\' => drop(signs.next()),
                Some(_) => typographic = typographic.or(Some(sign).filter(|&sign| is_quote(sign))),
                None if sign == '#' => break,
                None if sign == '"' || sign == '\'' => {
                    quote = Some(sign);
                    typographic = None;
                }
                None if sign.is_ascii() && (!sign.is_ascii_control() || sign == '\t') => scan.unquoted.push(sign),
                None => {
                    scan.unexpected = Some(sign);
                    return scan;
                }
            }
        }
        if quote.is_some() {
            scan.quotes = Quotes::Open;
            scan.unexpected = typographic;
        }
        scan
    }
}

/// Explains a character that is not the one that was meant.
fn explain_char(sign: char) -> String {
    let code = u32::from(sign);
    if is_quote(sign) {
        return format!("`{sign}` (U+{code:04X}) is a typographic quote; write a plain `\"` instead");
    }
    if is_dash(sign) {
        return format!("`{sign}` (U+{code:04X}) is a typographic dash; write a plain `-` instead");
    }
    if is_invisible(sign) {
        let name = if sign == '\u{a0}' { "a no-break space" } else { "an invisible character" };
        return format!("{name} (U+{code:04X}) stands on this line; write an ordinary space, or nothing, instead");
    }
    format!("`{sign}` (U+{code:04X}) stands outside of quotes; write text in plain quotes, or after a `#`, instead")
}

fn is_quote(sign: char) -> bool {
    matches!(sign, '\u{2018}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{b4}' | '\u{2032}' | '\u{2033}' | '\u{2039}' | '\u{203a}' | '\u{300c}'..='\u{300f}' | '\u{301d}'..='\u{301f}' | '\u{ff02}' | '\u{ff07}')
}

/// Decodes a file as editors of all systems save it: in UTF-8 or UTF-16, with or without a byte-order mark. Lines may end as
/// those of old Macs. `None` if it is in neither encoding.
pub fn decode(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let text = match bytes {
        // A file begins with an ASCII character, so the place of the zero tells the order of the bytes.
        [0xff, 0xfe, rest @ ..] => Cow::Owned(utf16(rest, u16::from_le_bytes)?),
        [0xfe, 0xff, rest @ ..] => Cow::Owned(utf16(rest, u16::from_be_bytes)?),
        [1..=u8::MAX, 0, 1..=u8::MAX, ..] => Cow::Owned(utf16(bytes, u16::from_le_bytes)?),
        [0, 1..=u8::MAX, ..] => Cow::Owned(utf16(bytes, u16::from_be_bytes)?),
        _ => Cow::Borrowed(str::from_utf8(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes)).ok()?),
    };
    Some(match text.contains('\r') && !text.contains('\n') {
        true => Cow::Owned(text.replace('\r', "\n")),
        false => text,
    })
}

fn utf16(bytes: &[u8], unit: impl Fn([u8; 2]) -> u16) -> Option<String> {
    let (units, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = units.iter().map(|&bytes| unit(bytes)).collect();
    // Text has no zeros: they show that each character takes four bytes.
    String::from_utf16(&units).ok().filter(|text| rest.is_empty() && !text.contains('\0'))
}

#[cfg(test)]
#[path = "syntax_errors_tests.rs"]
mod tests;

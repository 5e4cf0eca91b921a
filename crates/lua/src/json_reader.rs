//! Reads JSON into Lua values, with the leniency and the error texts of Redis' `cjson.decode`.

use mlua::Lua;

use super::c_api::Builder;
use super::errors;
use super::json_settings::{ARRAY_MARK, DEPTH_MAX, Settings};
use super::limits::Limits;

/// A part of a document.
enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    Colon,
    Comma,
    End,
    Text(Vec<u8>),
    Number(f64),
    Boolean(bool),
    Null,
    /// What is wrong with it.
    Invalid(&'static str),
}

impl Token {
    fn name(&self) -> &'static str {
        match self {
            Self::ObjectBegin => "T_OBJ_BEGIN",
            Self::ObjectEnd => "T_OBJ_END",
            Self::ArrayBegin => "T_ARR_BEGIN",
            Self::ArrayEnd => "T_ARR_END",
            Self::Colon => "T_COLON",
            Self::Comma => "T_COMMA",
            Self::End => "T_END",
            Self::Text(_) => "T_STRING",
            Self::Number(_) => "T_NUMBER",
            Self::Boolean(_) => "T_BOOLEAN",
            Self::Null => "T_NULL",
            Self::Invalid(what) => what,
        }
    }
}

pub(super) struct JsonReader<'a> {
    lua: &'a Lua,
    limits: &'a Limits,
    text: &'a [u8],
    settings: &'a Settings,
    /// Where the next token is searched.
    at: usize,
    /// Where the last token begins, or where it is wrong.
    token_at: usize,
    depth: i32,
}

impl<'a> JsonReader<'a> {
    pub(super) fn new(lua: &'a Lua, limits: &'a Limits, text: &'a [u8], settings: &'a Settings) -> Self {
        Self { lua, limits, text, settings, at: 0, token_at: 0, depth: 0 }
    }

    /// The only value of the text.
    pub(super) fn document(mut self, builder: &mut Builder<'_>) -> mlua::Result<()> {
        let first = self.token();
        self.value(builder, first)?;
        match self.token() {
            Token::End => Ok(()),
            other => Err(self.unexpected("the end", &other)),
        }
    }

    fn unexpected(&self, expected: &str, found: &Token) -> mlua::Error {
        let text = format!("Expected {expected} but found {} at character {}", found.name(), self.token_at + 1);
        errors::text(self.lua, text)
    }

    fn descend(&mut self) -> mlua::Result<()> {
        self.depth += 1;
        if self.depth <= self.settings.decode_depth_max.get().min(DEPTH_MAX) {
            return Ok(());
        }
        let text = format!("Found too many nested data structures ({}) at character {}", self.depth, self.at);
        Err(errors::text(self.lua, text))
    }

    fn value(&mut self, builder: &mut Builder<'_>, token: Token) -> mlua::Result<()> {
        self.limits.step(self.lua)?;
        match token {
            Token::Text(text) => builder.string(&text)?,
            Token::Number(number) => builder.number(number),
            Token::Boolean(value) => builder.boolean(value),
            Token::Null => builder.null_pointer(),
            Token::ObjectBegin => self.object(builder)?,
            Token::ArrayBegin => self.array(builder)?,
            other => return Err(self.unexpected("value", &other)),
        }
        Ok(())
    }

    fn object(&mut self, builder: &mut Builder<'_>) -> mlua::Result<()> {
        self.descend()?;
        builder.table(0, 0)?;
        let mut token = self.token();
        if !matches!(token, Token::ObjectEnd) {
            for count in 0.. {
                let Token::Text(key) = token else { return Err(self.unexpected("object key string", &token)) };
                builder.string(&key)?;
                let colon = self.token();
                if !matches!(colon, Token::Colon) {
                    return Err(self.unexpected("colon", &colon));
                }
                let first = self.token();
                self.value(builder, first)?;
                builder.add_pair(count)?;
                match self.token() {
                    Token::ObjectEnd => break,
                    Token::Comma => token = self.token(),
                    other => return Err(self.unexpected("comma or object end", &other)),
                }
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn array(&mut self, builder: &mut Builder<'_>) -> mlua::Result<()> {
        self.descend()?;
        builder.table(0, 0)?;
        if self.settings.marks_arrays.get() {
            // Each array gets a metatable of its own, so that no script can change that of another one.
            builder.table(0, 1)?;
            builder.string(ARRAY_MARK.as_bytes())?;
            builder.boolean(true);
            builder.add_pair(0)?;
            builder.set_metatable();
        }
        let mut token = self.token();
        if !matches!(token, Token::ArrayEnd) {
            for count in 0.. {
                self.value(builder, token)?;
                builder.add_element(count)?;
                match self.token() {
                    Token::ArrayEnd => break,
                    Token::Comma => token = self.token(),
                    other => return Err(self.unexpected("comma or array end", &other)),
                }
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn token(&mut self) -> Token {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        self.token_at = self.at;
        // The C library reads up to the first NUL.
        let first = self.text.get(self.at).copied().unwrap_or(0);
        let sign = match first {
            0 => return Token::End,
            b'{' => Token::ObjectBegin,
            b'}' => Token::ObjectEnd,
            b'[' => Token::ArrayBegin,
            b']' => Token::ArrayEnd,
            b':' => Token::Colon,
            b',' => Token::Comma,
            b'"' => return self.string(),
            b'-' | b'0'..=b'9' => return self.number(),
            _ => return self.word(),
        };
        self.at += 1;
        sign
    }

    fn word(&mut self) -> Token {
        for (word, token) in [("true", Token::Boolean(true)), ("false", Token::Boolean(false)), ("null", Token::Null)] {
            if self.text[self.at..].starts_with(word.as_bytes()) {
                self.at += word.len();
                return token;
            }
        }
        let may_be_number = matches!(self.text[self.at], b'+' | b'i' | b'I' | b'n' | b'N');
        if may_be_number && self.settings.decode_invalid.get() && starts_as_number(&self.text[self.at..]) {
            return self.number();
        }
        Token::Invalid("invalid token")
    }

    fn number(&mut self) -> Token {
        const INVALID: Token = Token::Invalid("invalid number");
        let text = &self.text[self.at..];
        let digits = text.strip_prefix(b"-").unwrap_or(text);
        let is_strict = match digits {
            [b'0', b'x' | b'X' | b'0'..=b'9', ..] => false,
            [b'0'..=b'9', ..] => true,
            _ => false,
        };
        if !is_strict && !self.settings.decode_invalid.get() {
            return INVALID;
        }
        match parse_number(text) {
            Some((number, length)) => {
                self.at += length;
                Token::Number(number)
            }
            None => INVALID,
        }
    }

    fn string(&mut self) -> Token {
        let mut text = Vec::new();
        let mut at = self.at + 1;
        loop {
            let rest = self.text.get(at..).unwrap_or_default();
            match rest {
                [] | [0, ..] => {
                    self.token_at = at;
                    return Token::Invalid("unexpected end of string");
                }
                [b'"', ..] => {
                    self.at = at + 1;
                    return Token::Text(text);
                }
                [b'\\', b'u', ..] => match unicode_escape(rest) {
                    Some((character, length)) => {
                        text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                        at += length;
                    }
                    None => {
                        self.token_at = at;
                        return Token::Invalid("invalid unicode escape code");
                    }
                },
                [b'\\', escaped, ..] => {
                    text.push(match escaped {
                        b'"' | b'\\' | b'/' => *escaped,
                        b'b' => b'\x08',
                        b't' => b'\t',
                        b'n' => b'\n',
                        b'f' => b'\x0c',
                        b'r' => b'\r',
                        _ => {
                            self.token_at = at;
                            return Token::Invalid("invalid escape code");
                        }
                    });
                    at += 2;
                }
                [b'\\'] => {
                    self.token_at = at;
                    return Token::Invalid("invalid escape code");
                }
                _ => {
                    let length = memchr::memchr3(b'"', b'\\', 0, rest).unwrap_or(rest.len());
                    text.extend_from_slice(&rest[..length]);
                    at += length;
                }
            }
        }
    }
}

/// The character of `\u1234`, or of two of these that are a surrogate pair, and how long that is.
fn unicode_escape(text: &[u8]) -> Option<(char, usize)> {
    let unit = |text: &[u8]| -> Option<u32> {
        let digits = text.strip_prefix(b"\\u")?.get(..4)?;
        let is_hex = digits.iter().all(u8::is_ascii_hexdigit);
        is_hex.then(|| u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok())?
    };
    let first = unit(text)?;
    if !(0xd800..0xdc00).contains(&first) {
        return Some((char::from_u32(first)?, 6));
    }
    let second = unit(&text[6..]).filter(|second| (0xdc00..0xe000).contains(second))?;
    let character = char::from_u32(0x1_0000 + ((first - 0xd800) << 10) + (second - 0xdc00))?;
    Some((character, 12))
}

/// Whether C's `strtod` reads a sign or a word at the start of the text as a number.
fn starts_as_number(text: &[u8]) -> bool {
    parse_number(text).is_some()
}

/// The number at the start of a text as C's `strtod` reads it, and how long it is.
fn parse_number(text: &[u8]) -> Option<(f64, usize)> {
    let sign_length = usize::from(matches!(text.first(), Some(b'+' | b'-')));
    let negative = text.first() == Some(&b'-');
    let rest = &text[sign_length..];
    let signed = |number: f64| if negative { -number } else { number };
    let begins_with =
        |word: &str| rest.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()));
    for (word, number) in [("infinity", f64::INFINITY), ("inf", f64::INFINITY), ("nan", f64::NAN)] {
        if begins_with(word) {
            return Some((signed(number), sign_length + word.len()));
        }
    }
    let count = |text: &[u8], belongs: fn(&u8) -> bool| text.iter().take_while(|byte| belongs(byte)).count();
    if begins_with("0x") {
        let digits = &rest[2..];
        let length = count(digits, u8::is_ascii_hexdigit);
        if length > 0 {
            let digit = |byte: &u8| char::from(*byte).to_digit(16).map_or(0.0, f64::from);
            let number = digits[..length].iter().fold(0.0, |number, byte| number * 16.0 + digit(byte));
            return Some((signed(number), sign_length + 2 + length));
        }
    }
    let whole = count(rest, u8::is_ascii_digit);
    let mut length = whole;
    let mut digits = whole;
    if rest.get(length) == Some(&b'.') {
        let decimals = count(&rest[length + 1..], u8::is_ascii_digit);
        digits += decimals;
        length += 1 + decimals;
    }
    if digits == 0 {
        return None;
    }
    if matches!(rest.get(length), Some(b'e' | b'E')) {
        let exponent_sign = usize::from(matches!(rest.get(length + 1), Some(b'+' | b'-')));
        let exponent = count(&rest[length + 1 + exponent_sign..], u8::is_ascii_digit);
        if exponent > 0 {
            length += 1 + exponent_sign + exponent;
        }
    }
    let number = std::str::from_utf8(&rest[..length]).ok()?.parse().ok()?;
    Some((signed(number), sign_length + length))
}

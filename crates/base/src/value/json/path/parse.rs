//! Parses a path by recursive descent.

use smallvec::{SmallVec, smallvec};

use super::filter::{Comparison, Filter, Operand, Pattern, Query};
use super::{Path, Segment, Selector};
use crate::value::json::value::CHILD_STEPS;
use crate::value::json::{Budget, JsonError, Text, text};

const PATH_BYTES_MAX: usize = 64 << 10;
/// These bound the recursion of the parser and of a walk. Each filter may walk the whole depth of the document again.
const FILTERS_MAX: usize = 4;
const PARENTHESES_MAX: usize = 32;
/// A name behind a dot ends at any of these. Only a name in brackets can contain them.
const DELIMITERS: &[u8] = b".[]()*?,'\"\\=!<>&|";

impl Path {
    /// Parses a path.
    ///
    /// # Errors
    /// If it is none or exceeds a bound, with the position.
    pub fn parse(path: &[u8], budget: &mut Budget) -> Result<Self, JsonError> {
        if let b"$" | b"." = path {
            return Ok(Self { segments: Vec::new(), is_legacy: path == b"." });
        }
        let invalid = |expected, at: usize| JsonError::Path { expected, at: at + 1 };
        if path.len() > PATH_BYTES_MAX {
            return Err(invalid("the end, since a path has 64 KB at most,", PATH_BYTES_MAX));
        }
        budget.spend(CHILD_STEPS * path.len())?;
        let path = str::from_utf8(path).map_err(|error| invalid("UTF-8", error.valid_up_to()))?;
        let is_legacy = !path.starts_with("$.") && !path.starts_with("$[");
        let mut parser = Parser { path, at: usize::from(!is_legacy), filters: 0, parentheses: 0, budget };
        let mut segments = Vec::new();
        if is_legacy && !path.starts_with(['.', '[']) {
            segments.push(parser.dotted(false)?);
        }
        parser.segments(&mut segments)?;
        if parser.at < path.len() { Err(parser.expected("'.' or '['")) } else { Ok(Self { segments, is_legacy }) }
    }
}

struct Parser<'a> {
    path: &'a str,
    at: usize,
    /// How many of these are open.
    filters: usize,
    parentheses: usize,
    budget: &'a mut Budget,
}

impl<'a> Parser<'a> {
    fn segments(&mut self, segments: &mut Vec<Segment>) -> Result<(), JsonError> {
        loop {
            let descends = self.take("..");
            let has_dot = descends || self.take(".");
            segments.push(match self.take("[") {
                true => Segment { selectors: self.selectors()?, descends },
                false if has_dot => self.dotted(descends)?,
                false => return Ok(()),
            });
        }
    }

    /// What follows a dot.
    fn dotted(&mut self, descends: bool) -> Result<Segment, JsonError> {
        if self.take("*") {
            return Ok(Segment { selectors: smallvec![Selector::Wildcard], descends });
        }
        let name = self.take_while(|byte| byte > b' ' && !DELIMITERS.contains(&byte));
        if name.is_empty() {
            return Err(self.expected("a name"));
        }
        let mut quoted = SmallVec::from_slice(b"\"");
        quoted.extend_from_slice(name.as_bytes());
        quoted.push(b'"');
        Ok(Segment { selectors: smallvec![Selector::Name(quoted)], descends })
    }

    /// What follows an opening bracket.
    fn selectors(&mut self) -> Result<SmallVec<[Selector; 1]>, JsonError> {
        let mut selectors = smallvec![self.selector()?];
        while self.take_token(",") {
            selectors.push(self.selector()?);
        }
        if self.take_token("]") { Ok(selectors) } else { Err(self.expected("',' or ']'")) }
    }

    fn selector(&mut self) -> Result<Selector, JsonError> {
        if self.take_token("*") {
            return Ok(Selector::Wildcard);
        }
        if self.take("?") {
            if self.filters == FILTERS_MAX {
                return Err(self.expected("no more than 4 filters within each other"));
            }
            self.filters += 1;
            let filter = self.disjunction()?;
            self.filters -= 1;
            return Ok(Selector::Filter(Box::new(filter)));
        }
        if let Some(name) = self.string()? {
            return Ok(Selector::Name(name.as_bytes().into()));
        }
        let start = self.integer()?;
        if !self.take_token(":") {
            return start.map(Selector::Index).ok_or_else(|| self.expected("a name in quotes, an index, '*' or '?'"));
        }
        let end = self.integer()?;
        let step = if self.take_token(":") { self.integer()? } else { None };
        Ok(Selector::Slice { start, end, step: step.unwrap_or(1) })
    }

    fn integer(&mut self) -> Result<Option<i64>, JsonError> {
        self.skip_spaces();
        let at = self.at + 1;
        match self.take_while(|byte| byte.is_ascii_digit() || byte == b'-') {
            "" => Ok(None),
            digits => digits.parse().map(Some).map_err(|_| JsonError::Path { expected: "an integer of 64 bits", at }),
        }
    }

    /// A string in single or double quotes, with the escapes of JSON and `\'`.
    fn string(&mut self) -> Result<Option<Text>, JsonError> {
        let [quote @ (b'\'' | b'"'), rest @ ..] = self.rest().as_bytes() else { return Ok(None) };
        let (mut json, mut rest) = (vec![b'"'], rest);
        loop {
            let (spelling, len): (&[u8], _) = match rest {
                [] => return Err(self.expected("a string that ends")),
                [first, ..] if first == quote => break,
                [b'\\', b'\'', ..] => (b"'", 2),
                [b'\\', _, ..] => (&rest[..2], 2),
                [b'"', ..] => (b"\\\"", 1),
                _ => (&rest[..1], 1),
            };
            json.extend_from_slice(spelling);
            rest = &rest[len..];
        }
        json.push(b'"');
        let string = self.json(&json, "a string with the escapes of JSON")?;
        self.at = self.path.len() - rest.len() + 1;
        Ok(Some(string))
    }

    /// Parses the JSON that begins at the current position.
    fn json(&mut self, json: &[u8], expected: &'static str) -> Result<Text, JsonError> {
        Text::parse(json, self.budget).map_err(|error| match error {
            JsonError::Syntax(_) => self.expected(expected),
            other => other,
        })
    }

    fn disjunction(&mut self) -> Result<Filter, JsonError> {
        self.joined("||", Filter::Any, |parser| parser.joined("&&", Filter::All, Self::condition))
    }

    /// One or more filters with a sign between them.
    fn joined(
        &mut self,
        sign: &str,
        join: fn(Vec<Filter>) -> Filter,
        filter: impl Fn(&mut Self) -> Result<Filter, JsonError>,
    ) -> Result<Filter, JsonError> {
        let mut filters = vec![filter(self)?];
        while self.take_token(sign) {
            filters.push(filter(self)?);
        }
        Ok(if filters.len() == 1 { filters.remove(0) } else { join(filters) })
    }

    fn condition(&mut self) -> Result<Filter, JsonError> {
        let is_negated = self.take_token("!");
        let filter = if self.take_token("(") { self.parenthesized()? } else { self.test()? };
        Ok(if is_negated { Filter::Not(Box::new(filter)) } else { filter })
    }

    fn parenthesized(&mut self) -> Result<Filter, JsonError> {
        if self.parentheses == PARENTHESES_MAX {
            return Err(self.expected("no more than 32 parentheses within each other"));
        }
        self.parentheses += 1;
        let filter = self.disjunction()?;
        self.parentheses -= 1;
        if self.take_token(")") { Ok(filter) } else { Err(self.expected("')'")) }
    }

    fn test(&mut self) -> Result<Filter, JsonError> {
        let is_whole = self.take_token("match(");
        if is_whole || self.take("search(") {
            let subject = self.operand()?;
            if !self.take_token(",") {
                return Err(self.expected("','"));
            }
            let filter = self.pattern(subject, is_whole)?;
            return if self.take_token(")") { Ok(filter) } else { Err(self.expected("')'")) };
        }
        let left = self.operand()?;
        if self.take_token("=~") {
            return self.pattern(left, false);
        }
        match (Comparison::SIGNS.into_iter().find(|(sign, _)| self.take(sign)), left) {
            (Some((_, comparison)), left) => Ok(Filter::Compare(left, comparison, self.operand()?)),
            (None, Operand::Query(query)) => Ok(Filter::Exists(query)),
            (None, _) => Err(self.expected("a comparison")),
        }
    }

    fn pattern(&mut self, subject: Operand, is_whole: bool) -> Result<Filter, JsonError> {
        self.skip_spaces();
        let invalid = self.expected("a regular expression in quotes, of moderate size,");
        match self.operand()? {
            Operand::Literal(text) => {
                Ok(Filter::Matches(subject, Pattern::of(text.as_value(), is_whole, self.budget)?.ok_or(invalid)?))
            }
            Operand::Query(query) => Ok(Filter::MatchesValue(subject, query, is_whole)),
            Operand::Length(_) | Operand::Count(_) => Err(invalid),
        }
    }

    fn query(&mut self) -> Result<Option<Query>, JsonError> {
        let is_absolute = self.take_token("$");
        if !is_absolute && !self.take("@") {
            return Ok(None);
        }
        let mut segments = Vec::new();
        self.segments(&mut segments)?;
        Ok(Some(Query { is_absolute, segments }))
    }

    fn operand(&mut self) -> Result<Operand, JsonError> {
        if let Some(query) = self.query()? {
            return Ok(Operand::Query(query));
        }
        for (name, function) in
            [("length(", Operand::Length as fn(_) -> _), ("count(", Operand::Count), ("value(", Operand::Query)]
        {
            if self.take(name) {
                let query = self.query()?.ok_or_else(|| self.expected("'@' or '$'"))?;
                return if self.take_token(")") { Ok(function(query)) } else { Err(self.expected("')'")) };
            }
        }
        if let Some(string) = self.string()? {
            return Ok(Operand::Literal(string));
        }
        let rest = self.rest().as_bytes();
        let len = match rest {
            [b'[' | b'{', ..] => text::container_len(rest),
            _ => rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count(),
        };
        let literal = self.json(&rest[..len], "'@', '$' or a value")?;
        self.at += len;
        Ok(Operand::Literal(literal))
    }

    fn rest(&self) -> &'a str {
        &self.path[self.at..]
    }

    fn take(&mut self, sign: &str) -> bool {
        let is_next = self.rest().starts_with(sign);
        self.at += if is_next { sign.len() } else { 0 };
        is_next
    }

    /// As [`Self::take`], behind any spaces.
    fn take_token(&mut self, sign: &str) -> bool {
        self.skip_spaces();
        self.take(sign)
    }

    fn skip_spaces(&mut self) {
        self.take_while(|byte| byte.is_ascii_whitespace());
    }

    /// The function has to take either all bytes outside of ASCII, or none of them.
    fn take_while(&mut self, is_taken: impl Fn(u8) -> bool) -> &'a str {
        let taken = &self.rest()[..self.rest().bytes().take_while(|&byte| is_taken(byte)).count()];
        self.at += taken.len();
        taken
    }

    fn expected(&self, expected: &'static str) -> JsonError {
        JsonError::Path { expected, at: self.at + 1 }
    }
}

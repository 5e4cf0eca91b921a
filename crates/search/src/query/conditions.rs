//! The structure of a query: and, or, not, optional, fields and attributes.
//!
//! ```text
//! dialect 2:  group = unary+ ("|" unary+)*
//! dialect 1:  group = (unary ("|" unary)*)+
//! unary       = ("-" | "~") unary | primary ["=>" "{" attributes "}"]
//! ```
//!
//! In dialect 1, words in a row are one primary. So `-a b` negates both, and `@title:a b` looks for both in the title.

use super::parser::{DEPTH_MAX, Parser};
use super::{Condition, Proximity, Query, WantedVector, brackets, text};
use crate::arguments::{self, keyword, parse_number};
use crate::definition::{FieldKind, Flags, WEIGHT_MAX};
use crate::error::{Result, not_offered, quoted};

/// A condition; `None` for one that has only stop words, and is left out.
type Parsed = Result<Option<Condition>>;

struct Conditions<'a> {
    parser: Parser<'a>,
    vectors: Vec<WantedVector>,
    depth: usize,
}

pub(super) fn parse(parser: Parser<'_>) -> Result<Query> {
    let fields = parser.settings.definition.fields.iter().enumerate();
    let text_fields = fields.filter(|(_, field)| matches!(field.kind, FieldKind::Text { .. }));
    let text_fields: Vec<usize> = text_fields.map(|(position, _)| position).collect();
    let mut conditions = Conditions { parser, vectors: Vec::new(), depth: 0 };
    let condition = if conditions.parser.peek().is_some() { conditions.group(&text_fields)? } else { None };
    let Conditions { mut parser, mut vectors, .. } = conditions;
    let mut nearest = None;
    if parser.take("=>") {
        let (vector, wanted) = brackets::nearest(&mut parser)?;
        nearest = Some((vectors.len(), wanted));
        vectors.push(vector);
    }
    if parser.peek().is_some() {
        return parser.fail("expected the end of the query");
    }
    Ok(Query { condition: condition.unwrap_or(Condition::Or(Vec::new())), vectors, nearest })
}

impl Conditions<'_> {
    /// Parses what stands between parentheses. Words are looked for in these `fields`.
    fn group(&mut self, fields: &[usize]) -> Parsed {
        match self.parser.settings.dialect {
            1 => self.all_of(|this| this.any_of(|this| this.unary(fields))),
            _ => self.any_of(|this| this.all_of(|this| this.unary(fields))),
        }
    }

    fn any_of(&mut self, mut next: impl FnMut(&mut Self) -> Parsed) -> Parsed {
        let mut conditions = Vec::from_iter(next(self)?);
        while text::skip_punctuation(&mut self.parser).is_some() && self.parser.take("|") {
            conditions.extend(next(self)?);
        }
        Ok(joined(conditions, Condition::Or))
    }

    fn all_of(&mut self, mut next: impl FnMut(&mut Self) -> Parsed) -> Parsed {
        let mut conditions = Vec::from_iter(next(self)?);
        while text::skip_punctuation(&mut self.parser).is_some_and(|byte| !b")|=".contains(&byte)) {
            conditions.extend(next(self)?);
        }
        Ok(joined(conditions, Condition::And))
    }

    fn unary(&mut self, fields: &[usize]) -> Parsed {
        if self.depth == DEPTH_MAX {
            return self.parser.fail(format_args!("a query may have {DEPTH_MAX} levels"));
        }
        self.depth += 1;
        self.parser.count_memory(0)?;
        text::skip_punctuation(&mut self.parser);
        let condition = if self.parser.take("-") {
            self.unary(fields)?.map(|inner| Condition::Not(inner.into()))
        } else if self.parser.take("~") {
            self.unary(fields)?.map(|inner| Condition::Optional(inner.into()))
        } else {
            let mut condition = self.primary(fields)?;
            self.attributes(condition.as_mut())?;
            condition
        };
        self.depth -= 1;
        Ok(condition)
    }

    fn primary(&mut self, fields: &[usize]) -> Parsed {
        let parser = &mut self.parser;
        if parser.take("(") {
            let condition = self.group(fields)?;
            return self.parser.expect(")").map(|()| condition);
        } else if parser.take("@") {
            return self.in_fields();
        } else if parser.take("ismissing(") {
            return self.missing().map(Some);
        } else if !text::is_word_next(parser) && parser.take("*") {
            return Ok(Some(Condition::And(Vec::new())));
        }
        let mut words = Vec::from_iter(text::words(parser, fields)?);
        while text::take_hyphen(parser) || parser.settings.dialect == 1 && text::is_word_next(parser) {
            words.extend(text::words(parser, fields)?);
        }
        Ok(joined(words, Condition::And))
    }

    /// What follows an `@`.
    fn in_fields(&mut self) -> Parsed {
        let parser = &mut self.parser;
        let start = parser.rest;
        let mut named = vec![parser.field()?];
        while parser.take_adjacent("|") {
            parser.count_memory(0)?;
            named.push(parser.field()?);
        }
        if named.iter().all(|(_, field)| matches!(field.kind, FieldKind::Text { .. })) {
            parser.expect(":")?;
            let mut fields: Vec<usize> = named.into_iter().map(|(position, _)| position).collect();
            ringkv_base::util::sort::ascending(&mut fields);
            fields.dedup();
            return self.unary(&fields);
        }
        let [(position, field)] = named[..] else {
            return parser.fail_at(start, "only TEXT fields can be named together");
        };
        if matches!(field.kind, FieldKind::Numeric)
            && let Some(condition) = brackets::comparison(parser, position)?
        {
            return Ok(Some(condition));
        }
        parser.expect(":")?;
        let opening = if matches!(field.kind, FieldKind::Tag { .. }) { "{" } else { "[" };
        if !parser.take(opening) {
            return parser.fail(format_args!(
                "expected `{opening}`, since {} is a {} field",
                quoted(&field.name),
                field.kind.name()
            ));
        }
        let condition = match &field.kind {
            FieldKind::Tag { .. } => text::tags(parser, (position, field))?,
            FieldKind::Numeric => brackets::range(parser, position)?,
            FieldKind::Geo => brackets::radius(parser, position)?,
            FieldKind::Vector(options) => {
                let (vector, distance) = brackets::vector_range(parser, (position, options))?;
                self.vectors.push(vector);
                Condition::Near { vector: self.vectors.len() - 1, distance }
            }
            FieldKind::Text { .. } => unreachable!("words were parsed above"),
        };
        let is_excluded = field.has(Flags::NOINDEX);
        Ok(Some(if is_excluded { Condition::Or(Vec::new()) } else { condition }))
    }

    fn missing(&mut self) -> Result<Condition> {
        let parser = &mut self.parser;
        let start = parser.rest;
        parser.expect("@")?;
        let (position, field) = parser.field()?;
        if !field.has(Flags::INDEXMISSING) {
            return parser.fail_at(start, "'ismissing' requires the field to be defined with 'INDEXMISSING'");
        }
        parser.expect(")").map(|()| Condition::Missing { field: position })
    }

    fn attributes(&mut self, mut condition: Option<&mut Condition>) -> Result<()> {
        let Self { parser, vectors, .. } = self;
        let mut proximity = Proximity::default();
        brackets::attributes(parser, |parser, name| {
            match (&*keyword(name), condition.as_deref_mut()) {
                ("WEIGHT", condition) => {
                    let is_weight = |weight: &f64| (0.0..=WEIGHT_MAX).contains(weight);
                    let factor = parser.parsed("a weight", |text| parse_number(text).filter(is_weight))?;
                    if let Some(condition) = condition {
                        condition.weigh(factor);
                    }
                }
                ("SLOP", _) => {
                    proximity.slop = parser.parsed("a whole number", arguments::parse::<i32>)?.try_into().ok();
                }
                ("INORDER", _) => {
                    proximity.is_ordered =
                        parser.parsed("true or false", |text| arguments::parse(&text.to_ascii_lowercase()))?;
                }
                ("YIELD_DISTANCE_AS", Some(Condition::Near { vector, .. })) => {
                    vectors[*vector].name = Some(parser.value("a name")?);
                }
                // Ranges are exact.
                ("EPSILON", Some(Condition::Near { .. })) => _ = parser.parsed("a number", parse_number)?,
                _ => return not_offered(format_args!("the attribute {} here", quoted(name))),
            }
            Ok(())
        })?;
        if let Some(condition) = condition {
            condition.require_proximity(proximity);
        }
        Ok(())
    }
}

fn joined(mut conditions: Vec<Condition>, join: fn(Vec<Condition>) -> Condition) -> Option<Condition> {
    if conditions.len() > 1 { Some(join(conditions)) } else { conditions.pop() }
}

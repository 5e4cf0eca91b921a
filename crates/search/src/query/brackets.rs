//! What stands in square brackets in a query, which is about numbers, places and vectors, and the attributes in braces.

use bytes::Bytes;
use ringkv_base::util::earth::{Point, meters_in};

use super::parser::Parser;
use super::{Condition, WantedVector};
use crate::arguments::{keyword, parse, parse_number};
use crate::definition::FieldKind;
use crate::error::{Result, not_offered, quoted};
use crate::rows::ROWS_MAX;
use crate::vector::{Nearest, VectorOptions};

/// `min max]` or `number]`. A bound with a parenthesis before it is excluded.
pub(super) fn range(parser: &mut Parser<'_>, field: usize) -> Result<Condition> {
    let min = bound(parser, f64::next_up)?;
    parser.take(",");
    let max = if parser.peek() == Some(b']') { min } else { bound(parser, f64::next_down)? };
    parser.expect("]").map(|()| Condition::Range { field, range: min..=max })
}

fn bound(parser: &mut Parser<'_>, exclude: fn(f64) -> f64) -> Result<f64> {
    let is_excluded = parser.take("(");
    let is_negated = parser.rest.starts_with(b"-$") && parser.take("-");
    let (number, is_excluded) = parser.parsed("a number", |text| match text.strip_prefix(b"(") {
        Some(text) => Some((parse_number(text)?, true)),
        None => Some((parse_number(text)?, is_excluded)),
    })?;
    let number = if is_negated { -number } else { number };
    Ok(if is_excluded { exclude(number) } else { number })
}

/// An operator and a number, if these follow the name of a numeric field.
pub(super) fn comparison(parser: &mut Parser<'_>, field: usize) -> Result<Option<Condition>> {
    let Some(operator) = ["==", "!=", ">=", "<=", ">", "<"].into_iter().find(|operator| parser.take(operator)) else {
        return Ok(None);
    };
    let number = parser.parsed("a number", parse_number)?;
    let range = match operator {
        ">=" => number..=f64::INFINITY,
        ">" => number.next_up()..=f64::INFINITY,
        "<=" => f64::NEG_INFINITY..=number,
        "<" => f64::NEG_INFINITY..=number.next_down(),
        _ => number..=number,
    };
    let condition = Condition::Range { field, range };
    Ok(Some(if operator == "!=" { Condition::Not(condition.into()) } else { condition }))
}

/// `longitude latitude radius unit]`
pub(super) fn radius(parser: &mut Parser<'_>, field: usize) -> Result<Condition> {
    let longitude =
        parser.parsed("a longitude", |text| parse_number(text).filter(|&it| Point::new(it, 0.0).is_some()))?;
    let center = parser.parsed("a latitude", |text| Point::new(longitude, parse_number(text)?))?;
    let radius = parser.parsed("a radius", |text| parse_number(text).filter(|&radius| radius >= 0.0))?;
    let meters = radius * parser.parsed("one of the units m, km, mi and ft", meters_in)?;
    parser.expect("]").map(|()| Condition::Radius { field, center, meters })
}

/// `VECTOR_RANGE distance $vector]`
pub(super) fn vector_range(
    parser: &mut Parser<'_>,
    (field, options): (usize, &VectorOptions),
) -> Result<(WantedVector, f64)> {
    parser.expect("VECTOR_RANGE")?;
    let distance = parser.parsed("a distance", parse_number)?;
    let bytes = vector(parser, options)?;
    parser.expect("]").map(|()| (WantedVector { field, bytes, name: None }, distance))
}

/// `[KNN count @field $vector option value ...]`, perhaps with attributes.
pub(super) fn nearest(parser: &mut Parser<'_>) -> Result<(WantedVector, Nearest)> {
    parser.expect("[")?;
    parser.expect("KNN")?;
    let what = format!("a number of neighbours up to {ROWS_MAX}");
    let count = parser.parsed(&what, |text| parse(text).filter(|&count| count <= ROWS_MAX))?;
    let start = parser.rest;
    parser.expect("@")?;
    let (position, field) = parser.field()?;
    let FieldKind::Vector(options) = &field.kind else { return parser.fail_at(start, "expected a VECTOR field") };
    let bytes = vector(parser, options)?;
    let mut name = Bytes::from([b"__", &field.name[..], b"_score"].concat());
    let mut nearest = Nearest { count, measured_min: None };
    let mut option = |parser: &mut Parser<'_>, option: &[u8]| {
        match &*keyword(option) {
            "AS" | "YIELD_DISTANCE_AS" => name = parser.value("a name")?,
            "EF_RUNTIME" => nearest.measured_min = nearest.measured_min.max(Some(small_count(parser)?)),
            "HYBRID_POLICY" => {
                let is_exact = parser.parsed("ADHOC_BF or BATCHES", |policy| match &*keyword(policy) {
                    "ADHOC_BF" => Some(true),
                    policy => (policy == "BATCHES").then_some(false),
                })?;
                nearest.measured_min = nearest.measured_min.max(is_exact.then_some(Nearest::ALL));
            }
            // The filter always comes first, so there are no batches.
            "BATCH_SIZE" => _ = small_count(parser)?,
            _ => return not_offered(format_args!("the option {} of KNN", quoted(option))),
        }
        Ok(())
    };
    while !parser.take("]") {
        let word = parser.word("`]`")?;
        option(parser, &word)?;
    }
    attributes(parser, option)?;
    Ok((WantedVector { field: position, bytes, name: Some(name) }, nearest))
}

fn small_count(parser: &mut Parser<'_>) -> Result<usize> {
    parser.parsed("a whole number", parse::<u32>).map(|count| count as usize)
}

fn vector(parser: &mut Parser<'_>, options: &VectorOptions) -> Result<Bytes> {
    let start = parser.rest;
    match parser.parameter()? {
        Some(bytes) if bytes.len() == options.byte_len() => Ok(bytes.clone()),
        Some(bytes) => {
            let (size, expected) = (bytes.len(), options.byte_len());
            parser.fail_at(
                start,
                format_args!("query vector blob size ({size}) does not match index's expected size ({expected})"),
            )
        }
        None => parser.fail("expected a parameter with the vector"),
    }
}

/// `=>{$name: value; ...}`, if that comes next. `take_value` is called with each name.
pub(super) fn attributes(
    parser: &mut Parser<'_>,
    mut take_value: impl FnMut(&mut Parser<'_>, &[u8]) -> Result<()>,
) -> Result<()> {
    let start = parser.rest;
    if !(parser.take("=>") && parser.take("{")) {
        parser.rest = start;
        return Ok(());
    }
    while !parser.take("}") {
        parser.expect("$")?;
        let name = parser.word("the name of an attribute")?;
        parser.expect(":")?;
        take_value(parser, &name)?;
        parser.take(";");
    }
    Ok(())
}

//! FILTER and GEOFILTER of FT.SEARCH, which older clients send in place of brackets in the query.

use ringkv_base::util::earth::{Point, meters_in};

use super::Condition;
use crate::arguments::{Arguments, parse_number};
use crate::definition::{Definition, Flags};
use crate::error::Result;

/// `field min max`. A bound with a parenthesis before it is excluded.
pub(crate) fn numeric(definition: &Definition, arguments: &mut Arguments<'_>) -> Result<Condition> {
    let name = arguments.value("FILTER")?;
    let mut bound = |exclude: fn(f64) -> f64| {
        arguments.parsed("FILTER", "number", |word| match word.strip_prefix(b"(") {
            Some(word) => parse_number(word).map(exclude),
            None => parse_number(word),
        })
    };
    let range = bound(f64::next_up)?..=bound(f64::next_down)?;
    on_field(definition, name, "NUMERIC", |field| Condition::Range { field, range })
}

/// `field longitude latitude radius unit`
pub(crate) fn geo(definition: &Definition, arguments: &mut Arguments<'_>) -> Result<Condition> {
    const OPTION: &str = "GEOFILTER";
    let name = arguments.value(OPTION)?;
    let longitude = arguments.parsed(OPTION, "longitude", |word| Point::new(parse_number(word)?, 0.0))?.longitude;
    let center = arguments.parsed(OPTION, "latitude", |word| Point::new(longitude, parse_number(word)?))?;
    let meters = arguments.amount(OPTION, f64::INFINITY)? * arguments.parsed(OPTION, "unit such as km", meters_in)?;
    on_field(definition, name, "GEO", |field| Condition::Radius { field, center, meters })
}

fn on_field(
    definition: &Definition,
    name: &[u8],
    kind: &str,
    condition: impl FnOnce(usize) -> Condition,
) -> Result<Condition> {
    let field = definition.position_of_kind(name, kind)?;
    Ok(if definition.fields[field].has(Flags::NOINDEX) { Condition::Or(Vec::new()) } else { condition(field) })
}

//! The functions in expressions. One that lacks an argument of the right kind has no value.

use std::ops::RangeInclusive;

use chrono::Datelike;
use ringkv_base::util::earth::Point;

use super::dates;
use crate::cell::Cell;
use crate::document::parse_place;
use crate::words::lower_case;

/// A specifier of two bytes becomes a time of at most twice so many.
const TIME_GROWTH: usize = 20;

#[derive(Clone, Debug)]
pub(crate) struct Function {
    /// How many arguments it takes.
    pub(super) arity: RangeInclusive<usize>,
    /// If its value can be far larger than one argument: at most so many times as large as all together.
    pub(super) growth: Option<usize>,
    pub(super) call: fn(&[Cell]) -> Option<Cell>,
}

impl Function {
    pub(super) fn new(arity: usize, call: fn(&[Cell]) -> Option<Cell>) -> Self {
        Self { arity: arity..=arity, growth: None, call }
    }
}

/// The function with this name in lower case.
#[expect(clippy::cast_precision_loss, reason = "lengths are far below 2^52")]
pub(super) fn named(name: &[u8]) -> Option<Function> {
    let of = |arity, call| Some(Function::new(arity, call));
    match name {
        b"exists" => of(1, |cells| Some(truth(cells[0] != Cell::Missing))),
        b"abs" => of(1, |cells| of_number(cells, f64::abs)),
        b"ceil" => of(1, |cells| of_number(cells, f64::ceil)),
        b"floor" => of(1, |cells| of_number(cells, f64::floor)),
        b"sqrt" => of(1, |cells| of_number(cells, f64::sqrt)),
        b"exp" => of(1, |cells| of_number(cells, f64::exp)),
        b"log" => of(1, |cells| of_number(cells, f64::ln)),
        b"log2" => of(1, |cells| of_number(cells, f64::log2)),
        b"to_number" => of(1, |cells| of_number(cells, std::convert::identity)),
        b"minute" => of(1, |cells| of_number(cells, |seconds| (seconds / 60.0).floor() * 60.0)),
        b"hour" => of(1, |cells| of_number(cells, |seconds| (seconds / 3600.0).floor() * 3600.0)),
        b"day" => of(1, |cells| of_number(cells, |seconds| (seconds / 86_400.0).floor() * 86_400.0)),
        b"to_str" => of(1, |cells| cells[0].to_text().map(Cell::Text)),
        b"lower" => of(1, |cells| Some(Cell::text(&lower_case(&cells[0].to_text()?)))),
        b"upper" => of(1, |cells| Some(Cell::Text(str::from_utf8(&cells[0].to_text()?).ok()?.to_uppercase().into()))),
        b"strlen" => of(1, |cells| Some(Cell::Number(cells[0].to_text()?.len() as f64))),
        b"startswith" => of(2, |cells| Some(truth(cells[0].to_text()?.starts_with(&cells[1].to_text()?)))),
        b"contains" => of(2, |cells| {
            Some(Cell::Number(memchr::memmem::find_iter(&cells[0].to_text()?, &cells[1].to_text()?).count() as f64))
        }),
        b"substr" => of(3, substring),
        b"case" => of(3, |cells| Some(cells[if is_true(&cells[0]) { 1 } else { 2 }].clone())),
        b"format" => Some(Function { arity: 1..=usize::MAX, growth: Some(1), call: format }),
        b"split" => Some(Function { arity: 1..=3, growth: Some(size_of::<Cell>()), call: split }),
        b"geodistance" => Some(Function { arity: 2..=4, growth: None, call: geo_distance }),
        b"timefmt" => Some(Function { arity: 1..=2, growth: Some(TIME_GROWTH), call: dates::format }),
        b"parsetime" => Some(Function { arity: 1..=2, growth: None, call: dates::parse }),
        b"month" => of(1, dates::start_of_month),
        b"year" => of(1, |cells| dates::part(cells, |time| time.year().into())),
        b"monthofyear" => of(1, |cells| dates::part(cells, |time| time.month0().into())),
        b"dayofyear" => of(1, |cells| dates::part(cells, |time| time.ordinal0().into())),
        b"dayofmonth" => of(1, |cells| dates::part(cells, |time| time.day().into())),
        b"dayofweek" => of(1, |cells| dates::part(cells, |time| time.weekday().num_days_from_sunday().into())),
        _ => None,
    }
}

pub(super) fn truth(is_true: bool) -> Cell {
    Cell::Number(u8::from(is_true).into())
}

pub(crate) fn is_true(value: &Cell) -> bool {
    match value {
        Cell::Missing => false,
        Cell::Number(number) => *number != 0.0,
        Cell::Text(text) => !text.is_empty(),
        Cell::List(cells) => !cells.is_empty(),
    }
}

fn of_number(cells: &[Cell], function: fn(f64) -> f64) -> Option<Cell> {
    Some(Cell::Number(function(cells[0].to_number()?)))
}

/// A negative offset counts from the end, and a length of -1 goes to the end.
#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "they are clamped to the text"
)]
fn substring(cells: &[Cell]) -> Option<Cell> {
    let (text, offset, count) = (cells[0].to_text()?, cells[1].to_number()?, cells[2].to_number()?);
    let position = |position: f64| (position as usize).min(text.len());
    let start = position(if offset < 0.0 { text.len() as f64 + offset } else { offset });
    let end = position(if count < 0.0 { text.len() as f64 + count + 1.0 } else { start as f64 + count });
    Some(Cell::Text(text.slice(start..end.max(start))))
}

/// Puts the further arguments in the places of `%s`, and a percent sign in that of `%%`.
fn format(cells: &[Cell]) -> Option<Cell> {
    let (template, mut arguments) = (cells[0].to_text()?, cells[1..].iter());
    let (mut bytes, mut text) = (template.iter(), Vec::new());
    while let Some(&byte) = bytes.next() {
        match (byte == b'%').then(|| bytes.next()) {
            None | Some(Some(b'%')) => text.push(byte),
            Some(Some(b's')) => text.extend_from_slice(arguments.next()?.to_text().as_deref().unwrap_or(b"(null)")),
            Some(_) => return None,
        }
    }
    Some(Cell::Text(text.into()))
}

/// Divides a text at each byte of the second argument, and strips those of the third from the parts. Empty parts are left out.
fn split(cells: &[Cell]) -> Option<Cell> {
    let set_at = |position: usize, default: &'static str| {
        let mut set = [false; 256];
        for byte in cells.get(position).map_or(Some(default.into()), Cell::to_text)? {
            set[usize::from(byte)] = true;
        }
        Some(move |byte: &u8| set[usize::from(*byte)])
    };
    let (text, is_separator, is_stripped) = (cells[0].to_text()?, set_at(1, ",")?, set_at(2, " ")?);
    let is_kept = |byte: &u8| !is_stripped(byte);
    let stripped =
        |part: &[u8]| Some(Cell::text(&part[part.iter().position(is_kept)?..=part.iter().rposition(is_kept)?]));
    Some(Cell::List(text.split(is_separator).filter_map(stripped).collect()))
}

/// The meters between two places, to the centimeter. Each is a text as in a GEO field, or two numbers.
fn geo_distance(cells: &[Cell]) -> Option<Cell> {
    let mut cells = cells.iter();
    let mut place = || match cells.next()? {
        first if let Some(longitude) = first.to_number() => Point::new(longitude, cells.next()?.to_number()?),
        first => parse_place(&first.to_text()?).ok(),
    };
    let meters = place()?.distance_to(place()?);
    cells.next().is_none().then(|| Cell::Number((meters * 100.0).round() / 100.0))
}

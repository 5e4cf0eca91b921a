//! The functions on times, which are Unix seconds and are shown in UTC.

use chrono::format::{Parsed, StrftimeItems};
use chrono::{DateTime, Datelike, NaiveTime, Utc};

use crate::cell::Cell;

#[expect(clippy::cast_possible_truncation, reason = "a number that is too large is no time either")]
fn time_in(cell: &Cell) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(cell.to_number().filter(|seconds| seconds.is_finite())?.floor() as i64, 0)
}

#[expect(clippy::cast_precision_loss, reason = "the calendar ends far below 2^52 seconds")]
fn seconds_of(time: DateTime<Utc>) -> Cell {
    Cell::Number(time.timestamp() as f64)
}

/// The format in the second argument, or else that of ISO 8601.
fn format_in(cells: &[Cell]) -> Option<&str> {
    match cells.get(1) {
        None => Some("%FT%TZ"),
        Some(Cell::Text(format)) => str::from_utf8(format).ok(),
        Some(_) => None,
    }
}

pub(super) fn part(cells: &[Cell], part: fn(DateTime<Utc>) -> f64) -> Option<Cell> {
    Some(Cell::Number(part(time_in(&cells[0])?)))
}

pub(super) fn start_of_month(cells: &[Cell]) -> Option<Cell> {
    Some(seconds_of(time_in(&cells[0])?.date_naive().with_day(1)?.and_time(NaiveTime::MIN).and_utc()))
}

pub(super) fn format(cells: &[Cell]) -> Option<Cell> {
    let mut text = String::new();
    time_in(&cells[0])?.format(format_in(cells)?).write_to(&mut text).ok()?;
    Some(Cell::Text(text.into()))
}

/// A text without a month, a day or a time of day means the first one. What follows the format is ignored.
pub(super) fn parse(cells: &[Cell]) -> Option<Cell> {
    let mut parts = Parsed::new();
    chrono::format::parse_and_remainder(
        &mut parts,
        str::from_utf8(&cells[0].to_text()?).ok()?,
        StrftimeItems::new(format_in(cells)?),
    )
    .ok()?;
    if parts.timestamp().is_none() {
        if parts.to_naive_date().is_err() {
            parts.set_month(parts.month().unwrap_or(1).into()).ok()?;
            parts.set_day(parts.day().unwrap_or(1).into()).ok()?;
        }
        parts.set_hour((12 * parts.hour_div_12().unwrap_or(0) + parts.hour_mod_12().unwrap_or(0)).into()).ok()?;
        parts.set_minute(parts.minute().unwrap_or(0).into()).ok()?;
    }
    parts.set_offset(parts.offset().unwrap_or(0).into()).ok()?;
    Some(seconds_of(parts.to_datetime().ok()?.to_utc()))
}

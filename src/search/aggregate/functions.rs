//! The functions in expressions. One that lacks an argument of the right kind has no value.

use crate::search::cell::Cell;
use crate::search::words::lower_case;

/// A function, with the number of its arguments.
#[derive(Clone, Copy, Debug)]
pub(super) struct Function {
    pub(super) arity: usize,
    pub(super) call: fn(&[Cell]) -> Option<Cell>,
}

/// The function with this name in lower case.
#[expect(clippy::cast_precision_loss, reason = "lengths are far below 2^52")]
pub(super) fn named(name: &[u8]) -> Option<Function> {
    let of = |arity, call| Some(Function { arity, call });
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
        _ => None,
    }
}

pub(super) fn truth(is_true: bool) -> Cell {
    Cell::Number(u8::from(is_true).into())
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

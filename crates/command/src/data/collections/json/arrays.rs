//! The commands on the arrays of a document.

use ringkv_base::value::json::{JsonType, Numbers, Text};

use super::call::Call;
use super::read::{IfMissing, reply_each};
use crate::data::collections::arguments::{index_range, integer};
use crate::data::collections::replies::{Replies, check_reply_bytes};
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;

/// JSON.ARRAPPEND key path value \[value ...\].
pub(super) fn append(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    insert_at(call, None, &call.args()[3..])
}

/// JSON.ARRINSERT key path index value \[value ...\].
pub(super) fn insert(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    insert_at(call, Some(integer(call.args()[3])?), &call.args()[4..])
}

/// Inserts values before the element with an index, or at the end.
fn insert_at(call: &mut Call<'_, '_>, index: Option<i64>, values: &[&[u8]]) -> Result<(), CommandError> {
    let elements = Text::parse_array(values, &mut call.budget)?;
    let lengths = call.edit_each((call.args()[2], JsonType::Array), |array, edits, budget| {
        let len = array.value.len(budget)?;
        let position = index.map_or(Some(len), |index| position_of(index, len)).filter(|&position| position <= len);
        edits.insert(
            array,
            position.ok_or_else(|| CommandError::text("ERR index out of bounds"))?,
            &elements,
            budget,
        )?;
        Ok(len + values.len())
    })?;
    lengths.reply(call.context, |context, length| context.length(length));
    Ok(())
}

/// The position that an index stands for, unless it lies before the first. A negative index counts from the end.
fn position_of(index: i64, len: usize) -> Option<usize> {
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    if index < 0 { len.checked_sub(distance) } else { Some(distance) }
}

/// JSON.ARRPOP key \[path \[index\]\]. An index beyond either end stands for that end.
pub(super) fn pop(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    call.limit_args(4, "json.arrpop")?;
    let (index, mut reply_bytes) = (call.args().get(3).map_or(Ok(-1), |index| integer(index))?, 0);
    let popped = call.edit_each((call.path_at(2), JsonType::Array), |array, edits, budget| {
        let len = array.value.len(budget)?;
        let position = position_of(index, len).unwrap_or(0).min(len.saturating_sub(1));
        let Some((_, element)) = array.value.children_from(position).next() else { return Ok(None) };
        let text = element.text(budget)?.into_owned();
        reply_bytes += text.len();
        check_reply_bytes(reply_bytes)?;
        edits.remove_element(array, position, budget)?;
        Ok(Some(text))
    })?;
    popped.reply(call.context, |context, text| context.optional_bulk(text.as_deref()));
    Ok(())
}

/// JSON.ARRTRIM key path start stop.
pub(super) fn trim(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    let (start, stop) = (integer(call.args()[3])?, integer(call.args()[4])?);
    let lengths = call.edit_each((call.args()[2], JsonType::Array), |array, edits, budget| {
        let len = array.value.len(budget)?;
        let kept = index_range(start, stop, len);
        if kept.len() < len {
            edits.keep(array, kept.clone(), budget)?;
        }
        Ok(kept.len())
    })?;
    lengths.reply(call.context, |context, length| context.length(length));
    Ok(())
}

/// JSON.ARRINDEX key path value \[start \[stop\]\]. The stop is not included, and 0 stands for the end.
pub(super) fn index(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    call.limit_args(6, "json.arrindex")?;
    let args = call.args();
    let bound = |position: usize| args.get(position).map_or(Ok(0), |index| integer(index));
    let (wanted, start, stop) = (call.text(args[3])?, bound(4)?, bound(5)?);
    reply_each(call, (args[2], Some(JsonType::Array)), IfMissing::Fail, |call, array| {
        let len = array.len(&mut call.budget)?;
        let position = |index| position_of(index, len).unwrap_or(0);
        let positions = position(start)..if stop == 0 { len } else { position(stop) };
        for (position, (_, element)) in positions.clone().zip(array.children_from(positions.start)) {
            if wanted.as_value().equals(element, Numbers::ByType, &mut call.budget)? {
                call.context.length(position);
                return Ok(());
            }
        }
        call.context.integer(-1);
        Ok(())
    })
}

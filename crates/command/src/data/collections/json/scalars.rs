//! The commands that change numbers, strings and booleans.

use ringkv_base::codec::Protocol;
use ringkv_base::value::json::{JsonError, JsonType, Number};

use super::call::{Call, DEFAULT_PATH, Results, wrong_type};
use super::resp;
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;

/// JSON.NUMINCRBY and JSON.NUMMULTBY key path number. RESP2 has the results as JSON, and RESP3 as an array for any path.
pub(super) fn calculate(
    call: &mut Call<'_, '_>,
    operation: fn(Number, Number) -> Result<Number, JsonError>,
) -> Result<(), CommandError> {
    let text = call.text(call.args()[3])?;
    let operand = text.as_value().number().ok_or_else(|| CommandError::text("ERR the value is not a number"))?;
    let results = call.edit_each((call.args()[2], JsonType::Double), |found, edits, budget| {
        let number = found.value.number().ok_or_else(|| wrong_type(JsonType::Double, found.value))?;
        let result = operation(number, operand)?;
        edits.set_number(found, result, budget)?;
        Ok(result)
    })?;
    match (results, call.context.protocol) {
        (results, Protocol::Resp2) => call.context.bulk(&text_of(&results)),
        (Results::Legacy(only), _) => Results::Each([Some(only)].into()).reply(call.context, resp::number),
        (each, _) => each.reply(call.context, resp::number),
    }
    Ok(())
}

fn text_of(results: &Results<Number>) -> Vec<u8> {
    let mut text = Vec::with_capacity(32);
    match results {
        Results::Legacy(number) => number.write(&mut text),
        Results::Each(numbers) => {
            text.push(b'[');
            for number in numbers {
                match number {
                    Some(number) => number.write(&mut text),
                    None => text.extend_from_slice(b"null"),
                }
                text.push(b',');
            }
            text.pop_if(|last| *last == b',');
            text.push(b']');
        }
    }
    text
}

/// JSON.STRAPPEND key \[path\] string.
pub(super) fn append(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    let (path, json) = match call.args()[2..] {
        [json] => (DEFAULT_PATH, json),
        [path, json] => (path, json),
        _ => return Err(CommandError::WrongArity("json.strappend")),
    };
    let suffix = call.text(json)?;
    if suffix.as_value().json_type() != JsonType::String {
        return Err(CommandError::text("ERR the value is not a JSON string: put it in double quotes"));
    }
    let added = suffix.as_value().len(&mut call.budget)?;
    let lengths = call.edit_each((path, JsonType::String), |found, edits, budget| {
        edits.append(found, &suffix, budget)?;
        Ok(found.value.len(budget)? + added)
    })?;
    lengths.reply(call.context, |context, length| context.length(length));
    Ok(())
}

/// JSON.TOGGLE key \[path\]. A legacy path has the new value as JSON, and any other as 1 or 0.
pub(super) fn toggle(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    call.limit_args(3, "json.toggle")?;
    let values = call.edit_each((call.path_at(2), JsonType::Boolean), |found, edits, budget| {
        let value = !found.value.is_true();
        edits.set_boolean(found, value, budget)?;
        Ok(value)
    })?;
    match values {
        Results::Legacy(value) => call.context.bulk(if value { b"true" } else { b"false" }),
        each @ Results::Each(_) => each.reply(call.context, |context, value| context.integer(value.into())),
    }
    Ok(())
}

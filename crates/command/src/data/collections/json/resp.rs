//! Values of a document as values of RESP.

use ringkv_base::codec::reply;
use ringkv_base::value::json::{JsonType, JsonValue, Number};
use ringkv_cluster::handler::UpdateContext;

use super::call::Call;
use super::read::{IfMissing, reply_each};
use crate::data::collections::replies::{Replies, check_size};
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;

/// JSON.RESP key \[path\].
pub(super) fn resp(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    call.limit_args(3, "json.resp")?;
    let reply_at = call.context.out.len();
    reply_each(call, (call.path_at(2), None), IfMissing::NilForKey, |call, value| write(call, value, reply_at))
}

/// An array or an object becomes an array that begins with its bracket.
fn write(call: &mut Call<'_, '_>, value: JsonValue<'_>, reply_at: usize) -> Result<(), CommandError> {
    check_size(call.context, reply_at)?;
    match value.json_type() {
        _ if let Some(found) = value.number() => number(call.context, found),
        JsonType::Boolean => reply::simple(call.context.out, if value.is_true() { "true" } else { "false" }),
        JsonType::String => call.context.bulk(&value.string(&mut call.budget)?),
        json_type @ (JsonType::Array | JsonType::Object) => {
            let (bracket, words) = if json_type == JsonType::Array { ("[", 1) } else { ("{", 2) };
            call.context.array(1 + words * value.len(&mut call.budget)?);
            reply::simple(call.context.out, bracket);
            for (name, child) in value.children_from(0) {
                if json_type == JsonType::Object {
                    write(call, JsonValue::Text(name), reply_at)?;
                }
                write(call, child, reply_at)?;
            }
        }
        JsonType::Null | JsonType::Integer | JsonType::Double => call.context.null(),
    }
    Ok(())
}

/// Replies with an integer if RESP has one for the number, and else with a double that has all its digits.
pub(super) fn number(context: &mut UpdateContext<'_>, number: Number) {
    if let Number::Integer(integer) = number
        && let Ok(integer) = i64::try_from(integer)
    {
        return context.integer(integer);
    }
    let mut text = Vec::new();
    number.write(&mut text);
    context.double_text(&text);
}

//! Comparing a key's string with a value or with a digest: DIGEST, DELEX, DELIFEQ, and the conditions of SET.

use ringkv_base::value::{Kind, StringRef};
use ringkv_cluster::handler::UpdateContext;
use xxhash_rust::xxh3::xxh3_64;

use crate::data::key::expiry::Comparison;
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// A digest has 64 bits, written in hexadecimal.
const DIGEST_DIGITS: usize = 16;

/// DIGEST key.
pub(crate) fn digest(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    match digest_of_key(context)? {
        Some(digest) => context.bulk(digest.as_bytes()),
        None => context.null(),
    }
    Ok(())
}

/// DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]. As in Redis, the condition is checked only if the
/// key holds a string.
pub(crate) fn del_ex(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let is_met = match (&context.args[2..], context.current()) {
        ([] | [_, _], None) => false,
        ([], Some(_)) => true,
        ([option, operand], Some(current)) => {
            if current.value.kind() != Kind::String {
                return Err(CommandError::text("ERR Key should be of string type if conditions are specified"));
            }
            let invalid = || CommandError::text("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
            holds(context, Comparison::parse(option).ok_or_else(invalid)?, operand)?
        }
        _ => return Err(CommandError::WrongArity("delex")),
    };
    delete_if(context, is_met);
    Ok(())
}

/// The flags of the key of a DELEX, which depend on whether it looks at the value.
pub(crate) fn key_flags(args: &[&[u8]]) -> &'static [&'static str] {
    let has_condition = args[2..].iter().any(|word| Comparison::parse(word).is_some());
    if has_condition { &["RW", "delete"] } else { &["RM", "delete"] }
}

/// DELIFEQ key value.
pub(crate) fn del_if_eq(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let is_met = holds(context, Comparison::Equal, context.args[2])?;
    delete_if(context, is_met);
    Ok(())
}

/// Whether the first key compares with `operand` in this way. A key without a value is equal to nothing.
pub(super) fn holds(
    context: &mut UpdateContext<'_>,
    comparison: Comparison,
    operand: &[u8],
) -> Result<bool, CommandError> {
    let is_equal = match comparison {
        Comparison::Equal | Comparison::NotEqual => {
            context.string()?.is_some_and(|held| held.value == StringRef::Block(operand))
        }
        Comparison::DigestEqual | Comparison::DigestNotEqual => match digest_of_key(context)? {
            Some(_) if operand.len() != DIGEST_DIGITS => {
                return Err(CommandError::text("ERR must be exactly 16 hexadecimal characters"));
            }
            digest => digest.is_some_and(|digest| operand.eq_ignore_ascii_case(digest.as_bytes())),
        },
    };
    Ok(is_equal == matches!(comparison, Comparison::Equal | Comparison::DigestEqual))
}

/// The digest of the first key's string, if it has a value.
fn digest_of_key(context: &mut UpdateContext<'_>) -> Result<Option<String>, CommandError> {
    let Some(held) = context.string()? else { return Ok(None) };
    Work::Pass(held.value.len()).announce(context)?;
    Ok(Some(format!("{:0DIGEST_DIGITS$x}", xxh3_64(&held.value.to_bytes()))))
}

fn delete_if(context: &mut UpdateContext<'_>, is_met: bool) {
    if is_met {
        context.delete(0);
    }
    context.integer(is_met.into());
}

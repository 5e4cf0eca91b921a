//! The commands that return values of a document, their types and their sizes.

use std::borrow::Cow;

use ringkv_base::codec::Protocol;
use ringkv_base::value::json::{self, Budget, Format, JsonType, JsonValue, Path};
use smallvec::SmallVec;

use super::call::{Call, DEFAULT_PATH, has_type, missing_key, missing_path, wrong_type};
use crate::data::collections::arguments::is;
use crate::data::collections::replies::{REPLY_BYTES_MAX, Replies, check_reply_bytes, check_size};
use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;

/// JSON.GET key \[INDENT text\] \[NEWLINE text\] \[SPACE text\] \[path ...\].
pub(super) fn get(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    let (mut format, mut paths) = (Format::default(), SmallVec::<[_; 1]>::new());
    let mut args = call.args()[2..].iter().copied();
    while let Some(arg) = args.next() {
        let option = match arg {
            _ if is(arg, "INDENT") => &mut format.indent,
            _ if is(arg, "NEWLINE") => &mut format.newline,
            _ if is(arg, "SPACE") => &mut format.space,
            // Earlier releases of Redis escaped all that is not ASCII without it.
            _ if is(arg, "NOESCAPE") => continue,
            _ => {
                paths.push(arg);
                continue;
            }
        };
        *option = args.next().ok_or(CommandError::Syntax)?;
    }
    // Each path is parsed when it is used, so that only one is in memory. Its mistakes come before a missing key.
    let mut are_legacy = true;
    let first = call.path(paths.first().unwrap_or(&DEFAULT_PATH))?;
    for path in paths.iter().skip(1) {
        are_legacy &= call.path(path)?.is_legacy();
    }
    are_legacy &= first.is_legacy();
    let Some(document) = call.open(0)? else {
        call.context.null();
        return Ok(());
    };
    let mut text = match paths[..] {
        [_, _, ..] => object_of_paths(call, document.root(), &paths, are_legacy)?.into(),
        _ => selected(&first, are_legacy, document.root(), &mut call.budget)?.ok_or_else(|| missing_path(paths[0]))?,
    };
    if format != Format::default() {
        text = format.apply(&text, REPLY_BYTES_MAX, &mut call.budget)?.into();
    }
    check_reply_bytes(text.len())?;
    call.context.bulk(&text);
    Ok(())
}

/// The text of an array of all values that a path selects, or of `only_first` of them if there is one.
fn selected<'a>(
    path: &Path,
    only_first: bool,
    root: JsonValue<'a>,
    budget: &mut Budget,
) -> Result<Option<Cow<'a, [u8]>>, CommandError> {
    if only_first {
        return Ok(path.first(root, budget)?.map(|first| first.text(budget)).transpose()?);
    }
    let array = path.array_text(root, REPLY_BYTES_MAX, budget)?;
    check_reply_bytes(array.len())?;
    Ok(Some(array.into()))
}

/// The text of an object that has each path as a name, with what it selects.
fn object_of_paths(
    call: &mut Call<'_, '_>,
    root: JsonValue<'_>,
    paths: &[&[u8]],
    are_legacy: bool,
) -> Result<Vec<u8>, CommandError> {
    let (mut object, mut seen) = (Vec::new(), foldhash::HashSet::default());
    for &name in paths.iter().filter(|&&name| seen.insert(name)) {
        check_reply_bytes(object.len())?;
        let value =
            selected(&call.path(name)?, are_legacy, root, &mut call.budget)?.ok_or_else(|| missing_path(name))?;
        object.push(if object.is_empty() { b'{' } else { b',' });
        json::write_string(&mut object, &String::from_utf8_lossy(name));
        object.push(b':');
        reserve::building(call.context, || value.len())?;
        object.extend_from_slice(&value);
    }
    object.push(b'}');
    Ok(object)
}

/// JSON.MGET key \[key ...\] path. A key of another type counts as missing.
pub(super) fn mget(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    let (keys, reply_at) = (call.args().len() - 2, call.context.out.len());
    let path = call.path(call.args()[keys + 1])?;
    call.context.array(keys);
    for key in 0..keys {
        let document = call.open(key).ok().flatten();
        let text =
            document.as_ref().map(|document| selected(&path, path.is_legacy(), document.root(), &mut call.budget));
        call.context.optional_bulk(text.transpose()?.flatten().as_deref());
        check_size(call.context, reply_at)?;
    }
    Ok(())
}

/// What a command that only reads replies where it finds nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfMissing {
    /// An error for a key, and for what a legacy path names.
    Fail,
    /// As [`Self::Fail`], but nil for a key with a legacy path.
    NilForLegacyKey,
    /// Nil for all that is missing with a legacy path.
    NilForLegacy,
    /// Nil for a key, and an error for what a legacy path names.
    NilForKey,
    Nil,
}

/// Replies by `reply` for each value that a path selects, and with nil if that is not of the type `wanted`. A legacy path
/// has only its first value, which has to be of that type.
pub(super) fn reply_each(
    call: &mut Call<'_, '_>,
    (path_text, wanted): (&[u8], Option<JsonType>),
    if_missing: IfMissing,
    mut reply: impl FnMut(&mut Call<'_, '_>, JsonValue<'_>) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let (path, reply_at) = (call.path(path_text)?, call.context.out.len());
    let Some(document) = call.open(0)? else {
        let is_nil = match if_missing {
            IfMissing::Fail => false,
            IfMissing::NilForLegacyKey | IfMissing::NilForLegacy => path.is_legacy(),
            IfMissing::NilForKey | IfMissing::Nil => true,
        };
        return is_nil.then(|| call.context.null()).ok_or_else(missing_key);
    };
    let matches = path.select(document.root(), &mut call.budget)?;
    let unmet = |value| wanted.filter(|&wanted| !has_type(value, wanted));
    if path.is_legacy() {
        let Some(first) = matches.first() else {
            let is_nil = matches!(if_missing, IfMissing::NilForLegacy | IfMissing::Nil);
            return is_nil.then(|| call.context.null()).ok_or_else(|| missing_path(path_text));
        };
        return unmet(first.value)
            .map_or_else(|| reply(call, first.value), |wanted| Err(wrong_type(wanted, first.value)));
    }
    call.context.array(matches.len());
    for found in matches.iter() {
        check_size(call.context, reply_at)?;
        match unmet(found.value) {
            Some(_) => call.context.null(),
            None => reply(call, found.value)?,
        }
    }
    Ok(())
}

/// JSON.TYPE key \[path\]. RESP3 has a further array around the reply.
pub(super) fn type_of(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    call.limit_args(3, "json.type")?;
    if call.context.protocol == Protocol::Resp3 {
        call.context.array(1);
    }
    reply_each(call, (call.path_at(2), None), IfMissing::Nil, |call, value| {
        call.context.bulk(value.json_type().name().as_bytes());
        Ok(())
    })
}

/// JSON.STRLEN, JSON.ARRLEN and JSON.OBJLEN key \[path\].
pub(super) fn len(call: &mut Call<'_, '_>, name: &'static str, wanted: JsonType) -> Result<(), CommandError> {
    call.limit_args(3, name)?;
    let if_missing = if wanted == JsonType::Object { IfMissing::NilForLegacy } else { IfMissing::NilForLegacyKey };
    reply_each(call, (call.path_at(2), Some(wanted)), if_missing, |call, value| {
        call.context.length(value.len(&mut call.budget)?);
        Ok(())
    })
}

/// JSON.OBJKEYS key \[path\].
pub(super) fn object_keys(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    const STEPS_PER_NAME: usize = 50;
    call.limit_args(3, "json.objkeys")?;
    reply_each(call, (call.path_at(2), Some(JsonType::Object)), IfMissing::NilForLegacy, |call, object| {
        call.context.array(object.len(&mut call.budget)?);
        for (name, _) in object.children_from(0) {
            call.budget.spend(STEPS_PER_NAME + name.len())?;
            call.context.bulk(&json::unescape(name));
        }
        Ok(())
    })
}

/// JSON.DEBUG MEMORY key \[path\]: the memory of a whole document, and the length of the text of a value within it.
pub(super) fn memory(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    call.limit_args(4, "json.debug|memory")?;
    let path = call.path(call.path_at(3))?;
    let Some(current) = call.context.current() else {
        match path.is_legacy() {
            true => call.context.integer(0),
            false => call.context.array(0),
        }
        return Ok(());
    };
    reply_each(call, (call.path_at(3), None), IfMissing::Fail, |call, value| {
        let bytes = if path.is_root() { current.value.memory_len() } else { value.text(&mut call.budget)?.len() };
        call.context.length(bytes);
        Ok(())
    })
}

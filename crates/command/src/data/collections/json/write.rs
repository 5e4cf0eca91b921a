//! The commands that set, merge and remove values of any type.

use std::collections::hash_map::Entry;

use ringkv_base::value::Value;
use ringkv_base::value::json::{Budget, Document, Edits, JsonType, Match, Path, Text};

use super::call::{Call, missing_key, missing_path};
use crate::data::collections::arguments::is;
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;

/// When JSON.SET writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Always,
    IfMissing,
    IfPresent,
}

/// JSON.SET key path value \[NX | XX\].
pub(super) fn set(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    let args = call.args();
    let condition = match args[4..] {
        [] => Condition::Always,
        [option] if is(option, "NX") => Condition::IfMissing,
        [option] if is(option, "XX") => Condition::IfPresent,
        ref options if options.iter().any(|option| is(option, "FPHA")) => {
            return Err(CommandError::text("ERR FPHA is not supported: every number keeps its 64 bits"));
        }
        _ => return Err(CommandError::Syntax),
    };
    let (path, text) = (call.path(args[2])?, call.text(args[3])?);
    let value = with_value(call.open(0)?, (&path, &text), condition, call)?;
    reply_if_written(call, value);
    Ok(())
}

/// Stores a document and replies with OK, or replies with nil if there is none.
fn reply_if_written(call: &mut Call<'_, '_>, document: Option<Value>) {
    if document.is_none() {
        return call.context.null();
    }
    call.context.store(0, document);
    call.context.ok();
}

/// The document after JSON.SET, or `None` if that writes nothing.
fn with_value(
    document: Option<Document<'_>>,
    (path, text): (&Path, &Text),
    condition: Condition,
    call: &mut Call<'_, '_>,
) -> Result<Option<Value>, CommandError> {
    let budget = &mut call.budget;
    let excluded = if document.is_some() { Condition::IfMissing } else { Condition::IfPresent };
    let document = match document {
        _ if path.is_root() => return Ok((condition != excluded).then(|| text.to_value())),
        None if condition == excluded => return Ok(None),
        document => document.ok_or_else(not_at_root)?,
    };
    let mut edits = Edits::default();
    {
        let matches = path.select(document.root(), budget)?.outermost();
        if condition != Condition::IfMissing {
            matches.iter().try_for_each(|found| edits.replace(found, text, budget))?;
        }
        if condition != Condition::IfPresent
            && matches.is_empty()
            && let Some((object, name)) = new_member(&document, path, budget)?
        {
            edits.add(&object, name, text, budget)?;
        }
    }
    Ok(if edits.is_empty() { None } else { call.edited(document, edits)? })
}

fn not_at_root() -> CommandError {
    CommandError::text("ERR new objects must be created at the root")
}

/// The object and the name of the member that a path stands for, if it selects nothing because only that member is missing.
fn new_member<'d, 'p>(
    document: &'d Document<'_>,
    path: &'p Path,
    budget: &mut Budget,
) -> Result<Option<(Match<'d>, &'p [u8])>, CommandError> {
    if !path.is_singular() {
        return Err(CommandError::text(
            "ERR wrong static path: it selects nothing, and a new member needs a path of only names and indices",
        ));
    }
    let parents = path.select_parents(document.root(), budget)?;
    match (parents.first(), path.last_name()) {
        (Some(parent), Some(name)) if parent.value.json_type() == JsonType::Object => Ok(Some((parent.clone(), name))),
        (Some(parent), None) if parent.value.json_type() == JsonType::Array => {
            Err(CommandError::text("ERR array index out of range"))
        }
        _ => Ok(None),
    }
}

/// JSON.MSET key path value \[key path value ...\]. Each triple sees those before it, and all are written or none.
pub(super) fn mset(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    let (triples, []) = call.args()[1..].as_chunks() else { return Err(CommandError::WrongArity("json.mset")) };
    let (mut written, mut places) = (Vec::<(usize, Value)>::new(), foldhash::HashMap::<_, usize>::default());
    for (position, &[key, path_text, json]) in triples.iter().enumerate() {
        let (path, text) = (call.path(path_text)?, call.text(json)?);
        let place = places.entry(key);
        let document = match &place {
            Entry::Occupied(place) => Some(Document::open(written[*place.get()].1.as_ref())?),
            Entry::Vacant(_) => call.open(position)?,
        };
        let value = with_value(document, (&path, &text), Condition::Always, call)?;
        let value = value.ok_or_else(|| missing_path(path_text))?;
        let place = *place.or_insert(written.len());
        match written.get_mut(place) {
            Some((_, earlier)) => *earlier = value,
            None => written.push((position, value)),
        }
    }
    for (position, value) in written {
        call.context.store(position, Some(value));
    }
    call.context.ok();
    Ok(())
}

/// JSON.MERGE key path value.
pub(super) fn merge(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    let (path, patch) = (call.path(call.args()[2])?, call.text(call.args()[3])?);
    let Some(document) = call.open(0)? else {
        let created = path.is_root().then(|| Edits::merged_document(&patch, &mut call.budget));
        reply_if_written(call, Some(created.ok_or_else(not_at_root)??));
        return Ok(());
    };
    let (mut edits, budget) = (Edits::default(), &mut call.budget);
    let has_place = {
        let matches = path.select(document.root(), budget)?.outermost();
        matches.iter().try_for_each(|found| edits.merge(found, &patch, budget))?;
        let added = if matches.is_empty() { new_member(&document, &path, budget)? } else { None };
        if let Some((object, name)) = &added {
            edits.merge_new(object, name, &patch, budget)?;
        }
        !matches.is_empty() || added.is_some()
    };
    call.apply(document, edits)?;
    match has_place {
        true => call.context.ok(),
        false => call.context.null(),
    }
    Ok(())
}

/// JSON.DEL and JSON.FORGET key \[path\]. A value within another that is removed does not count.
pub(super) fn delete(call: &mut Call<'_, '_>, name: &'static str) -> Result<(), CommandError> {
    call.limit_args(3, name)?;
    let (path, mut edits, mut count) = (call.path(call.path_at(2))?, Edits::default(), 0);
    if let Some(document) = call.open(0)? {
        for found in path.select(document.root(), &mut call.budget)?.outermost().iter() {
            edits.remove(found, &mut call.budget)?;
            count += 1;
        }
        call.apply(document, edits)?;
    }
    call.context.length(count);
    Ok(())
}

/// JSON.CLEAR key \[path\].
pub(super) fn clear(call: &mut Call<'_, '_>) -> Result<(), CommandError> {
    call.limit_args(3, "json.clear")?;
    let (path, mut edits, mut count) = (call.path(call.path_at(2))?, Edits::default(), 0);
    let document = call.open(0)?.ok_or_else(missing_key)?;
    for found in path.select(document.root(), &mut call.budget)?.outermost().iter() {
        count += usize::from(edits.clear(found, &mut call.budget)?);
    }
    call.apply(document, edits)?;
    call.context.length(count);
    Ok(())
}

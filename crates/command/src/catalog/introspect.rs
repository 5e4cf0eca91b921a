//! COMMAND and its subcommands, answered from the command table.
//!
//! Cluster-aware clients route by COMMAND INFO, so its entries have exactly the ten elements of Redis 7; a test
//! compares them with the replies of redis-server 7.0.15. There is one difference: Redis sends the key specs as a RESP3
//! set of maps, and our frame type has no sets of maps, so they are an array. (In RESP2 there is no difference, and
//! clients read both as a list.) Commands between nodes are hidden.

use redis_protocol::resp3::types::BytesFrame;
use ringkv_base::util::glob::{Case, Glob};
use ringkv_base::util::vec_map::VecMap;

use crate::errors::CommandError;

use super::frame::{array, bulk, bulk_copy, integer, map, set, simple};
use super::spec::{Argument, ArgumentKind, CommandSpec, KeySearch, KeySpec};
use super::table;

/// COMMAND COUNT: the number of commands, not counting subcommands.
#[must_use]
pub fn count() -> BytesFrame {
    integer(u32::try_from(table::visible().count()).unwrap_or(u32::MAX))
}

/// COMMAND: what clients need for routing, an entry for each command.
#[must_use]
pub fn info() -> BytesFrame {
    array(table::visible().map(info_entry))
}

/// The entry of the command `name`; nil if there is none.
#[must_use]
pub fn info_of(name: &[u8]) -> BytesFrame {
    table::find_visible(name).map_or(BytesFrame::Null, info_entry)
}

/// COMMAND DOCS with `names`: what commands do, by name; unknown names are left out. No name means all.
#[must_use]
pub fn docs(names: &[&[u8]]) -> BytesFrame {
    if names.is_empty() {
        return map(table::visible().map(|spec| (spec.name, docs_entry(spec))));
    }
    // However often a name is repeated, its entry is made once.
    let specs: VecMap<_, _> =
        names.iter().filter_map(|name| table::find_visible(name)).map(|spec| (spec.name, spec)).collect();
    map(specs.into_iter().map(|(name, spec)| (name, docs_entry(spec))))
}

/// COMMAND LIST with its arguments: the names of all commands and subcommands, or of those that pass the filter.
///
/// # Errors
/// A syntax error if the filter is not one of `FILTERBY MODULE|ACLCAT|PATTERN` and a word.
pub fn list(args: &[&[u8]]) -> Result<BytesFrame, CommandError> {
    let filter = Filter::parse(args)?;
    let every = table::visible().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    Ok(array(every.filter(|spec| filter.passes(spec)).map(|spec| bulk(spec.name))))
}

/// COMMAND GETKEYS with a complete command: its keys.
///
/// # Errors
/// The command is unknown, has no keys, or arguments in which they cannot be found.
pub fn get_keys(command: &[&[u8]]) -> Result<BytesFrame, CommandError> {
    let keys = with_keys(command)?.keys_with_access(command);
    Ok(array(keys.map(|(position, _)| bulk_copy(command[position]))))
}

/// COMMAND GETKEYSANDFLAGS with a complete command: its keys, and how it uses each.
///
/// # Errors
/// As [`get_keys`].
pub fn get_keys_and_flags(command: &[&[u8]]) -> Result<BytesFrame, CommandError> {
    let spec = with_keys(command)?;
    let variable_flags = spec.key_flags.map(|flags| flags(command));
    Ok(array(spec.keys_with_access(command).map(|(position, flags)| {
        array([bulk_copy(command[position]), set(variable_flags.unwrap_or(flags).iter().copied().map(simple))])
    })))
}

/// The specification of a complete command whose keys can be found.
fn with_keys(command: &[&[u8]]) -> Result<&'static CommandSpec, CommandError> {
    let spec = match command {
        [name, inner, ..] if table::find_visible(name).is_some_and(|spec| !spec.subcommands.is_empty()) => {
            table::find_visible(name).and_then(|spec| table::lookup_subcommand(spec, inner))
        }
        [name, ..] if !name.contains(&b'|') => table::find_visible(name),
        _ => None,
    }
    .ok_or(CommandError::GetKeysUnknownCommand)?;
    if spec.counted_keys(command).is_some() {
        return Ok(spec);
    }
    spec.keys.filter(KeySpec::are_keys).ok_or(CommandError::GetKeysWithoutKeys)?;
    if !spec.accepts(command.len()) {
        return Err(CommandError::GetKeysWrongArity);
    }
    let mut required = spec.key_specs().filter(|keys| matches!(keys.search, KeySearch::Counted | KeySearch::Streams));
    if required.any(|keys| keys.positions_in(command).len() == 0) {
        return Err(CommandError::text("ERR Invalid arguments specified for command"));
    }
    Ok(spec)
}

/// The filter of COMMAND LIST.
enum Filter<'a> {
    All,
    Module(&'a [u8]),
    Category(&'a [u8]),
    Pattern(Glob),
}

impl<'a> Filter<'a> {
    fn parse(args: &[&'a [u8]]) -> Result<Self, CommandError> {
        match *args {
            [] => Ok(Self::All),
            [word, kind, value] if word.eq_ignore_ascii_case(b"filterby") => {
                let is = |name: &str| kind.eq_ignore_ascii_case(name.as_bytes());
                if is("module") {
                    Ok(Self::Module(value))
                } else if is("aclcat") {
                    Ok(Self::Category(value))
                } else if is("pattern") {
                    Ok(Self::Pattern(Glob::new(value, Case::Insensitive)))
                } else {
                    Err(CommandError::Syntax)
                }
            }
            _ => Err(CommandError::Syntax),
        }
    }

    fn passes(&self, spec: &CommandSpec) -> bool {
        match self {
            Self::All => true,
            Self::Module(name) => spec.group.module().is_some_and(|module| module.name.as_bytes() == *name),
            Self::Category(wanted) => spec
                .categories()
                .names()
                .any(|name| name.trim_start_matches('@').as_bytes().eq_ignore_ascii_case(wanted)),
            Self::Pattern(glob) => glob.matches(spec.name.as_bytes()),
        }
    }
}

/// One entry of COMMAND INFO, of ten elements.
fn info_entry(spec: &CommandSpec) -> BytesFrame {
    let fixed = || spec.key_specs().filter(|keys| keys.search == KeySearch::Fixed);
    let has_movable_keys = spec.key_specs().any(|keys| keys.search != KeySearch::Fixed);
    let last = fixed().last().map_or(0, |keys| keys.last);
    let (first, step) = fixed().next().map_or((0, 0), |keys| (keys.first, keys.step));
    array([
        bulk(spec.name),
        integer(spec.arity),
        set(spec.flags.names().chain(has_movable_keys.then_some("movablekeys")).map(simple)),
        integer(first),
        integer(last),
        integer(step),
        set(spec.categories().names().map(simple)),
        set(spec.tips.iter().copied().map(bulk)),
        spec.keys.as_ref().or(spec.script_keys()).map_or_else(|| set([]), |keys| array(keys.each().map(key_spec))),
        // An array for a container and a set for others, as Redis has it.
        if spec.subcommands.is_empty() { set([]) } else { array(spec.subcommands.iter().map(info_entry)) },
    ])
}

/// How a client finds the keys of a command, step by step.
fn key_spec(keys: KeySpec) -> BytesFrame {
    let step = |kind, spec| map([("type", bulk(kind)), ("spec", spec)]);
    let index = || step("index", map([("index", integer(keys.first))]));
    let keyword = |word| step("keyword", map([("keyword", bulk(word)), ("startfrom", integer(keys.first))]));
    let range = |last: i64, limit: i64| {
        step("range", map([("lastkey", integer(last)), ("keystep", integer(keys.step)), ("limit", integer(limit))]))
    };
    let (begin_search, find_keys) = match keys.search {
        // Redis counts `lastkey` from the first key, unless it counts from the end.
        KeySearch::Fixed if keys.last < 0 => (index(), range(keys.last.into(), 0)),
        KeySearch::Fixed => (index(), range(i64::from(keys.last) - i64::from(keys.first), 0)),
        KeySearch::Counted => {
            let count = [("keynumidx", integer(0)), ("firstkey", integer(1)), ("keystep", integer(keys.step))];
            (index(), step("keynum", map(count)))
        }
        KeySearch::Streams => (keyword("STREAMS"), range(-1, 2)),
        KeySearch::Keyword(word) => (keyword(word), range(0, 0)),
        KeySearch::SortDestination | KeySearch::SortPatterns => (step("unknown", map([])), step("unknown", map([]))),
    };
    let flags = set(keys.access.iter().copied().map(simple));
    map([("flags", flags), ("begin_search", begin_search), ("find_keys", find_keys)])
}

/// One entry of COMMAND DOCS.
fn docs_entry(spec: &CommandSpec) -> BytesFrame {
    let mut fields = vec![
        ("summary", bulk(spec.summary)),
        ("since", bulk(spec.since)),
        ("group", bulk(spec.group.name())),
        ("complexity", bulk(spec.complexity)),
    ];
    if !spec.arguments.is_empty() {
        fields.push(("arguments", array(spec.arguments.iter().map(argument))));
    }
    if !spec.subcommands.is_empty() {
        let entries = spec.subcommands.iter().map(|inner| (inner.name, docs_entry(inner)));
        fields.push(("subcommands", map(entries)));
    }
    map(fields)
}

/// One argument in an entry of COMMAND DOCS.
fn argument(argument: &Argument) -> BytesFrame {
    let mut fields = vec![("name", bulk(argument.name)), ("type", bulk(argument.kind.name()))];
    if argument.kind == ArgumentKind::Key {
        fields.push(("key_spec_index", integer(argument.key_spec)));
    }
    fields.extend(argument.token.map(|token| ("token", bulk(token))));
    let marks =
        [(argument.optional, "optional"), (argument.multiple, "multiple"), (argument.repeats_token, "multiple_token")];
    if argument.optional || argument.multiple {
        let given = marks.into_iter().filter(|&(given, _)| given).map(|(_, mark)| simple(mark));
        fields.push(("flags", set(given)));
    }
    if !argument.arguments.is_empty() {
        fields.push(("arguments", array(argument.arguments.iter().map(self::argument))));
    }
    map(fields)
}

#[cfg(test)]
mod tests;

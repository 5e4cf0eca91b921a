//! The rules that every command on data keeps, so that a property which is forgotten fails here.

use std::fs;
use std::path::{Path, PathBuf};

use crate::catalog::spec::{CommandId, CommandSpec, Flags, Group, KeySearch};
use crate::catalog::table;

/// The reply of 0.6.0 to COMMAND LIST.
const PREVIOUS_RELEASE: &str = include_str!("previous_release.txt");

/// The files and folders of `crates/command/src` that hold handlers and what they share.
const HANDLERS: &[&str] = &[
    "data/collections",
    "data/string",
    "data/key/updates",
    "data/key/expiry.rs",
    "data/key/qualify.rs",
    "data/key/read_query.rs",
    "data/key/rename/previous_release.rs",
    "integer.rs",
    "request/work.rs",
];
/// The files among these that serve requests.
const SERVING: &[&str] = &["data/string/serve.rs"];
/// The names of modules and types by which a handler would reach the cluster or a connection.
const CLUSTER: &[&str] =
    &["coordinator", "replica", "peer", "ringkv_peer", "node", "topology", "scope", "server", "Server", "Context"];

/// Fails with the names of the commands for which `is_wrong` holds.
fn assert_none(mistake: &str, is_wrong: impl Fn(&CommandSpec) -> bool) {
    let names: Vec<&str> = table::everything().filter(|spec| is_wrong(spec)).map(|spec| spec.name).collect();
    assert!(names.is_empty(), "{names:?}: {mistake}");
}

fn has_function(spec: &CommandSpec) -> bool {
    spec.handler.is_some() || spec.read.is_some()
}

#[test]
fn every_command_on_keys_has_a_function() {
    assert_none("add `.handler(...)` to the specification", |spec| {
        let has_keys = spec.keys.is_some_and(|keys| keys.are_keys());
        has_keys && !spec.is_internal() && spec.id != CommandId::Watch && !has_function(spec)
    });
}

#[test]
fn every_write_names_its_events() {
    assert_none("a write needs `.events(...)`, if only with `Events::None`, and no other command has it", |spec| {
        let writes = spec.flags.contains(Flags::WRITE) && (spec.handler.is_some() || !spec.is_internal());
        writes != spec.events.is_some()
    });
}

#[test]
fn the_previous_release_can_carry_out_every_update() {
    assert_none("a node of 0.6.0 cannot carry it out; add it to `CommandId::is_new`", |spec| {
        let is_known = PREVIOUS_RELEASE.split_whitespace().any(|name| name == spec.name);
        has_function(spec) && !spec.is_internal() && !is_known && !spec.id.is_new()
    });
}

#[test]
fn every_command_between_nodes_has_golden_bytes() {
    let names = table::everything().filter(|spec| spec.is_internal()).map(|spec| spec.name.to_uppercase());
    assert_eq!(ringkv_peer::messages::golden::missing(names), [""; 0]);
}

/// A path can make any of them slow.
#[test]
fn every_command_on_documents_is_timed_by_itself() {
    assert_none("it must not be flagged as fast", |spec| spec.group == Group::Json && spec.batch_timed);
}

#[test]
fn only_writes_of_one_key_work_in_place() {
    assert_none("its first argument has to be its only key", |spec| spec.in_place && !spec.writes_one_key());
}

#[test]
fn flags_and_keys_agree_with_the_other_properties() {
    assert_none("`.blocking(...)` sets the flag", |spec| {
        let waits_for_replicas = matches!(spec.id, CommandId::Wait | CommandId::WaitAof);
        spec.flags.contains(Flags::BLOCKING) != (spec.blocking.is_some() || waits_for_replicas)
    });
    assert_none("keys that are made from patterns need `.uses_unnamed_keys()`", |spec| {
        spec.key_specs().any(|keys| keys.search == KeySearch::SortPatterns) && !spec.uses_unnamed_keys
    });
    assert_none("`variable_flags` need `.key_access(...)` and `.key_flags(...)`", |spec| {
        let has_functions = spec.key_access.is_some() && spec.key_flags.is_some();
        spec.key_specs().any(|keys| keys.access.contains(&"variable_flags")) && !has_functions
    });
}

#[test]
fn handlers_use_nothing_of_the_cluster() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut paths: Vec<PathBuf> = HANDLERS.iter().map(|path| root.join(path)).collect();
    while let Some(path) = paths.pop() {
        if path.file_stem().is_some_and(|name| name == "tests") {
            continue;
        }
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if !SERVING.iter().any(|serving| path.ends_with(serving)) {
            let text = fs::read_to_string(&path).unwrap();
            let used: Vec<&str> = identifiers(&text).filter(|name| CLUSTER.contains(name)).collect();
            assert!(used.is_empty(), "{} uses {used:?}", path.display());
        }
    }
}

/// The identifiers of a source file, without those in its comments, its strings and its tests.
fn identifiers(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    let code = lines.filter(|line| !line.trim_start().starts_with("//")).flat_map(|line| line.split('"').step_by(2));
    code.flat_map(|code| code.split(|sign: char| !sign.is_alphanumeric() && sign != '_'))
}

//! CONFIG SET, which changes several settings of a running node at once or none of them, and CONFIG REWRITE.
//!
//! All values are parsed into [`SettingChange`]s first, and these are applied only if every value is legal. A setting
//! that must be equal on all nodes cannot be changed on one, nor can a setting that is used only when the node starts.
//! Such a setting may still be "set" to its current value, because scripts written for Redis begin with
//! `CONFIG SET save ""`.

use std::sync::Arc;

use crate::command::context::{Context, Flow};
use crate::command::errors::CommandError;
use crate::command::integer::parse_i64;
use crate::command::notifications;
use crate::command::server::Server;
use crate::config::{
    AclPubsubDefault, AppendFsync, ClientView, EventClasses, MAX_CLIENTS, MAX_VALUE_BYTES, MaxmemoryPolicy,
    NumericSetting, SECRET_BYTES_MAX, SaveRules, Secret, TCP_KEEPALIVE, TIMEOUT, parse_bytes, parse_query_buffer_limit,
};
use crate::task;
use crate::value::limits::{self, Limit};

use super::runtime_config::RuntimeChange;
use super::update_limits::{self, UpdateLimit};
use super::{config_get, tls_settings};

/// Why an existing setting cannot be changed.
const SHARED: &str = "all nodes have to agree on it: change it for the whole cluster with CLUSTER SET or `ringkv set`";
const IMMUTABLE: &str = "can't set immutable config";
const NO_DIRECTORY: &str = "this node keeps its data in memory alone: restart it with a directory (dir, --dir)";
const DUPLICATE: &str = "duplicate parameter";
const TOO_MANY_CLIENTS: &str = "The operating system is not able to handle the specified number of clients";
const NOT_MEMORY: &str = "argument must be a memory value";
const NOT_AN_INTEGER: &str = "argument couldn't be parsed into an integer";

/// A change of the memory settings may look at every key. With more keys than these it runs on a thread of its own.
const QUICK_KEYS: usize = 10_000;

/// A change of one setting, by the component that holds the setting.
enum SettingChange {
    Events(EventClasses),
    AclPubsubDefault(AclPubsubDefault),
    Runtime(RuntimeChange),
    /// In microseconds; a negative number switches the slow log off.
    SlowerThan(i64),
    SlowLogLen(u64),
    Disk(DiskChange),
    Limit(&'static Limit, i64),
    UpdateLimit(UpdateLimit, u64),
    Maxmemory(u64),
    MaxmemoryPolicy(MaxmemoryPolicy),
}

/// A change of how a node with a directory keeps its data.
enum DiskChange {
    AppendOnly(bool),
    AppendFsync(AppendFsync),
    Save(SaveRules),
}

/// CONFIG SET: pairs of a setting and its new value.
pub(crate) fn set(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let words: Vec<&[u8]> = context.request.args().skip(2).collect();
    let (pairs, []) = words.as_chunks::<2>() else { return Err(CommandError::Syntax) };
    let server = context.server;
    let mut changes = Vec::with_capacity(pairs.len());
    for [name, _] in pairs {
        if find_setting(server, name).is_none() {
            return Err(CommandError::unknown_setting(name));
        }
    }
    for (position, [name, value]) in pairs.iter().enumerate() {
        let failed = |why: String| CommandError::setting_refused(name, why);
        if pairs[..position].iter().any(|[earlier, _]| earlier.eq_ignore_ascii_case(name)) {
            return Err(failed(DUPLICATE.to_owned()));
        }
        let text = std::str::from_utf8(value).unwrap_or_default();
        let (name, current_value) = find_setting(server, name).unwrap_or_default();
        changes.push(parse_change(server, name, &current_value, value, text).map_err(failed)?);
    }
    tls_settings::apply(server, pairs)?;
    let (mut events_sent, mut maxmemory, mut policy) = (None, None, None);
    for change in changes {
        match change {
            SettingChange::Events(classes) => events_sent = Some(notifications::set_classes(context, classes)),
            SettingChange::AclPubsubDefault(channels) => server.users().set_pubsub_default(channels),
            SettingChange::Runtime(change) => server.runtime_config.apply(change),
            SettingChange::SlowerThan(micros) => server.metrics.slow_log.set_slower_than(micros),
            SettingChange::SlowLogLen(commands) => server.metrics.slow_log.set_len_max(commands),
            SettingChange::Disk(change) => change_disk(server, change),
            SettingChange::Limit(limit, value) => limit.set(value),
            SettingChange::UpdateLimit(limit, value) => limit.set(server, value),
            SettingChange::Maxmemory(bytes) => maxmemory = Some(bytes),
            SettingChange::MaxmemoryPolicy(chosen) => policy = Some(chosen),
        }
    }
    let node = Arc::clone(&server.node);
    let mut change_memory =
        (maxmemory.is_some() || policy.is_some()).then_some(move || node.memory.configure(maxmemory, policy));
    if let Some(change) = change_memory.take_if(|_| server.replica.store.counts().keys <= QUICK_KEYS) {
        change();
    }
    if events_sent.is_none() && change_memory.is_none() {
        return Ok(context.ok());
    }
    Ok(Flow::task(async move {
        if let Some(sent) = events_sent {
            sent.await;
        }
        if let Some(change) = change_memory
            && task::spawn_blocking(change).await.is_err()
        {
            return "-ERR the memory settings were not changed; the log says why\r\n";
        }
        "+OK\r\n"
    }))
}

/// CONFIG REWRITE: always refused. cluster.toml is the same for all nodes and written by people, so no node writes it.
pub(crate) fn rewrite(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    match context.server.config_file {
        None => Err(CommandError::NoConfigFile),
        Some(_) => Err(CommandError::NoRewrite),
    }
}

/// The setting called `name`, in any case, and its current value.
fn find_setting(server: &Server, name: &[u8]) -> Option<(&'static str, String)> {
    config_get::settings(server).into_iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()))
}

/// The change of setting `name` from its current value to `value`; `text` is the same if it is UTF-8, otherwise empty.
///
/// A new setting that can change at run time needs an arm here, and a variant of [`RuntimeChange`], or of
/// [`SettingChange`] if it is not part of [`super::runtime_config`].
fn parse_change(
    server: &Server,
    name: &str,
    current_value: &str,
    value: &[u8],
    text: &str,
) -> Result<SettingChange, String> {
    if let Some((_, limit)) = limits::all().find(|(known, _)| *known == name) {
        let bytes = parse_bytes(text).and_then(|bytes| i64::try_from(bytes).ok());
        return bytes
            .map_or_else(|| parse_at_least(value, limit.min), Ok)
            .map(|value| SettingChange::Limit(limit, value));
    }
    if let Some(&(_, limit)) = update_limits::ALL.iter().find(|(known, _)| *known == name) {
        let number = parse_bytes(text)
            .map_or_else(|| parse_in_range(value, limit.range()), |number| check_range(number, limit.range()));
        return number.map(|number| SettingChange::UpdateLimit(limit, number));
    }
    let change = match name {
        "slowlog-log-slower-than" => return parse_at_least(value, -1).map(SettingChange::SlowerThan),
        "notify-keyspace-events" => return String::from_utf8_lossy(value).parse().map(SettingChange::Events),
        "acl-pubsub-default" => {
            return text.parse().map(SettingChange::AclPubsubDefault).map_err(|_| one_of(AclPubsubDefault::ALL));
        }
        "slowlog-max-len" => {
            return parse_at_least(value, 0).map(|count| SettingChange::SlowLogLen(count.cast_unsigned()));
        }
        "appendonly" | "appendfsync" | "save" if !value.eq_ignore_ascii_case(current_value.as_bytes()) => {
            let change = parse_disk_change(name, &String::from_utf8_lossy(value))?;
            return server
                .node
                .persistence
                .disk()
                .map(|_| SettingChange::Disk(change))
                .ok_or_else(|| NO_DIRECTORY.to_owned());
        }
        "appendonly" | "appendfsync" => Ok(RuntimeChange::None),
        "maxmemory" => return Ok(SettingChange::Maxmemory(parse_bytes(text).ok_or(NOT_MEMORY)?)),
        "maxmemory-policy" => {
            return text.parse().map(SettingChange::MaxmemoryPolicy).map_err(|_| one_of(MaxmemoryPolicy::ALL));
        }
        "maxclients" => {
            let count = parse_in_range(value, &MAX_CLIENTS).map(to_usize)?;
            let peers = server.replica.topology.members().len() - 1;
            match server.runtime_config.raise_file_limit(count, peers) {
                granted if granted < count => Err(format!("{TOO_MANY_CLIENTS}, try with {granted}")),
                _ => Ok(RuntimeChange::MaxClients(count)),
            }
        }
        "timeout" => parse_in_range(value, &TIMEOUT).map(RuntimeChange::TimeoutSeconds),
        "tcp-keepalive" => parse_in_range(value, &TCP_KEEPALIVE).map(RuntimeChange::TcpKeepaliveSeconds),
        "proto-max-bulk-len" => {
            let bytes = parse_bytes(text).ok_or(NOT_MEMORY)?;
            check_range(bytes, &MAX_VALUE_BYTES).map(|bytes| RuntimeChange::MaxValueBytes(to_usize(bytes)))
        }
        "cluster-enabled" if server.settings.client_view == ClientView::Mixed => {
            yes_or_no(text).map(RuntimeChange::ClusterEnabled)
        }
        "protected-mode" => yes_or_no(text).map(RuntimeChange::ProtectedMode),
        "client-output-buffer-limit" => {
            Ok(server.runtime_config.output_limits().changed_by(text).map(RuntimeChange::OutputLimits)?)
        }
        "client-query-buffer-limit" => parse_query_buffer_limit(text).map(RuntimeChange::QueryBufferLimit),
        "maxmemory-clients" => text.parse().map(RuntimeChange::MaxmemoryClients),
        "requirepass" => password(value, text).map(RuntimeChange::Password),
        _ if value == current_value.as_bytes() || tls_settings::is_mutable(server, name) => Ok(RuntimeChange::None),
        _ if is_shared(server, name) => Err(SHARED.to_owned()),
        _ => Err(IMMUTABLE.to_owned()),
    };
    change.map(SettingChange::Runtime)
}

fn parse_disk_change(name: &str, text: &str) -> Result<DiskChange, String> {
    match name {
        "appendonly" => yes_or_no(text).map(DiskChange::AppendOnly),
        "appendfsync" => text.parse().map(DiskChange::AppendFsync).map_err(|_| one_of(AppendFsync::ALL)),
        _ => text.parse().map(DiskChange::Save).map_err(|_| "Invalid save parameters".to_owned()),
    }
}

fn change_disk(server: &Server, change: DiskChange) {
    let Some(disk) = server.node.persistence.disk() else { return };
    disk.configure(|config| match change {
        DiskChange::AppendOnly(on) => config.appendonly = on,
        DiskChange::AppendFsync(when) => config.appendfsync = when,
        DiskChange::Save(rules) => config.save = Some(rules),
    });
}

/// The error for a value that is none of `legal`.
fn one_of(legal: &[impl ToString]) -> String {
    let names: Vec<String> = legal.iter().map(ToString::to_string).collect();
    format!("argument(s) must be one of the following: {}", names.join(", "))
}

/// Whether all nodes have to agree on the setting. Peers refuse each other if they differ in one of these, except
/// `read-quorum`.
fn is_shared(server: &Server, name: &str) -> bool {
    let shared = server.replica.config.peer_settings();
    name == "read-quorum" || shared.iter().any(|(key, _)| key.replace('_', "-") == name)
}

/// Parses a number that is at least `min`.
fn parse_at_least(value: &[u8], min: i64) -> Result<i64, String> {
    let number = parse_i64(value).ok_or(NOT_AN_INTEGER)?;
    let out_of_range = || format!("argument must be between {min} and {} inclusive", i64::MAX);
    if number >= min { Ok(number) } else { Err(out_of_range()) }
}

fn parse_in_range(value: &[u8], setting: &NumericSetting) -> Result<u64, String> {
    let number = parse_i64(value).ok_or(NOT_AN_INTEGER)?;
    // A negative number becomes `u64::MAX`, which is outside every range.
    check_range(u64::try_from(number).unwrap_or(u64::MAX), setting)
}

fn check_range(number: u64, setting: &NumericSetting) -> Result<u64, String> {
    let NumericSetting { min, max, .. } = setting;
    let is_legal = setting.range().contains(&number);
    is_legal.then_some(number).ok_or_else(|| format!("argument must be between {min} and {max} inclusive"))
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

fn yes_or_no(text: &str) -> Result<bool, String> {
    match text {
        _ if text.eq_ignore_ascii_case("yes") => Ok(true),
        _ if text.eq_ignore_ascii_case("no") => Ok(false),
        _ => Err("argument must be 'yes' or 'no'".to_owned()),
    }
}

/// Parses a password; an empty one removes it. The error does not repeat it.
fn password(value: &[u8], text: &str) -> Result<Option<Secret>, String> {
    match value.len() {
        0 => Ok(None),
        1..=SECRET_BYTES_MAX if text.len() == value.len() => Ok(Some(Secret::new(text.to_owned()))),
        _ => Err(format!("argument must be UTF-8 text of at most {SECRET_BYTES_MAX} bytes")),
    }
}

#[cfg(test)]
mod tests {
    use crate::command::testing::TestBench;

    /// The value that CONFIG GET shows for one setting.
    fn value(bench: &mut TestBench, name: &str) -> String {
        bench.ask(&format!("CONFIG GET {name}")).lines().nth(4).unwrap().to_owned()
    }

    // The errors were recorded from redis-server 7.0.15; the bounds are our own.

    #[test]
    fn what_is_set_is_shown() {
        let mut bench = TestBench::single_node();
        for (name, set, shown) in [
            ("maxclients", "50", "50"),
            ("TimeOut", "30", "30"),
            ("tcp-keepalive", "0", "0"),
            ("proto-max-bulk-len", "1mb", "1048576"),
            ("protected-mode", "NO", "no"),
            ("cluster-enabled", "yes", "yes"),
            ("databases", "1", "1"),
            ("maxmemory", "1gb", "1073741824"),
            ("maxmemory-policy", "ALLKEYS-LRU", "allkeys-lru"),
            (
                "client-output-buffer-limit",
                "\"normal 1mb 1kb 5\"",
                "normal 1048576 1024 5 slave 268435456 67108864 60 pubsub 33554432 8388608 60",
            ),
            ("requirepass", "sesame", "(hidden)"),
            ("requirepass", "\"\"", ""),
            ("save", "\"\"", ""),
            ("appendonly", "no", "no"),
        ] {
            assert_eq!(bench.ask(&format!("CONFIG SET {name} {set}")), "+OK\r\n", "{name}");
            assert_eq!(value(&mut bench, name), shown, "{name}");
        }
    }

    #[test]
    fn invalid_values_get_the_errors_of_redis() {
        let mut bench = TestBench::three_nodes();
        for (pair, words) in [
            ("timeout abc", "argument couldn't be parsed into an integer"),
            ("timeout -1", "argument must be between 0 and 2147483647 inclusive"),
            ("timeout 99999999999", "argument must be between 0 and 2147483647 inclusive"),
            ("timeout 5 timeout 6", "duplicate parameter"),
            // Redis accepts up to 2147483647, which Linux then refuses for every connection.
            ("tcp-keepalive 32768", "argument must be between 0 and 32767 inclusive"),
            ("maxclients 0", "argument must be between 1 and 1000000 inclusive"),
            ("maxclients 1e3", "argument couldn't be parsed into an integer"),
            ("protected-mode maybe", "argument must be 'yes' or 'no'"),
            ("proto-max-bulk-len xx", "argument must be a memory value"),
            ("proto-max-bulk-len 5", "argument must be between 1024 and 536870912 inclusive"),
            ("client-output-buffer-limit x", "Wrong number of arguments in buffer limit configuration."),
            ("port 5", "can't set immutable config"),
            ("appendonly yes", super::NO_DIRECTORY),
            ("appendfsync often", "argument(s) must be one of the following: everysec, always, no"),
            ("save 60", "Invalid save parameters"),
            ("write-quorum 3", super::SHARED),
            ("read-quorum 3", super::SHARED),
            ("request-timeout-ms 3", super::SHARED),
        ] {
            let name = pair.split(' ').next().unwrap();
            let error = format!("-ERR CONFIG SET failed (possibly related to argument '{name}') - {words}\r\n");
            assert_eq!(bench.ask(&format!("CONFIG SET {pair}")), error);
        }
        for (request, error) in [
            ("CONFIG SET foo bar", "ERR Unknown option or number of arguments for CONFIG SET - 'foo'"),
            ("CONFIG SET timeout abc FoO 5", "ERR Unknown option or number of arguments for CONFIG SET - 'FoO'"),
            ("CONFIG SET maxclients 1000 timeout", "ERR syntax error"),
            ("CONFIG SET timeout", "ERR wrong number of arguments for 'config|set' command"),
            ("CONFIG REWRITE", "ERR The server is running without a config file"),
        ] {
            assert_eq!(bench.ask(request), format!("-{error}\r\n"), "{request}");
        }
        bench.server.config_file = Some("/etc/cluster.toml".into());
        assert!(bench.ask("CONFIG REWRITE").starts_with("-ERR Rewriting config file is not possible"));
    }

    #[test]
    fn several_settings_are_changed_together_or_not_at_all() {
        let mut bench = TestBench::single_node();
        assert!(bench.ask("CONFIG SET timeout 7 maxclients 0").starts_with("-ERR CONFIG SET failed"));
        assert_eq!(value(&mut bench, "timeout"), "0");
        assert_eq!(bench.ask("CONFIG SET timeout 7 maxclients 5"), "+OK\r\n");
        assert_eq!((value(&mut bench, "timeout"), value(&mut bench, "maxclients")), ("7".to_owned(), "5".to_owned()));
    }

    #[tokio::test]
    async fn many_keys_are_counted_on_another_thread_before_the_reply() {
        let mut bench = TestBench::single_node();
        for key in 0..=super::QUICK_KEYS {
            bench.ask(&format!("SET {key} v"));
        }
        let (_, flow) = bench.ask_with_flow("CONFIG SET maxmemory 1kb maxmemory-policy volatile-lfu");
        let crate::command::Flow::Defer(command) = flow else { panic!("counted on the serving thread") };
        assert_eq!(bench.server.replica.store.used_bytes(), 0);
        assert_eq!(bench.run_deferred(*command).await, b"+OK\r\n");
        assert!(bench.server.node.memory.is_at_limit());
        assert_eq!(value(&mut bench, "maxmemory-policy"), "volatile-lfu");
    }

    #[test]
    fn no_reply_repeats_a_password() {
        let mut bench = TestBench::single_node();
        let long = "x".repeat(2000);
        for request in [format!("CONFIG SET requirepass {long}"), "CONFIG SET requirepass sesame timeout x".to_owned()]
        {
            let answer = bench.ask(&request);
            assert!(answer.starts_with("-ERR") && !answer.contains("sesame") && !answer.contains("xxx"), "{answer}");
        }
        bench.ask("CONFIG SET requirepass sesame");
        for request in ["CONFIG GET *", "INFO everything", "CLIENT LIST", "ACL LIST"] {
            assert!(!bench.ask(request).contains("sesame"), "{request}");
        }
    }
}

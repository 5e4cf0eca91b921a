//! CONFIG SET, which changes several settings at once or none of them, and CONFIG REWRITE.
//!
//! Clients take the cluster for one server, so a value holds at all nodes. Only what belongs to a machine, such as a path, stays at
//! the node that is asked, and so does all that is followed by LOCAL.
//!
//! A setting on which the members have to agree cannot be changed in this way, nor can a setting that is used only when the node starts.
//! Such a setting may still be "set" to its current value, because scripts written for Redis begin with
//! `CONFIG SET save ""`.

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::config::{Assignment, Effect, LoadedConfig, Setting};
use ringkv_peer::Release;

use crate::admin::acl;
use crate::errors::CommandError;
use crate::request::batch::RequestBatch;
use crate::request::batch::quorum_errors::EncodedReply;
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::server::Server;
use crate::services::notifications;

use super::settings_change::{MemoryChange, SettingsChange, obstacle};
use super::settings_table::unsaved;
use super::settings_trial::{Objection, Trial};
use super::{cluster_settings, config_get, live_settings, settings_loss};

/// Why an existing setting cannot be changed.
const SHARED: &str = "all nodes have to agree on it: change it for the whole cluster with CLUSTER SET or `ringkv set`";
const NOT_LOCAL: &str = "all nodes have to have the same value: leave out LOCAL";
const ONLY_PASSWORD: &str = "this concerns only the password, and the other settings have changed";
const IMMUTABLE: &str = "can't set immutable config";
const DUPLICATE: &str = "duplicate parameter";

/// A valid value for a setting that can be changed.
struct NewValue {
    setting: &'static Setting,
    /// The name of the setting as the client has written it.
    name: Bytes,
    value: Bytes,
}

/// CONFIG SET: pairs of a setting and its new value, and optionally LOCAL.
pub(crate) fn set(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let words: Vec<&[u8]> = context.request.args().skip(2).collect();
    let (pairs, is_local) = match words.as_chunks::<2>() {
        (pairs, []) => (pairs, false),
        (pairs, [last]) if last.eq_ignore_ascii_case(b"LOCAL") => (pairs, true),
        _ => return Err(CommandError::Syntax),
    };
    let server = context.server;
    let (values, next) = try_out(server, pairs)?;
    let has_peers = server.replica.topology.members().len() > 1;
    let (shared, own): (Vec<_>, Vec<_>) = values
        .into_iter()
        .partition(|new| has_peers && !new.setting.is_of_machine && (!is_local || must_be_equal(new)));
    if is_local && let Some(new) = shared.first() {
        return Err(CommandError::setting_refused(&new.name, NOT_LOCAL.to_owned()));
    }
    // Redis takes such a value, and its CONFIG SET has no option that could confirm one.
    if let Some(loss) = settings_loss::of(server, &live_settings::current(server), &next) {
        tracing::warn!(client = %context.client.address, loss, "CONFIG SET has set a value that costs most keys or clients");
    }
    if !shared.is_empty() {
        return Ok(Flow::defer(move |DeferredContext { server, batch, .. }| {
            infallible(async move {
                match share(server, &shared, &next).await.and_then(|()| Ok(apply_here(server, &own)?)) {
                    Ok(memory) => finish(memory, batch).await,
                    Err(error) => batch.push_encoded(&error),
                }
            })
        }));
    }
    Ok(match apply_here(server, &own)? {
        None => context.ok(),
        memory => Flow::defer(move |DeferredContext { batch, .. }| infallible(finish(memory, batch))),
    })
}

/// Any node serves any key, evicts it from all replicas, and publishes its events. So these settings cannot differ.
fn must_be_equal(new: &NewValue) -> bool {
    matches!(new.setting.effect, Effect::Password | Effect::MemoryPolicy | Effect::Events)
}

/// Gives all nodes these values, as they are in the `next` settings of this one.
async fn share(server: &Server, values: &[NewValue], next: &LoadedConfig) -> Result<(), EncodedReply> {
    let has = |effect| values.iter().any(|new| new.setting.effect == effect);
    let entry = |setting: &Setting| match setting.effect {
        Effect::Password => None,
        // A node that starts must not evict by the policy of its configuration.
        Effect::MemoryPolicy => Some((setting.key.to_owned(), Some(setting.show(next)))),
        _ => Some((unsaved(setting.key), Some(setting.show(next)))),
    };
    let entries: Vec<_> = values.iter().filter_map(|new| entry(new.setting)).collect();
    let has_others = !entries.is_empty();
    if has_others {
        check_at_peers(server, values, next).await?;
        cluster_settings::change(&server.coordinator, &server.runtime_config.of_cluster, || entries).await?;
    }
    if has(Effect::Events) && !server.replica.all_have(Release::V0_7) {
        notifications::publish_classes(server).await;
    }
    if has(Effect::Password) {
        // The password is in the table of users, so it is a change of its own.
        let shared = acl::edits::share_password(server, next.server.requirepass.clone()).await;
        return shared.map_err(|error| if has_others { error.with_remark(ONLY_PASSWORD) } else { error });
    }
    Ok(())
}

/// Fails if a linked node cannot use one of these values, since OK would then not hold there.
async fn check_at_peers(server: &Server, values: &[NewValue], next: &LoadedConfig) -> Result<(), CommandError> {
    let shared = values.iter().filter(|new| new.setting.effect != Effect::Password);
    let assignments: Vec<_> =
        shared.map(|&NewValue { setting, .. }| Assignment { setting, value: Some(setting.show(next)) }).collect();
    for objection in Trial::of(&assignments).ask_peers(&server.coordinator).await {
        if let Objection::Unusable(why) = objection {
            return Err(CommandError::text(format!(
                "ERR CONFIG SET failed - {why}; nothing has changed; to change only this node, add LOCAL"
            )));
        }
    }
    Ok(())
}

/// Gives this node these values. Returns the rest of the change, if it has to look at many keys.
fn apply_here(server: &Server, values: &[NewValue]) -> Result<Option<MemoryChange>, CommandError> {
    let mut change = SettingsChange::begin(server);
    for NewValue { setting, name, value } in values {
        change.set(setting, value).map_err(|why| CommandError::setting_refused(name, why))?;
    }
    let classes = change.has(Effect::Events).then_some(change.settings().server.notify_keyspace_events);
    let memory = change.apply().map_err(|why| refusal_of_tls(values, why))?;
    if let Some(classes) = classes {
        notifications::set_classes(server, classes);
    }
    Ok(memory)
}

/// Carries out the rest of a change, and replies.
async fn finish(memory: Option<MemoryChange>, batch: &mut RequestBatch) {
    if let Some(change) = memory
        && !change.run_aside().await
    {
        return reply::error(&mut batch.out, "ERR the memory settings were not changed; the log says why");
    }
    reply::ok(&mut batch.out);
}

fn refusal_of_tls(values: &[NewValue], why: String) -> CommandError {
    let new = values.iter().find(|new| new.setting.effect == Effect::Tls).expect("only TLS can fail");
    CommandError::setting_refused(&new.name, why)
}

/// CONFIG REWRITE: always refused. cluster.toml is the same for all nodes and written by people, so no node writes it.
pub(crate) fn rewrite(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    match context.server.config_file {
        None => Err(CommandError::NoConfigFile),
        Some(_) => Err(CommandError::NoRewrite),
    }
}

/// Checks that this node can use the values of `pairs`, and changes nothing. Returns those that do not merely repeat a
/// value which cannot be changed, and the settings that the node would have with them.
fn try_out(server: &Server, pairs: &[[&[u8]; 2]]) -> Result<(Vec<NewValue>, LoadedConfig), CommandError> {
    let mut change = SettingsChange::begin(server);
    let shown = config_get::settings(server);
    let find = |[name, _]: &[&[u8]; 2]| {
        let found = shown.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
        found.ok_or_else(|| CommandError::unknown_setting(name))
    };
    let found = pairs.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    let mut values = Vec::new();
    for (position, [written, value]) in pairs.iter().enumerate() {
        let failed = |why: String| CommandError::setting_refused(written, why);
        if found[..position].contains(&found[position]) {
            return Err(failed(DUPLICATE.to_owned()));
        }
        let (name, current) = found[position];
        if let Some(setting) = parse_value(server, name, current.as_bytes(), value, &mut change).map_err(failed)? {
            values.push(NewValue {
                setting,
                name: Bytes::copy_from_slice(written),
                value: Bytes::copy_from_slice(value),
            });
        }
    }
    change.check().map_err(|why| refusal_of_tls(&values, why))?;
    Ok((values, change.settings().clone()))
}

/// Puts `value` into `change`, for the setting `name`, which has the value `current`. `None` if there is nothing to change.
fn parse_value(
    server: &Server,
    name: &str,
    current: &[u8],
    value: &[u8],
    change: &mut SettingsChange<'_>,
) -> Result<Option<&'static Setting>, String> {
    let setting = match Setting::all().find(|setting| setting.names.iter().any(|known| known == name)) {
        Some(setting) if setting.effect == Effect::Disk && value.eq_ignore_ascii_case(current) => return Ok(None),
        Some(setting) if is_mutable(server, setting) => setting,
        _ if value == current => return Ok(None),
        Some(setting) if setting.effect == Effect::Shared => return Err(SHARED.to_owned()),
        _ => return Err(IMMUTABLE.to_owned()),
    };
    change.set(setting, value)?;
    Ok(Some(setting))
}

/// The lack of a directory has an error of its own.
fn is_mutable(server: &Server, setting: &Setting) -> bool {
    setting.is_mutable() && (setting.effect == Effect::Disk || obstacle(server, setting).is_none())
}

#[cfg(test)]
mod tests {
    use super::super::settings_change::{NO_DIRECTORY, QUICK_KEYS};
    use crate::testing::TestBench;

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
            ("appendonly yes", NO_DIRECTORY),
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
        for key in 0..=QUICK_KEYS {
            bench.ask(&format!("SET {key} v"));
        }
        let (_, flow) = bench.ask_with_flow("CONFIG SET maxmemory 1kb maxmemory-policy volatile-lfu");
        let crate::Flow::Defer(command) = flow else { panic!("counted on the serving thread") };
        assert_eq!(bench.server.replica.store.used_bytes(), 0);
        assert_eq!(bench.run_deferred(*command).await, b"+OK\r\n");
        assert!(bench.server.node.memory.is_at_limit());
        assert_eq!(value(&mut bench, "maxmemory-policy"), "volatile-lfu");
    }

    #[test]
    fn eviction_ends_before_many_keys_are_looked_at() {
        let mut bench = TestBench::single_node();
        bench.ask("CONFIG SET maxmemory-policy allkeys-lfu");
        for key in 0..=QUICK_KEYS {
            bench.ask(&format!("SET {key} v"));
        }
        assert_eq!(bench.ask("CONFIG SET maxmemory-policy noeviction"), "", "the reply is deferred");
        assert_eq!(value(&mut bench, "maxmemory-policy"), "noeviction");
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

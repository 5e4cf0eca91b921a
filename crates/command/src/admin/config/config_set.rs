//! CONFIG SET, which changes several settings of a running node at once or none of them, and CONFIG REWRITE.
//!
//! A setting that must be equal on all nodes cannot be changed on one, nor can a setting that is used only when the node starts.
//! Such a setting may still be "set" to its current value, because scripts written for Redis begin with
//! `CONFIG SET save ""`.

use ringkv_base::codec::reply;
use ringkv_base::config::{Effect, Setting};

use crate::admin::acl;
use crate::errors::CommandError;
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::server::Server;
use crate::services::notifications;

use super::settings_change::{SettingsChange, obstacle};
use super::{config_get, eviction_policy, live_settings, settings_loss};

/// Why an existing setting cannot be changed.
const SHARED: &str = "all nodes have to agree on it: change it for the whole cluster with CLUSTER SET or `ringkv set`";
const IMMUTABLE: &str = "can't set immutable config";
const DUPLICATE: &str = "duplicate parameter";

/// CONFIG SET: pairs of a setting and its new value.
pub(crate) fn set(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let words: Vec<&[u8]> = context.request.args().skip(2).collect();
    let (pairs, []) = words.as_chunks::<2>() else { return Err(CommandError::Syntax) };
    let server = context.server;
    let mut change = SettingsChange::begin(server);
    let effects = parse(server, pairs, &mut change)?;
    let classes = change.has(Effect::Events).then_some(change.settings().server.notify_keyspace_events);
    let has_peers = server.replica.topology.members().len() > 1;
    let policy = (has_peers && change.has(Effect::MemoryPolicy)).then_some(change.settings().cluster.maxmemory_policy);
    // Any node serves any key, so a password at only one of them would protect nothing.
    let shares_password = has_peers && change.take(Effect::Password);
    let password = shares_password.then(|| change.settings().server.requirepass.clone());
    let loss = settings_loss::of(server, &live_settings::current(server), change.settings());
    let change_memory = change.apply().map_err(|why| {
        let position = effects.iter().position(|&effect| effect == Some(Effect::Tls)).expect("only TLS can fail");
        CommandError::setting_refused(pairs[position][0], why)
    })?;
    // Redis takes such a value, and its CONFIG SET has no option that could confirm one.
    if let Some(loss) = loss {
        tracing::warn!(client = %context.client.address, loss, "CONFIG SET has set a value that costs most keys or clients");
    }
    let events_sent = classes.map(|classes| notifications::set_classes(context, classes));
    let password_sent = password.map(|password| acl::commands::share_password(context, password.as_ref()));
    if password_sent.is_none() && events_sent.is_none() && change_memory.is_none() && policy.is_none() {
        return Ok(context.ok());
    }
    Ok(Flow::defer(move |DeferredContext { server, batch, .. }| {
        infallible(async move {
            let mut error = match password_sent {
                Some(sent) => Box::pin(sent).await,
                None => None,
            };
            if let Some(sent) = events_sent {
                sent.await;
            }
            if let Some(change) = change_memory
                && !change.run_aside().await
            {
                error = Some("ERR the memory settings were not changed; the log says why".to_owned());
            } else if let Some(policy) = policy {
                eviction_policy::share(server, policy).await;
            }
            match error {
                Some(error) => reply::error(&mut batch.out, &error),
                None => reply::ok(&mut batch.out),
            }
        })
    }))
}

/// CONFIG REWRITE: always refused. cluster.toml is the same for all nodes and written by people, so no node writes it.
pub(crate) fn rewrite(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    match context.server.config_file {
        None => Err(CommandError::NoConfigFile),
        Some(_) => Err(CommandError::NoRewrite),
    }
}

/// Puts the values of `pairs` into `change`. Returns the effect of each pair; `None` if it only repeats the current value.
fn parse(
    server: &Server,
    pairs: &[[&[u8]; 2]],
    change: &mut SettingsChange<'_>,
) -> Result<Vec<Option<Effect>>, CommandError> {
    let shown = config_get::settings(server);
    let find = |[name, _]: &[&[u8]; 2]| {
        let found = shown.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
        found.ok_or_else(|| CommandError::unknown_setting(name))
    };
    let found = pairs.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    let mut effects = Vec::new();
    for (position, [written, value]) in pairs.iter().enumerate() {
        let failed = |why: String| CommandError::setting_refused(written, why);
        if found[..position].contains(&found[position]) {
            return Err(failed(DUPLICATE.to_owned()));
        }
        let (name, current) = found[position];
        effects.push(parse_value(server, name, current.as_bytes(), value, change).map_err(failed)?);
    }
    Ok(effects)
}

/// The same for the setting `name`, which has the value `current`.
fn parse_value(
    server: &Server,
    name: &str,
    current: &[u8],
    value: &[u8],
    change: &mut SettingsChange<'_>,
) -> Result<Option<Effect>, String> {
    let setting = match Setting::all().find(|setting| setting.names.iter().any(|known| known == name)) {
        Some(setting) if setting.effect == Effect::Disk && value.eq_ignore_ascii_case(current) => return Ok(None),
        Some(setting) if is_mutable(server, setting) => setting,
        _ if value == current => return Ok(None),
        Some(setting) if setting.effect == Effect::Shared => return Err(SHARED.to_owned()),
        _ => return Err(IMMUTABLE.to_owned()),
    };
    change.set(setting, value)?;
    Ok(Some(setting.effect))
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

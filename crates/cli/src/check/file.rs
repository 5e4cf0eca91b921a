//! The check of a configuration file.

use std::path::Path;

use ringkv_base::config::{ClusterConfig, LoadedConfig, MaxmemoryClients, Secret, ServerConfig};
use ringkv_base::health::warnings::certificate_warning;
use ringkv_base::time::WallClock;
use ringkv_base::tls::Tls;
use ringkv_command::Users;
use ringkv_store::ColdValues;

use super::Checked;
use super::checklist::{self, Facts, is_weak};
use crate::network::is_loopback;
use crate::secrets::node_warnings;
use crate::{Failure, ServeArguments, ServeOptions};

/// A smaller `cold_bytes_max` was most likely meant in another unit.
const COLD_BYTES_MIN: u64 = 1 << 20;

/// A summary of the configuration in `file`, with warnings. `arguments` outrank the file, as for a node.
pub(super) fn check(file: &Path, arguments: &ServeArguments) -> Result<Checked, Failure> {
    let (mut config, config_warnings) = ClusterConfig::load_with_warnings(file)?;
    let mut warnings: Vec<String> = config_warnings.iter().map(ToString::to_string).collect();
    warnings.extend(arguments.clone().read_directives()?);
    let password = arguments.settings.alone().requirepass;
    if password.as_ref().is_some_and(Secret::ends_in_line_break) {
        warnings.push(format!("RINGKV_REQUIREPASS (or --requirepass) {}", Secret::LINE_BREAK_WARNING));
    }
    let (mut lines, mut nodes) = (Vec::new(), Vec::new());
    for (number, node) in config.cluster.node_numbers().zip(&config.cluster.nodes) {
        let mut own = config.clone();
        own.select_node(number);
        let checked = arguments.clone().apply(&mut own, number);
        checked.map_err(|error| Failure::usage_error(format!("{}: {}: {error}", file.display(), node.id)))?;
        // The files may exist on the nodes' machines alone.
        warnings.extend(tls_warning(&own.server).map(|warning| format!("{}: {warning}", node.id)));
        lines.extend(optional_features(&own).map(|features| format!("{}: {features}\n", node.id)));
        nodes.push(own.server);
    }
    config.server.requirepass = password.or(config.server.requirepass);
    config.cluster.secret = arguments.secret().or(config.cluster.secret);
    config.apply_default_secret();
    finish(&config, &nodes, file, lines, warnings)
}

/// The same for a redis.conf, with what differs from Redis among the warnings.
pub(super) fn check_redis_conf(file: &Path, arguments: ServeArguments) -> Result<Checked, Failure> {
    let (ServeOptions { cluster, server, .. }, mut warnings) = arguments.resolve(&[file], None)?;
    warnings.extend(tls_warning(&server));
    let config = LoadedConfig { cluster, server };
    let features = optional_features(&config).map(|features| format!("{}: {features}\n", config.cluster.nodes[0].id));
    finish(&config, std::slice::from_ref(&config.server), file, features.into_iter().collect(), warnings)
}

fn tls_warning(server: &ServerConfig) -> Option<String> {
    match Tls::new(server.tls()?) {
        Ok(tls) => tls.expiry().soon(WallClock::System.now()).map(|seconds| certificate_warning("this node", seconds)),
        Err(error) => Some(error.to_string()),
    }
}

/// Checks the users and the checklist, and returns the summary with further `lines` and the `warnings`. `nodes` has the settings of each.
fn finish(
    config: &LoadedConfig,
    nodes: &[ServerConfig],
    file: &Path,
    lines: Vec<String>,
    mut warnings: Vec<String>,
) -> Result<Checked, Failure> {
    let users = Users::new(config.server.requirepass.as_ref());
    warnings.extend(users.declare(&config.cluster).map_err(|error| Failure::usage_error(error.to_string()))?);
    warnings.extend(node_warnings(&config.cluster, &config.server));
    if let Some(bytes) = nodes.iter().map(|node| node.cold_bytes_max).find(|bytes| (1..COLD_BYTES_MIN).contains(bytes))
    {
        warnings.push(format!("`cold_bytes_max` is only {bytes} bytes; write it with a unit, such as \"{bytes}gb\""));
    }
    let facts = facts(config, nodes, &users);
    let findings = facts.findings();
    let is_trial = facts.weak.is_empty() && facts.hosts().iter().all(|host| is_loopback(host));
    let verdict = match findings.len() {
        0 => "good",
        _ if is_trial => "good for a trial on one machine",
        _ => "valid, but not ready for production",
    };
    let mut text = format!("{}: {verdict}\n{}", file.display(), summary(config));
    text.extend(lines);
    text += &checklist::lines(&findings);
    text.extend(warnings.iter().flat_map(|warning| ["warning: ", warning, "\n"]));
    Ok(Checked { text, is_clean: findings.is_empty() && warnings.is_empty() })
}

fn facts(LoadedConfig { cluster, server }: &LoadedConfig, nodes: &[ServerConfig], users: &Users) -> Facts {
    let own_secret = cluster.secret.as_ref().filter(|_| cluster.secret != server.requirepass);
    let secrets = [("`secret`", own_secret), ("`requirepass`", server.requirepass.as_ref())];
    let weak = secrets.iter().filter(|(_, secret)| secret.is_some_and(|secret| is_weak(secret.reveal())));
    let weak_users = cluster
        .users
        .iter()
        .filter(|user| user.rules.reveal().split_whitespace().filter_map(|rule| rule.strip_prefix('>')).any(is_weak));
    Facts {
        addresses: cluster.nodes.iter().map(|node| node.announced().to_owned()).collect(),
        quorum: (cluster.replication_factor, cluster.write_quorum, cluster.effective_read_quorum()),
        has_log: nodes.iter().all(|node| node.disk().is_some_and(|disk| disk.appendonly)),
        limits_memory: nodes.iter().all(|node| node.maxmemory > 0),
        has_cold_values: nodes.iter().all(|node| node.cold_bytes_max > 0),
        limits_clients: nodes.iter().all(|node| node.maxmemory_clients != MaxmemoryClients::Bytes(0)),
        needs_login: users.requires_login(),
        has_users: users.count() > 1,
        has_own_secret: own_secret.is_some(),
        weak: weak
            .map(|(name, _)| (*name).to_owned())
            .chain(weak_users.map(|user| format!("the password of the user {}", user.name)))
            .collect(),
        has_only_tls: nodes.iter().zip(&cluster.nodes).all(|(settings, node)| settings.tls_port == Some(node.port())),
        has_http: nodes.iter().all(|node| node.http.is_some()),
    }
}

/// A summary of a valid configuration.
fn summary(config: &LoadedConfig) -> String {
    let LoadedConfig { cluster, server } = config;
    let n = cluster.replication_factor;
    let w = cluster.write_quorum;
    let r = cluster.effective_read_quorum();
    let mut lines = vec![
        format!("cluster {}: nodes = {}, N = {n}, W = {w}, R = {r}", cluster.name, cluster.nodes.len()),
        format!("promise: {}", cluster.consistency()),
        format!("of a key's {n} replicas, {} may be down for writes and {} for reads", n - w, n - r),
        format!("peers: {}", if cluster.secret.is_some() { "must know the secret" } else { "need no secret" }),
        format!("clients: {}", admission(config)),
        format!(
            "each node: worker threads = {}, clients <= {}, bytes of a value <= {}",
            server.worker_threads, server.max_clients, server.max_value_bytes
        ),
    ];
    let width = cluster.nodes.iter().map(|node| node.id.as_str().chars().count()).fold("node".len(), usize::max);
    let zone = |id| cluster.zones.get(id).map(|zone| format!("  in {zone}")).unwrap_or_default();
    lines.extend(
        cluster
            .nodes
            .iter()
            .map(|node| format!("  {:width$}  {}{}", node.id.as_str(), node.announced(), zone(&node.id))),
    );
    lines.join("\n") + "\n"
}

/// What a node has switched on of disk, memory limit, TLS, HTTP and Unix socket, if anything.
fn optional_features(LoadedConfig { cluster, server }: &LoadedConfig) -> Option<String> {
    let disk = server.disk().map(|disk| match disk.appendonly {
        true => format!("log in {} (appendfsync {})", disk.dir.display(), disk.appendfsync),
        false => format!("snapshots in {} (save \"{}\")", disk.dir.display(), disk.save_rules()),
    });
    let memory = (server.maxmemory > 0).then(|| format!("{} at {} bytes", cluster.maxmemory_policy, server.maxmemory));
    let tls = server.tls_port.map(|port| format!("TLS on port {port}"));
    let http = server.http.as_ref().map(|address| format!("HTTP on {address}"));
    let socket = server.unixsocket.as_ref().map(|path| format!("Unix socket {}", path.display()));
    let cold = (server.cold_bytes_max > 0).then(|| {
        let advised = ColdValues::advised_disk_bytes(server.cold_bytes_max);
        format!("up to {} bytes of cold values, which need {advised} on the disk", server.cold_bytes_max)
    });
    [disk, memory, cold, tls, http, socket].into_iter().flatten().reduce(|all, next| format!("{all}, {next}"))
}

/// Which clients are served.
fn admission(LoadedConfig { cluster, server }: &LoadedConfig) -> &'static str {
    match (&server.requirepass, server.protected_mode) {
        _ if cluster.users.iter().any(|user| user.name == "default") => "as the rules of the users say",
        (Some(_), _) => "must know the password",
        (None, true) => "only from the node's own machine, as there is no password (protected mode)",
        (None, false) => "need no password",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> LoadedConfig {
        ClusterConfig::parse(include_str!("../../../../cluster.toml"), "cluster.toml").unwrap()
    }

    #[test]
    fn check_says_what_the_sample_promises() {
        let shown = summary(&sample());
        for part in [
            "cluster ringkv: nodes = 3, N = 3, W = 2, R = 2\n",
            "promise: linearizable per key\n",
            "of a key's 3 replicas, 1 may be down for writes and 1 for reads\n",
            "clients: only from the node's own machine",
            "each node: worker threads = 1, clients <= 10000, bytes of a value <= 536870912\n",
            "  node-3  127.0.0.1:7003\n",
        ] {
            assert!(shown.contains(part), "no {part:?} in\n{shown}");
        }
    }

    #[test]
    fn a_file_with_the_words_of_an_example_is_not_called_good() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "[cluster]\nsecret = 'SECRET'\n[server]\nrequirepass = 'PASSWORD'\n[[nodes]]\nid = 'a'\naddr = '127.0.0.1:1'").unwrap();
        let Checked { text, is_clean } = check(file.path(), &ServeArguments::default()).unwrap();
        assert!(!is_clean && !text.contains(": good") && !text.contains("PASSWORD"), "{text}");
        for part in ["`secret` is easy to guess", "`requirepass` is easy to guess", "set `maxmemory` "] {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn what_is_valid_but_hardly_meant_is_warned_of() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let nodes = "[[nodes]]\nid = 'a'\naddr = 'a:1'\n[[nodes]]\nid = 'b'\naddr = 'b:1'\n";
        for (text, warning) in [
            ("[hash_tags]\njobs = ['bullmq']", Some("write \"@bullmq\"")),
            ("[hash_tags]\njobs = ['celery']", Some("write \"@celery\"")),
            ("[hash_tags]\njobs = ['celery', 'unacked']\nmail = ['@bullmq']", None),
            ("[hash_tags]\njobs = ['cart\u{200b}:']", Some("U+200B")),
            ("[server]\ndir = 'd'\nmaxmemory = '1gb'\ncold_bytes_max = 40", Some("only 40 bytes")),
        ] {
            std::fs::write(&file, format!("{text}\n{nodes}")).unwrap();
            let shown = check(file.path(), &ServeArguments::default()).unwrap().text;
            let found = shown.lines().find(|line| line.starts_with("warning: "));
            assert_eq!(
                found.map(|line| warning.is_some_and(|part| line.contains(part))),
                warning.map(|_| true),
                "{shown}"
            );
        }
    }

    #[test]
    fn check_never_shows_the_secret() {
        let mut config = sample();
        config.cluster.secret = Some(ringkv_base::config::Secret::new("between us".to_owned()));
        let shown = summary(&config);
        assert!(shown.contains("must know the secret") && !shown.contains("between us"), "{shown}");
    }

    #[test]
    fn a_password_that_ends_in_a_line_break_is_warned_of_and_not_shown() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("cluster.toml");
        let node = "[[nodes]]\nid = \"a\"\naddr = \"a:1\"\n";
        std::fs::write(&file, format!("[server]\nrequirepass = \"s3s3\\n\"\n{node}")).unwrap();
        let shown = check(&file, &ServeArguments::default()).unwrap().text;
        let warning = format!("warning: {}:2: `requirepass` ends in a line break", file.display());
        assert!(shown.contains(&warning) && !shown.contains("s3s3"), "{shown}");

        std::fs::write(&file, node).unwrap();
        let cli: crate::Cli = clap::Parser::parse_from(["ringkv", "--requirepass", "s3s3\n"]);
        let shown = check(&file, &cli.serve).unwrap().text;
        assert!(shown.contains("warning: RINGKV_REQUIREPASS") && !shown.contains("s3s3"), "{shown}");
        assert!(shown.contains("clients: must know the password"), "{shown}");
        assert!(!check(&file, &ServeArguments::default()).unwrap().text.contains("warning"));
    }

    #[test]
    fn names_that_look_the_same_are_refused_with_both_lines() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("cluster.toml");
        for lookalike in ["Node-1", "node-1\u{200b}", "node\u{2011}1"] {
            let text = format!(
                "[[nodes]]\nid = \"node-1\"\naddr = \"a:1\"\n[[nodes]]\nid = \"{lookalike}\"\naddr = \"b:1\"\n"
            );
            std::fs::write(&file, text).unwrap();
            let failure = check(&file, &ServeArguments::default()).unwrap_err();
            assert_eq!(failure.exit_code, 2);
            let message = failure.message;
            assert!(message.contains("cluster.toml:5: ") && message.contains("\"node-1\" on line 2"), "{message}");
            // A running cluster with such names can still load its file.
            assert!(ClusterConfig::load(&file).is_ok());
        }
    }
}

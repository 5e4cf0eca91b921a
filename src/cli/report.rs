//! The text of `ringkv check`.

use std::path::Path;

use super::secrets::node_warnings;
use super::{Failure, ServeArguments, ServeOptions};
use crate::command::Users;
use crate::config::{ClusterConfig, LoadedConfig, Secret};
use crate::tls::Tls;

/// A summary of the configuration in `file`, with warnings. `arguments` outrank the file, as for a node.
pub(super) fn check(file: &Path, arguments: &ServeArguments) -> Result<String, Failure> {
    let (mut config, config_warnings) = ClusterConfig::load_with_warnings(file)?;
    let mut warnings: Vec<String> = config_warnings.iter().map(ToString::to_string).collect();
    warnings.extend(arguments.clone().read_directives()?);
    let password = arguments.settings.alone().requirepass;
    if password.as_ref().is_some_and(Secret::ends_in_line_break) {
        warnings.push(format!("RINGKV_REQUIREPASS (or --requirepass) {}", Secret::LINE_BREAK_WARNING));
    }
    let mut lines = Vec::new();
    for (number, node) in config.cluster.node_numbers().zip(&config.cluster.nodes) {
        let mut own = config.clone();
        own.select_node(number);
        let checked = arguments.clone().apply(&mut own, number);
        checked.map_err(|error| Failure::usage_error(format!("{}: {}: {error}", file.display(), node.id)))?;
        // The files may exist on the nodes' machines alone.
        if let Some(Err(error)) = own.server.tls().map(Tls::new) {
            warnings.push(format!("{}: {error}", node.id));
        }
        lines.extend(optional_features(&own).map(|features| format!("{}: {features}\n", node.id)));
    }
    config.server.requirepass = password.or(config.server.requirepass);
    config.cluster.secret = arguments.secret_file.clone().or(config.cluster.secret);
    config.apply_default_secret();
    finish(&config, file, lines, &warnings)
}

/// The same for a redis.conf, with what differs from Redis among the warnings.
pub(super) fn check_redis_conf(file: &Path, arguments: ServeArguments) -> Result<String, Failure> {
    let (ServeOptions { cluster, server, .. }, mut warnings) = arguments.resolve(&[file], None)?;
    warnings.extend(server.tls().and_then(|tls| Tls::new(tls).err()).map(|error| error.to_string()));
    let config = LoadedConfig { cluster, server };
    let features = optional_features(&config).map(|features| format!("{}: {features}\n", config.cluster.nodes[0].id));
    finish(&config, file, features.into_iter().collect(), &warnings)
}

/// Checks the users, and returns the summary with further `lines` and the `warnings`.
fn finish(config: &LoadedConfig, file: &Path, lines: Vec<String>, warnings: &[String]) -> Result<String, Failure> {
    let declared = Users::new(config.server.requirepass.as_ref()).declare(&config.cluster);
    let of_users = declared.map_err(|error| Failure::usage_error(error.to_string()))?;
    let mut text = summary(config, file);
    text.extend(lines);
    for warning in warnings.iter().chain(&of_users).chain(&node_warnings(&config.cluster, &config.server)) {
        text.extend(["warning: ", warning, "\n"]);
    }
    Ok(text)
}

/// A summary of a valid configuration.
fn summary(config: &LoadedConfig, file: &Path) -> String {
    let LoadedConfig { cluster, server } = config;
    let ClusterConfig { replication_factor: n, write_quorum: w, read_quorum: r, .. } = cluster;
    let mut lines = vec![
        format!("{}: good", file.display()),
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
    [disk, memory, tls, http, socket].into_iter().flatten().reduce(|all, next| format!("{all}, {next}"))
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
        ClusterConfig::parse(include_str!("../../cluster.toml"), "cluster.toml").unwrap()
    }

    #[test]
    fn check_says_what_the_sample_promises() {
        let shown = summary(&sample(), Path::new("cluster.toml"));
        for part in [
            "cluster.toml: good\n",
            "cluster ringkv: nodes = 3, N = 3, W = 2, R = 1\n",
            "promise: eventually consistent; of two acknowledged writes the later one wins\n",
            "of a key's 3 replicas, 1 may be down for writes and 2 for reads\n",
            "clients: only from the node's own machine",
            "each node: worker threads = 1, clients <= 10000, bytes of a value <= 536870912\n",
            "  node-3  127.0.0.1:7003\n",
        ] {
            assert!(shown.contains(part), "no {part:?} in\n{shown}");
        }
    }

    #[test]
    fn check_never_shows_the_secret() {
        let mut config = sample();
        config.cluster.secret = Some(crate::config::Secret::new("between us".to_owned()));
        let shown = summary(&config, Path::new("cluster.toml"));
        assert!(shown.contains("must know the secret") && !shown.contains("between us"), "{shown}");
    }

    #[test]
    fn a_password_that_ends_in_a_line_break_is_warned_of_and_not_shown() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("cluster.toml");
        let node = "[[nodes]]\nid = \"a\"\naddr = \"a:1\"\n";
        std::fs::write(&file, format!("[server]\nrequirepass = \"s3s3\\n\"\n{node}")).unwrap();
        let shown = check(&file, &ServeArguments::default()).unwrap();
        let warning = format!("warning: {}:2: `requirepass` ends in a line break", file.display());
        assert!(shown.contains(&warning) && !shown.contains("s3s3"), "{shown}");

        std::fs::write(&file, node).unwrap();
        let cli: crate::cli::Cli = clap::Parser::parse_from(["ringkv", "--requirepass", "s3s3\n"]);
        let shown = check(&file, &cli.serve).unwrap();
        assert!(shown.contains("warning: RINGKV_REQUIREPASS") && !shown.contains("s3s3"), "{shown}");
        assert!(shown.contains("clients: must know the password"), "{shown}");
        assert!(!check(&file, &ServeArguments::default()).unwrap().contains("warning"));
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

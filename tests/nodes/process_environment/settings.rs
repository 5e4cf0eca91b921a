//! Every setting of a node, from every source, as CONFIG GET of a real process shows it.

use std::fmt::Write;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use ringkv_base::config::{Kind, LoadedConfig, Section, Setting};
use tempfile::TempDir;

use super::command_line::setting as shown;
use crate::harness::{Cluster, Layout, Ports, Program, RawClient, Reply, Requirement, require, ringkv_command};

const PASSWORD: &str = "sesame";

#[derive(Clone, Copy, Debug)]
enum Source {
    ClusterToml,
    Flags,
    Environment,
    RedisConf,
    DirectiveFlags,
}

/// The ports and files that the settings of one node name.
struct Machine {
    ports: Ports,
    directory: TempDir,
}

impl Machine {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let request =
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node -keyout key -out crt";
        let made = Requirement::Openssl.command().args(request.split(' ')).current_dir(&directory).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        Self { ports: Ports::reserve(4), directory }
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// A legal value that is not the default. Numbers and switches need no entry.
    fn sample(&self, setting: &Setting) -> String {
        let default = setting.show(&LoadedConfig::default());
        let value = match setting.key {
            "dir" => &self.path("node-1"),
            "unixsocket" => &self.path("socket"),
            "tls_cert_file" | "tls_ca_cert_file" => &self.path("crt"),
            "tls_key_file" => &self.path("key"),
            "tls_port" => &self.ports.numbers[1].to_string(),
            "sentinel_port" => &self.ports.numbers[2].to_string(),
            "http" => &format!("127.0.0.1:{}", self.ports.numbers[3]),
            "requirepass" | "sentinel_requirepass" => PASSWORD,
            "save" => "900 7",
            "appendonly" | "appendfsync" => "no",
            "maxmemory" | "maxmemory_clients" | "timeout" => "1000000000",
            "maxmemory_policy" => "allkeys-lru",
            "max_clients" => "50",
            "read_quorum" => "2",
            "client_output_buffer_limit" => "normal 1000000 2000000 3 slave 4 5 6 pubsub 7 8 9",
            "unixsocketperm" => "770",
            "notify_keyspace_events" => "AKE",
            "loglevel" => "warning",
            "ignore_cluster_settings" => "timeout,save",
            "supervised" => "auto",
            "client_view" => "single",
            "quorum_errors" => "close",
            "sentinel_master_name" => "other",
            "acl_pubsub_default" => "allchannels",
            "redis_version" => "7.4",
            "read_repair_chance" => "0.5",
            _ if default == "yes" => "no",
            _ if default == "no" => "yes",
            key => {
                let number: i64 = default.parse().unwrap_or_else(|_| panic!("`{key}` needs a sample"));
                &(if number > 1 { number - 1 } else { number + 1 }).to_string()
            }
        };
        assert_ne!(value, default, "{}", setting.key);
        value.to_owned()
    }

    fn cluster_toml(&self, settings: &[&Setting]) -> String {
        let mut text = format!("[[nodes]]\nid = 'node-1'\naddr = '127.0.0.1:{}'\n", self.ports.numbers[0]);
        for section in [Section::Cluster, Section::Server] {
            writeln!(text, "{}", section.header()).unwrap();
            for setting in settings.iter().filter(|setting| setting.section == section) {
                let value = match (setting.key, self.sample(setting).as_str()) {
                    ("dir", _) => format!("'{}'", self.directory.path().display()),
                    (_, "yes") => "true".to_owned(),
                    (_, "no") => "false".to_owned(),
                    ("unixsocketperm" | "redis_version", text) => format!("'{text}'"),
                    (_, number) if number.parse::<f64>().is_ok() => number.to_owned(),
                    (_, other) => format!("'{other}'"),
                };
                writeln!(text, "{} = {value}", setting.key).unwrap();
            }
        }
        text
    }

    /// Makes `source` give their samples to these settings.
    fn configure(&self, source: Source, settings: &[&Setting], command: &mut Command, directory: &Path) {
        let port = ["--port".to_owned(), self.ports.numbers[0].to_string()];
        let flag = |setting: &&Setting| [format!("--{}", setting.flag), self.sample(setting)];
        let variable = |setting: &&Setting| (setting.variable.clone(), self.sample(setting));
        let line = |setting: &&Setting| format!("{} {}", setting.directives.last().unwrap(), self.sample(setting));
        let lines: Vec<String> = settings.iter().map(line).collect();
        fs::write(directory.join("cluster.toml"), self.cluster_toml(settings)).unwrap();
        fs::write(directory.join("redis.conf"), lines.join("\n")).unwrap();
        match source {
            Source::ClusterToml => command.args(["--config", "cluster.toml"]),
            Source::Flags => command.args(port).args(settings.iter().flat_map(flag)),
            Source::Environment => command.args(port).envs(settings.iter().map(variable)),
            Source::RedisConf => command.args(port).arg("redis.conf"),
            Source::DirectiveFlags => command.args(port).args(lines.iter().map(|line| format!("--{line}"))),
        };
    }

    fn start(&self, prepare: impl FnOnce(&mut Command, &Path)) -> (Program, RawClient) {
        let port = self.ports.numbers[0];
        let node = Program::start(ringkv_command(None), port, |command, directory| {
            prepare(command.env_remove("NOTIFY_SOCKET"), directory);
        });
        let mut client = RawClient::connect(port);
        assert_eq!(client.ask(&["AUTH", "default", PASSWORD]), Reply::ok());
        (node, client)
    }

    /// What CONFIG GET shows for the sample.
    fn expected(&self, setting: &Setting) -> String {
        self.sample(setting).replace(PASSWORD, "(hidden)")
    }
}

#[test]
fn every_setting_of_a_node_is_read_from_every_source() {
    require!(Openssl);
    // The sample of `client_view` excludes that of `cluster_enabled`, and that of `in_memory` those of the disk.
    let of_node = Setting::all().filter(|setting| setting.is_of_node());
    let (apart, others): (Vec<_>, Vec<_>) =
        of_node.partition(|setting| matches!(setting.key, "client_view" | "in_memory"));
    for source in [Source::ClusterToml, Source::Flags, Source::Environment, Source::RedisConf, Source::DirectiveFlags] {
        for settings in [&apart, &others] {
            let machine = Machine::new();
            let (_node, mut client) =
                machine.start(|command, directory| machine.configure(source, settings, command, directory));
            for setting in settings {
                for name in &setting.names {
                    assert_eq!(shown(&mut client, name), machine.expected(setting), "{name} from {source:?}");
                }
            }
        }
    }
}

/// A value that `setting` does not take.
fn invalid_value(setting: &Setting) -> String {
    match setting.kind {
        Kind::Password => "x".repeat(2000),
        Kind::Path => "a\0b".to_owned(),
        _ => "10x ?".to_owned(),
    }
}

#[test]
fn an_invalid_value_of_any_setting_from_any_source_stops_the_start_and_is_named() {
    let directory = tempfile::tempdir().unwrap();
    // A node that takes the value ends all the same, but with the exit code 1, because its port is in use.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    let assert_refused = |name: &str, command: &mut Command| {
        let output = command.current_dir(&directory).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains(name), "{command:?}: {output:?}");
    };
    let node = || {
        let mut command = ringkv_command(None);
        command.args(["--port", &port]);
        command
    };
    for setting in Setting::all() {
        let value = invalid_value(setting);
        let line = format!("{} = {}", setting.key, serde_json::to_string(&value).unwrap());
        let file = format!("{}\n{line}\n[[nodes]]\nid = 'a'\naddr = '127.0.0.1:{port}'", setting.section.header());
        fs::write(directory.path().join("cluster.toml"), file).unwrap();
        assert_refused(&format!("`{}`", setting.key), ringkv_command(None).args(["--config", "cluster.toml"]));
        if !setting.is_of_node() {
            continue;
        }
        for directive in &setting.directives {
            let line = format!("{directive} \"{}\"", value.as_bytes().escape_ascii());
            fs::write(directory.path().join("redis.conf"), line).unwrap();
            assert_refused(&format!("redis.conf:1: `{directive}`"), node().arg("redis.conf"));
        }
        // Every text that an argument or a variable can hold is a path.
        if !matches!(setting.kind, Kind::Path) {
            assert_refused(&setting.flag, node().arg(format!("--{}={value}", setting.flag)));
            assert_refused(&setting.variable, node().env(&setting.variable, &value));
        }
    }
}

#[test]
fn the_version_of_redis_changes_the_number_in_info_hello_and_scripts() {
    let cluster = Cluster::start(&Layout::of(1));
    let mut client = cluster.node(0).client();
    let script = "return redis.REDIS_VERSION .. string.format(' %06x', redis.REDIS_VERSION_NUM)";
    for (value, text, number) in
        [("7.4", "7.4.0", "070400"), ("8.10.1", "8.10.1", "080a01"), ("7.2", "7.2.4", "070204")]
    {
        assert_eq!(client.ask(&["CLUSTER", "SET", "redis_version", value]), Reply::ok());
        assert_eq!(shown(&mut client, "redis-version"), value);
        assert!(client.ask(&["INFO", "server"]).text().contains(&format!("redis_version:{text}\r\n")));
        assert!(matches!(client.ask(&["HELLO"]), Reply::Array(fields) if fields[3] == Reply::bulk(text)));
        assert_eq!(client.ask(&["EVAL", script, "0"]).text(), format!("{text} {number}"));
    }
}

#[test]
fn config_set_changes_the_settings_whose_rows_say_so_and_no_other() {
    require!(Openssl);
    let first = Machine::new();
    let second = Machine::new();
    let needed = ["dir", "tls_port", "tls_cert_file", "tls_key_file", "tls_ca_cert_file"];
    let needed: Vec<_> = Setting::all().filter(|setting| needed.contains(&setting.key)).collect();
    let (_node, mut client) =
        first.start(|command, directory| first.configure(Source::Flags, &needed, command, directory));
    let listed = Setting::all().filter(|setting| !setting.names.is_empty());
    let (mutable, fixed): (Vec<_>, Vec<_>) = listed.partition(|setting| setting.is_mutable());
    for setting in fixed {
        let name = &setting.names[0];
        let current = shown(&mut client, name);
        assert!(client.ask(&["CONFIG", "SET", name, &second.sample(setting)]).is_error("ERR"), "{name}");
        assert_eq!(client.ask(&["CONFIG", "SET", name, &current]), Reply::ok(), "{name}");
    }
    let pairs: Vec<_> = mutable.iter().flat_map(|setting| [setting.names[0].clone(), second.sample(setting)]).collect();
    let request: Vec<_> = ["CONFIG", "SET"].into_iter().chain(pairs.iter().map(String::as_str)).collect();
    assert_eq!(client.ask(&request), Reply::ok());
    for setting in mutable {
        assert_eq!(shown(&mut client, &setting.names[0]), second.expected(setting), "{}", setting.key);
    }
}

#[test]
fn cluster_set_keeps_every_setting_of_config_set_over_a_restart_and_resets_it() {
    require!(Openssl);
    let first = Machine::new();
    let second = Machine::new();
    let needed = ["dir", "tls_port", "tls_cert_file", "tls_key_file", "tls_ca_cert_file"];
    let needed: Vec<_> = Setting::all().filter(|setting| needed.contains(&setting.key)).collect();
    let start = || first.start(|command, directory| first.configure(Source::Flags, &needed, command, directory));
    let mutable = || Setting::all().filter(|setting| setting.is_mutable() && setting.key != "requirepass");
    let values = |client: &mut RawClient| mutable().map(|setting| shown(client, &setting.names[0])).collect::<Vec<_>>();
    let samples: Vec<_> = mutable().map(|setting| second.sample(setting)).collect();

    let (node, mut client) = start();
    let configured = values(&mut client);
    let pairs = mutable().zip(&samples).flat_map(|(setting, sample)| [setting.key, sample]);
    assert_eq!(client.ask(&["CLUSTER", "SET"].into_iter().chain(pairs).collect::<Vec<_>>()), Reply::ok());
    assert_eq!(values(&mut client), samples);
    drop(node);

    let (_node, mut client) = start();
    assert_eq!(values(&mut client), samples);
    let resets = mutable().flat_map(|setting| ["RESET", setting.key]);
    assert_eq!(client.ask(&["CLUSTER", "SET"].into_iter().chain(resets).collect::<Vec<_>>()), Reply::ok());
    assert_eq!(values(&mut client), configured);
}

#[test]
fn a_flag_outranks_a_variable_and_that_outranks_the_file() {
    require!(Openssl);
    let machine = Machine::new();
    let (_node, mut client) = machine.start(|command, directory| {
        fs::write(directory.join("redis.conf"), "timeout 11\ntcp-keepalive 11\nmaxclients 11\ndatabases 11").unwrap();
        command.envs(
            ["TIMEOUT", "TCP_KEEPALIVE", "MAX_CLIENTS", "DATABASES"].map(|name| (format!("RINGKV_{name}"), "22")),
        );
        command.args(["redis.conf", "--timeout", "33", "--maxclients", "33", "--port"]);
        command.arg(machine.ports.numbers[0].to_string());
    });
    let names = ["timeout", "maxclients", "tcp-keepalive", "databases"];
    assert_eq!(names.map(|name| shown(&mut client, name)), ["33", "33", "22", "22"]);
}

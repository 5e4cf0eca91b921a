//! Environment variables: those of other programs are ignored, and wrong ones of ringkv are refused by name.

use std::net::TcpListener;
use std::process::{Command, Output};

use crate::harness::{Cluster, Layout, NodeProcess, Reply, TIMEOUT, poll, ringkv_binary, ringkv_command, wait_until};

/// What Kubernetes sets in every container beside services whose names begin with `ringkv`, and `docker --link`.
const SERVICE: [(&str, &str); 9] = [
    ("RINGKV_PORT", "tcp://10.96.0.10:6379"),
    ("RINGKV_SERVICE_HOST", "10.96.0.10"),
    ("RINGKV_SERVICE_PORT", "6379"),
    ("RINGKV_PORT_6379_TCP", "tcp://10.96.0.10:6379"),
    ("RINGKV_SENTINEL_PORT", "tcp://10.96.0.11:26379"),
    ("RINGKV_TLS_PORT", "tcp://10.96.0.12:6380"),
    ("RINGKV_TLS_PORT_6380_TCP_PORT", "6380"),
    ("RINGKV_HTTP_PORT", "tcp://10.96.0.13:8080"),
    ("RINGKV_NAME", "/web/ringkv"),
];
/// All that ringkv reads.
const OWN: [&str; 12] = [
    "RINGKV_CONFIG",
    "RINGKV_NODE",
    "RINGKV_BIND",
    "RINGKV_PORT",
    "RINGKV_THREADS",
    "RINGKV_MAX_CLIENTS",
    "RINGKV_MAX_VALUE_BYTES",
    "RINGKV_REQUIREPASS",
    "RINGKV_PROTECTED_MODE",
    "RINGKV_LOG",
    "RINGKV_PASSWORD",
    "RUST_LOG",
];

/// Runs ringkv in this environment. It must not serve.
fn run(arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    Command::new(ringkv_binary()).args(arguments).envs(variables.iter().copied()).output().unwrap()
}

/// The exit code and the error of a node that does not start.
fn refusal(variables: &[(&str, &str)]) -> (Option<i32>, String) {
    // If it starts after all, it ends soon, because it cannot listen at this address.
    let output = run(&["--bind", "192.0.2.1"], variables);
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn foreign_and_empty_variables_are_ignored() {
    let empty = OWN.map(|name| (name, ""));
    let cluster = Cluster::configure(Layout::of(1));
    let config = cluster.config.to_str().unwrap();
    for variables in [&SERVICE[..], &empty] {
        for arguments in [&["check", "--config", config][..], &["ring", "--config", config], &["--version"]] {
            let output = run(arguments, variables);
            assert!(output.status.success(), "{arguments:?}: {output:?}");
        }
        let mut command = ringkv_command(None);
        command.envs(variables.iter().copied());
        let node = NodeProcess::spawn_with(command, &cluster.config, "node-1", cluster.ports[0]);
        poll("a node that serves", TIMEOUT, || node.try_info());
        assert_eq!(node.client().ask(&["SET", "a", "b"]), Reply::ok());
        poll("a line of the log, since an empty level is none", TIMEOUT, || node.log().find(" INFO "));
    }
}

#[test]
fn a_wrong_variable_is_refused_by_name_and_stops_only_nodes_and_check() {
    let long = "x".repeat(2000);
    // No process listens there.
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    for (variable, value) in [
        ("RINGKV_PORT", "7001x"),
        ("RINGKV_PORT", "redis://localhost:7001"),
        ("RINGKV_THREADS", "0"),
        ("RINGKV_MAX_CLIENTS", "many"),
        ("RINGKV_PROTECTED_MODE", "maybe"),
        ("RINGKV_LOG", "notcie"),
        ("RINGKV_REQUIREPASS", &long),
    ] {
        let (code, text) = refusal(&[(variable, value)]);
        assert_eq!(code, Some(2), "{text}");
        assert!(text.contains(variable), "{text}");
        assert_eq!(text.contains(value), variable != "RINGKV_REQUIREPASS", "{text}");
        let output = run(&["check"], &[(variable, value)]);
        assert_eq!(output.status.code(), Some(2));
        assert!(String::from_utf8_lossy(&output.stderr).contains(variable), "{output:?}");

        let output = run(&["ring", "--simulate", "--nodes", "3"], &[(variable, value)]);
        assert!(output.status.success(), "{output:?}");
        let output = run(&["status", "--addr", &address], &[(variable, value)]);
        assert!(String::from_utf8_lossy(&output.stdout).contains(&address), "it has asked there: {output:?}");
    }
    for variable in ["RINGKV_PORT", "RINGKV_PASSWORD"] {
        let output = run(&["status", "--ready"], &[(variable, &long)]);
        assert!(String::from_utf8_lossy(&output.stderr).contains(variable), "{output:?}");
    }
    // An error in an argument is reported first.
    let output = run(&["--port", "x"], &[("RINGKV_THREADS", "0")]);
    assert!(String::from_utf8(output.stderr).unwrap().contains("--port"));
}

#[test]
fn an_unknown_log_level_is_refused_and_filters_of_other_programs_are_accepted() {
    let (code, text) = refusal(&[("RUST_LOG", "notcie")]);
    assert_eq!(code, Some(1));
    assert!(text.contains("'notcie'") && text.contains("notice"), "{text}");
    for filter in ["hyper=debug", "warning", "NOTICE", "info,ringkv::peer=debug"] {
        let (_, text) = refusal(&[("RUST_LOG", filter)]);
        assert!(text.contains("cannot listen"), "{filter}: {text}");
    }
}

#[test]
fn a_log_filter_selects_a_module_by_its_documented_path() {
    let mut cluster = Cluster::configure(Layout::of(2));
    cluster.spawn(1);
    let mut command = ringkv_command(None);
    command.env("RINGKV_LOG", "off,ringkv::peer=info");
    let node = NodeProcess::spawn_with(command, &cluster.config, "node-1", cluster.ports[0]);
    wait_until("the link is logged", || node.log().contains("ringkv_peer::transport::link_status: link is up"));
    let log = node.log();
    assert!(!log.contains("ringkv::server"), "{log}");
}

#[test]
fn a_misspelt_variable_of_a_guard_is_refused() {
    let cluster = Cluster::configure(Layout::of(1));
    for (variable, meant) in [("RINGKV_REQUIRE_PASS", "RINGKV_REQUIREPASS"), ("RINGKV_TLS_PROT", "RINGKV_TLS_PORT")] {
        let mut command = ringkv_command(None);
        command.env(variable, "sesame");
        let mut node = NodeProcess::spawn_with(command, &cluster.config, "node-1", cluster.ports[0]);
        assert_eq!(node.wait_for_exit(TIMEOUT).code(), Some(2));
        let log = node.log();
        assert!(log.contains(&format!("no variable {variable}; write {meant}")) && !log.contains("sesame"), "{log}");
    }
}

#[test]
fn the_settings_of_the_allocator_are_in_the_binary_however_it_was_built() {
    let report = String::from_utf8(run(&["--version"], &[("_RJEM_MALLOC_CONF", "confirm_conf:true")]).stderr).unwrap();
    let is_set = report.contains("global variable malloc_conf): \"dirty_decay_ms:1000,");
    assert!(is_set && !report.contains("Invalid"), "{report}");
}

//! `ringkv status` against real nodes: what it prints about dead, hung and returning nodes, and its exit codes.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::harness::members::{run, spawn, wait_until_stable};
use crate::harness::{
    Cluster, Layout, Ports, Reply, Signal, TIMEOUT, poll, poll_for, ringkv_binary, ringkv_command, wait_until,
};

/// The timeout where every node answers or is down.
const TIMEOUT_MS: &str = "20000";
/// The timeout where one hangs: less than it takes to notice that.
const SHORT_TIMEOUT: [&str; 2] = ["--timeout", "1000"];

#[derive(Debug)]
struct StatusOutput {
    text: String,
    exit_code: Option<i32>,
}

impl StatusOutput {
    /// The last line.
    fn verdict(&self) -> &str {
        self.text.lines().last().unwrap_or_default()
    }

    /// The state of a node in the table.
    fn state_of(&self, id: &str) -> Option<&str> {
        let line = self.text.lines().find(|line| line.starts_with(&format!("{id} ")))?;
        line.split_whitespace().nth(2)
    }
}

fn status(arguments: &[&str]) -> StatusOutput {
    let output = status_command(arguments).output().expect("the binary under test starts");
    let text = String::from_utf8(output.stdout).unwrap() + &String::from_utf8(output.stderr).unwrap();
    StatusOutput { text, exit_code: output.status.code() }
}

fn status_command(arguments: &[&str]) -> Command {
    let mut command = Command::new(ringkv_binary());
    command.arg("status").args(arguments).stdin(Stdio::null()).env_remove("RINGKV_CONFIG");
    if !arguments.contains(&"--timeout") {
        command.args(["--timeout", TIMEOUT_MS]);
    }
    command
}

fn address(cluster: &Cluster, index: usize) -> String {
    format!("127.0.0.1:{}", cluster.ports[index])
}

/// Asks node `index` until the output is right: nodes may notice a change one after the other, or be slow to answer.
fn wait_for_output(
    cluster: &Cluster,
    index: usize,
    more: &[&str],
    is_right: impl Fn(&StatusOutput) -> bool,
) -> StatusOutput {
    let (address, mut last) = (address(cluster, index), None);
    let found = poll_for(TIMEOUT, || {
        let shown = status(&[&["--addr", &address], more].concat());
        last = (!is_right(&shown)).then(|| format!("{shown:?}"));
        last.is_none().then_some(shown)
    });
    found.unwrap_or_else(|| panic!("after {TIMEOUT:?}, still: {last:?}"))
}

#[test]
fn a_cluster_is_converged_then_degraded_then_unavailable_as_nodes_die() {
    let mut cluster = Cluster::start(&Layout::of(3));
    for index in 0..3 {
        let shown = wait_for_output(&cluster, index, &[], |shown| shown.exit_code == Some(0));
        assert!(shown.verdict().starts_with("converged: 3 nodes alive"), "{shown:?}");
        assert!(["node-1", "node-2", "node-3"].iter().all(|id| shown.state_of(id) == Some("alive")), "{shown:?}");
        assert!(shown.text.contains("N=3, W=2, R=2") && shown.text.contains("100.0%"), "{shown:?}");
    }

    cluster.kill(1);
    let verdict = "degraded: node-2 is down, writes and reads go on (2 of 3 nodes, W=2)";
    let shown = wait_for_output(&cluster, 0, &[], |shown| shown.verdict() == verdict);
    assert_eq!((shown.state_of("node-2"), shown.exit_code), (Some("down"), Some(1)), "{shown:?}");

    cluster.kill(2);
    let verdict = "UNAVAILABLE: all of the keys have no quorum (W=2, R=2)";
    let shown = wait_for_output(&cluster, 0, &[], |shown| shown.verdict().starts_with(verdict));
    assert_eq!(shown.exit_code, Some(2), "{shown:?}");

    let json = status(&["--addr", &address(&cluster, 0), "--json"]);
    assert!(json.text.starts_with("{\"verdict\":\"UNAVAILABLE\",") && json.text.lines().count() == 1, "{json:?}");
    assert!(json.text.contains("\"id\":\"node-2\"") && json.exit_code == Some(2), "{json:?}");

    // With the file, it finds the node that is left.
    let config = cluster.config.to_str().unwrap().to_owned();
    assert_eq!(status(&["--config", &config]).state_of("node-1"), Some("noquorum"));
    cluster.kill(0);
    let shown = status(&["--config", &config]);
    assert_eq!(shown.exit_code, Some(2));
    assert!(shown.text.starts_with("UNAVAILABLE: no node answers"), "{shown:?}");
    assert!((0..3).all(|index| shown.text.contains(&address(&cluster, index))), "{shown:?}");
}

/// `tests/quorum/health.rs` bounds how long that takes.
#[test]
fn a_node_that_hangs_is_shown_as_down_and_alive_when_it_goes_on() {
    let layout = Layout { request_timeout_ms: 4000, ..Layout::of(3) };
    let cluster = Cluster::start(&layout);
    wait_for_output(&cluster, 0, &[], |shown| shown.exit_code == Some(0));
    cluster.node(2).signal(Signal::Stop);

    let verdict = "degraded: node-3 is down, writes and reads go on (2 of 3 nodes, W=2)";
    let shown = wait_for_output(&cluster, 0, &SHORT_TIMEOUT, |shown| shown.verdict() == verdict);

    assert_eq!(shown.state_of("node-3"), Some("down"), "{shown:?}");
    // The table needs only one node that has noticed. Every node's own view follows.
    let mut client = cluster.node(0).client();
    let nodes = poll("its view", TIMEOUT, || {
        let nodes = client.ask(&["CLUSTER", "NODES"]).text();
        let line = nodes.lines().find(|line| line.contains(&address(&cluster, 2))).unwrap();
        let is_down = line.contains(" slave,fail ") && line.ends_with(" disconnected");
        is_down.then_some(nodes)
    });
    let living = nodes.lines().find(|line| line.contains(&address(&cluster, 1))).unwrap();
    let heard: u64 = living.split(' ').nth(5).unwrap().parse().unwrap();
    assert!(heard > 1_600_000_000_000, "a time in Unix milliseconds: {nodes}");

    cluster.node(2).signal(Signal::Continue);
    wait_for_output(&cluster, 0, &SHORT_TIMEOUT, |shown| shown.exit_code == Some(0));
}

#[test]
fn waiting_ends_when_a_killed_node_has_caught_up_again_or_the_time_is_up() {
    let mut cluster = Cluster::start(&Layout::of(3));
    let mut client = cluster.node(0).client();
    (0..1000).for_each(|key| assert_eq!(client.ask(&["SET", &key.to_string(), "value"]).text(), "OK"));
    let wait = |address: &str, seconds: &str| status(&["--addr", address, "--wait", "ready", seconds]);
    let first = address(&cluster, 0);
    assert_eq!(wait(&first, "60").exit_code, Some(0));

    // At once: the other nodes may not have noticed yet.
    cluster.kill(2);
    let shown = wait(&first, "2");
    assert_eq!(shown.exit_code, Some(1), "{shown:?}");
    assert!(shown.text.contains("waits for node-3: does not answer"), "{shown:?}");
    assert!(shown.verdict().starts_with("not ready after 2 s: node-3 does not answer"), "{shown:?}");

    // This also works at the node that restarts.
    cluster.spawn(2);
    let shown = wait(&address(&cluster, 2), "60");
    assert_eq!(shown.exit_code, Some(0), "{shown:?}");
    assert!(shown.text.starts_with("ready: 3 nodes answer, caught up and owed nothing\n"), "{shown:?}");
    assert_eq!(cluster.node(2).info("slots_syncing").as_deref(), Some("0"));
    assert_eq!(cluster.node(2).info("keys_held").as_deref(), Some("1000"));
    // After that, no other node may be the only one that holds some key.
    cluster.kill(0);
    cluster.kill(1);
    let mut client = cluster.node(2).client();
    assert_eq!(client.ask(&["QUORUM", "READ", "1"]).text(), "OK");
    assert_eq!(client.ask(&["GET", "7"]).text(), "value");
}

#[test]
fn a_readiness_probe_says_whether_to_send_clients_to_a_node() {
    let mut cluster = Cluster::start(&Layout::of(3));
    let config = cluster.config.to_str().unwrap().to_owned();
    let probe = || status(&["--config", &config, "--node", "node-1", "--ready"]);
    let shown = probe();
    assert_eq!((shown.text.as_str(), shown.exit_code), ("READY\n", Some(0)));

    // One of three is no reason to send clients elsewhere.
    cluster.kill(1);
    wait_for_output(&cluster, 0, &[], |shown| shown.state_of("node-2") == Some("down"));
    assert_eq!(probe().exit_code, Some(0));

    cluster.kill(2);
    let shown = poll("its news", TIMEOUT, || Some(probe()).filter(|shown| shown.exit_code != Some(0)));
    assert_eq!(shown.exit_code, Some(1), "{shown:?}");
    let reason = "is not ready: NOQUORUM node-1 can count on 0 of 2 other nodes, too few for 100 % of the keys";
    assert!(shown.text.contains(reason), "{shown:?}");
    assert_eq!(cluster.node(0).client().ask(&["PING"]).text(), "PONG");

    // A node that has just started alone does not know what it has missed.
    cluster.kill(0);
    assert!(probe().text.contains("is not ready: "));
    cluster.spawn(0);
    poll("its first answer", TIMEOUT, || cluster.node(0).try_info());
    let shown = probe();
    assert!(shown.text.contains("is not ready: LOADING node-1 has not caught up"), "{shown:?}");
}

#[test]
fn watching_repeats_the_output_until_interrupted_and_exits_with_zero() {
    let cluster = Cluster::start(&Layout::of(1));
    let address = address(&cluster, 0);
    let mut command = status_command(&["--addr", &address, "--watch", "1"]);
    let mut child = command.stdout(Stdio::piped()).spawn().expect("the binary under test starts");
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);

    for _ in 0..2 {
        let verdict = lines.find(|line| line.starts_with("converged")).expect("it is shown again");
        assert_eq!(verdict, "converged: 1 node alive");
    }
    Signal::Interrupt.send_to(&child);

    let status = poll("its end", TIMEOUT, || child.try_wait().unwrap());
    assert_eq!(status.code(), Some(0));
    assert!(lines.all(|line| !line.contains('\u{1b}')), "plain text where there is no terminal");
}

#[test]
fn an_address_without_a_port_is_refused_with_advice() {
    let shown = status(&["--addr", "localhost"]);
    assert_eq!(shown.exit_code, Some(2));
    assert!(shown.text.contains("--addr host:port"), "{shown:?}");
}

/// Standard output and standard error of a subcommand.
fn output_of(arguments: &[&str]) -> (String, String) {
    let output = ringkv_command(None).args(arguments).output().unwrap();
    (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_node_that_refuses_the_client_is_not_called_dead() {
    let cluster = Cluster::start(&Layout::of(1));
    let (address, mut client) = (address(&cluster, 0), cluster.node(0).client());
    assert_eq!(client.ask(&["CONFIG", "SET", "requirepass", "sesame"]), Reply::ok());
    assert_eq!(client.ask(&["ACL", "SETUSER", "app", "on", ">sesame"]), Reply::ok());
    let commands = ["status", "status --json", "status --ready", "status --wait ready", "status --wait stable"];
    for command in
        commands.into_iter().chain(["status --wait stoppable", "ring", "leave node-1", "set write_quorum=1", "cancel"])
    {
        for (login, remedy) in [
            ("", "give the password with RINGKV_PASSWORD"),
            (" --password wrong", "check --user and the password"),
            (" --user app --password sesame", "log in with a --user who may"),
        ] {
            let timeout = if command.starts_with("status") { " --timeout 20000" } else { "" };
            let line = format!("{command}{login}{timeout} --addr {address}");
            let text = <[String; 2]>::from(output_of(&line.split(' ').collect::<Vec<_>>())).concat();
            assert!(text.contains(remedy) && !text.contains("no node answers"), "{line}: {text}");
        }
    }
    assert_eq!(client.ask(&["CONFIG", "SET", "maxclients", "1"]), Reply::ok());
    let shown = status(&["--addr", &address]);
    assert!(shown.text.contains("runs, but replies with an error: ERR max number of clients"), "{shown:?}");
}

#[test]
fn the_hook_of_kubernetes_holds_a_node_that_is_needed_for_the_quorum() {
    let manifest = include_str!("../../deploy/kubernetes/ringkv.yaml");
    let value =
        |key: &str| manifest.split_once(key).unwrap().1.split([']', '#']).next().unwrap().replace(['"', ' '], "");
    let hook = value("exec: { command: [ringkv, status,");
    let hook: Vec<&str> = hook.split(',').collect();
    let ["--wait", "stoppable", limit, "--drain", drain, "--timeout", _] = hook[..] else { panic!("{hook:?}") };
    let [limit, drain, grace] =
        [limit, drain, &value("terminationGracePeriodSeconds:")].map(|text| text.parse::<u64>().unwrap());
    assert!(limit + drain < grace);

    let mut cluster = Cluster::start(&Layout::of(3));
    cluster.kill(0);
    wait_until("the node is missed", || cluster.node(2).info("peers_up").as_deref() == Some("1"));
    let mut command = status_command(&hook[..3]);
    command.env("RINGKV_CONFIG", &cluster.config).env("RINGKV_NODE", "node-3").stdout(Stdio::null());
    let mut waiting = command.stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(waiting.stderr.take().unwrap()).lines().map(Result::unwrap);
    let first = lines.next();
    let is_held = waiting.try_wait().unwrap().is_none();
    cluster.spawn(0);
    let ended = poll_for(TIMEOUT, || waiting.try_wait().unwrap());
    waiting.kill().unwrap();
    waiting.wait().unwrap();
    assert!(is_held && first.as_deref().is_some_and(|line| line.contains("waits for node-1")), "{first:?}");
    assert_eq!(ended.and_then(|status| status.code()), Some(0));
    assert_eq!(cluster.node(0).info("slots_syncing").as_deref(), Some("0"));

    // A node that is gone holds nothing up.
    cluster.kill(2);
    assert_eq!(status(&["--addr", &address(&cluster, 2), "--wait", "stoppable"]).exit_code, Some(0));
}

#[test]
fn the_hooks_do_not_wait_for_a_dead_node_when_all_others_stop() {
    let mut cluster = Cluster::start(&Layout::of(3));
    cluster.kill(2);
    let hooks = [0, 1].map(|node| {
        wait_until("the node is missed", || cluster.node(node).info("peers_up").as_deref() == Some("1"));
        let line = format!("--addr {} --wait stoppable 60 --drain 5 --timeout 20000", address(&cluster, node));
        let mut command = status_command(&line.split(' ').collect::<Vec<_>>());
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    });
    for output in hooks.map(|hook| hook.wait_with_output().unwrap()) {
        assert!(output.status.success() && output.stdout.ends_with(b"are being stopped\n"), "{output:?}");
    }
}

#[test]
fn the_ring_is_that_of_the_cluster_as_it_has_become() {
    let data = tempfile::tempdir().unwrap();
    let mut cluster =
        Cluster::start(&Layout { server: format!("dir = {:?}", data.path().display().to_string()), ..Layout::of(3) });
    let (config, ports) = (cluster.config.to_str().unwrap().to_owned(), Ports::reserve(1));
    let ring = |more: &[&str]| output_of(&[&["ring", "--config", &config, "--key", "foo"], more].concat());
    let (initial, note) = ring(&[]);
    assert_eq!(note, "");

    let fourth = spawn(&cluster, "join", "node-4", ports.numbers[0]);
    wait_until_stable(&fourth, "nodes = 4");
    let (grown, note) = ring(&[]);
    let fingerprint = fourth.info("ring_fingerprint").unwrap();
    assert!(
        grown.contains("\nnode-4 ") && grown.contains(&fingerprint) && note.contains("has changed"),
        "{grown}{note}"
    );
    assert_eq!(run(fourth.port, "ring --key foo").unwrap(), grown);
    assert_eq!(ring(&["--from-file"]).0, initial);
    // It names the nodes that have the key.
    assert_eq!(fourth.client().ask(&["SET", "foo", "bar"]), Reply::ok());
    for node in [cluster.node(0), cluster.node(1), cluster.node(2), &fourth] {
        let held = if grown.lines().last().unwrap().contains(&node.id) { "1" } else { "0" };
        wait_until("the copy", || node.info("keys_held").as_deref() == Some(held));
    }

    drop(fourth);
    (0..3).for_each(|index| cluster.kill(index));
    let (saved, note) = ring(&[]);
    assert!(saved == grown && note.contains("the ring of the directory"), "{saved}{note}");
}

#[test]
fn a_change_of_a_healthy_cluster_calls_no_node_silent() {
    let cluster = Cluster::start(&Layout::of(4));
    for change in [["set", "write_quorum=3"], ["set", "write_quorum=2"], ["leave", "node-4"]] {
        let drain: &[&str] = if change[0] == "leave" { &["--drain", "0"] } else { &[] };
        let (result, progress) = output_of(&[&change[..], drain, &["--addr", &address(&cluster, 0)]].concat());
        assert!(result.starts_with("stable") && !progress.contains("does not answer"), "{progress}{result}");
    }
}

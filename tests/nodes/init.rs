//! `ringkv init`, by the commands that it prints. Only Linux has several loopback addresses.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::Signal;

use crate::harness::{Cluster, Layout, Ports, RawClient, Reply, TIMEOUT, require, ringkv_command, wait_until};

const CONFIG: &str = "--config ringkv-cluster/node/cluster.toml";

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

fn command(directory: &Path, line: &str) -> Command {
    let mut words = line.split_whitespace().filter(|word| *word != "&");
    let mut command =
        words.next().filter(|program| *program != "ringkv").map_or_else(|| ringkv_command(None), Command::new);
    command.args(words).current_dir(directory).stdin(Stdio::null());
    command
}

fn run(directory: &Path, line: &str) -> (ExitStatus, String) {
    let output = command(directory, line).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
    (output.status, String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn expect(directory: &Path, line: &str, code: i32, part: &str) -> String {
    let (status, text) = run(directory, line);
    assert!(status.code() == Some(code) && text.contains(part), "{line}: {status}\n{text}");
    text
}

/// The output of one attempt in a wait. The command may fail, but it must not crash.
///
/// A balancer that has just started counts each node as up until its first check, and then closes the connections to those that
/// fail it. With TLS, redis-cli ends by SIGPIPE if that happens while it sends.
fn attempt(directory: &Path, line: &str) -> String {
    let (status, text) = run(directory, line);
    let was_disconnected = line.starts_with("redis-cli") && status.signal() == Some(Signal::PIPE.as_raw());
    assert!(status.code().is_some() || was_disconnected, "{line}: {status}\n{text}");
    text
}

/// Starts the printed commands that begin with these words.
fn start(directory: &Path, printed: &str, words: &str) -> Vec<Process> {
    let lines = printed.lines().filter(|line| line.trim_start().starts_with(words));
    lines
        .map(|line| Process(command(directory, line).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()))
        .collect()
}

#[test]
fn its_files_pass_the_checklist_and_are_private_and_never_overwritten() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    let printed = expect(dir, "ringkv init db-1.example=a 198.51.100.2=b 2001:db8::3=c", 0, "systemctl");
    let path = dir.join("ringkv-cluster/node/cluster.toml");
    let before = fs::read_to_string(&path).unwrap();
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let secrets: Vec<_> = before
        .split(['"', '>', ' '])
        .filter(|word| u128::from_str_radix(word, 16).is_ok() && word.len() == 32)
        .collect();
    assert!(secrets.len() == 5 && !secrets.iter().any(|secret| printed.contains(secret)), "{printed}");
    expect(dir, &format!("ringkv check --strict {CONFIG}"), 0, "cluster.toml: good\n");
    expect(dir, "ringkv init a b c", 1, "nothing is overwritten");
    expect(dir, "ringkv init --add db-4.example=a", 0, "--node node-4 --zone a");
    for (line, advice) in [
        ("--add db-4.example=a", "has a node already"),
        ("--add db-5.example", "a zone"),
        ("a b --to other", "at least three"),
        ("a b c --to other --maxmemory 8", "with a unit"),
    ] {
        expect(dir, &format!("ringkv init {line}"), 2, advice);
    }
    assert_eq!((fs::read_to_string(path).unwrap(), fs::read_dir(dir).unwrap().count()), (before, 1));
}

#[test]
fn a_standby_has_the_authority_and_the_passwords_of_its_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    expect(dir, "ringkv init a1 a2 a3", 0, "systemctl");
    expect(dir, "ringkv init b1 b2 b3 --to standby --standby-of nowhere", 1, "name the directory that");
    expect(dir, "ringkv init b1 b2 b3 --to standby --standby-of ringkv-cluster", 0, "--follow");
    expect(dir, "ringkv check --strict --config standby/node/cluster.toml", 0, "cluster.toml: good\n");
    let [cluster, standby] = ["ringkv-cluster", "standby"].map(|name| {
        let read = |file| fs::read_to_string(dir.join(name).join(file)).unwrap();
        let credentials = read("application/url").rsplit_once('@').unwrap().0.to_owned();
        let password = read("node/cluster.toml").lines().find(|line| line.starts_with("requirepass")).map(String::from);
        (read("node/ca.crt"), credentials, password.unwrap())
    });
    assert_eq!(standby, cluster);
}

#[test]
fn its_cluster_serves_behind_its_balancer_and_takes_a_new_host_and_a_new_certificate() {
    require!(Haproxy, RedisCliWithTls);
    let (directory, ports) = (tempfile::tempdir().unwrap(), Ports::reserve(4));
    let (dir, &[port, http, balancer, pool]) = (directory.path(), &ports.numbers[..]) else { unreachable!() };
    let printed = expect(
        dir,
        &format!("ringkv init 127.0.0.2 127.0.0.3 127.0.0.4 --port {port} --http-port {http} --maxmemory 100mb"),
        0,
        "Start the nodes",
    );
    let mut nodes = start(dir, &printed, "ringkv --config");
    expect(dir, &format!("ringkv status {CONFIG} --wait ready"), 0, "");
    // The port after that of the nodes may belong to another test.
    let read = |file| {
        fs::read_to_string(dir.join(file)).unwrap().replace(&format!("1:{}\n", port + 1), &format!("1:{balancer}\n"))
    };
    fs::write(dir.join("ringkv-cluster/haproxy/haproxy.cfg"), read("ringkv-cluster/haproxy/haproxy.cfg")).unwrap();
    let first_balancer = start(dir, &printed, "haproxy");
    let client =
        format!("redis-cli -u {} --cacert ringkv-cluster/application/ca.crt", read("ringkv-cluster/application/url"));
    wait_until("the balancer serves", || attempt(dir, &format!("{client} SET greeting hello")).contains("OK"));
    expect(dir, &format!("{client} FLUSHALL"), 0, "NOPERM");

    let check = format!("ringkv check {CONFIG} --running");
    expect(dir, &check, 0, "no scheduled backup has ever run");
    expect(dir, &format!("{check} --strict"), 1, "not ready for production");
    expect(dir, &format!("ringkv backup {CONFIG} --to backups --keep 1"), 0, "with 1 key");
    // What else it finds depends on the machine.
    let findings = expect(dir, &check, 0, "production");
    assert!(!findings.contains("backup") && !findings.contains("; set `"), "{findings}");

    expect(dir, "ringkv init --renew", 0, "update-1/node/node.pem");
    fs::copy(dir.join("ringkv-cluster/update-1/node/node.pem"), dir.join("ringkv-cluster/node/node.pem")).unwrap();
    expect(dir, &format!("ringkv tags add bullmq {CONFIG}"), 0, "");
    let added = expect(dir, "ringkv init --add 127.0.0.5 --tag bullmq", 0, &format!("{} for bullmq", port + 2));
    nodes.extend(start(dir, &added, "ringkv join"));
    wait_until("the node has joined", || attempt(dir, &format!("ringkv status {CONFIG}")).contains("4 nodes alive"));

    drop(first_balancer);
    let text = read("ringkv-cluster/update-2/haproxy/haproxy.cfg");
    let (all, tagged) = text.split_once("frontend redis-bullmq").unwrap();
    let tagged = tagged.replacen(&format!("1:{}\n", port + 2), &format!("1:{pool}\n"), 1);
    fs::write(dir.join("ringkv-cluster/haproxy/haproxy.cfg"), format!("{all}frontend redis-bullmq{tagged}")).unwrap();
    let _balancer = start(dir, &printed, "haproxy");
    let queue_client = client.replace(&format!("1:{balancer}"), &format!("1:{pool}"));
    let node_at = |client: &str| {
        let info = attempt(dir, &format!("{client} CLIENT INFO"));
        info.split(' ').find_map(|field| Some(field.strip_prefix("laddr=")?.split(':').next()?.to_owned()))
    };
    let nodes_at = |client: &str| -> BTreeSet<String> { (0..8).filter_map(|_| node_at(client)).collect() };
    wait_until("the pool has the first three nodes", || {
        let keepers = ["127.0.0.2", "127.0.0.3", "127.0.0.4"].map(String::from).into();
        nodes_at(&client).len() == 4 && nodes_at(&queue_client) == keepers
    });
    drop(nodes.remove(0));
    wait_until("the others serve", || attempt(dir, &format!("{client} GET greeting")).contains("hello"));
}

/// Answers queries with this response code of the DNS, or not at all, until the balancer has often given up each name.
fn fail_lookups(name_server: &UdpSocket, code: Option<u8>) {
    name_server.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut message = [0; 512];
    for _ in 0..100 {
        let (length, client) = name_server.recv_from(&mut message).unwrap();
        if let Some(code) = code {
            // These flags turn a query into a response without records.
            message[2..4].copy_from_slice(&[0x81, 0x80 | code]);
            name_server.send_to(&message[..length], client).unwrap();
        }
    }
}

#[test]
fn its_balancer_keeps_the_clients_of_healthy_nodes_while_the_dns_fails() {
    require!(Haproxy);
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    let cluster = Cluster::start(&Layout::of(1));
    expect(dir, "ringkv init db1.test db2.test db3.test", 0, "haproxy");
    let written = fs::read_to_string(dir.join("ringkv-cluster/haproxy/haproxy.cfg")).unwrap();
    // These stand for HAProxy's default of 30 s. The lines of the file come later, and so outrank them.
    let short_holds = ["nx", "other", "refused", "timeout"].map(|status| format!("hold {status} 1ms\n")).concat();
    for (failure, code) in [("SERVFAIL", Some(2)), ("NXDOMAIN", Some(3)), ("REFUSED", Some(5)), ("silence", None)] {
        let name_server = UdpSocket::bind("127.0.0.1:0").unwrap();
        let ports = Ports::reserve(1);
        let address = name_server.local_addr().unwrap();
        let resolver = format!("nameserver mock {address}\ntimeout resolve 5ms\ntimeout retry 5ms\n{short_holds}");
        // One node without TLS stands for all hosts, and its address is known at the start, as from /etc/hosts.
        let text = written
            .replace("check-ssl verify required ca-file ca.crt init-addr libc,none", "init-addr 127.0.0.1")
            .replace("bind 127.0.0.1:6380", &format!("bind 127.0.0.1:{}", ports.numbers[0]))
            .replace(".test:6379", &format!(".test:{}", cluster.ports[0]))
            .replace("parse-resolv-conf", &resolver);
        assert!(!text.contains("libc"), "{text}");
        fs::write(dir.join("haproxy.cfg"), text).unwrap();
        let log = dir.join("haproxy.log");
        let mut haproxy = command(dir, "haproxy -n 100 -f haproxy.cfg");
        let _balancer = Process(haproxy.stderr(File::create(&log).unwrap()).spawn().unwrap());
        wait_until("the balancer listens", || RawClient::try_connect(ports.numbers[0]).is_ok());
        let mut client = RawClient::connect(ports.numbers[0]);

        fail_lookups(&name_server, code);

        let log = fs::read_to_string(log).unwrap();
        assert!(!log.contains("maintenance"), "after {failure}: {log}");
        assert_eq!(client.ask(&["PING"]), Reply::Simple("PONG".into()), "after {failure}");
    }
}

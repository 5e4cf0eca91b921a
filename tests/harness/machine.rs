//! Real processes with their directories, started as an operator would.

use std::fs::{self, File};
use std::process::{Child, Stdio};

use tempfile::TempDir;

use super::members::run;
use super::{Ports, RawClient, Reply, TIMEOUT, command, poll, poll_for, ringkv_command, wait_until};

/// A working directory, and two ports for each of four nodes.
pub(crate) struct Machine {
    pub(crate) directory: TempDir,
    ports: Ports,
}

/// Killed when dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Machine {
    pub(crate) fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), ports: Ports::reserve(8) }
    }

    pub(crate) fn port(&self, node: usize) -> u16 {
        self.ports.numbers[node]
    }

    /// From now on `node` has its other port.
    pub(crate) fn move_node(&mut self, node: usize) {
        self.ports.numbers.swap(node, node + 4);
    }

    pub(crate) fn spawn(&self, node: usize, arguments: &str) -> Process {
        let log = File::create(self.directory.path().join(format!("{node}.log"))).unwrap();
        let mut ringkv = ringkv_command(None);
        ringkv.args(arguments.split_whitespace()).current_dir(&self.directory).env_remove("RUST_LOG");
        Process(ringkv.stdin(Stdio::null()).stderr(log).spawn().unwrap())
    }

    pub(crate) fn log(&self, node: usize) -> String {
        fs::read_to_string(self.directory.path().join(format!("{node}.log"))).unwrap()
    }

    pub(crate) fn first(&self, more: &str) -> Process {
        let process = self.spawn(0, &format!("--port {} --dir d0 --appendfsync always {more}", self.port(0)));
        wait_until("it listens", || RawClient::try_connect(self.port(0)).is_ok());
        process
    }

    pub(crate) fn join(&self, node: usize, seed: usize, more: &str) -> Process {
        let (seed, name, port) = (self.port(seed), node + 1, self.port(node));
        self.spawn(node, &format!("join --seed 127.0.0.1:{seed} --node node-{name} --port {port} --dir d{node} {more}"))
    }

    /// Three nodes with `orders` at 1000 on all disks.
    pub(crate) fn grow(&self) -> [Process; 3] {
        let nodes = [self.first(""), self.join(1, 0, "--appendfsync always"), self.join(2, 0, "--appendfsync always")];
        (1..3).for_each(|node| self.wait_for(node, &["READY"], "READY"));
        assert!(run(self.port(0), "status --wait stable 60").unwrap().contains("nodes = 3"));
        assert_eq!(self.ask(0, &["SET", "orders", "1000"]), Reply::ok());
        (1..3).for_each(|node| self.wait_for(node, &["GET", "orders"], "1000"));
        nodes
    }

    pub(crate) fn ask(&self, node: usize, words: &[&str]) -> Reply {
        RawClient::connect(self.port(node)).ask(words)
    }

    pub(crate) fn wait_for(&self, node: usize, words: &[&str], expected: &str) {
        // A node that joins opens its port for a moment before it serves.
        let reply = || {
            let mut client = RawClient::try_connect(self.port(node))?;
            client.try_send(&command(words)).and_then(|()| client.try_reply())
        };
        let is_expected = |reply: Reply| reply == Reply::bulk(expected) || reply == Reply::Simple(expected.to_owned());
        let has_replied = poll_for(TIMEOUT, || reply().is_ok_and(is_expected).then_some(())).is_some();
        assert!(has_replied, "{words:?} gives {:?}, not {expected}; the log:\n{}", reply(), self.log(node));
    }

    /// What a process that fails with exit code 1 has logged.
    pub(crate) fn failure(&self, node: usize, mut process: Process) -> String {
        assert_eq!(poll("its end", TIMEOUT, || process.0.try_wait().unwrap()).code(), Some(1));
        self.log(node)
    }
}

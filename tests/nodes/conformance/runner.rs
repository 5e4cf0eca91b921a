//! Runs cases against redis-server and ringkv and reports where the replies differ.

use std::collections::BTreeSet;
use std::io;

use super::case::{CaseStep, Difference, ReplyMatch, TestCase};
use super::frame::{Frame, RawConnection, RawReply};
use super::reference_server::ReferenceServer;
use crate::harness::{Cluster, Layout, RawClient, TIMEOUT, command, poll, wait_until};

/// Sent after raw bytes: a command with an unmistakable reply.
const END: &[u8] = b"*2\r\n$4\r\nECHO\r\n$14\r\nthe-end-of-raw\r\n";
const END_REPLY: &[u8] = b"$14\r\nthe-end-of-raw\r\n";
/// Commands about a connection or a node: a case with one of them goes to a single node.
const PER_NODE_COMMANDS: &[&str] = &[
    "AUTH",
    "CLIENT",
    "CLUSTER",
    "CONFIG",
    "DISCARD",
    "EXEC",
    "HELLO",
    "INFO",
    "LATENCY",
    "MONITOR",
    "MULTI",
    "PSUBSCRIBE",
    "PUNSUBSCRIBE",
    "QUIT",
    "QUORUM",
    "READONLY",
    "READWRITE",
    "RESET",
    "SELECT",
    "SLOWLOG",
    "SSUBSCRIBE",
    "SUBSCRIBE",
    "SUNSUBSCRIBE",
    "UNSUBSCRIBE",
    "UNWATCH",
    "WAIT",
    "WATCH",
];
/// Commands that ask all nodes what they hold at the moment: with W < N one node may lack the last writes.
const CLUSTER_WIDE_COMMANDS: &[&str] = &["DBSIZE", "KEYS", "RANDOMKEY", "SCAN"];

/// A server, or the nodes of a cluster, and connections to each.
pub(crate) struct ServerUnderTest {
    ports: Vec<u16>,
    protocol: u8,
    connections: Vec<RawConnection>,
    /// The connection of the second client, once it has sent something.
    second: Option<RawConnection>,
    /// Whether a key that an iteration returns twice is an error.
    is_strict: bool,
}

impl ServerUnderTest {
    pub(crate) fn connect(ports: &[u16], protocol: u8, is_strict: bool) -> Self {
        let mut server = Self { ports: ports.to_vec(), protocol, connections: Vec::new(), second: None, is_strict };
        server.reconnect();
        server
    }

    fn reconnect(&mut self) {
        let connect = |&port: &u16| RawConnection::connect(port, self.protocol).expect("it accepts connections");
        self.second = None;
        self.connections = self.ports.iter().map(connect).collect();
    }

    fn connection(&mut self, turn: usize) -> &mut RawConnection {
        let index = turn % self.connections.len();
        &mut self.connections[index]
    }

    /// The connection of the second client, in a cluster to the node after the one whose turn it is.
    fn second_connection(&mut self, turn: usize) -> io::Result<&mut RawConnection> {
        if self.second.is_none() {
            self.second = Some(RawConnection::connect(self.ports[(turn + 1) % self.ports.len()], self.protocol)?);
        }
        Ok(self.second.as_mut().expect("it was connected"))
    }

    /// The reply of the node whose turn it is.
    pub(crate) fn ask(&mut self, turn: usize, words: &[Vec<u8>]) -> io::Result<RawReply> {
        self.connection(turn).ask(words)
    }

    pub(crate) fn flush(&mut self, turn: usize) {
        let reply = self.connection(turn).ask(&["FLUSHALL"]).expect("an answer to FLUSHALL");
        assert_eq!(reply.bytes, b"+OK\r\n", "FLUSHALL failed: {}", shown(&reply.bytes));
    }

    /// The entries of all pages from this cursor on, or the reply of a call that failed. Each page comes from another node.
    fn scan(&mut self, turn: usize, words: &[Vec<u8>]) -> io::Result<RawReply> {
        let (mut words, mut keys) = (words.to_vec(), Vec::new());
        let cursor_at = if words[0] == b"SCAN" { 1 } else { 2 };
        let entry_len = if words[0] == b"HSCAN" || words[0] == b"ZSCAN" { 2 } else { 1 };
        for page in turn.. {
            let reply = self.ask(page, &words)?;
            if reply.frame.kind != b'*' || reply.frame.children.len() != 2 {
                return Ok(reply);
            }
            keys.extend(reply.frame.children[1].children.chunks(entry_len).map(|entry| {
                let parts: Vec<&[u8]> = entry.iter().map(|part| &part.content[..]).collect();
                Frame { content: parts.join(&b'='), ..entry[0].clone() }
            }));
            words[cursor_at].clone_from(&reply.frame.children[0].content);
            if words[cursor_at] == b"0" {
                break;
            }
        }
        keys.sort();
        if !self.is_strict {
            keys.dedup();
        }
        let content = keys.len().to_string().into_bytes();
        let bytes = keys.iter().flat_map(|key| [&key.content[..], b" "].concat()).collect();
        Ok(RawReply { bytes, frame: Frame { kind: b'*', content, children: keys } })
    }

    fn raw(&mut self, turn: usize, bytes: &[u8]) -> io::Result<RawReply> {
        let connection = self.connection(turn);
        // The server may close the connection before it has read everything.
        let _ = connection.send(&[bytes, END].concat());
        let bytes = connection.bytes_until(END_REPLY)?;
        Ok(RawReply { bytes, frame: Frame { kind: b'$', content: Vec::new(), children: Vec::new() } })
    }

    fn wait_until_gone(&mut self, turn: usize, key: &[u8]) {
        let words = [b"EXISTS".to_vec(), key.to_vec()];
        poll("the key is gone", TIMEOUT, || {
            (self.ask(turn, &words).expect("an answer").bytes == b":0\r\n").then_some(())
        });
    }

    /// Runs a step and returns its reply, if there is one to compare.
    fn run(&mut self, turn: usize, step: &CaseStep) -> io::Result<Option<RawReply>> {
        match step {
            CaseStep::Command { words, matching: ReplyMatch::AnyOrder, .. } if words[0].ends_with(b"SCAN") => {
                self.scan(turn, words).map(Some)
            }
            CaseStep::Command { words, .. } => self.ask(turn, words).map(Some),
            CaseStep::Raw(bytes) => self.raw(turn, bytes).map(Some),
            CaseStep::Block(words) => {
                self.connection(turn).send(&command(words))?;
                let mut other = RawClient::connect(self.ports[turn % self.ports.len()]);
                wait_until("it waits", || other.ask(&["INFO", "clients"]).text().contains("blocked_clients:1"));
                Ok(None)
            }
            CaseStep::Next => self.connection(turn).read_reply().map(Some),
            CaseStep::Second(step) => {
                let connection = self.second_connection(turn)?;
                match &**step {
                    CaseStep::Command { words, .. } => connection.ask(words).map(Some),
                    CaseStep::Next => connection.read_reply().map(Some),
                    other => panic!("the second client only sends commands and reads replies: {other:?}"),
                }
            }
            CaseStep::Gone(key) => {
                self.wait_until_gone(turn, key);
                Ok(None)
            }
        }
    }

    /// Runs a case on an empty database, and returns the reply to each step that has one.
    pub(crate) fn run_whole(&mut self, number: usize, case: &TestCase) -> io::Result<Vec<Option<RawReply>>> {
        self.reconnect();
        self.flush(number);
        let is_bound = case.steps.iter().any(is_per_node);
        case.steps
            .iter()
            .enumerate()
            .map(|(at, step)| self.run(if is_bound { number } else { number + at }, step))
            .collect()
    }
}

#[derive(Default, Debug)]
pub(crate) struct RunSummary {
    pub(crate) cases: usize,
    pub(crate) replies: usize,
    pub(crate) differences: usize,
    /// Cases with commands that ringkv does not have.
    pub(crate) skipped: Vec<String>,
    pub(crate) failures: Vec<String>,
}

/// redis-server and ringkv side by side, in one version of the protocol.
pub(crate) struct Comparison {
    pub(crate) redis: ServerUnderTest,
    pub(crate) ringkv: ServerUnderTest,
    circumstances: [&'static str; 2],
    /// Commands that redis-server has and ringkv has not, in upper case.
    missing: BTreeSet<String>,
    _reference: ReferenceServer,
    _cluster: Cluster,
}

impl Comparison {
    /// Starts both.
    pub(crate) fn start(nodes: usize, protocol: u8) -> Self {
        let reference_server = ReferenceServer::start();
        let cluster = start_cluster(nodes);
        let mut redis = ServerUnderTest::connect(&[reference_server.port], protocol, false);
        let mut ringkv = ServerUnderTest::connect(&cluster.ports, protocol, true);
        let missing = &commands(&mut redis) - &commands(&mut ringkv);
        let circumstances = circumstances(nodes, protocol);
        Self { redis, ringkv, circumstances, missing, _reference: reference_server, _cluster: cluster }
    }

    /// Runs all cases, each on an empty database.
    pub(crate) fn run(&mut self, cases: &[TestCase]) -> RunSummary {
        let mut score = RunSummary::default();
        for (number, case) in cases.iter().enumerate() {
            if self.lacks(case) {
                score.skipped.push(case.to_string());
                continue;
            }
            score.cases += 1;
            if let Err(failure) = self.run_case(number, case, &mut score) {
                score.failures.push(format!("{case}\n    {failure}"));
                self.redis.reconnect();
                self.ringkv.reconnect();
            }
        }
        score
    }

    /// Whether redis-server has a command of the case that ringkv lacks, and the case does not declare that.
    fn lacks(&self, case: &TestCase) -> bool {
        let missing = |(at, step): (usize, &CaseStep)| {
            let CaseStep::Command { words, .. } = command_of(step) else { return false };
            let name = |count: usize| {
                let words: Vec<_> = words.iter().take(count).map(|word| String::from_utf8_lossy(word)).collect();
                words.join("|").to_ascii_uppercase()
            };
            let is_missing = self.missing.contains(&name(1)) || self.missing.contains(&name(2));
            let refusal = case.difference(at, &self.circumstances);
            is_missing && refusal.is_none_or(|refusal| !refusal.reply.starts_with(b"-ERR unknown "))
        };
        case.steps.iter().enumerate().any(missing)
    }

    fn run_case(&mut self, number: usize, case: &TestCase, score: &mut RunSummary) -> Result<(), String> {
        // A command that ringkv refuses may change the mode of redis-server's connection.
        let is_bound = case.has_differences() || case.steps.iter().any(is_per_node);
        if is_bound {
            self.redis.reconnect();
            self.ringkv.reconnect();
        }
        self.redis.flush(0);
        self.ringkv.flush(number);
        for (at, step) in case.steps.iter().enumerate() {
            let turn = if is_bound { number } else { number + at };
            self.run_step(turn, at, case, score).map_err(|what| format!("command {}, {what}", at + 1))?;
            score.replies += usize::from(!matches!(step, CaseStep::Gone(_)));
        }
        if is_bound {
            self.redis.reconnect();
            self.ringkv.reconnect();
        }
        Ok(())
    }

    /// Sends the commands of a case as one pipeline, except for those that ask all nodes, which may differ for a moment.
    pub(crate) fn run_pipelined(&mut self, number: usize, case: &TestCase) -> Result<(), String> {
        if case.steps.iter().any(is_per_node) {
            self.redis.reconnect();
            self.ringkv.reconnect();
        }
        self.redis.flush(0);
        self.ringkv.flush(number);
        let commands = case.steps.iter().filter(|step| !is_cluster_wide(step)).filter_map(|step| match step {
            CaseStep::Command { words, .. } => Some((step, command(words))),
            CaseStep::Raw(_) | CaseStep::Gone(_) | CaseStep::Block(_) | CaseStep::Next | CaseStep::Second(_) => None,
        });
        let (steps, commands): (Vec<&CaseStep>, Vec<Vec<u8>>) = commands.unzip();
        let pipeline = commands.concat();
        let (redis, ringkv) = (self.redis.connection(0), self.ringkv.connection(number));
        let sent = redis.send(&pipeline).and_then(|()| ringkv.send(&pipeline));
        let compare = |(at, step): (usize, &CaseStep)| {
            let place = |what: String| format!("command {} of a pipeline, {what}", at + 1);
            let expected = redis.read_reply().map_err(|error| place(format!("redis-server: {error}")))?;
            let got = ringkv.read_reply().map_err(|error| place(format!("ringkv: {error}")))?;
            check_reply(step, &expected, &got).map_err(place)
        };
        let result = sent.map_err(|error| error.to_string());
        let result = result.and_then(|()| steps.into_iter().enumerate().try_for_each(compare));
        if result.is_err() {
            self.redis.reconnect();
            self.ringkv.reconnect();
        }
        result
    }

    fn run_step(&mut self, turn: usize, at: usize, case: &TestCase, score: &mut RunSummary) -> Result<(), String> {
        let step = &case.steps[at];
        let expected = self.redis.run(0, step).map_err(|error| format!("redis-server: {error}"))?;
        let difference = case.difference(at, &self.circumstances);
        score.differences += usize::from(difference.is_some());
        let check = |got: Option<RawReply>| match (&expected, got) {
            (Some(expected), Some(got)) => check_step(step, expected, difference, &got),
            _ => Ok(()),
        };
        let mut ask = || self.ringkv.run(turn, step).map_err(|error| format!("ringkv: {error}")).and_then(check);
        let first = ask();
        if first.is_ok() || !is_cluster_wide(step) {
            return first;
        }
        crate::harness::poll_for(TIMEOUT, || ask().ok()).map_or(first, Ok)
    }
}

/// A cluster with R + W > N: a read at any node returns what was written last at any other.
pub(crate) fn start_cluster(nodes: usize) -> Cluster {
    Cluster::start(&Layout { read_quorum: nodes.min(2), request_timeout_ms: 5000, ..Layout::of(nodes) })
}

/// The words by which a case limits a difference to such a run.
pub(crate) fn circumstances(nodes: usize, protocol: u8) -> [&'static str; 2] {
    [if protocol == 3 { "resp3" } else { "resp2" }, if nodes == 1 { "alone" } else { "cluster" }]
}

/// Checks ringkv's reply against the `expected` one of the reference, or against the difference that its case declares.
pub(crate) fn check_step(
    step: &CaseStep,
    expected: &RawReply,
    difference: Option<&Difference>,
    got: &RawReply,
) -> Result<(), String> {
    match difference {
        Some(difference) => check_difference(step, expected, &difference.reply, got),
        None => check_reply(step, expected, got),
    }
}

fn check_reply(step: &CaseStep, expected: &RawReply, got: &RawReply) -> Result<(), String> {
    let alike = match command_of(step) {
        CaseStep::Command { matching: ReplyMatch::Near, .. } => got.frame.is_near(&expected.frame),
        CaseStep::Command { matching: ReplyMatch::Kind, .. } => got.frame.kind == expected.frame.kind,
        CaseStep::Command { matching: ReplyMatch::AnyOrder, .. } => got.frame.sorted() == expected.frame.sorted(),
        CaseStep::Command { matching: ReplyMatch::PairsInAnyOrder, .. } => {
            got.frame.with_sorted_pairs() == expected.frame.with_sorted_pairs()
        }
        _ => got.bytes == expected.bytes,
    };
    let (expected, got) = (shown(&expected.bytes), shown(&got.bytes));
    if alike { Ok(()) } else { Err(format!("redis-server: {expected}\n    ringkv:       {got}")) }
}

fn check_difference(step: &CaseStep, redis: &RawReply, expected: &[u8], got: &RawReply) -> Result<(), String> {
    let by_kind = matches!(command_of(step), CaseStep::Command { matching: ReplyMatch::Kind, .. });
    let alike = if by_kind { got.bytes.first() == expected.first() } else { got.bytes == expected };
    let (redis, expected, got) = (shown(&redis.bytes), shown(expected), shown(&got.bytes));
    match alike {
        _ if !by_kind && redis == expected => Err(format!("this is what redis-server says, too: {redis}")),
        false => Err(format!("expected to differ: {expected}\n    redis-server: {redis}\n    ringkv:       {got}")),
        true => Ok(()),
    }
}

/// The step itself, whichever client takes it.
fn command_of(step: &CaseStep) -> &CaseStep {
    if let CaseStep::Second(step) = step { step } else { step }
}

fn first_word(step: &CaseStep) -> Option<String> {
    let CaseStep::Command { words, .. } = command_of(step) else { return None };
    Some(String::from_utf8_lossy(&words[0]).to_ascii_uppercase())
}

fn is_per_node(step: &CaseStep) -> bool {
    matches!(step, CaseStep::Raw(_) | CaseStep::Next | CaseStep::Second(_))
        || first_word(step).is_some_and(|word| PER_NODE_COMMANDS.contains(&word.as_str()))
}

fn is_cluster_wide(step: &CaseStep) -> bool {
    first_word(step).is_some_and(|word| CLUSTER_WIDE_COMMANDS.contains(&word.as_str()))
}

/// The names of all commands and subcommands, in upper case.
fn commands(server: &mut ServerUnderTest) -> BTreeSet<String> {
    let reply = server.connection(0).ask(&["COMMAND", "LIST"]).expect("an answer");
    let names = reply.frame.children.iter().map(|name| String::from_utf8_lossy(&name.content).to_ascii_uppercase());
    names.collect()
}

/// Bytes as a line of text, shortened.
pub(crate) fn shown(bytes: &[u8]) -> String {
    const SHOWN_MAX: usize = 1000;
    let start = &bytes[..bytes.len().min(SHOWN_MAX)];
    let rest = if bytes.len() > SHOWN_MAX { format!("... ({} bytes)", bytes.len()) } else { String::new() };
    format!("\"{}\"{rest}", start.escape_ascii())
}

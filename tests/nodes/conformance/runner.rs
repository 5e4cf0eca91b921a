//! Runs cases against redis-server and ringkv and reports where the replies differ.

use std::collections::BTreeSet;
use std::io;

use super::case::{CaseStep, ReplyMatch, TestCase};
use super::frame::{RawConnection, RawReply};
use super::reference::{Mode, Reference};
use super::reference_server::ReferenceServer;
use crate::harness::{Cluster, Layout, RawClient, Requirement, TIMEOUT, command, poll, wait_until};

/// Failures that are shown.
const FAILURES_SHOWN: usize = 60;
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
struct ServerUnderTest {
    ports: Vec<u16>,
    protocol: u8,
    connections: Vec<RawConnection>,
    /// The connection of the second client, once it has sent something.
    second: Option<RawConnection>,
    /// Whether a key that an iteration returns twice is an error.
    is_strict: bool,
}

impl ServerUnderTest {
    fn connect(ports: &[u16], protocol: u8, is_strict: bool) -> Self {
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
    fn ask(&mut self, turn: usize, words: &[Vec<u8>]) -> io::Result<RawReply> {
        self.connection(turn).ask(words)
    }

    fn flush(&mut self, turn: usize) {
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
                (parts.join(&b'='), entry[0].kind)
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
        assert!(keys.iter().all(|(_, kind)| *kind == b'$'), "the entries are bulk strings: {keys:?}");
        let entries: Vec<_> = keys.into_iter().map(|(entry, _)| entry).collect();
        RawReply::read(&mut command(&entries).as_slice())
    }

    fn raw(&mut self, turn: usize, bytes: &[u8]) -> io::Result<RawReply> {
        let connection = self.connection(turn);
        // The server may close the connection before it has read everything.
        let _ = connection.send(&[bytes, END].concat());
        connection.bytes_until(END_REPLY).map(RawReply::unparsed)
    }

    fn wait_until_gone(&mut self, turn: usize, key: &[u8]) {
        let words = [b"EXISTS".to_vec(), key.to_vec()];
        poll("the key is gone", TIMEOUT, || {
            (self.ask(turn, &words).expect("an answer").bytes == b":0\r\n").then_some(())
        });
    }

    /// A server may see the end of a subscriber's connection only after later requests of other connections.
    fn wait_until_unsubscribed(&mut self) {
        for connection in &mut self.connections {
            for (question, none) in [("CHANNELS", "*0\r\n"), ("SHARDCHANNELS", "*0\r\n"), ("NUMPAT", ":0\r\n")] {
                wait_until("the subscriptions of the last case have ended", || {
                    connection.ask(&["PUBSUB", question]).expect("an answer").bytes == none.as_bytes()
                });
            }
        }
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
    redis: Reference<(ServerUnderTest, ReferenceServer)>,
    ringkv: ServerUnderTest,
    circumstances: [&'static str; 2],
    /// Commands that redis-server has and ringkv has not, in upper case.
    missing: BTreeSet<String>,
    _cluster: Cluster,
}

impl Comparison {
    /// Starts ringkv, and `program` unless its `recording` is replayed.
    pub(crate) fn start(recording: &str, mode: Mode, program: Requirement, nodes: usize, protocol: u8) -> Self {
        Self::start_with(recording, mode, program, Layout::of(nodes), protocol)
    }

    pub(crate) fn start_with(recording: &str, mode: Mode, program: Requirement, layout: Layout, protocol: u8) -> Self {
        let nodes = layout.nodes;
        // Clusters share the recording of the single node.
        let mode = if mode == Mode::Record && nodes > 1 { Mode::Live } else { mode };
        let mut redis = Reference::open(&format!("{recording}-resp{protocol}"), mode, program, || {
            let server = ReferenceServer::start(program);
            (ServerUnderTest::connect(&[server.port], protocol, false), server)
        });
        let cluster = start_cluster(layout);
        let ringkv = ServerUnderTest::connect(&cluster.ports, protocol, true);
        let lists = [redis.text("the commands", |(_, server)| commands(server.port)), commands(cluster.ports[0])];
        let [theirs, ours] = lists.map(|names| names.split(' ').map(str::to_owned).collect::<BTreeSet<_>>());
        let circumstances = circumstances(nodes, protocol);
        Self { redis, ringkv, circumstances, missing: &theirs - &ours, _cluster: cluster }
    }

    #[allow(clippy::print_stdout, reason = "shown by the test runner where a test fails or all output is asked for")]
    pub(crate) fn assert_replies_match(&mut self, cases: &[TestCase]) {
        let RunSummary { cases, replies, differences, skipped, failures } = self.run(cases);
        let (protocol, nodes) = (self.ringkv.protocol, self.ringkv.ports.len());
        println!(
            "{cases} cases with {replies} replies in RESP{protocol}, {nodes} node(s): {differences} differ on purpose"
        );
        assert!(skipped.is_empty(), "ringkv lacks commands, and the cases do not say so:\n{}", skipped.join("\n"));
        let first = &failures[..failures.len().min(FAILURES_SHOWN)];
        assert!(failures.is_empty(), "{} of {cases} cases fail:\n{}", failures.len(), first.join("\n"));
    }

    fn reconnect(&mut self) {
        self.redis.prepare(|(redis, _)| redis.reconnect());
        self.ringkv.reconnect();
    }

    /// Begins a case on empty databases.
    fn begin(&mut self, number: usize, text: &str) {
        self.redis.begin(text);
        self.redis.prepare(|(redis, _)| redis.flush(0));
        self.ringkv.flush(number);
    }

    /// The reply of the reference to a step, if the step has one.
    fn expected(&mut self, step: &CaseStep) -> io::Result<Option<RawReply>> {
        let bytes = self
            .redis
            .reply(|(redis, _)| Ok(redis.run(0, step)?.map(|reply| compared_part(step, reply)).unwrap_or_default()))?;
        match step {
            CaseStep::Block(_) | CaseStep::Gone(_) => Ok(None),
            CaseStep::Raw(_) => Ok(Some(RawReply::unparsed(bytes))),
            CaseStep::Command { .. } | CaseStep::Next | CaseStep::Second(_) => {
                RawReply::read(&mut bytes.as_slice()).map(Some)
            }
        }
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
                self.reconnect();
            }
            if case.steps.iter().any(subscribes) {
                self.redis.prepare(|(redis, _)| redis.wait_until_unsubscribed());
                self.ringkv.wait_until_unsubscribed();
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
            self.reconnect();
        }
        self.begin(number, &case.text);
        for (at, step) in case.steps.iter().enumerate() {
            let turn = if is_bound { number } else { number + at };
            self.run_step(turn, at, case, score).map_err(|what| format!("command {}, {what}", at + 1))?;
            score.replies += usize::from(!matches!(step, CaseStep::Gone(_)));
        }
        if is_bound {
            self.reconnect();
        }
        Ok(())
    }

    /// Sends the commands of a case as one pipeline, except for those that ask all nodes, which may differ for a moment.
    pub(crate) fn run_pipelined(&mut self, number: usize, case: &TestCase) -> Result<(), String> {
        if case.steps.iter().any(is_per_node) {
            self.reconnect();
        }
        self.begin(number, &format!("pipeline: {}", case.text));
        let commands = case.steps.iter().filter(|step| !is_cluster_wide(step)).filter_map(|step| match step {
            CaseStep::Command { words, .. } => Some((step, command(words))),
            CaseStep::Raw(_) | CaseStep::Gone(_) | CaseStep::Block(_) | CaseStep::Next | CaseStep::Second(_) => None,
        });
        let (steps, commands): (Vec<&CaseStep>, Vec<Vec<u8>>) = commands.unzip();
        let pipeline = commands.concat();
        let (redis, ringkv) = (&mut self.redis, self.ringkv.connection(number));
        redis.prepare(|(redis, _)| redis.connection(0).send(&pipeline).expect("redis-server takes a pipeline"));
        let sent = ringkv.send(&pipeline);
        let compare = |(at, step): (usize, &CaseStep)| {
            let place = |what: String| format!("command {} of a pipeline, {what}", at + 1);
            let bytes = redis.reply(|(redis, _)| Ok(compared_part(step, redis.connection(0).read_reply()?)));
            let expected = bytes.and_then(|bytes| RawReply::read(&mut bytes.as_slice()));
            let expected = expected.map_err(|error| place(format!("redis-server: {error}")))?;
            let got = ringkv.read_reply().map_err(|error| place(format!("ringkv: {error}")))?;
            check_reply(step, &expected, &got, redis.age_seconds).map_err(place)
        };
        let result = sent.map_err(|error| error.to_string());
        let result = result.and_then(|()| steps.into_iter().enumerate().try_for_each(compare));
        if result.is_err() {
            self.reconnect();
        }
        result
    }

    fn run_step(&mut self, turn: usize, at: usize, case: &TestCase, score: &mut RunSummary) -> Result<(), String> {
        let step = &case.steps[at];
        let expected = self.expected(step).map_err(|error| format!("redis-server: {error}"))?;
        let difference = case.difference(at, &self.circumstances);
        score.differences += usize::from(difference.is_some());
        let check = |got: Option<RawReply>| match (&expected, got, difference) {
            (Some(expected), Some(got), Some(difference)) => check_difference(step, expected, &difference.reply, &got),
            (Some(expected), Some(got), None) => check_reply(step, expected, &got, self.redis.age_seconds),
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
fn start_cluster(layout: Layout) -> Cluster {
    Cluster::start(&Layout { read_quorum: layout.nodes.min(2), request_timeout_ms: 5000, ..layout })
}

/// The words by which a case limits a difference to such a run.
fn circumstances(nodes: usize, protocol: u8) -> [&'static str; 2] {
    [if protocol == 3 { "resp3" } else { "resp2" }, if nodes == 1 { "alone" } else { "cluster" }]
}

/// The bytes of a reply. If only its type is compared, the content is left out, since it may describe the machine.
fn compared_part(step: &CaseStep, reply: RawReply) -> Vec<u8> {
    let CaseStep::Command { matching: ReplyMatch::Kind, .. } = command_of(step) else { return reply.bytes };
    let empty = if matches!(reply.frame.kind, b'$' | b'=' | b'!') { "0\r\n\r\n" } else { "0\r\n" };
    [&[reply.frame.kind], empty.as_bytes()].concat()
}

fn check_reply(step: &CaseStep, expected: &RawReply, got: &RawReply, age_seconds: i64) -> Result<(), String> {
    let alike = match command_of(step) {
        CaseStep::Command { matching: ReplyMatch::Near, .. } => got.frame.is_near(&expected.frame, age_seconds),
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

fn subscribes(step: &CaseStep) -> bool {
    first_word(step).is_some_and(|word| matches!(word.as_str(), "SUBSCRIBE" | "PSUBSCRIBE" | "SSUBSCRIBE"))
}

fn is_cluster_wide(step: &CaseStep) -> bool {
    first_word(step).is_some_and(|word| CLUSTER_WIDE_COMMANDS.contains(&word.as_str()))
}

/// The names of all commands and subcommands, in upper case and separated by spaces.
pub(crate) fn commands(port: u16) -> String {
    let reply = RawConnection::connect(port, 2).unwrap().ask(&["COMMAND", "LIST"]).expect("an answer");
    let names = reply.frame.children.iter().map(|name| String::from_utf8_lossy(&name.content).to_ascii_uppercase());
    let mut names: Vec<_> = names.collect();
    names.sort();
    names.join(" ")
}

/// Bytes as a line of text, shortened.
pub(crate) fn shown(bytes: &[u8]) -> String {
    const SHOWN_MAX: usize = 1000;
    let start = &bytes[..bytes.len().min(SHOWN_MAX)];
    let rest = if bytes.len() > SHOWN_MAX { format!("... ({} bytes)", bytes.len()) } else { String::new() };
    format!("\"{}\"{rest}", start.escape_ascii())
}

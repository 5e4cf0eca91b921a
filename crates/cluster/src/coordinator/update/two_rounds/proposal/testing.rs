//! Plays the transcripts of `tests.rs` to a proposal at node 0, without an engine, a store or a runtime.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::clock::HybridClock;
use ringkv_base::codec::Protocol;
use ringkv_base::config::{ClusterConfig, NodeConfig};
use ringkv_base::ledger::Excerpt;
use ringkv_base::ring::{NodeId, NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Topology;
use ringkv_base::value::{Value, ValueRef};
use ringkv_base::version::{Hlc, Incarnation, Version};
use ringkv_peer::{ReadRecord, UpdateResult};
use ringkv_store::{Body, StoredRecord, ValueCache, is_commit_record};
use tokio::time::Instant;

use super::Step;
use super::large::Part;
use super::{Effect, Host, KeysToSettle, Kind, Moment, Next, Parts, PeerState, Proposal, StepContext};
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::compute::time_readings::TimeReadings;
use crate::coordinator::update::compute::workspace::{Output, Stop, Workspace};
use crate::coordinator::update::proposer::queue::UpdateGroup;
use crate::coordinator::update::proposer::queued_update::{QueuedUpdate, ReplyTo};
use crate::coordinator::update::request::RequestId;
use crate::coordinator::update::transaction::commit_record::{self, RecordedWrite};
use crate::coordinator::update::two_rounds::key_write::KeyWrite;
use crate::coordinator::update::two_rounds::prepare::{PreparedKey, Shown};
use crate::coordinator::update::{Action, GroupKeys, Keys, Traits, Update};
use crate::coordinator::{Completion, Outcome, QuorumError, ReplacedRecord};
use crate::handler::Change;
use crate::replica::UpdateLimits;

const OWN: NodeNumber = NodeNumber(0);
const OTHER: NodeNumber = NodeNumber(1);
const REQUEST_TIMEOUT_MS: u64 = 1000;

/// The node of the proposer. Its wall clock stays at 0, so that ballots are small numbers. They begin at 11.
pub(super) struct TestNode {
    pub(super) limits: UpdateLimits,
    pub(super) traits: Traits,
    /// The member that cannot be reached.
    pub(super) down: Option<NodeNumber>,
    /// The version of a plain write that its coordinator has not finished.
    pub(super) open_write: Option<u64>,
    /// The node to which all keys are assigned.
    pub(super) assigned: Option<NodeNumber>,
    /// The age of another node's claim of all keys.
    pub(super) claim: Option<u64>,
    /// Whether a decision is queued behind the proposal.
    pub(super) has_queued_decision: bool,
    /// Changes each update before it is proposed.
    pub(super) mark: fn(&mut QueuedUpdate),
    topology: Topology,
    now: Moment,
    clock: HybridClock,
    cache: ValueCache,
}

/// A transcript that is being played.
struct Player {
    node: TestNode,
    proposal: Proposal,
    ballot: Version,
    /// The parts of a large transaction, and the one that awaits its replies.
    parts: Option<(Parts, Part)>,
    /// The writes that await their results, by the positions of their keys.
    writes: Vec<Option<usize>>,
    /// What the proposal has done, and the transcript has not shown yet.
    output: VecDeque<String>,
}

impl TestNode {
    /// One of so many nodes, with N = 3 and W = 2.
    pub(super) fn one_of(count: u16) -> Self {
        let now = Moment { instant: Instant::now(), wall: UnixMs(0) };
        let clock = HybridClock::default();
        clock.observe(Hlc(10), now.wall).unwrap();
        Self {
            limits: UpdateLimits::default(),
            traits: Traits::empty(),
            down: None,
            open_write: None,
            assigned: None,
            claim: None,
            has_queued_decision: false,
            mark: |_| {},
            topology: topology_of(count),
            now,
            clock,
            cache: ValueCache::default(),
        }
    }

    /// Checks that the proposal does all that the transcript shows, and nothing else.
    pub(super) fn play(self, transcript: &str) {
        let mut lines = transcript.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let group = self.group(lines.next().unwrap().strip_prefix("> ").unwrap());
        let proposal = Proposal::new(group, self.now.instant);
        let mut player = Player {
            node: self,
            proposal,
            ballot: Version::default(),
            parts: None,
            writes: Vec::new(),
            output: VecDeque::new(),
        };
        player.begin_attempt();
        for line in lines {
            if let Some(input) = line.strip_prefix("> ") {
                assert_eq!(player.output.pop_front(), None, "before `{line}`");
                player.take(input);
            } else {
                assert_eq!(player.output.pop_front().as_deref(), Some(line));
            }
        }
        assert_eq!(player.output.pop_front(), None, "at the end");
    }

    fn group(&self, commands: &str) -> UpdateGroup {
        let mut group = UpdateGroup::default();
        for command in commands.split(", ") {
            let (name, keys) = command.split_once(' ').unwrap();
            let keys: Keys = keys.split(' ').map(parse_key).collect();
            let action = if name == "settle" { Action::Settle } else { Action::Command(vec![name.to_owned().into()]) };
            group.keys.extend(keys.clone());
            let update = Update::new(action, keys, self.traits, Protocol::Resp2);
            let id = update.has_effect().then(|| RequestId::new(parse_version(&(group.updates.len() + 1).to_string())));
            group.updates.push(QueuedUpdate::new(update, ReplyTo::Discard).with_id(id));
        }
        group.updates.iter_mut().for_each(self.mark);
        group.keys.sort();
        group.keys.dedup();
        group
    }

    fn cluster(&self) -> ClusterView<'_> {
        ClusterView { own: OWN, topology: &self.topology, limits: &self.limits, request_timeout_ms: REQUEST_TIMEOUT_MS }
    }
}

impl Player {
    fn step<T>(&mut self, take: impl FnOnce(&mut Proposal, &mut StepContext<'_>) -> T) -> T {
        let node = &self.node;
        let mut context = StepContext {
            now: node.now,
            cluster: node.cluster(),
            incarnation: Incarnation::FIRST,
            clock: &node.clock,
            cache: &node.cache,

            host: node,
            effects: Vec::new(),
        };
        let result = take(&mut self.proposal, &mut context);
        self.output.extend(context.effects.iter().map(show_effect));
        result
    }

    fn begin_attempt(&mut self) {
        while let Some((step, age)) = self.step(|proposal, context| proposal.next_step(context)) {
            if step == Step::Wait {
                return self.output.push_back("wait".to_owned());
            }
            self.output.push_back(format!("claim with age {}", age.hlc().0));
            self.proposal.note_claim();
            self.output.extend((!self.proposal.pause().is_zero()).then(|| "keep the pause".to_owned()));
        }
        assert!(self.step(Proposal::find_keys));
        self.step(|proposal, context| proposal.begin_attempt(context));
        let time = self.node.clock.tick(self.node.now.wall);
        self.ballot = Version::new(time, OWN, Incarnation::FIRST);
        let kind = match self.proposal.kind {
            Kind::SingleKey => "no transaction",
            Kind::SameReplicas(_) => "transaction",
            Kind::Distributed(_) => "distributed transaction",
            Kind::Large(_) => "large transaction",
        };
        let mut line = format!("ballot {}: {kind}", time.0);
        if let Some(transaction) = self.proposal.transaction() {
            transaction.ballot.set(self.ballot).unwrap();
            line = format!("{line} at nodes {}", join(transaction.participants.iter().map(|node| node.0.to_string())));
        }
        self.output.push_back(line);
        if self.proposal.is_large() {
            self.send_part(Parts::new(&self.proposal, self.ballot, &self.node.cluster()));
        } else {
            self.output.push_back(format!("prepare {}", self.show_keys(0..self.proposal.key_count())));
        }
    }

    fn send_part(&mut self, mut parts: Parts) {
        let Some(part) = parts.next_part(&mut self.proposal, &self.node.cluster()) else { return self.advance() };
        let intent = part.intent.unwrap();
        let keys = self.show_keys(part.positions.iter().copied());
        self.output.push_back(format!("prepare {keys}, after {} of {} keys", intent.before, intent.total));
        self.parts = Some((parts, part));
    }

    fn show_keys(&self, positions: impl Iterator<Item = usize>) -> String {
        let keys = positions.map(|position| self.proposal.key_at(position));
        join(keys.map(|(_, name, options)| show_key(name) + if options.flags.force { "!" } else { "" }))
    }

    /// Takes one line of input.
    fn take(&mut self, input: &str) {
        if let Some(millis) = input.strip_suffix(" ms pass") {
            self.node.now.instant += Duration::from_millis(millis.parse().unwrap());
        } else if input == "it has taken further keys" {
            self.proposal.computation.extensions += 1;
        } else if let Some(state) = input.strip_prefix("the claim ") {
            self.node.claim.take_if(|_| state == "ends");
            self.begin_attempt();
        } else if let Some(end) = input.strip_prefix("the review ") {
            self.proposal.reviewed(self.ballot, (end == "succeeds").then(Excerpt::default).as_ref());
            self.advance();
        } else if let Some((mut parts, part)) = self.parts.take() {
            let unconfirmed = input.strip_suffix("; not confirmed");
            let completions = self.parse_prepares(unconfirmed.unwrap_or(input), part.positions.iter().copied());
            self.step(|proposal, context| parts.prepared(proposal, &part, completions, context));
            parts.noted(&mut self.proposal, &part, unconfirmed.map_or(Ok(Vec::new()), |_| Err(self.ballot)));
            self.send_part(parts);
        } else if self.writes.is_empty() {
            for (position, completion) in
                self.parse_prepares(input, 0..self.proposal.key_count()).into_iter().enumerate()
            {
                self.proposal.complete(Some(position), completion);
            }
            self.advance();
        } else if input == "written"
            && let part @ [_, ..] = &self.step(|proposal, context| proposal.next_writes(context))[..]
        {
            self.writes.clear();
            self.send_writes("write part", None, part);
        } else {
            for (position, result) in std::mem::take(&mut self.writes).into_iter().zip(input.split(", ")) {
                self.proposal.complete(position, parse_completion(result, self.ballot));
            }
            self.advance();
        }
    }

    fn parse_prepares(&self, input: &str, positions: impl Iterator<Item = usize>) -> Vec<Completion> {
        let completion = |position| {
            let prefix = show_key(self.proposal.key_at(position).1) + " ";
            parse_completion(input.split(", ").find_map(|result| result.strip_prefix(&prefix)).unwrap(), self.ballot)
        };
        positions.map(completion).collect()
    }

    fn advance(&mut self) {
        match self.step(Proposal::advance) {
            Next::WriteSingleKey(write) => self.send_writes("write", Some(0), &[*write]),
            Next::Review(review) => {
                let keys = review.keys.iter().map(|key| show_key(&key.name));
                let marks = review.marks.iter().map(|write| format!("mark:{}", show_key(&write.key)));
                let entries = review.entries.iter().map(|_| "entry".to_owned());
                self.output.push_back(format!("review {}", join(keys.chain(marks).chain(entries))));
            }
            Next::WriteTogether(all) => self.send_writes("write together", None, &all),
            Next::WriteInSteps(all) => self.send_writes("write in steps", None, &all),
            Next::Retry => {
                let when = if self.proposal.pause().is_zero() { "at once" } else { "after a pause" };
                self.output.push_back(format!("retry {when}"));
                self.begin_attempt();
            }
            Next::Reply(results) => self.output.extend(results.iter().map(|(result, _)| show_result(result))),
        }
    }

    fn send_writes(&mut self, how: &str, position: Option<usize>, writes: &[KeyWrite]) {
        let show = |write: &KeyWrite| {
            assert_eq!(write.ballot, self.ballot);
            let replica = self.node.topology.replicas(write.slot).primary();
            show_write(&write.key, write.payload_for(replica).map(|payload| &payload.bytes[..]))
        };
        self.output.push_back(format!("{how} {}", join(writes.iter().map(show))));
        self.writes.push(position);
    }
}

impl Host for TestNode {
    fn compute(
        &self,
        workspace: &mut Workspace,
        updates: &[QueuedUpdate],
        _: bool,
        _: &TimeReadings,
    ) -> (Result<(), Stop>, Moment) {
        for update in updates {
            let output = run(&update.command, workspace);
            workspace.outputs.push(output);
        }
        (Ok(()), self.now)
    }

    fn try_acquire(&self, _: &[Bytes], _: Instant) -> bool {
        true
    }

    fn likely_record(&self, _: Slot, key: &[u8], _: UnixMs) -> Option<StoredRecord> {
        self.cache.get(key)
    }

    fn known_value(&self, _: Slot, key: &[u8], version: Version) -> Option<Value> {
        self.cache.value_at(key, version)
    }

    fn is_large_value(&self, bytes: usize) -> bool {
        bytes >= ringkv_base::codec::LARGE_BULK_BYTES
    }

    fn has_many_cold_values(&self, _: &mut dyn Iterator<Item = &[u8]>, _: UnixMs) -> bool {
        false
    }

    fn has_withdrawn_from(&self, _: &[u8]) -> bool {
        false
    }

    fn has_intent(&self, _: Version) -> bool {
        false
    }

    fn is_large_intent(&self, _: Version) -> bool {
        false
    }

    fn oldest_claim(&self, _: &mut dyn Iterator<Item = &[u8]>) -> Option<Version> {
        self.claim.map(|age| parse_version(&age.to_string()))
    }

    fn hold_up_finishing(&self, _: &mut dyn Iterator<Item = &[u8]>) -> bool {
        self.has_queued_decision
    }

    fn assigned_proposer(&self, _: &[Bytes]) -> Option<NodeNumber> {
        self.assigned
    }

    fn peer_state(&self, node: NodeNumber) -> PeerState {
        if self.down == Some(node) { PeerState::Unreachable } else { PeerState::InSync }
    }

    fn takes_updates(&self, node: NodeNumber) -> bool {
        self.down != Some(node)
    }

    fn is_open_write(&self, _: &[u8], version: Version) -> bool {
        self.open_write == Some(version.hlc().0)
    }

    fn blocked_by_dead_nodes(&self) -> Option<String> {
        None
    }

    fn next_to_settle(&self, requested: &[Bytes]) -> Option<KeysToSettle> {
        Some(KeysToSettle { requested: requested.to_vec(), ..KeysToSettle::default() })
    }

    fn has_more_to_settle(&self, _: &[Bytes]) -> bool {
        false
    }

    fn is_settled_elsewhere(&self, _: &[Bytes]) -> bool {
        false
    }

    fn expand_large_records(&self, requested: &[Bytes]) -> Option<Vec<Bytes>> {
        Some(requested.to_vec())
    }
}

/// A topology of so many nodes. If they are more than three, their ids are chosen so that `a` and `b` have different replicas.
fn topology_of(count: u16) -> Topology {
    let with_prefix = |prefix: char| {
        let node = |number| NodeConfig {
            id: NodeId::from(format!("{prefix}-{number}").as_str()),
            addr: format!("127.0.0.1:700{number}"),
            announce: None,
        };
        let nodes = (0..count).map(node).collect();
        let config = ClusterConfig { nodes, replication_factor: 3, write_quorum: 2, ..ClusterConfig::single_node() };
        Topology::from_config(&config)
    };
    let separates_keys = |topology: &Topology| {
        let [of_a, of_b] = [b"a", b"b"].map(|key| topology.replicas(Slot::of_key(key)));
        of_a.iter().any(|&node| !of_b.contains(node))
    };
    ('a'..='z').map(with_prefix).find(|topology| topology.is_fully_replicated() || separates_keys(topology)).unwrap()
}

/// Runs `incr`, `get` or `settle` on each key of an update.
fn run(update: &Update, workspace: &mut Workspace) -> Output {
    let mut output = Output::default();
    let mut numbers = Vec::new();
    for key in &update.keys {
        let position = workspace.find(key).unwrap();
        let Action::Command(words) = &update.action else {
            workspace.apply(position, Change::Expire(None), &mut output);
            continue;
        };
        let mut number: u64 = match workspace.get(key).unwrap().current(workspace.now).map(|current| current.value) {
            Some(ValueRef::String(digits)) => text(digits).parse().unwrap(),
            _ => 0,
        };
        if words[0] == "incr" {
            number += 1;
            workspace.apply(position, Change::Put { value: number.to_string().into(), expires_at: None }, &mut output);
        }
        numbers.push(number.to_string());
    }
    output.reply.start = workspace.replies.len();
    workspace.replies.extend(numbers.join(" ").bytes());
    output.reply.end = workspace.replies.len();
    output
}

fn parse_key(name: &str) -> Bytes {
    match name {
        "record" => commit_record::key(Version::default(), Slot::of_key(b"a"), false),
        _ => name.to_owned().into(),
    }
}

fn parse_version(time: &str) -> Version {
    Version::new(Hlc(time.parse().unwrap()), OTHER, Incarnation::FIRST)
}

/// Parses `value@version`.
fn parse_record(record: &str) -> ReadRecord {
    let (value, version) = record.split_once('@').unwrap();
    let version = parse_version(version);
    let mut bytes = Vec::new();
    match value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        None => bytes.extend(value.bytes()),
        Some(writes) => {
            for (key, value) in writes.split(' ').map(|write| write.split_once('=').unwrap()) {
                let body = Body::String(value.as_bytes());
                RecordedWrite { key: key.as_bytes(), ballot: version, expires_at: None, body }.encode(&mut bytes);
            }
        }
    }
    ReadRecord { version, expires_at: None, value: Some(Bytes::from(bytes).into()) }
}

fn parse_completion(result: &str, ballot: Version) -> Completion {
    let promised = |newest, is_on_quorum: bool| {
        Completion::Prepared(PreparedKey {
            ballot,
            newest,
            replicas: [true, is_on_quorum, is_on_quorum]
                .into_iter()
                .map(|is_holder| Shown { has_promised: true, is_holder, lacks_value: !is_holder })
                .collect(),
            wanted: None,
        })
    };
    match result.split(' ').collect::<Vec<_>>()[..] {
        ["is", "fenced", "at", time] => Completion::Fenced(parse_version(time).hlc()),
        ["is", "absent"] => promised(None, true),
        ["is", "withheld"] => Completion::Unstable { contested: None },
        ["is", record, "on", "one", "replica"] => promised(Some(parse_record(record)), false),
        ["is", ref record @ ..] => promised(Some(parse_record(&record.join(" "))), true),
        ["has", "no", "quorum"] => Outcome::Failed(QuorumError::TooFewForWrite { reachable: 1, needed: 2 }).into(),
        ["written"] => Outcome::Written(ReplacedRecord::default()).into(),
        ["refused", "for", version] => Completion::Conflict(parse_version(version)),

        ["outcome", "unknown"] => {
            Outcome::Failed(QuorumError::Indeterminate { acks: 1, needed: 2, reason: None }).into()
        }
        _ => panic!("`{result}` is no result of a prepare or a write"),
    }
}

fn show_key(key: &[u8]) -> String {
    if is_commit_record(key) { "record".to_owned() } else { text(key) }
}

fn show_write(key: &[u8], value: Option<&[u8]>) -> String {
    let show_recorded = |write: RecordedWrite<'_>| match write.body {
        Body::String(value) => show_write(write.key, Some(value)),
        body => format!("{body:?}"),
    };
    let value = match value {
        None => "nil".to_owned(),
        Some(record) if is_commit_record(key) => {
            format!("[{}]", join(commit_record::decode(record).unwrap().into_iter().map(show_recorded)))
        }
        Some(value) => text(value),
    };
    format!("{}={value}", show_key(key))
}

fn show_effect(effect: &Effect) -> String {
    let show_keys = |keys: &[Bytes]| join(keys.iter().map(|key| show_key(key)));
    match effect {
        Effect::PutBack(updates) => format!("put back {} updates", updates.len()),
        Effect::AwaitKeys(update) => format!("await {}", show_keys(&update.command.keys)),
        Effect::Refuse(_, result) => show_result(result),
        Effect::Resolve { ballot, has_settled: false, .. } => format!("resolve {}", ballot.hlc().0),
        Effect::Resolve { ballot, .. } => format!("resolve {} and what it has settled", ballot.hlc().0),
        Effect::Release { keys, .. } => format!("release {}", show_keys(keys)),
        Effect::Settle(keys) => format!("ask to settle {}", show_keys(keys)),
        Effect::Repair(key, _) => format!("repair {}", text(key)),
        Effect::KeepCached(keys) => format!("keep {}", show_keys(keys)),
        Effect::Assign(keys) => format!("assign {}", show_keys(keys)),
    }
}

fn show_result(result: &UpdateResult) -> String {
    match result {
        UpdateResult::Done { reply, .. } => format!("reply [{}]", text(reply)),
        UpdateResult::NotDone { reason, .. } => format!("reply not done: {reason:?}"),
        UpdateResult::Unknown { .. } => "reply unknown".to_owned(),
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The words in alphabetical order.
fn join(words: impl Iterator<Item = String>) -> String {
    let mut words: Vec<String> = words.collect();
    words.sort();
    words.join(" ")
}

//! A few connections write and search the same documents. Each search counts as a read of each of their keys, and has to be
//! linearizable. After the last fault, the searches at all nodes are compared with a plain scan.
//!
//! Meanwhile connections add fields to the index. Further documents expire at a time that only a clock which is ahead has reached.
//!
//! Other connections move amounts between accounts of one shard, which have an index of their own. Each search of these
//! has to find that their sum is zero.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use ringkv::time::UnixMs;
use tokio::task::JoinSet;

use super::trial::{Connection, Trial};
use crate::checker::{self, Violation};
use crate::fault_injector::eviction::despite_eviction;
use crate::support::cluster::{ClientReply, EPOCH_MS, TestCluster, slot};
use crate::support::history::{Action, FINAL_READER, History};
use crate::support::rng::SeededRng;

const KEYS_PER_TRIAL: usize = 3;
const REQUESTS_PER_CONNECTION: usize = 6;
const ALTER_PERCENT: u64 = 10;
const EXPIRING_KEYS: [&str; 4] = ["d:e0", "d:e1", "d:e2", "d:e3"];
/// They expire so long after the beginning, which is after the end of a run.
const EXPIRY_MS: i64 = 100_000;
const CHECKS_MS_MAX: u64 = 30_000;
/// Few accounts are written all the time, and many are mostly new.
const ACCOUNT_COUNTS: [usize; 3] = [2, 5, 30];
const REQUESTS_PER_BANKER: usize = 12;
/// It moves all of the first account to the second, and deletes the first.
const CLOSE_ACCOUNT: &str = "local amount = redis.call('HGET', KEYS[1], 'amount') or 0; redis.call('DEL', KEYS[1]); \
    redis.call('HSET', KEYS[2], 'trial', ARGV[1]); return redis.call('HINCRBY', KEYS[2], 'amount', amount)";

/// The values of documents, by their keys.
type Documents = BTreeMap<String, String>;

pub(super) struct Searches {
    /// Whether the documents are JSON, and not hashes.
    has_json: bool,
    next_number: AtomicUsize,
    trials: Mutex<Vec<Arc<SearchTrial>>>,
}

/// Its documents have its number in one field, and a value that is written only once in another.
struct SearchTrial {
    trial: Arc<Trial>,
    number: usize,
    has_json: bool,
    keys: Vec<String>,
    /// The keys between which amounts are moved. They have the same replicas.
    accounts: Vec<String>,
    history: History,
    /// The fields that FT.ALTER was to add, with its replies.
    added: Mutex<Vec<(String, ClientReply)>>,
}

impl Searches {
    pub(super) fn new(has_json: bool) -> Self {
        Self { has_json, next_number: AtomicUsize::new(0), trials: Mutex::default() }
    }

    pub(super) async fn create_index(&self, cluster: &TestCluster) {
        let command = match self.has_json {
            true => "FT.CREATE all ON JSON PREFIX 1 d: SCHEMA $[0] AS trial NUMERIC $[1] AS v NUMERIC",
            false => "FT.CREATE all PREFIX 1 d: SCHEMA trial NUMERIC v NUMERIC",
        };
        assert_eq!(cluster.call(0, command).await, ClientReply::value("+OK"));
        let command = "FT.CREATE accounts PREFIX 1 a: SCHEMA trial NUMERIC";
        assert_eq!(cluster.call(0, command).await, ClientReply::value("+OK"));
        for key in EXPIRING_KEYS {
            let write = if self.has_json { format!("JSON.SET {key} . [-1,0]") } else { format!("HSET {key} v 0") };
            let replies = cluster.call_all(0, &[write, format!("PEXPIREAT {key} {}", EPOCH_MS + EXPIRY_MS)]).await;
            assert!(replies.iter().all(|reply| matches!(reply, ClientReply::Value(_))), "{replies:?}");
        }
    }

    pub(super) async fn add(&self, trial: &Arc<Trial>, rng: &mut SeededRng) -> Option<()> {
        let trial = Arc::new(SearchTrial {
            trial: Arc::clone(trial),
            number: self.next_number.fetch_add(1, Ordering::Relaxed),
            has_json: self.has_json,
            keys: (0..KEYS_PER_TRIAL).map(|key| format!("d:{}:{key}", trial.name)).collect(),
            accounts: (0..rng.pick(&ACCOUNT_COUNTS)).map(|key| format!("a:{{{}}}:{key}", trial.name)).collect(),
            history: History::default(),
            added: Mutex::default(),
        });
        self.trials.lock().unwrap().push(Arc::clone(&trial));
        let mut tasks = JoinSet::new();
        for client in 0..2 + rng.index(3) {
            let Some(node) = trial.trial.any_node(rng) else { break };
            let Some(connection) = trial.trial.connect(node).await else { break };
            tasks.spawn(Arc::clone(&trial).send(connection, (client, node), rng.fork()));
        }
        for _ in 0..rng.pick(&[0, 2, 4]) {
            let Some(connection) = trial.trial.connect_anywhere(rng).await else { break };
            tasks.spawn(Arc::clone(&trial).bank(connection, rng.fork()));
        }
        tasks.join_all().await;
        Some(())
    }

    /// Checks all trials, and drops the indexes.
    pub(super) async fn check(&self, cluster: &TestCluster) -> Result<(), Violation> {
        let trials = std::mem::take(&mut *self.trials.lock().unwrap());
        delete_those_expired_early(cluster).await;
        // The scan repairs the replicas, so each node first searches while they may still differ.
        for node in cluster.running() {
            let found = search_all(cluster, node, "v").await?;
            for trial in &trials {
                trial.record_final_reads(node, &found).await;
            }
        }
        let scanned = self.scan(cluster, &trials).await;
        let added: Vec<_> = trials.iter().flat_map(|trial| trial.added.lock().unwrap().clone()).collect();
        // A change whose outcome is unknown may take the place of a later one.
        let is_certain =
            !added.iter().any(|(_, reply)| matches!(reply, ClientReply::Indeterminate(_) | ClientReply::Died));
        let kept = added.iter().filter(|(_, reply)| is_certain && *reply == ClientReply::value("+OK"));
        let fields: Vec<&str> = ["v"].into_iter().chain(kept.map(|(name, _)| name.as_str())).collect();
        for (node, field) in
            cluster.running().into_iter().flat_map(|node| fields.iter().map(move |field| (node, field)))
        {
            let found = search_all(cluster, node, field).await?;
            if found != scanned {
                return Err(format!("a search differs from a plain scan:\nnode {node}: {found:?}\n{scanned:?}"));
            }
        }
        for trial in trials {
            trial.record_final_reads(0, &scanned).await;
            trial.check()?;
        }
        for command in ["FT.DROPINDEX all", "FT.DROPINDEX accounts"] {
            assert_eq!(cluster.call(cluster.running()[0], command).await, ClientReply::value("+OK"));
        }
        Ok(())
    }

    /// Reads each key of each trial at all its replicas.
    /// A read at fewer could miss a write whose outcome is unknown, which may then take effect before the next search.
    async fn scan(&self, cluster: &TestCluster, trials: &[Arc<SearchTrial>]) -> Documents {
        let mut client = cluster.connect(cluster.running()[0]);
        let quorum = cluster.config.replication_factor;
        assert_eq!(client.call(&format!("QUORUM READ {quorum}")).await, ClientReply::value("+OK"));
        let mut documents = Documents::new();
        for key in trials.iter().flat_map(|trial| trial.keys.clone()).chain(EXPIRING_KEYS.map(String::from)) {
            let read = if self.has_json { format!("JSON.GET {key} [1]") } else { format!("HGET {key} v") };
            match client.call(&read).await {
                ClientReply::Value(value) => documents.extend(value.map(|value| (key, value))),
                failed => panic!("{read} fails although all is well: {failed:?}"),
            }
        }
        documents
    }
}

impl SearchTrial {
    async fn send(self: Arc<Self>, mut connection: Connection, (client, node): (usize, usize), mut rng: SeededRng) {
        let (pause_ms_max, search_percent) = (rng.pick(&[1, 4, 20, 150]), rng.pick(&[20, 50, 90]));
        for request in 0..REQUESTS_PER_CONNECTION {
            tokio::time::sleep(rng.millis(0..pause_ms_max)).await;
            let (key, value) = (&self.keys[rng.index(KEYS_PER_TRIAL)], (10 * client + request + 1).to_string());
            let (command, value) = match rng.index(10) {
                _ if rng.happens(search_percent) => {
                    let reads = self.keys.iter().map(|key| (key.clone(), Action::Read)).collect();
                    self.history.record_all((client, node), reads, self.search(&mut connection)).await;
                    continue;
                }
                _ if rng.happens(ALTER_PERCENT) => {
                    let name = format!("f{}_{value}", self.number);
                    let command = format!(
                        "FT.ALTER all SCHEMA ADD {} AS {name} NUMERIC",
                        if self.has_json { "$[1]" } else { "v" }
                    );
                    let reply = self.call(&mut connection, &command).await;
                    self.added.lock().unwrap().push((name, reply));
                    continue;
                }
                0 | 1 => (format!("DEL {key}"), None),
                // It is a plain write, which is reverted if it finds no quorum.
                2 | 3 => (format!("SET {key} gone PXAT 1"), None),
                _ if self.has_json => (format!("JSON.SET {key} . [{},{value}]", self.number), Some(value)),
                _ => (format!("HSET {key} trial {} v {value}", self.number), Some(value)),
            };
            let write = async {
                match self.call(&mut connection, &command).await {
                    ClientReply::Value(_) => ClientReply::value("+OK").of_write(),
                    failed => failed,
                }
            };
            self.history.record((client, node), key, Action::Write(value), write).await;
        }
    }

    /// Moves amounts between the accounts, and checks their sum.
    async fn bank(self: Arc<Self>, mut connection: Connection, mut rng: SeededRng) {
        let pause_ms_max = rng.pick(&[1, 4, 20]);
        let search_percent = rng.pick(&[10, 50, 90]);
        for _ in 0..REQUESTS_PER_BANKER {
            tokio::time::sleep(rng.millis(0..pause_ms_max)).await;
            if rng.happens(search_percent) {
                self.check_sum(&mut connection).await;
            } else {
                self.transfer(&mut connection, &mut rng).await;
            }
        }
    }

    /// Sends a transaction that keeps the sum of the accounts, whether or not it takes effect.
    async fn transfer(&self, connection: &mut Connection, rng: &mut SeededRng) {
        let first = rng.index(self.accounts.len());
        let second = (first + 1 + rng.index(self.accounts.len() - 1)) % self.accounts.len();
        let from = &self.accounts[first];
        let to = &self.accounts[second];
        if rng.happens(30) {
            self.call(connection, &format!("EVAL \"{CLOSE_ACCOUNT}\" 2 {from} {to} {}", self.number)).await;
            return;
        }
        let amount = rng.within(1..1000);
        let mut commands = vec![
            "MULTI".to_owned(),
            format!("HSET {from} trial {}", self.number),
            format!("HSET {to} trial {}", self.number),
            format!("HINCRBY {from} amount -{amount}"),
            format!("HINCRBY {to} amount {amount}"),
        ];
        if rng.happens(20) {
            // This key may have other replicas, which makes the transaction a distributed one.
            commands.push(format!("INCR transfers:{}", self.number));
        }
        for command in commands {
            if !matches!(self.call(connection, &command).await, ClientReply::Value(_)) {
                self.call(connection, "DISCARD").await;
                return;
            }
        }
        self.call(connection, "EXEC").await;
    }

    async fn check_sum(&self, connection: &mut Connection) {
        let command = format!("FT.SEARCH accounts \"@trial:[{0} {0}]\" RETURN 1 amount LIMIT 0 100", self.number);
        let ClientReply::Value(Some(reply)) = self.call(connection, &command).await else { return };
        let Ok(found) = documents_in(&reply) else {
            return self.trial.fail("a search has a wrong count, or a key twice", &reply);
        };
        let sum: i64 = found.values().map(|amount| amount.parse::<i64>().unwrap()).sum();
        if sum != 0 && !self.trial.environment().evicts {
            self.trial.fail("a search sees a part of a transaction", &format!("{connection} has found {found:?}"));
        }
    }

    /// What a search shows of each key.
    async fn search(&self, connection: &mut Connection) -> Vec<ClientReply> {
        let command = format!("FT.SEARCH all \"@trial:[{0} {0}]\" RETURN 1 v", self.number);
        let found = match self.call(connection, &command).await {
            ClientReply::Value(text) => documents_in(&text.unwrap_or_default()),
            failed => return vec![failed.of_read(); KEYS_PER_TRIAL],
        };
        let found = found.inspect_err(|reply| self.trial.fail("a search has a wrong count, or a key twice", reply));
        let mut found = found.unwrap_or_default();
        let values = self.keys.iter().map(|key| ClientReply::Value(found.remove(key))).collect();
        assert!(found.is_empty(), "a search has found documents that do not match: {found:?}");
        values
    }

    async fn call(&self, connection: &mut Connection, command: &str) -> ClientReply {
        connection.send(command);
        let mut reply = connection.reply().await;
        // A node that stops ends a slow search with this error. It then has to close the connection.
        if !self.trial.is_healthy() && reply.as_ref().is_some_and(|text| text.contains("its connection is closing")) {
            reply = connection.reply().await;
            assert_eq!(reply, None, "the connection stays open after {command} was ended");
        }
        let is_expected = |error: &str| {
            !self.trial.is_healthy()
                && ["-NOQUORUM", "-INDETERMINATE", "-OOM", "-MISCONF"].iter().any(|code| error.starts_with(code))
        };
        if let Some(error) = reply.as_ref().filter(|reply| reply.starts_with('-') && !is_expected(reply)) {
            self.trial.fail("no fault explains an error", &format!("{command}: {error}"));
        }
        ClientReply::of(reply)
    }

    async fn record_final_reads(&self, node: usize, found: &Documents) {
        for key in &self.keys {
            let value = ClientReply::Value(found.get(key).cloned());
            self.history.record((FINAL_READER, node), key, Action::Read, async { value }).await;
        }
    }

    fn check(&self) -> Result<(), Violation> {
        let mut requests = self.history.requests();
        let with_context = |violation: Violation| self.trial.with_context(&violation);
        checker::no_reverted_reads(&requests).map_err(with_context)?;
        if self.trial.environment().evicts {
            requests = requests.into_iter().map(despite_eviction).collect();
        }
        checker::by_key(&requests)
            .iter()
            .try_for_each(|requests| checker::is_linearizable(requests))
            .map_err(with_context)
    }
}

/// A replica does not get back a key that it has removed too early, so plain reads of that key disagree (docs/consistency.md).
/// The other keys have to be found, although an index may have dropped them.
async fn delete_those_expired_early(cluster: &TestCluster) {
    // Clocks that have not jumped stay apart. None may reach the expiry during the checks that follow.
    let latest = cluster.running().into_iter().map(|node| cluster.node(node).replica().wall.now().0).max().unwrap();
    let end = UnixMs(latest + CHECKS_MS_MAX);
    for key in EXPIRING_KEYS {
        let is_kept = |&node: &usize| {
            let node = cluster.node(node);
            node.replica().store.peek(slot(key), key.as_bytes(), end).is_some()
        };
        if !cluster.replicas_of(key).iter().all(is_kept) {
            assert_eq!(
                cluster.call(cluster.running()[0], &format!("SET {key} gone PXAT 1")).await,
                ClientReply::value("+OK")
            );
        }
    }
}

/// Finds all documents by a field that has their value.
async fn search_all(cluster: &TestCluster, node: usize, field: &str) -> Result<Documents, Violation> {
    match cluster.call(node, &format!("FT.SEARCH all @{field}:[0,inf] RETURN 1 v LIMIT 0 10000")).await {
        ClientReply::Value(Some(text)) => {
            documents_in(&text).map_err(|reply| format!("a search has a wrong count, or a key twice:\n{reply}"))
        }
        failed => Err(format!("a search fails although all is well:\nnode {node}: {failed:?}")),
    }
}

/// The documents in a reply with one field. The reply is the error if its count is not their number.
fn documents_in(reply: &str) -> Result<Documents, String> {
    let words: Vec<&str> = reply.lines().filter(|line| !line.starts_with(['*', '$'])).collect();
    let documents: Documents = words[1..].chunks(3).map(|row| (row[0].to_owned(), row[2].to_owned())).collect();
    let is_consistent = words[0] == format!(":{}", documents.len()) && words.len() == 1 + 3 * documents.len();
    if is_consistent { Ok(documents) } else { Err(reply.to_owned()) }
}

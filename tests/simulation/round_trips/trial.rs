//! Sends an example to a cluster whose nodes are far apart, and counts the round trips until its last reply.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv::codec::reply;
use tokio::time::{Instant, sleep};

use super::examples::{FILLINGS, LIBRARY, SCRIPT};
use crate::support::cluster::client::Client;
use crate::support::cluster::{ClientReply, Setup, TestCluster};

pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(20);

/// A cluster with three copies of each key, in which each message takes half a round trip.
pub(crate) async fn distant_cluster(nodes: u16, read_quorum: u16) -> Arc<TestCluster> {
    let setup = Setup::new(nodes, (3, 2, read_quorum)).with(|config| config.request_timeout_ms = 1000);
    let cluster = setup.without_anti_entropy().start().await;
    let all: Vec<_> = cluster.indices().collect();
    cluster.indices().for_each(|node| cluster.delay(node, &all, (ROUND_TRIP.as_millis() / 2).try_into().unwrap()));
    cluster
}

/// What is turned on, and gives some commands another way.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Feature {
    Events,
    Tracking,
}

/// A cluster for examples.
pub(super) struct Trials {
    pub(super) cluster: Arc<TestCluster>,
    /// A client of another node, so that messages have to travel.
    pub(super) subscriber: Client,
    feature: Option<Feature>,
    digest: String,
    /// What DUMP has returned for a string.
    payload: Bytes,
    /// How many items there have been. Each has keys of its own.
    items: usize,
}

impl Trials {
    pub(super) async fn start(nodes: u16, read_quorum: u16, feature: Option<Feature>) -> Self {
        let cluster = distant_cluster(nodes, read_quorum).await;
        let mut subscriber = cluster.connect(1);
        subscriber.pipeline(&["SUBSCRIBE news", "SSUBSCRIBE news"]).await;
        let mut client = cluster.connect(0);
        if feature == Some(Feature::Events) {
            assert_eq!(client.call("CONFIG SET notify-keyspace-events KEA").await, ClientReply::value("+OK"));
        }
        assert_eq!(client.call(&format!("FUNCTION LOAD \"{LIBRARY}\"")).await, ClientReply::value("examples"));
        assert_eq!(client.call("FT.CREATE examples PREFIX 1 document SCHEMA t TEXT tag TAG vector VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2").await, ClientReply::value("+OK"));
        client.call("HSET document t word").await;
        let ClientReply::Value(Some(digest)) = client.call(&format!("SCRIPT LOAD {SCRIPT}")).await else { panic!() };
        client.call("SET dumped a").await;
        client.send(&["DUMP dumped"]);
        let frame = client.binary_frame().await.unwrap();
        let payload = frame.slice(frame.iter().position(|&byte| byte == b'\n').unwrap() + 1..frame.len() - 2);
        // From now on the nodes tell each other of their subscribers.
        for node in cluster.indices() {
            cluster.call(node, "EVAL return(redis.call('PUBLISH','news',1)) 0").await;
        }
        Self { cluster, subscriber, feature, digest, payload, items: 0 }
    }

    /// The commands of an example for so many new items, whose keys are filled.
    pub(super) async fn prepare(&mut self, example: &str, count: usize) -> Vec<Vec<String>> {
        let items = self.items..self.items + count;
        self.items = items.end;
        let commands: Vec<Vec<String>> = match example.contains(" [") {
            true => vec![with_many_keys(example, items)],
            false => items.flat_map(|item| example.split(';').map(move |command| words_of(command, item))).collect(),
        };
        self.fill_keys(&commands).await;
        commands
    }

    /// The round trips that an example takes with so many items.
    pub(super) async fn round_trips(&mut self, example: &str, count: usize) -> u32 {
        let commands = self.prepare(example, count).await;
        let mut client = self.cluster.connect(0);
        // A new connection reads few keys at a time, until it has seen that the replies are small.
        let missing: Vec<_> = (0..128).map(|key| format!("missing:{key}")).collect();
        client.call(&format!("MGET {}", missing.join(" "))).await;
        if self.feature == Some(Feature::Tracking) {
            let replies = client.pipeline(&["HELLO 3", "CLIENT TRACKING ON"]).await;
            assert_eq!(replies[1].as_deref(), Some("+OK"));
        }
        let began = Instant::now();
        client.send_bytes(&self.encode(&commands));
        // A subscriber gets a confirmation for each channel.
        let replies = |words: &Vec<String>| if words[0].ends_with("SUBSCRIBE") { words.len() - 1 } else { 1 };
        for _ in 0..commands.iter().map(replies).sum() {
            let reply = client.reply().await.unwrap();
            assert!(!reply.starts_with('-') && !reply.contains("\n-ERR"), "{example}: {reply}");
        }
        began.elapsed().as_millis().div_ceil(ROUND_TRIP.as_millis()).try_into().unwrap()
    }

    async fn fill_keys(&self, commands: &[Vec<String>]) {
        let keys: BTreeSet<&str> = commands.iter().flatten().filter_map(|word| word.strip_prefix("key:")).collect();
        let mut client = self.cluster.connect(0);
        for (letter, filling) in FILLINGS {
            let of_kind = keys.iter().filter(|key| key.starts_with(*letter));
            let commands: Vec<_> = of_kind.map(|key| filling.replace('$', &format!("key:{key}"))).collect();
            let replies = client.pipeline(&commands).await;
            assert!(replies.iter().flatten().all(|reply| !reply.starts_with('-')), "{replies:?}");
        }
        sleep(2 * ROUND_TRIP).await;
    }

    pub(super) fn encode(&self, commands: &[Vec<String>]) -> Vec<u8> {
        let mut out = Vec::new();
        for words in commands {
            reply::array(&mut out, words.len());
            for (position, word) in words.iter().enumerate() {
                let bytes = match (position, word.as_str()) {
                    (1.., "SCRIPT") => SCRIPT.as_bytes(),
                    (1.., "DIGEST") => self.digest.as_bytes(),
                    (1.., "PAYLOAD") => &self.payload,
                    _ => word.as_bytes(),
                };
                reply::bulk(&mut out, bytes);
            }
        }
        out
    }
}

fn words_of(command: &str, item: usize) -> Vec<String> {
    let word = |word: &str| match word.strip_prefix('$') {
        Some(name) if !name.is_empty() => format!("key:{name}:{item}"),
        _ => word.to_owned(),
    };
    command.split_whitespace().map(word).collect()
}

fn with_many_keys(example: &str, items: Range<usize>) -> Vec<String> {
    let example = example.replace('%', &items.len().to_string());
    let part = |(number, part): (usize, &str)| match number % 2 {
        0 => words_of(&part.replace("$d", "$d0"), items.start),
        _ => items.clone().flat_map(|item| words_of(part, item)).collect(),
    };
    example.split(['[', ']']).enumerate().flat_map(part).collect()
}

//! Scenarios for the RDB file that SYNC sends. They take its pieces directly, since a simulated socket is never full.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use ringkv::command::{RdbStream, SyncOptions};
use ringkv::rdb::{Item, Reader};

use crate::support::cluster::{Setup, TestCluster};

/// How many keys a cluster has, and the length of their values.
#[derive(Clone, Copy)]
struct Data {
    keys: usize,
    value_bytes: usize,
}

/// Keys for several pages of a capture.
const SEVERAL_PAGES: Data = Data { keys: 3000, value_bytes: 200 };
/// Keys for two pages, of which the first makes many pieces.
const LONG_PAGES: Data = Data { keys: 50, value_bytes: 100_000 };

impl Data {
    /// Gives each key a value that consists of this letter.
    async fn fill(self, cluster: &TestCluster, letter: &str) {
        let commands: Vec<_> = self.entries(letter).iter().map(|(key, value)| format!("SET {key} {value}")).collect();
        let replies = cluster.connect(0).pipeline(&commands).await;
        assert!(replies.iter().all(|reply| reply.as_deref() == Some("+OK")));
    }

    fn entries(self, letter: &str) -> BTreeMap<String, String> {
        (0..self.keys).map(|number| (format!("k{number}"), letter.repeat(self.value_bytes))).collect()
    }

    /// Three nodes whose values consist of the letter `a`.
    async fn start(self) -> Arc<TestCluster> {
        let cluster = Setup::new(3, (3, 2, 2)).with(|config| config.request_timeout_ms = 2000).start().await;
        self.fill(&cluster, "a").await;
        cluster
    }
}

/// A file that node 0 is sending.
struct Download {
    stream: RdbStream,
    received: Vec<u8>,
    failed_attempts: usize,
}

impl Download {
    /// Reads up to the first piece of the file.
    async fn begin(cluster: &TestCluster) -> io::Result<Self> {
        let mut stream = RdbStream::new(cluster.node(0).server(), SyncOptions::default());
        let mut failed_attempts = 0;
        loop {
            match stream.next_piece().await?.unwrap() {
                piece if piece == RdbStream::KEEP_ALIVE => failed_attempts += 1,
                received => return Ok(Self { stream, received, failed_attempts }),
            }
        }
    }

    /// Reads the other pieces, each after so many milliseconds. Returns the keys of the file with their values.
    async fn finish(mut self, cluster: &TestCluster, delay_ms: u64) -> io::Result<BTreeMap<String, String>> {
        loop {
            cluster.sleep_ms(delay_ms).await;
            let Some(piece) = self.stream.next_piece().await? else { break };
            self.received.extend(piece);
        }
        let header_end = self.received.iter().position(|&byte| byte == b'\n').unwrap();
        let mut reader = Reader::new(&self.received[header_end + 1..]).unwrap();
        let mut entries = BTreeMap::new();
        while let Some(Item::Entry(entry)) = reader.next_item().unwrap() {
            let value = entry.content.value.unwrap();
            let text = String::from_utf8(value.as_ref().as_string().unwrap().to_bytes().into_owned()).unwrap();
            assert!(entries.insert(String::from_utf8(entry.key).unwrap(), text).is_none(), "a key came twice");
        }
        Ok(entries)
    }
}

#[tokio::test(start_paused = true)]
pub(crate) async fn a_download_has_the_keys_of_one_moment() {
    let cluster = SEVERAL_PAGES.start().await;
    let download = Download::begin(&cluster).await.unwrap();
    SEVERAL_PAGES.fill(&cluster, "b").await;
    assert!(download.finish(&cluster, 0).await.unwrap() == SEVERAL_PAGES.entries("a"));
}

#[tokio::test(start_paused = true)]
async fn a_download_outlasts_one_node_and_fails_without_a_quorum() {
    let cluster = SEVERAL_PAGES.start().await;
    let download = Download::begin(&cluster).await.unwrap();
    cluster.crash(1);
    assert!(download.finish(&cluster, 0).await.unwrap() == SEVERAL_PAGES.entries("a"));

    let download = Download::begin(&cluster).await.unwrap();
    cluster.crash(2);
    assert!(download.finish(&cluster, 0).await.unwrap_err().to_string().starts_with("NOQUORUM"));

    let mut client = cluster.connect(0);
    client.expect_quorum_errors();
    assert!(client.last_reply(&["REPLCONF capa eof rdb-only 1", "SYNC"]).await.starts_with("-NOQUORUM"));
}

#[tokio::test(start_paused = true)]
async fn the_pause_for_a_download_grows_until_it_suits_distant_nodes() {
    let cluster = SEVERAL_PAGES.start().await;
    cluster.delay(0, &[1, 2], 100);
    let download = Download::begin(&cluster).await.unwrap();
    assert!(download.failed_attempts > 0);
    assert!(download.finish(&cluster, 0).await.unwrap() == SEVERAL_PAGES.entries("a"));
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_keeps_its_snapshot_and_one_that_stalls_loses_it() {
    let cluster = LONG_PAGES.start().await;
    let slow = Download::begin(&cluster).await.unwrap();
    let stalled = Download::begin(&cluster).await.unwrap();
    assert!(slow.finish(&cluster, 6000).await.unwrap() == LONG_PAGES.entries("a"));
    assert!(stalled.finish(&cluster, 0).await.unwrap_err().to_string().starts_with("NOCAPTURE"));
}

#[tokio::test(start_paused = true)]
async fn downloads_that_are_given_up_leave_room_for_others() {
    let cluster = SEVERAL_PAGES.start().await;
    let mut open = Vec::new();
    for _ in 0..16 {
        open.push(Download::begin(&cluster).await.unwrap());
    }
    let refusal = Download::begin(&cluster).await.err().unwrap();
    assert!(refusal.to_string().starts_with("TRYAGAIN a node has 16"), "{refusal}");
    open.clear();
    assert!(Download::begin(&cluster).await.is_ok());
}

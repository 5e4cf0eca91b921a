//! The client of a continuous backup with its files in memory, and a scenario for each rule of its chain.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ringkv::cli::chain::{Chain, Step};
use ringkv::codec::{count_of, is_error, split_array, strings_of};
use ringkv::mutation::Mutation;
use ringkv::peer::PeerRequest;
use ringkv::rdb::Payload;
use ringkv::record::Record;
use ringkv::value::Value;
use ringkv::version::Version;

use crate::downloads;
use crate::support::cluster::{Setup, TestCluster};

pub(crate) const BEGIN: &str = "CAPTURE CHAIN";
pub(crate) const MARK: &str = "CAPTURE MOMENT 500";

/// Its first round reads the base.
#[derive(Default)]
pub(crate) struct Tool {
    chain: Chain,
    pub(crate) id: String,
    cursor: String,
    snapshot: Option<String>,
    has_base: bool,
    /// The next page of the base.
    page: Option<usize>,
    file: Vec<(String, Option<Value>)>,
    /// What its stored files add up to.
    pub(crate) stored: BTreeMap<String, Value>,
    /// The chain that its next increment continues as well, and whether the names of that have just been taken.
    pub(crate) earlier: Option<Box<Self>>,
    has_earlier_names: bool,
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Tool {
    /// Takes the reply to [`BEGIN`].
    pub(crate) fn new(reply: &Bytes) -> Self {
        let words = strings_of(reply);
        Self { id: text(&words[0]), cursor: text(&words[1]), page: Some(0), ..Self::default() }
    }

    /// The next request of the round; `None` if its file is complete.
    pub(crate) fn request(&mut self) -> Option<String> {
        let (cursor, snapshot) = (&self.cursor, &self.snapshot);
        let with =
            |verb: &str, rest: &str| format!("CAPTURE WITH {cursor} {verb} {} {rest}", snapshot.as_ref().unwrap());
        if !self.has_base {
            return if snapshot.is_none() {
                Some(MARK.into())
            } else {
                self.page.map(|page| with("PAGE", &page.to_string()))
            };
        }
        match self.chain.next_step() {
            Step::TakeNames => {
                let asked = self.earlier.as_deref().filter(|_| !self.has_earlier_names).unwrap_or(self);
                Some(format!("CAPTURE CHANGES {} {}", asked.id, asked.cursor))
            }
            Step::Mark => Some(MARK.into()),
            Step::Read(names) => Some(with("READ", &text(&names.chunks(16).next()?.join(&b' ')))),
            Step::Store => None,
        }
    }

    pub(crate) fn take(&mut self, request: &str, reply: &Bytes) {
        let (words, parts) = (strings_of(reply), split_array(reply).unwrap());
        if request == MARK {
            self.snapshot = Some(text(&words[0]));
            if self.has_base {
                self.chain.note_mark();
            }
        } else if request.contains("CHANGES") {
            let is_last = count_of(parts[1]) == Some(1);
            if let Some(earlier) = self.earlier.as_mut().filter(|_| !self.has_earlier_names) {
                earlier.take(request, reply);
                self.chain.continue_from(&mut earlier.chain);
                self.has_earlier_names = is_last;
                return;
            }
            self.has_earlier_names = false;
            self.cursor = text(&words[0]);
            self.chain.add_names(words[1..].iter().map(|name| name.to_vec()), is_last);
        } else {
            self.cursor = text(&words[0]);
            let mut entries = split_array(parts[1]).unwrap();
            if !self.has_base {
                self.page = count_of(entries[0]).filter(|&next| next > 0);
                entries = split_array(entries[1]).unwrap();
            }
            for (entry, [key, payload]) in entries.into_iter().zip(words[1..].as_chunks().0) {
                let value =
                    (!payload.is_empty()).then(|| Payload::parse(payload).unwrap().decode().unwrap().value.unwrap());
                self.file.push((text(key), value));
                self.chain.note_read(key.to_vec(), entry.ends_with(b":1\r\n"));
            }
        }
    }

    /// Returns the request that closes the round's snapshot.
    pub(crate) fn end_round(&mut self, is_stored: bool) -> Option<String> {
        self.chain.end_round(is_stored);
        for (key, value) in self.file.drain(..).filter(|_| is_stored) {
            for stored in self.earlier.iter_mut().map(|earlier| &mut earlier.stored).chain([&mut self.stored]) {
                stored.remove(&key);
                stored.extend(value.clone().map(|value| (key.clone(), value)));
            }
        }
        (self.has_base, self.has_earlier_names, self.page) = (self.has_base || is_stored, false, Some(0));
        self.snapshot.take().map(|id| format!("CAPTURE CLOSE {id}"))
    }
}

pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::NoNamesAfterMark => Some(a_write_just_before_the_moment_is_in_it),
        Mutation::LateNamesAreForgotten => Some(a_write_just_after_the_moment_is_in_the_next_one),
        Mutation::FailedRoundForgetsNames => Some(the_keys_of_a_file_that_was_not_stored_are_in_the_next_one),
        Mutation::UnstableKeyIsForgotten => Some(a_write_that_vanishes_with_its_only_node_leaves_the_backup),
        Mutation::SilentNodeCounts => Some(a_node_that_has_missed_a_read_does_not_vouch_for_a_moment),
        Mutation::ReturnedNodeCounts => Some(a_node_that_has_lost_its_notes_does_not_vouch_for_a_moment),
        Mutation::DownloadIsNoSnapshot => Some(downloads::a_download_has_the_keys_of_one_moment),
        _ => None,
    }
}

/// Three nodes without repairs, and a chain with its base, which asks node 2.
struct Scene {
    cluster: Arc<TestCluster>,
    tool: Tool,
}

async fn call(cluster: &TestCluster, request: &str) -> Result<Bytes, String> {
    let mut client = cluster.connect(2);
    client.send(&[request]);
    let reply = client.binary_frame().await.unwrap();
    if is_error(&reply) { Err(text(&reply)) } else { Ok(reply) }
}

impl Scene {
    async fn new() -> Self {
        let cluster = Setup::new(3, (3, 2, 2)).without_anti_entropy().hint_bytes_max(0).start().await;
        let mut scene = Self { tool: Tool::new(&call(&cluster, BEGIN).await.unwrap()), cluster };
        assert_eq!(scene.finish_round(true).await, Ok(false));
        scene
    }

    /// Goes on up to the first request with this word.
    async fn run_until(&mut self, word: &str) -> Result<(), String> {
        while let Some(request) = self.tool.request().filter(|request| !request.contains(word)) {
            self.tool.take(&request, &call(&self.cluster, &request).await?);
        }
        Ok(())
    }

    /// Returns whether the backup has the key.
    async fn finish_round(&mut self, is_stored: bool) -> Result<bool, String> {
        self.run_until("CLOSE").await?;
        call(&self.cluster, &self.tool.end_round(is_stored).unwrap()).await?;
        self.cluster.sleep_ms(100).await;
        Ok(self.tool.stored.contains_key("k"))
    }

    fn deliver(&self, node: usize, version: Version) {
        self.cluster.deliver(
            2,
            node,
            PeerRequest::Copy { record: Record::new(b"k", Some(ringkv::peer::Payload::string(b"v")), None), version },
        );
        assert_eq!(self.cluster.version_at(node, "k"), Some(version));
    }

    async fn isolate(&self, node: usize) {
        self.cluster.isolate(node);
        self.cluster.until_unlinked(node).await;
    }

    /// The write that node 0 has gets its quorum at node 1, which is cut off before it can report that.
    async fn expect_no_moment_without(&mut self, version: Version) {
        self.deliver(1, version);
        self.isolate(1).await;
        assert!(self.finish_round(true).await.unwrap_err().starts_with("-NOCAPTURE"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_just_before_the_moment_is_in_it() {
    let mut scene = Scene::new().await;
    scene.run_until("MOMENT").await.unwrap();
    assert!(scene.cluster.set(0, "k", "v").await.is_done());
    assert_eq!(scene.finish_round(true).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_write_just_after_the_moment_is_in_the_next_one() {
    let mut scene = Scene::new().await;
    scene.run_until("MOMENT").await.unwrap();
    scene.run_until("CHANGES").await.unwrap();
    assert!(scene.cluster.set(0, "k", "v").await.is_done());
    scene.cluster.sleep_ms(100).await;
    assert_eq!(scene.finish_round(true).await, Ok(false));
    assert_eq!(scene.finish_round(true).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_a_file_that_was_not_stored_are_in_the_next_one() {
    let mut scene = Scene::new().await;
    assert!(scene.cluster.set(0, "k", "v").await.is_done());
    scene.cluster.sleep_ms(100).await;
    assert_eq!(scene.finish_round(false).await, Ok(false));
    assert_eq!(scene.finish_round(true).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_vanishes_with_its_only_node_leaves_the_backup() {
    let mut scene = Scene::new().await;
    scene.deliver(0, scene.cluster.next_version(2));
    assert_eq!(scene.finish_round(true).await, Ok(true));
    scene.isolate(0).await;
    assert_eq!(scene.finish_round(true).await, Ok(false));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_missed_a_read_does_not_vouch_for_a_moment() {
    let mut scene = Scene::new().await;
    let version = scene.cluster.next_version(2);
    scene.deliver(0, version);
    scene.run_until("READ").await.unwrap();
    scene.isolate(0).await;
    assert_eq!(scene.finish_round(true).await, Ok(false));
    scene.cluster.network.heal_all();
    scene.cluster.until_linked().await;
    scene.expect_no_moment_without(version).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_lost_its_notes_does_not_vouch_for_a_moment() {
    let mut scene = Scene::new().await;
    scene.cluster.crash(0);
    scene.cluster.start(0);
    scene.cluster.until_in_sync().await;
    scene.cluster.until_linked().await;
    let version = scene.cluster.next_version(2);
    scene.deliver(0, version);
    for _ in 0..2 {
        assert_eq!(scene.finish_round(true).await, Ok(false));
    }
    scene.expect_no_moment_without(version).await;
}

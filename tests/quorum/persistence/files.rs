//! The files of a single node: power cuts and errors at every step, and damage at every byte.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use ringkv::config::{AppendFsync, ClusterConfig, DiskConfig};
use ringkv::disk::{Disk, OpenError, SimulatedDirectory, Writer};
use ringkv::node::Node;
use ringkv::record::Record;
use ringkv::replica::Replica;
use ringkv::ring::NodeNumber;
use ringkv::store::{KeyEditor, NewValue, ascending_slots};
use ringkv::time::{SimulatedClock, UnixMs, WallClock};
use ringkv::value::{Hash, StringEditor, Value};
use ringkv::version::Version;
use tokio::time::Instant;

use crate::support::cluster::disks::disk_config;
use crate::support::cluster::{Setup, slot};

/// Keys of slots that a snapshot reaches in different steps.
const KEYS: [&str; 3] = ["a", "b", "c"];

struct TestNode {
    local: Node,
    writer: Writer,
}

impl TestNode {
    fn open(directory: &SimulatedDirectory) -> Result<Self, OpenError> {
        Self::open_with(directory, Setup::new(1, (1, 1, 1)).config, true)
    }

    fn open_with(directory: &SimulatedDirectory, cluster: ClusterConfig, appendonly: bool) -> Result<Self, OpenError> {
        let clock = WallClock::Simulated(SimulatedClock::new(UnixMs(1_700_000_000_000), Instant::now()));
        let replica = Replica::new(cluster, NodeNumber(0), clock);
        let config = DiskConfig { appendonly, ..disk_config(AppendFsync::Always) };
        let (local, writer) = Node::restore(replica, None, Some((Box::new(directory.clone()), config)), 0)?;
        Ok(Self { local, writer: writer.unwrap() })
    }

    fn disk(&self) -> &Disk {
        self.writer.disk()
    }

    fn step(&mut self) -> bool {
        self.local.write_to_disk(&mut self.writer)
    }

    fn save(&mut self) {
        self.disk().request_snapshot();
        while self.step() {}
    }

    fn stop(self) {
        self.local.close_disk(self.writer).unwrap();
    }

    /// Gives all keys one value, in one transaction.
    fn set(&self, value: &Value) {
        set(&self.local.replica, value);
    }

    /// The value of all keys, which has to be the same.
    fn get(&self) -> Option<Value> {
        let [first, others @ ..] = KEYS.map(|key| self.value(key));
        assert!(others.iter().all(|other| *other == first), "a transaction is there in part");
        first
    }

    fn value(&self, key: &str) -> Option<Value> {
        self.local.replica.store.read(slot(key), key.as_bytes(), UnixMs(0), |found| found.live()?.to_value())
    }
}

fn set(replica: &Replica, value: &Value) {
    set_keys(replica, &KEYS, value);
}

fn set_keys(replica: &Replica, keys: &[&str], value: &Value) {
    let now = replica.wall.now();
    let stamp = |above: Version| {
        Version::new(replica.clock.tick_above(above.hlc(), now), replica.number, replica.incarnation())
    };
    replica.store.edit_all(&ascending_slots(keys.iter().copied().map(slot)), now, |editor| {
        editor.atomically(|editor| {
            for key in keys {
                editor.stamp_and_write(Record::new(key.as_bytes(), Some(NewValue::from(value)), None), stamp);
            }
        });
    });
}

fn text(text: &str) -> Value {
    text.to_owned().into()
}

/// A large hash, and `count` later versions of it.
fn versions_of_a_hash(count: usize) -> Vec<Value> {
    let mut versions: Vec<Value> = Vec::new();
    for number in 0..=count {
        let mut hash = Hash::open(versions.last().map(Value::as_ref)).unwrap();
        for field in 0..if number == 0 { 200 } else { 1 } {
            hash.insert(format!("{number}-{field}").as_bytes(), &[b'v'; 100]);
        }
        let next = hash.into_value().unwrap();
        versions.push(next);
    }
    versions
}

fn size(directory: &SimulatedDirectory) -> usize {
    directory.files().values().map(Vec::len).sum()
}

/// The disk fails at each of its operations in turn, amid deltas and snapshots. It may recover before the power is cut.
#[test]
fn after_any_error_and_power_cut_the_state_is_whole_and_no_older_than_what_was_synced() {
    let versions = versions_of_a_hash(19);
    for seed in 0..240 {
        let (directory, appendonly) = (SimulatedDirectory::default(), seed % 3 != 0);
        let mut node = TestNode::open_with(&directory, Setup::new(1, (1, 1, 1)).config, appendonly).unwrap();
        directory.fail_after(Some(seed / 3));
        for (number, value) in versions.iter().enumerate().take(if seed % 2 == 0 { 20 } else { 12 + seed % 7 }) {
            if number == 11 && seed % 5 < 3 {
                directory.fail_after(None);
            }
            if number % 10 == 1 {
                node.disk().request_snapshot();
            }
            node.set(value);
            node.step();
        }
        let synced = usize::try_from(node.disk().synced()).unwrap() / KEYS.len();
        directory.cut_power(seed as u64);
        directory.fail_after(None);

        let loaded = TestNode::open(&directory).unwrap_or_else(|error| panic!("seed {seed}: {error}")).get();
        let count = loaded.as_ref().map_or(0, |loaded| 1 + versions.iter().position(|value| value == loaded).unwrap());
        assert!(count >= synced, "seed {seed}: {count} of {synced} transactions");
        directory.cut_power(seed as u64);
        assert!(TestNode::open(&directory).unwrap().get() == loaded, "seed {seed}: the second start differs");
    }
}

/// The next process reads from the page cache what a failed sync has given up, and logs changes that rest on it.
#[test]
fn a_start_after_a_failed_sync_does_not_trust_the_page_cache() {
    let versions = versions_of_a_hash(2);
    for finishes_snapshot in [false, true] {
        let directory = SimulatedDirectory::default();
        let mut node = TestNode::open(&directory).unwrap();
        node.set(&versions[0]);
        node.step();
        node.set(&versions[1]);
        node.disk().request_sync();
        // Both halves of the block are written, and the sync fails.
        directory.fail_after(Some(2));
        node.step();
        assert!(!node.disk().is_well());
        directory.fail_after(None);

        let mut node = TestNode::open(&directory).unwrap();
        assert!(node.get().as_ref() == Some(&versions[1]) && node.disk().status().is_saving());
        node.set(&versions[2]);
        node.disk().request_sync();
        while node.step() && finishes_snapshot {}
        assert_eq!(directory.files().keys().any(|name| name == "snapshot-00000003"), finishes_snapshot);
        directory.cut_power(0);
        let node = TestNode::open(&directory).unwrap();
        assert!(node.get().as_ref() == Some(&versions[2]));
        node.stop();
        assert!(!TestNode::open(&directory).unwrap().disk().status().is_saving(), "an orderly stop needs no snapshot");
    }
}

/// The disk fails at each of its operations while the parts of a snapshot are replaced. A key that is never written again is in the first part alone.
#[test]
fn parts_replace_each_other_without_a_loss_whichever_step_fails() {
    let versions = versions_of_a_hash(24);
    let lasting = (0..100).map(|number| format!("k{number}")).find(|key| slot(key) < slot("b")).unwrap();
    for seed in 0..200 {
        let directory = SimulatedDirectory::default();
        let mut node = TestNode::open(&directory).unwrap();
        node.writer.set_part_bytes(1);
        set_keys(&node.local.replica, &[&lasting], &versions[0]);
        node.set(&versions[0]);
        node.save();
        directory.fail_after(Some(seed / 2));
        for value in &versions[1..versions.len() - seed % 7] {
            if seed % 2 == 1 && node.disk().status().snapshot_error.is_some() {
                directory.fail_after(None);
            }
            node.disk().request_snapshot();
            node.set(value);
            node.step();
        }
        let synced = usize::try_from(node.disk().synced()).unwrap() / KEYS.len();
        directory.fail_after(None);
        for _ in 0..2 {
            directory.cut_power(seed as u64);
            let node = TestNode::open(&directory).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            assert!(versions[synced - 1..].contains(&node.get().unwrap()), "seed {seed}");
            assert!(node.value(&lasting).as_ref() == versions.first(), "seed {seed}");
        }
    }
}

#[test]
fn a_snapshot_needs_no_room_for_a_second_one_and_each_of_its_parts_is_missed() {
    let directory = SimulatedDirectory::default();
    let mut node = TestNode::open(&directory).unwrap();
    node.writer.set_part_bytes(50_000);
    (0..1_000).for_each(|number| set_keys(&node.local.replica, &[&format!("k{number}")], &vec![0; 1_000].into()));
    node.save();
    let before = size(&directory);
    node.disk().request_snapshot();
    while node.step() {
        assert!(size(&directory) < before + before / 8);
    }
    node.stop();
    let files = directory.files();
    assert!(files.len() > 15 && TestNode::open(&directory).unwrap().local.replica.store.counts().live_keys == 1_000);
    for missing in files.keys() {
        let mut others = files.clone();
        others.remove(missing);
        assert!(
            matches!(TestNode::open(&SimulatedDirectory::with_files(others)), Err(OpenError::Damaged(_))),
            "{missing}"
        );
    }
}

#[test]
fn the_writer_never_takes_a_part_of_a_transaction() {
    let directory = SimulatedDirectory::default();
    let TestNode { local, mut writer } = TestNode::open(&directory).unwrap();
    std::thread::scope(|scope| {
        let client = scope.spawn(|| (0..20_000).for_each(|number| set(&local.replica, &text(&number.to_string()))));
        while !client.is_finished() {
            local.write_to_disk(&mut writer);
            assert_eq!(writer.disk().synced() % KEYS.len() as u64, 0);
        }
    });
}

#[test]
fn small_changes_of_large_values_take_little_room() {
    let strings = (0..=20).map(|more| text(&"s".repeat(100_000 + more))).collect();
    let edit = |base: &Value| {
        let mut string = StringEditor::open(Some(base.as_ref())).unwrap();
        let len = string.get().len();
        for position in [len % 100, len / 2, len] {
            string.write(position, b"e");
        }
        Some(string.into_value())
    };
    let edited = std::iter::successors(Some(text(&"s".repeat(100_000))), edit).take(21).collect();
    for versions in [versions_of_a_hash(20), strings, edited] {
        let directory = SimulatedDirectory::default();
        let mut node = TestNode::open(&directory).unwrap();
        node.set(&versions[0]);
        node.save();
        let before = size(&directory);
        versions[1..].iter().for_each(|value| node.set(value));
        node.stop();
        assert!(size(&directory) - before < 20 * KEYS.len() * 300, "{}", size(&directory) - before);
        assert!(TestNode::open(&directory).unwrap().get().as_ref() == versions.last());
    }
}

/// A hash, a string in one block and one in pages, each of 2.5 MB.
fn large_values() -> [Value; 3] {
    let mut hash = Hash::default();
    for field in 0..2500 {
        hash.insert(field.to_string().as_bytes(), &[b'v'; 1000]);
    }
    let mut paged = StringEditor::open(None).unwrap();
    paged.write(2_500_000, b"end");
    [hash.into_value().unwrap(), text(&"12345".repeat(500_000)), paged.into_value()]
}

#[test]
fn a_snapshot_writes_a_large_value_in_pieces_and_it_is_loaded_whole_or_not_at_all() {
    for value in large_values() {
        let directory = SimulatedDirectory::default();
        let mut node = TestNode::open(&directory).unwrap();
        set_keys(&node.local.replica, &["large"], &value);
        node.step();
        node.disk().request_snapshot();
        let mut before = size(&directory);
        while node.step() {
            assert!(size(&directory) < before + 300_000);
            before = size(&directory);
            node.set(&text("logged meanwhile"));
        }
        node.stop();
        let mut files = directory.files();
        assert!(TestNode::open(&directory).unwrap().value("large") == Some(value));

        files.get_mut("snapshot-00000002").unwrap()[2_200_000] ^= 1;
        assert!(matches!(TestNode::open(&SimulatedDirectory::with_files(files)), Err(OpenError::Damaged(_))));
    }
}

#[test]
fn one_block_of_the_log_holds_values_of_all_sizes() {
    let directory = SimulatedDirectory::default();
    let node = TestNode::open(&directory).unwrap();
    let with_others = |large| [text("small"), large, text(&"m".repeat(700_000)), text(&"n".repeat(700_000))];
    let values: Vec<Value> = large_values().into_iter().flat_map(with_others).collect();
    for (key, value) in values.iter().enumerate() {
        set_keys(&node.local.replica, &[&key.to_string()], value);
    }
    node.stop();
    let node = TestNode::open(&directory).unwrap();
    for (key, value) in values.into_iter().enumerate() {
        assert!(node.value(&key.to_string()) == Some(value), "{key}");
    }
}

/// A snapshot with `1`, a log with `2`, and the last log with `3`.
fn small_directory() -> BTreeMap<String, Vec<u8>> {
    let directory = SimulatedDirectory::default();
    let mut node = TestNode::open(&directory).unwrap();
    node.set(&text("1"));
    node.save();
    node.set(&text("2"));
    node.stop();
    let node = TestNode::open(&directory).unwrap();
    node.set(&text("3"));
    node.stop();
    assert!(directory.files().keys().eq(["log-00000002", "log-00000003", "snapshot-00000002"]));
    directory.files()
}

#[test]
fn any_flipped_or_missing_byte_is_told_or_harmless_except_a_cut_of_the_last_log() {
    let files = small_directory();
    for (name, bytes) in &files {
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << (at % 8);
            for (changed, is_torn) in [(flipped, false), (bytes[..at].to_vec(), name == "log-00000003")] {
                let mut files = files.clone();
                files.insert(name.clone(), changed);
                let directory = SimulatedDirectory::with_files(files.clone());
                match TestNode::open(&directory).map(|node| node.get().unwrap()) {
                    Ok(value) => assert!(value == text("3") || is_torn && value == text("2"), "{name} {at}"),
                    Err(OpenError::Damaged(_)) => assert!(directory.files() == files, "{name} {at}"),
                    Err(error) => panic!("{name} {at}: {error}"),
                }
            }
        }
    }
}

#[test]
fn a_missing_file_is_told_and_once_that_is_accepted_the_rest_is_loaded_and_kept() {
    for missing in ["log-00000002", "snapshot-00000002"] {
        let mut files = small_directory();
        files.remove(missing);
        assert!(matches!(TestNode::open(&SimulatedDirectory::with_files(files.clone())), Err(OpenError::Damaged(_))));

        let accepted = files.clone().into_iter().chain([("accept-damage".to_owned(), Vec::new())]);
        let directory = SimulatedDirectory::with_files(accepted.collect());
        let mut node = TestNode::open(&directory).unwrap();
        while node.step() {}
        let aside =
            directory.files().into_iter().filter_map(|(name, bytes)| Some((name.split_once('/')?.1.to_owned(), bytes)));
        assert!(aside.eq(files) && !directory.files().contains_key("accept-damage"));
        assert_eq!(TestNode::open(&directory).unwrap().get(), Some(text("3")));
    }
}

#[test]
fn a_directory_of_another_cluster_is_refused_and_left_alone() {
    let files = small_directory();
    let renamed = Setup::new(1, (1, 1, 1)).with(|config| "other".clone_into(&mut config.name));
    for (setup, differs) in [(renamed, "cluster"), (Setup::new(2, (1, 1, 1)), "members")] {
        let directory = SimulatedDirectory::with_files(files.clone());
        let opened = TestNode::open_with(&directory, setup.config, true);
        assert!(matches!(opened, Err(OpenError::Foreign { name, .. }) if name == differs));
        assert!(directory.files() == files);
    }
}

#[tokio::test(start_paused = true)]
async fn incarnations_rise_although_the_clock_stands_and_many_logs_are_replaced() {
    let directory = SimulatedDirectory::default();
    let start = |seed| {
        let mut node = TestNode::open(&directory).unwrap();
        while node.step() {}
        directory.cut_power(seed);
        node.local.replica.incarnation()
    };
    assert!((0..40).map(start).is_sorted_by(|earlier, later| earlier < later));
    assert!(directory.files().len() < 12);
}

#[test]
fn a_long_log_is_replaced_by_a_snapshot() {
    let directory = SimulatedDirectory::default();
    let mut node = TestNode::open(&directory).unwrap();
    for number in 0..24 {
        node.set(&vec![number; 1 << 20].into());
        while node.step() {}
    }
    assert!(size(&directory) < 10 << 20, "{}", size(&directory));
    assert!(TestNode::open(&directory).unwrap().get() == Some(vec![23; 1 << 20].into()));
}

#[tokio::test(start_paused = true)]
async fn replies_wait_while_the_logs_have_no_room_until_the_snapshot_has_replaced_them() {
    let mut node = TestNode::open(&SimulatedDirectory::default()).unwrap();
    node.disk().configure(|config| config.appendfsync = AppendFsync::No);
    let hold_after = |node: &TestNode, megabytes: usize, byte: u8| {
        set_keys(&node.local.replica, &["a"], &vec![byte; megabytes << 20].into());
        node.disk().write_log();
        node.local.persistence.hold_replies(Instant::now())
    };
    assert!(hold_after(&node, 62, 1).is_none() && !node.step());
    assert!(hold_after(&node, 62, 2).is_none() && node.step());
    let hold = hold_after(&node, 5, 3).expect("the logs would exceed 128 MiB");
    while node.step() {}
    assert!(hold.await && hold_after(&node, 5, 4).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_reply_that_is_sent_outlives_its_process_wherever_the_disk_fails() {
    for operations in 0..120 {
        let directory = SimulatedDirectory::default();
        let mut node = TestNode::open(&directory).unwrap();
        node.disk().configure(|config| config.appendfsync = AppendFsync::EverySec);
        node.disk().request_snapshot();
        directory.fail_after(Some(operations));
        for number in 0..12 {
            let (began, value) = (Instant::now(), text(&number.to_string()));
            node.set(&value);
            let hold = node.local.persistence.hold_replies(began).expect("the change is not written yet");
            node.disk().write_log();
            node.step();
            if hold.await {
                let restarted = TestNode::open(&SimulatedDirectory::with_files(directory.files())).unwrap();
                assert_eq!(restarted.get(), Some(value), "a failure after {operations} operations");
            } else {
                assert!(!node.disk().is_well());
            }
            if !node.disk().is_well() {
                break;
            }
        }
    }
}

/// The sample never changes. The first part of its snapshot is replaced by that of an unfinished one.
#[test]
fn the_sample_of_format_2_is_loaded_whole() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/quorum/persistence/format-2");
    let read = |file: fs::DirEntry| (file.file_name().into_string().unwrap(), fs::read(file.path()).unwrap());
    let files = fs::read_dir(sample).unwrap().map(|file| read(file.unwrap())).collect();
    let node = TestNode::open(&SimulatedDirectory::with_files(files)).unwrap();
    assert_eq!(KEYS.map(|key| node.value(key).unwrap()), ["1", "2", "3"].map(text));
}

//! Hashes with expiring fields on disk: what format 4 adds. A directory has that format only once it holds such a hash.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use ringkv::config::AppendFsync;
use ringkv::disk::SimulatedDirectory;

use crate::support::cluster::{ClientReply, Setup, TestCluster};

/// The file by which earlier releases refuse the directory.
const MARKER: &str = "log-00000000";

fn setup() -> Setup {
    Setup { disks: Some(AppendFsync::Always), ..Setup::new(1, (1, 1, 1)) }
}

/// The format that the header of each file states.
fn formats(cluster: &TestCluster) -> BTreeMap<String, char> {
    let format = |bytes: &[u8]| String::from_utf8_lossy(bytes).split_once("\nformat ")?.1.chars().next();
    cluster.directory(0).files().into_iter().filter_map(|(name, bytes)| Some((name, format(&bytes)?))).collect()
}

async fn write_snapshot(cluster: &TestCluster) {
    cluster.node(0).local().persistence.disk().unwrap().request_snapshot();
    cluster.sleep_ms(1000).await;
}

/// The snapshot has two hashes with expiries. The log has deltas of the large one, and a third hash.
async fn fill(cluster: &TestCluster) {
    let fields: String = (0..100).flat_map(|number| [format!(" f{number}"), format!(" value-{number}")]).collect();
    cluster.call(0, &format!("HSETEX large PXAT 9000000000001 FIELDS 100{fields}")).await;
    cluster.call_all(0, &["HSETEX small PXAT 9000000000002 FIELDS 1 a 1", "PEXPIREAT small 9000000000009"]).await;
    write_snapshot(cluster).await;
    cluster.call(0, "HPERSIST large FIELDS 1 f1").await;
    cluster.call(0, "HPEXPIREAT large 9000000000003 FIELDS 1 f2").await;
    cluster.call(0, "HSETEX logged PXAT 9000000000004 FIELDS 1 a 1").await;
}

async fn assert_filled(cluster: &TestCluster) {
    for (query, expected) in [
        ("HPEXPIRETIME large FIELDS 3 f0 f1 f2", "*3\r\n:9000000000001\r\n:-1\r\n:9000000000003"),
        ("HLEN large", ":100"),
        ("HGET large f99", "value-99"),
        ("HPEXPIRETIME small FIELDS 1 a", "*1\r\n:9000000000002"),
        ("PEXPIRETIME small", ":9000000000009"),
        ("HPEXPIRETIME logged FIELDS 1 a", "*1\r\n:9000000000004"),
        ("PEXPIRETIME logged", ":-1"),
    ] {
        assert_eq!(cluster.call(0, query).await, ClientReply::value(expected), "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_expiries_of_fields_survive_a_power_cut() {
    let cluster = setup().start().await;
    fill(&cluster).await;
    cluster.cut_power(0, 1);
    cluster.start(0);
    assert_filled(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_directory_keeps_format_3_until_a_field_expires_and_format_4_from_then_on() {
    let cluster = setup().start().await;
    cluster.call(0, "HSET h a 1").await;
    write_snapshot(&cluster).await;
    assert_eq!(formats(&cluster).into_values().collect::<String>(), "33");

    cluster.call(0, "HEXPIRE h 100 FIELDS 1 a").await;
    assert_eq!(formats(&cluster).get(MARKER), Some(&'4'));
    cluster.delete(0, "h").await;
    cluster.stop(0);
    cluster.start(0);
    write_snapshot(&cluster).await;
    assert_eq!(formats(&cluster).into_values().collect::<String>(), "444");
}

#[tokio::test(start_paused = true)]
async fn no_expiry_of_a_field_is_on_disk_without_the_marker_wherever_the_disk_fails() {
    let mut outcomes = Vec::new();
    for changes in 0..12 {
        let cluster = setup().start().await;
        cluster.directory(0).fail_after(Some(changes));
        tokio::select! {
            _ = cluster.call(0, "HSETEX h EX 100 FIELDS 1 a 1") => {}
            () = cluster.sleep_ms(1000) => {}
        }
        cluster.cut_power(0, changes as u64);
        cluster.directory(0).fail_after(None);
        let is_marked = formats(&cluster).contains_key(MARKER);
        cluster.start(0);
        let has_hash = cluster.call(0, "HLEN h").await == ClientReply::value(":1");
        assert!(is_marked || !has_hash, "after {changes} changes");
        outcomes.push(has_hash);
    }
    assert!(outcomes.contains(&false) && outcomes.contains(&true), "{outcomes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_damaged_marker_is_written_again() {
    let cluster = setup().start().await;
    fill(&cluster).await;
    for place in [|_| 0, |length| length / 2, |length: usize| length - 1] {
        cluster.stop(0);
        let mut files = cluster.directory(0).files();
        let mut damaged = files[MARKER].clone();
        damaged[place(files[MARKER].len())] ^= 1;
        files.insert(MARKER.to_owned(), damaged.clone());
        cluster.set_directory(0, Some(SimulatedDirectory::with_files(files)));
        cluster.start(0);
        assert_filled(&cluster).await;
        assert!(cluster.directory(0).files()[MARKER] != damaged && formats(&cluster)[MARKER] == '4');
    }
}

/// The sample was made by [`fill`], and never changes.
#[tokio::test(start_paused = true)]
async fn the_sample_of_format_4_is_loaded_whole() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/quorum/persistence/format-4");
    let read = |file: fs::DirEntry| (file.file_name().into_string().unwrap(), fs::read(file.path()).unwrap());
    let files = fs::read_dir(sample).unwrap().map(|file| read(file.unwrap())).collect();
    let cluster = setup().start().await;
    cluster.stop(0);
    cluster.set_directory(0, Some(SimulatedDirectory::with_files(files)));
    cluster.start(0);
    assert_filled(&cluster).await;
}

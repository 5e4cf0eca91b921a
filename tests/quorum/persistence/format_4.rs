//! Hashes with expiring fields on disk: what format 4 adds.

use std::fs;
use std::path::Path;

use ringkv::config::AppendFsync;
use ringkv::disk::SimulatedDirectory;

use crate::support::cluster::{ClientReply, Setup, TestCluster};

fn setup() -> Setup {
    Setup { disks: Some(AppendFsync::Always), ..Setup::new(1, (1, 1, 1)) }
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

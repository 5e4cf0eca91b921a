//! Flush markers of databases on disk: what format 3 adds. They have to hold for records that were logged before them.

use std::fs;
use std::path::Path;

use ringkv::config::AppendFsync;
use ringkv::disk::SimulatedDirectory;

use crate::support::cluster::{ClientReply, Setup, TestCluster, in_database, read, write};

fn setup() -> Setup {
    Setup { disks: Some(AppendFsync::Always), ..Setup::new(1, (1, 1, 1)) }
}

async fn set_in_all(cluster: &TestCluster, key: &str) {
    let writes = (0..3).map(|database| in_database(database, write(key, Some("v")))).collect();
    assert!(cluster.batch(0, writes).await.iter().all(ClientReply::is_done));
}

/// The marker of database 1 is in the snapshot, that of database 0 in the log.
async fn fill(cluster: &TestCluster) {
    set_in_all(cluster, "first").await;
    assert!(cluster.flush_database(0, 1).await.is_done());
    cluster.node(0).local().persistence.disk().unwrap().request_snapshot();
    cluster.sleep_ms(1000).await;
    set_in_all(cluster, "second").await;
    assert!(cluster.flush_database(0, 0).await.is_done());
    set_in_all(cluster, "third").await;
}

async fn assert_filled(cluster: &TestCluster) {
    for (database, expected) in [(0, [false, false, true]), (1, [false, true, true]), (2, [true; 3])] {
        let reads = ["first", "second", "third"].map(|key| in_database(database, read(key)));
        let expected = expected.map(|exists| if exists { ClientReply::value("v") } else { ClientReply::nil() });
        assert_eq!(cluster.batch(0, reads.into()).await, expected, "database {database}");
    }
    assert_eq!(cluster.node(0).replica().store.applied_markers().iter().count(), 3);
}

#[tokio::test(start_paused = true)]
async fn flushed_databases_stay_flushed_after_a_power_cut() {
    let cluster = setup().start().await;
    fill(&cluster).await;
    cluster.cut_power(0, 1);
    cluster.start(0);
    assert_filled(&cluster).await;
}

/// The sample was made by [`fill`], and never changes.
#[tokio::test(start_paused = true)]
async fn the_sample_of_format_3_is_loaded_whole() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/quorum/persistence/format-3");
    let read = |file: fs::DirEntry| (file.file_name().into_string().unwrap(), fs::read(file.path()).unwrap());
    let files = fs::read_dir(sample).unwrap().map(|file| read(file.unwrap())).collect();
    let cluster = setup().start().await;
    cluster.stop(0);
    cluster.set_directory(0, Some(SimulatedDirectory::with_files(files)));
    cluster.start(0);
    assert_filled(&cluster).await;
}

//! MSET and DEL of very many keys on a single node reach its log before its store.

use ringkv::config::AppendFsync;

use crate::support::cluster::{ClientReply, Setup};

#[tokio::test(start_paused = true)]
async fn long_writes_return_from_the_log_in_their_order() {
    let names: Vec<_> = (0..20_000).map(|number| format!("key{number}")).collect();
    for select in ["SELECT 0", "SELECT 3"] {
        let cluster = Setup { disks: Some(AppendFsync::Always), ..Setup::new(1, (1, 1, 1)) }.start().await;
        let write = format!("MSET {} first key0 second", names.join(" first "));
        let delete = format!("DEL {} key10000 absent", names[10_000..].join(" "));
        let commands = [select, "FLUSHDB", "SETEX key1 100 old", &write, "SET key2 later", &delete];
        assert_eq!(cluster.call_all(0, &commands).await[5], ClientReply::value(":10000"));

        let count = format!("EXISTS {}", names.join(" "));
        let reads = [select, "GET key0", "GET key1", "TTL key1", "GET key2", &count, "DBSIZE"];
        let expected = ["+OK", "second", "first", ":-1", "later", ":10000", ":10000"].map(ClientReply::value);
        assert_eq!(cluster.call_all(0, &reads).await, expected);
        cluster.cut_power(0, 0);
        cluster.start(0);
        assert_eq!(cluster.call_all(0, &reads).await, expected);
    }
}

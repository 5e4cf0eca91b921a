//! The text of a script travels to a proposer once, and again when that has lost it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::distant_cluster;
use crate::support::cluster::ClientReply;

#[tokio::test(start_paused = true)]
async fn a_proposer_gets_the_text_of_a_script_only_when_it_lacks_it() {
    let cluster = distant_cluster(5, 1).await;
    let key = (0..100).map(|number| format!("key{number}")).find(|key| !cluster.replicas_of(key).contains(&0)).unwrap();
    let eval = format!("EVAL return(redis.call('INCR',KEYS[1]))--{} 1 {key}", "x".repeat(1000));
    let texts = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&texts);
    cluster.network.watch(move |bytes| {
        counter.fetch_add(bytes.windows(3).filter(|window| window == b"--x").count(), Ordering::Relaxed);
    });
    let (mut client, mut count) = (cluster.connect(0), 0);
    for sent in 1..=2 {
        let replies = client.pipeline(&[&eval, &eval, "MULTI", &eval, "EXEC"]).await;
        assert_eq!(replies[4], Some(format!("*1\r\n:{}", count + 3)));
        assert_eq!(client.call("SCRIPT FLUSH").await, ClientReply::value("+OK"));
        count += 4;
        assert_eq!(client.call(&eval).await, ClientReply::value(&format!(":{count}")));
        assert_eq!(texts.load(Ordering::Relaxed), sent);
        for node in cluster.replicas_of(&key) {
            cluster.crash(node);
            cluster.until_unlinked(node).await;
            cluster.start(node);
            cluster.until_in_sync().await;
        }
        cluster.sleep_ms(10_000).await;
    }
}

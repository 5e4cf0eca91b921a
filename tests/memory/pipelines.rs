//! A pipeline is not refused for its own replies.

use crate::{ask, set_key_limit, start};

#[tokio::test(start_paused = true)]
async fn a_pipeline_gets_replies_that_would_not_fit_into_memory_together() {
    const VALUE_BYTES: usize = 1 << 20;
    let (_alone, cluster) = start(3, 1).await;
    let value = "v".repeat(VALUE_BYTES);
    assert_eq!(ask(&cluster, &format!("SET string {value}")).await, "+OK");
    assert_eq!(ask(&cluster, &format!("RPUSH list {value} {value}")).await, ":2");
    set_key_limit(&cluster, 16 << 20);
    for command in ["GETEX string", "LMOVE list list LEFT RIGHT", "EVAL return(redis.call('GET',KEYS[1])) 1 string"] {
        let mut client = cluster.connect(0);
        client.send(&[command; 40]);
        for _ in 0..40 {
            let reply = client.reply().await.unwrap();
            assert!(reply.len() > VALUE_BYTES, "{command}: {reply}");
        }
    }
}

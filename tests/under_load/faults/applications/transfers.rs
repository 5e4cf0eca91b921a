//! Transfers between accounts, by transactions and by scripts. The sum stays zero, and each transfer takes effect once.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use redis::Value;

use super::client::{Failure, NodeClient, SUCCESSES_MIN};

const ACCOUNTS: [&str; 4] = ["ada", "bob", "cem", "dan"];
/// The key that counts the transfers.
const COUNT: &str = "transfers";
const SCRIPT: &str =
    "redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', KEYS[2], ARGV[1]) return redis.call('INCR', KEYS[3])";

#[derive(Default)]
pub(super) struct Transfers {
    done: AtomicUsize,
    unknown: AtomicUsize,
}

impl Transfers {
    pub(super) async fn run(&self, mut client: NodeClient) {
        while client.next_step().await.is_some() {
            let [from, to] = [(); 2].map(|()| fastrand::choice(ACCOUNTS).unwrap());
            let amount = &fastrand::u32(1..1000).to_string();
            let result: Result<Value, _> = match fastrand::bool() {
                true => {
                    client.transaction(&[&["DECRBY", from, amount], &["INCRBY", to, amount], &["INCR", COUNT]]).await
                }
                false => client.ask(&["EVAL", SCRIPT, "3", from, to, COUNT, amount]).await,
            };
            self.unknown.fetch_add((result == Err(Failure::Unknown)).into(), Relaxed);
            let done = self.done.fetch_add(result.is_ok().into(), Relaxed);
            if let Ok(count) = audit(&mut client).await {
                assert!(count >= done, "{done} transfers were acknowledged, and {count} are there");
            }
        }
    }

    pub(super) async fn check(&self, client: &mut NodeClient) -> String {
        let (count, done, unknown) =
            (audit(client).await.unwrap(), self.done.load(Relaxed), self.unknown.load(Relaxed));
        let summary = format!("{count} transfers, of {done} acknowledged and {unknown} of unknown outcome");
        assert!(done >= SUCCESSES_MIN && (done..=done + unknown).contains(&count), "{summary}");
        summary
    }
}

/// Checks the sum, and returns the number of transfers.
async fn audit(client: &mut NodeClient) -> Result<usize, Failure> {
    let (balances, count): (Vec<Option<i64>>, Option<usize>) =
        client.transaction(&[&[&["MGET"][..], &ACCOUNTS].concat(), &["GET", COUNT]]).await?;
    assert_eq!(balances.iter().flatten().sum::<i64>(), 0, "a transfer took effect in part: {balances:?}");
    Ok(count.unwrap_or_default())
}

//! A cache in front of a slow database.
//!
//! Run `scripts/start_cluster.sh`, then `cargo run --example cache`.
//!
//! A lookup does not repeat a request that has failed, because the database has the answer, too. An invalidation is repeated until
//! it succeeds. Each entry expires, which limits how long a stale one can stay: a SET that was slow, or that ended with
//! `INDETERMINATE`, may take effect after an invalidation.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the example says what it does")]

pub(crate) mod client;

use std::thread;
use std::time::{Duration, Instant};

use redis::{RedisResult, TypedCommands};

use client::Client;

const TTL_SECONDS: u64 = 300;

/// Returns the cached value, or else the result of `load`, which it caches.
pub(crate) fn get_or_load(client: &mut Client, key: &str, load: impl FnOnce() -> String) -> String {
    match client.once(|redis| redis.get(key)) {
        Ok(Some(value)) => return value,
        Ok(None) => {}
        Err(error) => eprintln!("cannot read {key} from the cache: {error}"),
    }
    let value = load();
    if let Err(error) = client.once(|redis| redis.set_ex(key, &value, TTL_SECONDS)) {
        eprintln!("{key} may not be cached: {error}");
    }
    value
}

/// Call this after the value has changed in the database.
pub(crate) fn invalidate(client: &mut Client, key: &str) -> RedisResult<()> {
    client.retry(|redis| redis.del(key)).map(drop)
}

fn main() -> RedisResult<()> {
    let mut client = Client::new(&client::sentinels())?;
    for name in ["Alice", "Alicia"] {
        println!("the database now has the name {name}");
        invalidate(&mut client, "user:42:name")?;
        for _ in 0..2 {
            let began = Instant::now();
            let found = get_or_load(&mut client, "user:42:name", || {
                thread::sleep(Duration::from_millis(300));
                name.to_owned()
            });
            println!("found {found} in {:.1?}", began.elapsed());
        }
    }
    Ok(())
}

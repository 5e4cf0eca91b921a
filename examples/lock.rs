//! A lock with a fencing token.
//!
//! Run `scripts/start_cluster.sh`, then `cargo run --example lock`.
//!
//! A lock has to expire, or a client that dies would hold it for ever. But a client that stalls can then still write after its lock
//! has expired. So each holder gets a number that is higher than all earlier ones, the fencing token, and the protected system
//! refuses a write with a lower token than it has seen. The cluster must not evict keys, which is the default.
//!
//! Keys that are read under a lock need R = 2. With R = 1, the next holder may read a copy that lacks the writes of the one before.
//! The connections of the examples ask for R = 2 themselves, so they are also right in a cluster with R = 1.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the example says what it does")]

pub(crate) mod client;

use std::thread;
use std::time::Duration;

use redis::{RedisResult, Script};

use client::Client;

const LOCK: &str = "{report}:lock";
const LAST_TOKEN: &str = "{report}:token";

/// An attempt whose reply was lost may have taken the lock. The next attempt of the same owner then gets the same token.
const ACQUIRE: &str = "
    local owner = redis.call('GET', KEYS[1])
    if owner == ARGV[1] then return tonumber(redis.call('GET', KEYS[2])) end
    if owner then return false end
    redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
    return redis.call('INCR', KEYS[2])";

/// Returns the fencing token, or `None` if somebody else holds the lock. Use a new `owner`, such as a UUID, each time you need the lock.
pub(crate) fn try_acquire(client: &mut Client, owner: &str, lease_ms: u64) -> RedisResult<Option<u64>> {
    client.retry(|redis| Script::new(ACQUIRE).key(LOCK).key(LAST_TOKEN).arg(owner).arg(lease_ms).invoke(redis))
}

/// Waits for the lock, and returns the fencing token.
pub(crate) fn acquire(client: &mut Client, owner: &str, lease_ms: u64) -> RedisResult<u64> {
    loop {
        match try_acquire(client, owner, lease_ms)? {
            Some(token) => return Ok(token),
            None => thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// Deletes the lock only if `owner` still holds it, so a late or repeated request does not release the lock of the next owner.
pub(crate) fn release(client: &mut Client, owner: &str) -> RedisResult<()> {
    client.retry(|redis| redis::cmd("DELEX").arg(LOCK).arg("IFEQ").arg(owner).exec(redis))
}

/// The protected system. In SQL this would be `UPDATE reports SET text = $1, token = $2 WHERE token <= $2`.
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) text: String,
    token: u64,
}

impl Report {
    /// Returns whether the write was accepted.
    pub(crate) fn write(&mut self, token: u64, text: &str) -> bool {
        let is_current = token >= self.token;
        if is_current {
            *self = Self { text: text.to_owned(), token };
        }
        is_current
    }
}

fn main() -> RedisResult<()> {
    let mut client = Client::new(&client::sentinels())?;
    let mut report = Report::default();
    let [alice, bob] = ["alice", "bob"].map(|name| format!("{name}-{}", fastrand::u64(..)));

    let old = acquire(&mut client, &alice, 1000)?;
    println!("Alice has the lock with token {old}, and stalls");
    let new = acquire(&mut client, &bob, 1000)?;
    println!("her lock has expired, and Bob has it with token {new}");
    println!("Bob's write is accepted: {}", report.write(new, "by Bob"));
    println!("Alice's late write is accepted: {}", report.write(old, "by Alice"));
    println!("the report is {}", report.text);
    release(&mut client, &bob)
}

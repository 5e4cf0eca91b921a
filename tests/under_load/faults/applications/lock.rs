//! The usual lock: SET NX with a token, and a script that deletes only that token. It never has two holders, and is free
//! once it was released. It does not expire during a test, which would hide both faults.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use parking_lot::Mutex;

use super::client::{Failure, NodeClient, SUCCESSES_MIN};

const KEY: &str = "lock";
const RELEASE: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

#[derive(Default)]
pub(super) struct Lock {
    is_held: AtomicBool,
    holds: AtomicUsize,
    /// Tokens that may be in the lock, or get there, because a request has failed. Any client releases them.
    abandoned: Mutex<Vec<String>>,
}

impl Lock {
    pub(super) async fn compete(&self, mut client: NodeClient) {
        while let Some(token) = client.next_step().await {
            match acquire(&mut client, &token).await {
                Ok(None) => self.hold(&mut client, token).await,
                // If this fails, the next client to find the token tries again.
                Ok(Some(holder)) if self.is_abandoned(&holder) => _ = release(&mut client, &holder).await,
                Ok(Some(_)) | Err(Failure::Refused) => {}
                Err(Failure::Unknown) => self.abandoned.lock().push(token),
            }
        }
    }

    async fn hold(&self, client: &mut NodeClient, token: String) {
        assert!(!self.is_held.swap(true, SeqCst), "{token} has got the lock while another holds it");
        self.holds.fetch_add(1, SeqCst);
        client.next_step().await;
        self.is_held.store(false, SeqCst);
        match release(client, &token).await {
            Ok(was_held) => assert!(was_held, "{token} has lost the lock"),
            Err(_) => self.abandoned.lock().push(token),
        }
    }

    fn is_abandoned(&self, token: &String) -> bool {
        self.abandoned.lock().contains(token)
    }

    pub(super) async fn check(&self, client: &mut NodeClient) -> String {
        if let Some(holder) = acquire(client, "last").await.unwrap() {
            assert!(self.is_abandoned(&holder), "{holder} has the lock although it was released or refused");
            assert_eq!(release(client, &holder).await, Ok(true));
            assert_eq!(acquire(client, "last").await, Ok(None));
        }
        let summary = format!("the lock was held {} times", self.holds.load(SeqCst));
        assert!(self.holds.load(SeqCst) >= SUCCESSES_MIN, "{summary}");
        summary
    }
}

/// Takes the lock, or returns the token of its holder.
async fn acquire(client: &mut NodeClient, token: &str) -> Result<Option<String>, Failure> {
    client.ask(&["SET", KEY, token, "NX", "GET", "EX", "86400"]).await
}

async fn release(client: &mut NodeClient, token: &str) -> Result<bool, Failure> {
    client.ask(&["EVAL", RELEASE, "1", KEY, token]).await
}

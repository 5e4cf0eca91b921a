//! Clients that move money between accounts, so that the total is right only in a state of one moment.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

use super::setup::run;
use crate::harness::{RawClient, Reply, wait_until};

const ACCOUNTS: u32 = 200;
/// Other keys, so that the accounts lie on several pages.
const FILLER_KEYS: u32 = 3000;
const TRANSFER: &str = "redis.call('DECRBY', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])";

pub(crate) struct Bank {
    is_closed: Arc<AtomicBool>,
    transfers: Arc<AtomicU64>,
    clients: Vec<JoinHandle<()>>,
}

impl Bank {
    /// Starts a client at each of these ports. After each transfer it sets two counters, one after the other.
    pub(crate) fn open(ports: &[u16]) -> Self {
        run(ports[0], &(0..FILLER_KEYS).map(|number| format!("SET filler:{number} x")).collect::<Vec<_>>());
        let mut bank = Self { is_closed: Arc::default(), transfers: Arc::default(), clients: Vec::new() };
        for (&port, seed) in ports.iter().zip(0..) {
            let is_closed = Arc::clone(&bank.is_closed);
            let transfers = Arc::clone(&bank.transfers);
            bank.clients.push(thread::spawn(move || {
                let mut client = RawClient::connect(port);
                let mut rng = fastrand::Rng::with_seed(seed);
                for count in (1..u64::MAX).take_while(|_| !is_closed.load(Ordering::Relaxed)) {
                    let [from, to] = [(); 2].map(|()| format!("account:{}", rng.u32(..ACCOUNTS)));
                    let reply = client.ask(&["EVAL", TRANSFER, "2", &from, &to, &rng.u32(1..1000).to_string()]);
                    assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
                    for counter in ["first", "second"] {
                        assert_eq!(client.ask(&["SET", &format!("{counter}:{seed}"), &count.to_string()]), Reply::ok());
                    }
                    transfers.fetch_add(1, Ordering::Relaxed);
                }
            }));
        }
        bank
    }

    /// Waits for some more transfers, and returns how many have been answered.
    pub(crate) fn work(&self) -> u64 {
        let count = self.transfers.load(Ordering::Relaxed) + 30;
        wait_until("money is moved", || {
            assert!(!self.clients.iter().any(JoinHandle::is_finished), "a client has failed");
            self.transfers.load(Ordering::Relaxed) >= count
        });
        count
    }

    /// Checks that the server at `port` has a state of one moment, with at least so many transfers.
    pub(crate) fn audit(&self, port: u16, transfers: u64) {
        let numbers = |name: &str, count: usize| -> Vec<i64> {
            let replies = run(port, &(0..count).map(|index| format!("GET {name}:{index}")).collect::<Vec<_>>());
            replies.iter().map(|reply| if *reply == Reply::Null { 0 } else { reply.text().parse().unwrap() }).collect()
        };
        assert_eq!(numbers("account", ACCOUNTS as usize).iter().sum::<i64>(), 0);
        let [first, second] = ["first", "second"].map(|counter| numbers(counter, self.clients.len()));
        assert!(first.iter().zip(&second).all(|(one, other)| (0..=1).contains(&(one - other))), "{first:?} {second:?}");
        assert!(second.iter().sum::<i64>().unsigned_abs() >= transfers);
    }

    /// Stops the clients, none of which may have got an error.
    pub(crate) fn close(self) {
        self.is_closed.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.join().unwrap();
        }
    }
}

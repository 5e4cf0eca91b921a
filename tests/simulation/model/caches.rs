//! With R = 2, a client that caches a key and reads it again after each invalidation holds no old value once all is quiet.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::commands::read_of;
use super::trial::{Connection, Trial};
use crate::checker::Violation;
use crate::checker::one_redis::{Command, Reply};
use crate::support::rng::SeededRng;

/// How long after the last fault a cache may hold an old value.
const INVALIDATION_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const CACHES_PER_TRIAL: usize = 3;

/// `$k` is the key that is cached.
const WRITES: &[&str] = &[
    "SET $k $v",
    "SET $k $v",
    "SET $k $v; SET $k $v",
    "APPEND $k $v",
    "DEL $k",
    "MSET $k $v $a $v",
    "MULTI SET $a $v, SET $k $v",
    "EVAL SET $k $v",
];

#[derive(Default)]
pub(super) struct Caches(Mutex<Vec<CachedKey>>);

struct CachedKey {
    trial: Arc<Trial>,
    read: Command,
    caches: Vec<Arc<Cache>>,
    /// They fill the caches until this is dropped.
    clients: JoinSet<()>,
}

struct Cache {
    mode: Mode,
    node: usize,
    value: Mutex<Option<Reply>>,
}

#[derive(Clone, Copy, Debug)]
enum Mode {
    Default,
    Broadcast,
    /// The client reads by another connection, at any node.
    BroadcastWithPool,
}

impl Caches {
    /// Some clients begin to cache a key, and then others write it, one of them at `node`.
    pub(super) async fn add(&self, trial: &Arc<Trial>, rng: &mut SeededRng, node: usize) -> Option<()> {
        let key = format!("k:{{{}}}", trial.name);
        let mut cached =
            CachedKey { trial: Arc::clone(trial), read: read_of(&key), caches: Vec::new(), clients: JoinSet::new() };
        for _ in 0..CACHES_PER_TRIAL {
            cached.add_client(&key, rng).await?;
        }
        self.0.lock().unwrap().push(cached);
        let mut generator = trial.model().mix.generator(&trial.name, rng.fork());
        let mut writers = JoinSet::new();
        for mut writer in [trial.connect(node).await?, trial.connect_anywhere(rng).await?] {
            let commands = generator.fill(&rng.pick(WRITES).replace("$k", &key));
            let pause = rng.millis(0..80);
            writers.spawn(async move {
                sleep(pause).await;
                writer.pipeline(&commands).await;
            });
        }
        writers.join_all().await;
        Some(())
    }

    pub(super) async fn check(&self) -> Result<(), Violation> {
        let keys = std::mem::take(&mut *self.0.lock().unwrap());
        let deadline = Instant::now() + INVALIDATION_TIMEOUT;
        for key in keys {
            let latest = key.trial.read_finally(&key.read).await?;
            while let Some(violation) = key.find_old_value(&latest) {
                if Instant::now() > deadline {
                    return Err(violation);
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}

impl CachedKey {
    async fn add_client(&mut self, key: &str, rng: &mut SeededRng) -> Option<()> {
        let mode = rng.pick(&[Mode::Default, Mode::Broadcast, Mode::BroadcastWithPool]);
        let node = self.trial.any_node(rng)?;
        let mut listener = self.trial.connect(node).await?;
        let broadcast = format!("CLIENT TRACKING ON BCAST PREFIX {key}");
        let (tracking, pool) = match mode {
            Mode::Default => ("CLIENT TRACKING ON", None),
            Mode::Broadcast => (broadcast.as_str(), None),
            Mode::BroadcastWithPool => (broadcast.as_str(), Some(self.trial.connect_anywhere(rng).await?)),
        };
        listener.prepare("HELLO 3").await?;
        listener.prepare(tracking).await?;
        let cache = Arc::new(Cache { mode, node, value: Mutex::default() });
        self.clients.spawn(Arc::clone(&cache).fill(listener, pool, self.read.clone()));
        self.caches.push(cache);
        Some(())
    }

    fn find_old_value(&self, latest: &Reply) -> Option<Violation> {
        self.caches.iter().find_map(|cache| {
            let old = cache.value.lock().unwrap().clone().filter(|value| value != latest)?;
            let detail = format!("a client of node {} holds {old}, not {latest}", cache.node);
            Some(self.trial.violation(&format!("a cache keeps an old value ({:?})", cache.mode), &detail))
        })
    }
}

impl Cache {
    async fn fill(self: Arc<Self>, mut listener: Connection, mut pool: Option<Connection>, read: Command) {
        loop {
            let reply = pool.as_mut().unwrap_or(&mut listener).call(&read).await;
            // An invalidation that has come before the reply on the same connection has found the cache empty.
            listener.client.forget_pushes();
            *self.value.lock().unwrap() = reply;
            let push = listener.push().await;
            *self.value.lock().unwrap() = None;
            if push.is_none() {
                return;
            }
        }
    }
}

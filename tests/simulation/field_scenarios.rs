//! Expiring hash fields under random faults: cut links, crashes, power cuts, and clocks that differ.
//!
//! Each field is written once, and its expiry may be put off. So a model can tell until when it has to be read, and from when
//! on it must not be. One hash has only expiring fields and keeps vanishing whole; the other is large and travels in deltas.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use ringkv::config::AppendFsync;
use ringkv::value::Hash;

use crate::support::cluster::{ClientReply, EPOCH_MS, Setup, TestCluster, index, slot};
use crate::support::rng::SeededRng;

const SEEDS: u64 = 10;
const KEYS: [&str; 2] = ["small", "large"];
/// The fields of the large hash that never expire.
const PERMANENT_FIELDS: usize = 600;
const FAULTS_MS: u64 = 12_000;
/// How far a node's clock is off at most.
const SKEW_MS: u64 = 20;

/// What is known of a field's expiry, in milliseconds of the run.
#[derive(Clone, Copy, Debug)]
struct Expiry {
    /// The latest that was acknowledged; 0 if none was.
    earliest: u64,
    /// The latest that was asked for.
    latest: u64,
}

struct Run {
    seed: u64,
    cluster: Arc<TestCluster>,
    /// By key and field.
    fields: RefCell<BTreeMap<(&'static str, String), Expiry>>,
    /// How often a read has shown a field that it had to show, and has lacked one that had expired.
    checks: Cell<(usize, usize)>,
}

impl Run {
    fn is_over(&self) -> bool {
        self.cluster.elapsed_ms() >= FAULTS_MS
    }

    /// Adds fields, and puts the expiries of its earlier ones off.
    async fn write(&self, client: usize, mut rng: SeededRng) {
        let mut own = Vec::new();
        while !self.is_over() {
            let (node, at) = (rng.pick(&self.cluster.running()), self.cluster.elapsed_ms() + rng.within(30..900));
            let time = EPOCH_MS.unsigned_abs() + at;
            let is_new = own.is_empty() || rng.happens(60);
            if is_new {
                own.push((rng.pick(&KEYS), format!("f{client}-{}", own.len())));
            }
            let back = if is_new { 0 } else { rng.index(own.len().min(3)) };
            let name @ (key, field) = &own[own.len() - 1 - back];
            let (command, success) = match is_new {
                true => (format!("HSETEX {key} PXAT {time} FIELDS 1 {field} v"), ":1"),
                false => (format!("HPEXPIREAT {key} {time} GT FIELDS 1 {field}"), "*1\r\n:1"),
            };
            self.change(name, |expiry| expiry.latest = expiry.latest.max(at));
            if self.cluster.call(node, &command).await == ClientReply::value(success) {
                self.change(name, |expiry| expiry.earliest = expiry.earliest.max(at));
            }
            self.cluster.sleep_ms(rng.within(1..700)).await;
        }
    }

    fn change(&self, name: &(&'static str, String), change: impl FnOnce(&mut Expiry)) {
        change(self.fields.borrow_mut().entry(name.clone()).or_insert(Expiry { earliest: 0, latest: 0 }));
    }

    async fn read(&self, mut rng: SeededRng) {
        while !self.is_over() {
            let (node, key) = (rng.pick(&self.cluster.running()), rng.pick(&KEYS));
            let (before, began) = (self.fields.borrow().clone(), self.cluster.elapsed_ms());
            if let ClientReply::Value(Some(reply)) = self.cluster.call(node, &format!("HKEYS {key}")).await {
                let (shown, ended) = (reply.lines().collect::<Vec<_>>(), self.cluster.elapsed_ms());
                for (name @ (_, field), expiry) in before.iter().filter(|((other, _), _)| *other == key) {
                    let (must_show, must_lack) =
                        (expiry.earliest > ended + SKEW_MS, self.fields.borrow()[name].latest + SKEW_MS < began);
                    let is_right = if shown.contains(&&**field) { !must_lack } else { !must_show };
                    assert!(
                        is_right,
                        "seed {}: {name:?} with {expiry:?} at node {node}, {began} to {ended}",
                        self.seed
                    );
                    self.checks
                        .update(|(shows, lacks)| (shows + usize::from(must_show), lacks + usize::from(must_lack)));
                }
            }
            self.cluster.sleep_ms(rng.within(1..150)).await;
        }
    }

    /// One fault at a time, so that a quorum keeps every acknowledged write.
    async fn inject_faults(&self, mut rng: SeededRng) {
        let cluster = &self.cluster;
        while !self.is_over() {
            let nodes = cluster.indices().len();
            let node = rng.index(nodes);
            let other = (node + 1 + rng.index(nodes - 1)) % nodes;
            cluster.network.set_delay(index(other), index(node), rng.millis(0..30));
            match rng.index(4) {
                0 => cluster.network.cut(index(node), index(other)),
                1 => cluster.isolate(node),
                2 => cluster.crash(node),
                _ => cluster.cut_power(node, rng.next()),
            }
            cluster.sleep_ms(rng.within(50..1500)).await;
            cluster
                .indices()
                .filter(|&other| other != node)
                .for_each(|other| cluster.network.heal(index(node), index(other)));
            if !cluster.is_running(node) {
                cluster.start(node);
            }
            cluster.until_in_sync().await;
        }
    }

    /// Waits until only the permanent fields take memory, and all replicas have the same value.
    async fn until_freed(&self) {
        let record = |node, key: &str| {
            let node = self.cluster.node(node);
            node.replica().store.peek(slot(key), key.as_bytes(), node.replica().wall.now())
        };
        let is_freed = |cluster: &TestCluster| {
            let copies: Vec<_> =
                cluster.replicas_of("large").into_iter().filter_map(|node| record(node, "large")).collect();
            for copy in copies.iter().filter(|copy| copy.version() == copies[0].version()) {
                assert_eq!(copy.value(), copies[0].value(), "seed {}: equal versions", self.seed);
            }
            let is_clean = |value| Hash::open(value).unwrap().iter().len() == PERMANENT_FIELDS;
            copies.len() == 3 && copies.iter().all(|copy| is_clean(copy.value()))
        };
        self.cluster.sleep_ms(2000).await;
        self.cluster.wait_until(&format!("seed {}: the expired fields are freed", self.seed), is_freed).await;
        assert_eq!(self.cluster.count(0).await, Ok(1), "seed {}", self.seed);
    }
}

/// Returns how many checks of each kind the reads have passed.
async fn run(seed: u64) -> (usize, usize) {
    let mut rng = SeededRng::new(seed);
    let nodes = rng.pick(&[3, 5]);
    let skews: Vec<i64> =
        (0..nodes).map(|_| rng.within(0..2 * SKEW_MS).cast_signed() - SKEW_MS.cast_signed()).collect();
    let disks = Some(rng.pick(&[AppendFsync::Always, AppendFsync::EverySec]));
    let cluster = Setup { disks, ..Setup::new(nodes, (3, 2, 2)) }.seed(seed).skews_ms(&skews).start().await;
    let permanent: String = (0..PERMANENT_FIELDS).flat_map(|number| [format!(" p{number}"), " v".to_owned()]).collect();
    assert_eq!(cluster.call(0, &format!("HSET large{permanent}")).await, ClientReply::value(":600"));
    let run = Run { seed, cluster, fields: RefCell::default(), checks: Cell::default() };
    tokio::join!(
        run.write(0, rng.fork()),
        run.write(1, rng.fork()),
        run.read(rng.fork()),
        run.read(rng.fork()),
        run.inject_faults(rng.fork())
    );
    run.until_freed().await;
    run.checks.get()
}

#[test]
fn fields_are_read_until_they_expire_and_never_after_and_their_memory_is_freed() {
    for seed in 0..SEEDS {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let (shows, lacks) = runtime.block_on(run(seed));
        assert!(shows > 0 && lacks > 0, "seed {seed} has checked too little");
    }
}

#[tokio::test(start_paused = true)]
async fn many_expired_fields_are_freed_by_another_replica_while_the_first_is_down() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    let fields: String = (0..1700).flat_map(|number| [format!(" f{number}"), " v".to_owned()]).collect();
    cluster.call_all(1, &[&format!("HSET {key} stays v"), &format!("HSETEX {key} EX 5 FIELDS 1700{fields}")]).await;
    cluster.crash(0);
    cluster.sleep_ms(5_700).await;
    for node in [1, 2] {
        let node = cluster.node(node);
        let record = node.replica().store.peek(slot(&key), key.as_bytes(), node.replica().wall.now()).unwrap();
        assert_eq!(Hash::open(record.value()).unwrap().iter().len(), 1);
    }
}

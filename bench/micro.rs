//! Micro-benchmarks of the steps that every request consists of. Each runs on many keys in turn, so that the data does
//! not stay in the first-level cache; `scripts/budget.sh` counts what an operation costs as a whole.
//!
//! `cargo bench` runs all; `cargo bench -- decode` those whose name contains `decode`.

use std::time::Duration;

use bytes::BytesMut;
use divan::counter::ItemsCount;
use divan::{Bencher, black_box};
use ringkv::clock::HybridClock;
use ringkv::codec::{DecodeLimits, Protocol, RequestDecoder, reply};
use ringkv::record::Record;
use ringkv::ring::{HashRing, NodeId, NodeNumber, Slot};
use ringkv::script::{self, CommandHost, Script, Stop, TimeLimit};
use ringkv::store::{LocalKvStore, Lookup, StoreOptions, StoredRecord};
use ringkv::time::UnixMs;
use ringkv::version::{Hlc, Incarnation, Version};
use tokio_util::codec::Decoder;

/// As in the server.
#[path = "../src/main/allocator.rs"]
mod allocator;

/// How many keys the benchmarks use in turn.
const KEYS: usize = 100_000;
/// Requests of one pipeline.
const PIPELINE: usize = 16;
const VALUE: [u8; 64] = [b'v'; 64];
const NOW: UnixMs = UnixMs(1_700_000_000_000);

fn main() {
    divan::main();
}

/// 16 bytes each, in an order that neither the store nor the cache has.
struct Keys {
    keys: Vec<(Slot, Vec<u8>)>,
    next: usize,
}

impl Keys {
    fn new() -> Self {
        // 7919 shares no factor with their number, so that each comes once.
        let key = |number: usize| format!("key:{:012}", number * 7919 % KEYS).into_bytes();
        let keys = (0..KEYS).map(key).map(|key| (Slot::of_key(&key), key)).collect();
        Self { keys, next: 0 }
    }

    fn next(&mut self) -> (Slot, &[u8]) {
        self.next = (self.next + 1) % KEYS;
        let (slot, key) = &self.keys[self.next];
        (*slot, key)
    }
}

// ---- the wire ----

fn request(command: &str) -> Vec<u8> {
    match command {
        "GET" => b"*2\r\n$3\r\nGET\r\n$16\r\nkey:000000000042\r\n".to_vec(),
        _ => [b"*3\r\n$3\r\nSET\r\n$16\r\nkey:000000000042\r\n$64\r\n", VALUE.as_slice(), b"\r\n"].concat(),
    }
}

/// A pipeline of 16 requests, from bytes in a buffer to requests.
#[divan::bench(args = ["GET", "SET"])]
fn decode(bencher: Bencher<'_, '_>, command: &str) {
    let pipeline = request(command).repeat(PIPELINE);
    let mut decoder = RequestDecoder::new(DecodeLimits::default());
    bencher.counter(ItemsCount::new(PIPELINE)).with_inputs(|| BytesMut::from(pipeline.as_slice())).bench_local_refs(
        |buffer| {
            while let Ok(Some(request)) = decoder.decode(buffer) {
                drop(black_box(request));
            }
        },
    );
}

/// The replies to a pipeline of 16 GETs.
#[divan::bench]
fn encode_value(bencher: Bencher<'_, '_>) {
    let mut out = Vec::with_capacity(PIPELINE * 128);
    bencher.counter(ItemsCount::new(PIPELINE)).bench_local(|| {
        out.clear();
        (0..PIPELINE).for_each(|_| reply::bulk(&mut out, black_box(&VALUE)));
        black_box(out.len())
    });
}

/// The replies to a pipeline of 16 SETs.
#[divan::bench]
fn encode_ok(bencher: Bencher<'_, '_>) {
    let mut out = Vec::with_capacity(PIPELINE * 128);
    bencher.counter(ItemsCount::new(PIPELINE)).bench_local(|| {
        out.clear();
        (0..PIPELINE).for_each(|_| reply::simple(&mut out, black_box("OK")));
        black_box(out.len())
    });
}

// ---- the ring ----

/// From a key to its slot.
#[divan::bench]
fn slot_of_key(bencher: Bencher<'_, '_>) {
    let mut keys = Keys::new();
    bencher.bench_local(|| Slot::of_key(black_box(keys.next().1)));
}

/// From a key to its replicas.
#[divan::bench(args = [3, 100], sample_size = 1000)]
fn ring_lookup(bencher: Bencher<'_, '_>, nodes: u16) {
    let mut ids: Vec<NodeId> = (0..nodes).map(|node| NodeId::from(format!("node-{node:03}").as_str())).collect();
    ids.sort();
    let ring = HashRing::new(&ids, 256, 3);
    let mut keys = Keys::new();
    bencher.bench_local(|| ring.preference_list(Slot::of_key(keys.next().1)).primary());
}

// ---- the store ----

fn options(replicated: bool) -> StoreOptions {
    StoreOptions { nodes: 3, replicated, commit_timeout_ms: 2000, uncommitted_bytes_max: 1 << 26 }
}

fn filled(replicated: bool, keys: &mut Keys, clock: &HybridClock) -> LocalKvStore {
    let store = LocalKvStore::new(options(replicated));
    for _ in 0..KEYS {
        write(&store, keys, clock);
    }
    store
}

/// Writes a key as its coordinator does.
fn write(store: &LocalKvStore, keys: &mut Keys, clock: &HybridClock) -> Version {
    let (slot, key) = keys.next();
    store.stamp_and_write(slot, Record::new(key, Some(black_box(&VALUE)), None), NOW, |shown| stamp(clock, shown)).0
}

fn stamp(clock: &HybridClock, shown: Version) -> Version {
    Version::new(clock.tick_above(shown.hlc(), NOW), NodeNumber(0), Incarnation::new(1))
}

/// A GET of a key that is there.
#[divan::bench(sample_size = 1000)]
fn local_get(bencher: Bencher<'_, '_>) {
    let (mut keys, clock) = (Keys::new(), HybridClock::default());
    let coordinator = filled(false, &mut keys, &clock);
    let bytes = |found: Lookup<'_>| found.live().and_then(StoredRecord::string).map(<[u8]>::len);
    bencher.bench_local(|| {
        let (slot, key) = keys.next();
        coordinator.read(slot, key, NOW, bytes)
    });
}

/// A SET of a key that is there, on the only copy.
#[divan::bench(sample_size = 1000)]
fn local_set(bencher: Bencher<'_, '_>) {
    let (mut keys, clock) = (Keys::new(), HybridClock::default());
    let coordinator = filled(false, &mut keys, &clock);
    bencher.bench_local(|| write(&coordinator, &mut keys, &clock));
}

/// A SET on one of three copies: until the watermark passes it, the write can be reverted.
#[divan::bench(sample_size = 1000)]
fn replicated_set(bencher: Bencher<'_, '_>) {
    let (mut keys, clock) = (Keys::new(), HybridClock::default());
    let coordinator = filled(true, &mut keys, &clock);
    let pass = || coordinator.advance_watermark(NodeNumber(0), Incarnation::new(1), clock.last().next(), NOW);
    pass();
    bencher.bench_local(|| {
        write(&coordinator, &mut keys, &clock);
        pass();
    });
}

// ---- versions ----

/// A version above the one that a key shows.
#[divan::bench]
fn version_stamp(bencher: Bencher<'_, '_>) {
    let (clock, shown) = (HybridClock::default(), Version::new(Hlc(1), NodeNumber(1), Incarnation::new(1)));
    bencher.bench_local(|| stamp(&clock, black_box(shown)));
}

/// To the text that a message to another node carries, and back.
#[divan::bench]
fn version_text(bencher: Bencher<'_, '_>) {
    let version = Version::new(Hlc::first_of(NOW), NodeNumber(1), Incarnation::new(1));
    bencher.bench_local(|| Version::parse(&black_box(version).to_text()));
}

// ---- scripts ----

/// Holds one lock, whose token is `token`.
struct LockHost;

impl CommandHost for LockHost {
    fn call(&mut self, args: &[&[u8]], _: Protocol, out: &mut Vec<u8>) -> Result<(), Stop> {
        match args[0] {
            b"get" => reply::bulk(out, b"token"),
            _ => reply::integer(out, 1),
        }
        Ok(())
    }

    fn may_call(&mut self, _: &[&[u8]]) -> Option<bool> {
        Some(true)
    }
}

/// What every lock library sends to release its lock, without the work of its two commands.
#[divan::bench]
fn release_lock_script(bencher: Bencher<'_, '_>) {
    let source = br#"if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end"#;
    let script = Script { source, keys: &[b"lock:resource"], args: &[b"token"], random_seed: 0 };
    let mut out = Vec::new();
    bencher.bench_local(|| {
        out.clear();
        script::run(black_box(&script), Protocol::Resp2, TimeLimit(Duration::from_secs(1)), &mut LockHost, &mut out)
    });
}

//! The programs in `examples/` on three real nodes, of which the one that they are connected to is killed or hangs.

#![allow(clippy::duplicate_mod, reason = "each example is a program of its own, and includes the shared client")]

#[allow(dead_code, reason = "the tests take the place of `main`")]
#[path = "../../examples/cache.rs"]
mod cache;
#[allow(dead_code, reason = "the tests take the place of `main`")]
#[path = "../../examples/job_queue.rs"]
mod job_queue;
#[allow(dead_code, reason = "the tests take the place of `main`")]
#[path = "../../examples/lock.rs"]
mod lock;
#[allow(dead_code, reason = "the tests take the place of `main`")]
#[path = "../../examples/search.rs"]
mod search;

use std::collections::BTreeSet;

use redis::{Connection, InfoDict, RedisResult};

use crate::clients::sentinel::wait_for_sentinels;
use crate::harness::{Cluster, Layout, Signal, TIMEOUT, poll};

const LONG_LEASE_MS: u64 = 3_600_000;

/// A cluster with the default quorums, and the addresses of its Sentinels.
fn start() -> (Cluster, Vec<String>) {
    let cluster = Cluster::start(&Layout { sentinels: 3, ..Layout::of(3) });
    (0..3).for_each(|node| wait_for_sentinels(&cluster, node, 3));
    let sentinels = cluster.sentinel_ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    (cluster, sentinels)
}

/// The index of the node at the other end of a connection.
fn node_of(cluster: &Cluster, redis: &mut Connection) -> RedisResult<usize> {
    let port = redis::cmd("INFO").arg("server").query::<InfoDict>(redis)?.get("tcp_port");
    Ok(cluster.ports.iter().position(|&own| Some(own) == port).expect("the port of a node"))
}

#[test]
fn the_job_queue_runs_each_job_although_a_node_and_a_worker_die() {
    let (mut cluster, sentinels) = start();
    let mut client = job_queue::client::Client::new(&sentinels).unwrap();
    let jobs: BTreeSet<String> = (0..20).map(|number| format!("job {number}")).collect();
    for _repetition in 0..2 {
        job_queue::create(&mut client).unwrap();
        for job in &jobs {
            job_queue::add(&mut client, job, job).unwrap();
        }
    }
    poll("a worker takes a job", TIMEOUT, || client.retry(|redis| job_queue::take(redis, "dies")).unwrap());
    let node = client.retry(|redis| node_of(&cluster, redis)).unwrap();

    let mut done = Vec::new();
    job_queue::work(&mut client, "lives", |job| {
        done.push(job.to_owned());
        if done.len() == 5 {
            cluster.kill(node);
        }
    })
    .unwrap();

    done.sort();
    assert_eq!(done, Vec::from_iter(jobs));
}

#[test]
fn the_lock_keeps_its_owner_when_a_node_dies() {
    let (mut cluster, sentinels) = start();
    let mut client = lock::client::Client::new(&sentinels).unwrap();
    let first = lock::acquire(&mut client, "alice", LONG_LEASE_MS).unwrap();

    cluster.kill(client.retry(|redis| node_of(&cluster, redis)).unwrap());

    lock::release(&mut client, "bob").unwrap();
    assert_eq!(lock::try_acquire(&mut client, "bob", LONG_LEASE_MS), Ok(None));
    assert_eq!(lock::try_acquire(&mut client, "alice", LONG_LEASE_MS), Ok(Some(first)), "a repeated attempt");
    lock::release(&mut client, "alice").unwrap();
    assert_eq!(lock::try_acquire(&mut client, "bob", LONG_LEASE_MS), Ok(Some(first + 1)));
}

#[test]
fn the_shared_client_passes_over_a_node_that_hangs() {
    let (cluster, mut sentinels) = start();
    let mut client = cache::client::Client::new(&sentinels).unwrap();
    let master = client.retry(|redis| node_of(&cluster, redis)).unwrap();
    sentinels.swap(0, master);

    cluster.node(master).signal(Signal::Stop);

    let mut client = cache::client::Client::new(&sentinels).unwrap();
    assert_ne!(client.retry(|redis| node_of(&cluster, redis)).unwrap(), master);
}

#[test]
fn the_fencing_token_keeps_out_an_owner_whose_lock_has_expired() {
    let (_cluster, sentinels) = start();
    let mut client = lock::client::Client::new(&sentinels).unwrap();
    let mut report = lock::Report::default();

    let old = lock::acquire(&mut client, "alice", 50).unwrap();
    let new = lock::acquire(&mut client, "bob", LONG_LEASE_MS).unwrap();

    assert!(report.write(new, "by Bob") && !report.write(old, "by Alice"));
    assert_eq!(report.text, "by Bob");
}

#[test]
fn the_cache_keeps_its_entries_when_a_node_dies_and_falls_back_when_all_do() {
    let (mut cluster, sentinels) = start();
    let mut client = cache::client::Client::new(&sentinels).unwrap();
    let lookup = |client: &mut _, in_database: &str| cache::get_or_load(client, "name", || in_database.to_owned());
    assert_eq!(lookup(&mut client, "first"), "first");

    let killed = client.retry(|redis| node_of(&cluster, redis)).unwrap();
    cluster.kill(killed);
    assert_ne!(client.retry(|redis| node_of(&cluster, redis)).unwrap(), killed);

    assert_eq!(lookup(&mut client, "second"), "first");
    cache::invalidate(&mut client, "name").unwrap();
    assert_eq!(lookup(&mut client, "second"), "second");

    (0..3).filter(|&node| node != killed).for_each(|node| cluster.kill(node));
    assert_eq!(lookup(&mut client, "third"), "third");
}

#[test]
fn each_search_finds_the_last_product_although_a_node_dies() {
    let (mut cluster, sentinels) = start();
    let mut client = search::client::Client::new(&sentinels).unwrap();
    for id in 0..20 {
        search::create(&mut client).unwrap();
        let color = [f32::from(id), 0.0, 0.0];
        search::add(&mut client, id, "Running shoes", id, color).unwrap();
        if id == 10 {
            cluster.kill(client.retry(|redis| node_of(&cluster, redis)).unwrap());
        }
        let nearest: Vec<String> = (0..=id).rev().take(3).map(|id| format!("product:{id}")).collect();
        assert_eq!(search::find(&mut client, "shoe", 100, color), Ok(nearest));
    }
    assert_eq!(search::find(&mut client, "shoe", 0, [9.0; 3]), Ok(vec!["product:0".to_owned()]));
}

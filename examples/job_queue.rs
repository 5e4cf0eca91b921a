//! A job queue that loses no job when a node dies.
//!
//! Run `scripts/start_cluster.sh`, then `cargo run --example job_queue`, and kill node-1 while the jobs run.
//!
//! The queue is a stream with a consumer group. A job stays in the stream until a worker has finished it. If the worker dies, or the
//! reply that carried the job is lost, a worker takes the job over later. So each job runs at least once, and must be safe to repeat.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the example says what it does")]

pub(crate) mod client;

use std::time::Duration;
use std::{process, thread};

use redis::streams::{StreamAutoClaimOptions, StreamId, StreamReadOptions};
use redis::{Connection, RedisResult, Script, TypedCommands};

use client::Client;

/// The hash tag `{mail}` puts all keys of the queue on the same nodes, which is faster in a large cluster.
const STREAM: &str = "{mail}:jobs";
const GROUP: &str = "workers";
/// A job that is unfinished after this time is taken over. It must be longer than a job takes.
const STALLED_AFTER_MS: usize = 2000;
const WAIT_MS: usize = 500;

/// A repeated XADD would add the job twice, so the script remembers the job's id for an hour.
const ADD_ONCE: &str = "
    if redis.call('SET', KEYS[2], 1, 'NX', 'EX', 3600) then
        redis.call('XADD', KEYS[1], '*', 'payload', ARGV[1])
    end";

pub(crate) fn create(client: &mut Client) -> RedisResult<()> {
    match client.retry(|redis| redis.xgroup_create_mkstream(STREAM, GROUP, 0)) {
        Err(error) if error.code() == Some("BUSYGROUP") => Ok(()),
        result => result,
    }
}

/// Adds a job, unless one with this id was added before.
pub(crate) fn add(client: &mut Client, id: &str, payload: &str) -> RedisResult<()> {
    let marker = format!("{{mail}}:added:{id}");
    client.retry(|redis| Script::new(ADD_ONCE).key(STREAM).key(&marker).arg(payload).invoke(redis))
}

/// Passes each job's payload to `run`, and returns when the queue is empty.
pub(crate) fn work(client: &mut Client, worker: &str, mut run: impl FnMut(&str)) -> RedisResult<()> {
    while client.retry(|redis| redis.xlen(STREAM))? > 0 {
        let Some(job) = client.retry(|redis| take(redis, worker))? else { continue };
        run(&job.get::<String>("payload").expect("each job has a payload"));
        let ids = [&job.id];
        client.retry(|redis| redis::pipe().atomic().xack(STREAM, GROUP, &ids).xdel(STREAM, &ids).exec(redis))?;
    }
    Ok(())
}

/// Takes a stalled job, or else waits a moment for a new one.
pub(crate) fn take(redis: &mut Connection, worker: &str) -> RedisResult<Option<StreamId>> {
    let one = StreamAutoClaimOptions::default().count(1);
    if let Some(job) = redis.xautoclaim_options(STREAM, GROUP, worker, STALLED_AFTER_MS, 0, one)?.claimed.pop() {
        return Ok(Some(job));
    }
    let options = StreamReadOptions::default().group(GROUP, worker).count(1).block(WAIT_MS);
    let reply = redis.xread_options(&[STREAM], &[">"], &options)?;
    Ok(reply.and_then(|mut reply| reply.keys.pop()?.ids.pop()))
}

fn main() -> RedisResult<()> {
    let mut client = Client::new(&client::sentinels())?;
    let name = format!("process-{}", process::id());
    create(&mut client)?;
    for number in 1..=100 {
        add(&mut client, &format!("{name}-{number}"), &format!("mail {number} of 100"))?;
    }
    work(&mut client, &name, |payload| {
        println!("sending {payload}");
        thread::sleep(Duration::from_millis(200));
    })?;
    println!("all jobs are done");
    Ok(())
}

//! A client copies a large value to many keys in one pipeline. What the keys would take after a start stays within the
//! margin.
//!
//! The copies share their memory until a node starts and reads each from its disk. So they are measured here by their
//! lengths, and not by the node's own figures. Only values of 1 MiB are shared, which is all the memory that the other
//! workloads have. That is why this one runs after them, with a higher limit.

use std::sync::Arc;

use ringkv::codec::LARGE_BULK_BYTES;
use ringkv::ring::Slot;

use super::excuses::Excuse;
use super::features::Feature;
use super::site::{Form, Site};
use super::workloads::Clients;
use super::{faults, memory};
use crate::checker::Violation;
use crate::support::cluster::{ClientReply, ClusterNode};
use crate::support::rng::SeededRng;

const TEMPLATE: &str = "{template}";
/// The limit has room for the keys of the other workloads, the template and a few copies.
const MAXMEMORY: usize = 8 * LARGE_BULK_BYTES;
/// So many copies exceed that limit and its margin by far.
const COPIES: usize = 24;
const FAULTS: usize = 1;
const COPY_SCRIPT: &str = "return redis.call('COPY', KEYS[1], KEYS[2])";

/// Raises the limit, has the copies made beside bystanders and a fault, checks their values, and deletes them.
pub(super) async fn run(site: &Arc<Site>) -> Result<(), Violation> {
    let mut rng = site.plan.rng(Feature::Copies);
    site.set(&[("maxmemory", MAXMEMORY.to_string())]).await?;
    // Without the hash tag of the template, a copy may have other replicas.
    let prefix = rng.pick(&[TEMPLATE, TEMPLATE, "copy"]);
    let copies: Vec<_> = (0..COPIES).map(|number| format!("{prefix}:{number}")).collect();
    let keys = [&copies[..], &[TEMPLATE.to_owned()]].concat();
    tokio::select! {
        biased;
        () = watch(site, &keys) => unreachable!("it runs until it is dropped"),
        outcome = site.excuses.during(Excuse::FullMemory, Box::pin(serve(site, &copies, &mut rng))) => outcome?,
    }
    let deletions: Vec<_> = keys.into_iter().map(|key| (key, None)).collect();
    site.write(site.any_member(&mut rng), Form::Pipeline, &deletions).await;
    Ok(())
}

async fn serve(site: &Arc<Site>, copies: &[String], rng: &mut SeededRng) -> Result<(), Violation> {
    site.write(site.any_member(rng), Form::Pipeline, &[(TEMPLATE.to_owned(), Some(LARGE_BULK_BYTES))]).await;
    let bystanders = Clients::bystanders(site);
    let work = async {
        site.step_begins.notify_waiters();
        site.cluster.sleep_ms(rng.within(0..800)).await;
        copy_to_all(site, site.any_member(rng), site.plan.form(rng), copies).await;
    };
    tokio::join!(biased; faults::run(site, FAULTS), work);
    bystanders.stop().await;
    site.cluster.until_in_sync().await;
    for key in copies {
        site.check_last_writes(std::slice::from_ref(key)).await?;
    }
    Ok(())
}

/// Sends one pipeline, in which each COPY has this form.
async fn copy_to_all(site: &Site, node: usize, form: Form, copies: &[String]) {
    site.log(format!("a large value is copied to {} and others at {node}, in the form {form:?}", copies[0]));
    let Some(stamp) = site.writes().last_stamp(TEMPLATE) else {
        return site
            .fail("a client gets OOM although there is room:\nthe template of the copies is refused".to_owned());
    };
    let sent = site.tick();
    let mut requests = Vec::new();
    for key in copies {
        site.writes().note_sent(key, Some(stamp), sent);
        let command = format!("COPY {TEMPLATE} {key}");
        match form {
            Form::Pipeline | Form::OneCommand => requests.push(command),
            Form::Transaction => requests.extend(["MULTI".to_owned(), command, "EXEC".to_owned()]),
            Form::Script | Form::OpenScript => requests.push(format!("EVAL \"{COPY_SCRIPT}\" 2 {TEMPLATE} {key}")),
        }
    }
    let replies = site.request(node, &requests).await;
    let replies: Vec<_> = replies.chunks(requests.len() / COPIES).filter_map(<[_]>::last).collect();
    let now = site.tick();
    for (key, reply) in copies.iter().zip(&replies) {
        match reply {
            // The template has been evicted.
            ClientReply::Value(Some(text)) if text.ends_with(":0") && site.plan.may_evict(TEMPLATE) => {
                site.writes().note_refused(key, sent);
            }
            reply => site.writes().note_reply(key, sent, reply, now),
        }
    }
    let is_oom = |reply: &ClientReply| matches!(reply, ClientReply::NotWritten(error) if error.starts_with("-OOM"));
    let refused = replies.iter().filter(|reply| is_oom(reply)).count();
    site.log(format!("{refused} of {COPIES} copies get OOM"));
    if refused == COPIES {
        site.fail(format!("a client gets OOM although there is room:\nall copies at node {node} are refused"));
    }
}

/// Runs until it is dropped.
async fn watch(site: &Site, keys: &[String]) {
    loop {
        for node in site.cluster.running().into_iter().filter(|&node| !waits_for_disk(site, node)) {
            let process = site.cluster.node(node);
            let bytes = bytes_after_start(&process, keys);
            if memory::exceeds_margin(&process, bytes) {
                site.fail(format!(
                    "a node would exceed its margin after a start:\nthe copies at {node} have {bytes} bytes"
                ));
            }
            memory::check_margin(site, node, &process);
        }
        site.cluster.sleep_ms(memory::LOOK_MS).await;
    }
}

/// Whether the values of a node cannot move to its disk because that hangs. The manual lets writers get 64 MiB ahead
/// of a slow disk. That is within the margin of a real node, but far beyond that of a simulated one.
fn waits_for_disk(site: &Site, node: usize) -> bool {
    site.plan.has(Feature::ColdValues) && site.excuses.holds_now(Excuse::DiskHangs(node))
}

/// What these large values would take at a node if none shared its memory. A cold value stays on the disk.
fn bytes_after_start(process: &ClusterNode, keys: &[String]) -> usize {
    let replica = process.replica();
    let now = replica.wall.now();
    let is_in_memory =
        |key: &[u8]| replica.store.peek(Slot::of_key(key), key, now).is_some() && !replica.store.is_unloaded(key, now);
    LARGE_BULK_BYTES * keys.iter().filter(|key| is_in_memory(key.as_bytes())).count()
}

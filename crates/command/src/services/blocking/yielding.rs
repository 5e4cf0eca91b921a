//! A script *yields* to blocked clients: if its run would overtake them, it has no effect, and runs again once they are
//! served.
//!
//! The scripts of a job queue all name the key on which its workers are blocked, but mostly only push to it. Holding
//! them back like commands (`overtaking.rs`) would cost each of them a round trip. So the proposer watches what a run
//! really does, and replies with the keys in place of the script's reply.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringkv_base::codec::{reply, strings_of};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_cluster::coordinator::{Update, YIELDED};
use ringkv_peer::{Release, UpdateResult};

use crate::server::Server;

use super::questions::await_queues;

/// Whether the scripts that clients send now have to yield.
pub(crate) fn do_scripts_yield(server: &Server) -> bool {
    server.clients.blocked.are_any_in_cluster()
        && server.replica.all_have(Release::V0_7)
        && !is_on(Mutation::ScriptOvertakesWaiters)
}

/// Appends the reply of an update that yields to the blocked clients of these keys.
pub(crate) fn write_yield(keys: &BTreeSet<Bytes>, out: &mut Vec<u8>) {
    out.extend_from_slice(YIELDED);
    reply::array(out, keys.len());
    for key in keys {
        reply::bulk(out, key);
    }
}

/// Carries out updates of which some may yield. `send` keeps their order, and its results end with the first that has.
pub(crate) async fn run_yielding<F: Future<Output = Vec<UpdateResult>>>(
    server: &Server,
    mut updates: Vec<Update>,
    send: impl Fn(Vec<Update>) -> F,
) -> Vec<UpdateResult> {
    let mut results = Vec::with_capacity(updates.len());
    loop {
        let mut sent = send(updates.clone()).await;
        let yielded = sent.pop_if(|last| last.bytes().starts_with(YIELDED));
        let ended = sent.len();
        results.append(&mut sent);
        let Some(yielded) = yielded else { return results };
        let keys = strings_of(&yielded.bytes().slice(YIELDED.len()..)).into_iter().collect();
        await_queues(server, keys, server.coordinator.quorum().replicas > 1).await;
        updates.drain(..ended);
        // It yields only once, so clients that block in the meantime cannot starve it.
        updates[0].stop_yielding();
    }
}

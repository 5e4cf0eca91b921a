//! What a session does while the memory of its node is short.

use ringkv_command::{Client, Pressure, RequestBatch, Server, SessionState};

/// A longer request, or queue of a transaction, takes turns with others while memory is short, and is refused if it does not fit.
const LONG_INPUT_BYTES: usize = 128 << 10;
/// Without room, a command of up to this fraction of its transaction is still read to its end, so that it can be refused.
const QUEUE_DIVISOR: usize = 4;

/// Waits until more may be read of a client whose next request has so many bytes by now. False if that cannot fit.
/// Without `incomplete_bytes`, its input has been read already.
pub(super) async fn wait_for_input_room(
    server: &Server,
    client: &Client,
    state: &mut SessionState,
    incomplete_bytes: Option<usize>,
) -> bool {
    let turns = &server.clients.memory.input_turns;
    let Some(bytes) =
        incomplete_bytes.filter(|bytes| state.peer.is_none() && bytes + state.queued_bytes() > LONG_INPUT_BYTES)
    else {
        turns.end(client.id);
        return true;
    };
    // A transaction fails at its next command, and keeps its connection, unless that command is long beside its queue.
    let may_end_command = bytes <= LONG_INPUT_BYTES.max(state.queued_bytes() / QUEUE_DIVISOR);
    if may_end_command && state.is_queue_out_of_room() {
        return true;
    }
    let fits = turns.wait(client.id, &server.replica.working_memory).await;
    state.set_queue_fits(fits);
    fits || may_end_command
}

/// Names a client whose requests were refused, and slows down one that writes faster than keys are evicted.
pub(super) async fn respond(server: &Server, client: &Client, batch: &mut RequestBatch) {
    let Pressure { refusals, outruns_eviction, .. } = std::mem::take(&mut batch.timer.pressure);
    if refusals > 0 {
        server.replica.activity.note_refused(&client.application(), refusals.into());
    }
    if outruns_eviction {
        server.node.memory.wait_for_eviction().await;
    }
}

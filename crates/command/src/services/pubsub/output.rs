//! The only way by which a client's messages get among its replies. They stand between two replies, never within one.

use bytes::Bytes;
use ringkv_base::pubsub::MessageFeed;

use crate::admin::client::registry::Client;
use crate::admin::client::state::{ReplyMode, SessionState};
use crate::request::batch::RequestBatch;

/// Whether what is written to the batch reaches the client.
pub(super) fn gets_replies(state: &SessionState) -> bool {
    matches!(state.reply_mode, ReplyMode::On | ReplyMode::SkipNext)
}

/// Writes the messages that have arrived, so that they come before the next reply. They go on waiting if the batch is not sent
/// as it is: its replies are switched off, or become a part of the reply to EXEC.
pub(crate) fn write_messages(client: &Client, state: &SessionState, batch: &mut RequestBatch) {
    write_taken(client, state, batch, MessageFeed::take_all);
}

/// The same behind the replies of a batch, which first wait for delayed invalidations.
pub async fn append_messages(client: &Client, state: &SessionState, batch: &mut RequestBatch) {
    if let Some(feed) = client.inbox.feed() {
        feed.wait_for_holds().await;
    }
    write_taken(client, state, batch, MessageFeed::take_ready);
}

fn write_taken(client: &Client, state: &SessionState, batch: &mut RequestBatch, take: fn(&MessageFeed) -> Vec<Bytes>) {
    if gets_replies(state)
        && !batch.conditions.is_within_exec
        && let Some(feed) = client.inbox.feed()
    {
        for message in take(&feed) {
            batch.out.extend_from_slice(&message);
        }
    }
}

//! Serves the commands at the end of a batch that share their requests to other nodes (`batch/joined.rs`).

use std::pin::{Pin, pin};

use bytes::Bytes;
use ringkv_base::codec::is_error;
use ringkv_base::util::phases::{self, Phase};
use ringkv_base::util::task::BoxedFuture;

use super::batch::RequestBatch;
use super::batch::expected_replies;
use super::batch::joined::JoinedCommand;
use super::batch::quorum_errors::EncodedReply;
use crate::admin::client::registry::Client;
use crate::admin::client::state::SessionState;
use crate::data::key::objects::idle_times;
use crate::server::Server;
use crate::services::pubsub::query::{Scope, count_subscribers};
use crate::services::scripting::subscribers;
use crate::services::search::searching::search_all;
use crate::services::transaction::watch::watch_all;

/// Makes their replies, once the other commands of the batch have ended.
pub fn serve_joined<'a>(
    server: &'a Server,
    client: &'a Client,
    state: &'a mut SessionState,
    batch: &'a mut RequestBatch,
) -> BoxedFuture<'a> {
    Box::pin(async move {
        serve_searches((server, client, state), batch, pin!(std::future::pending())).await;
        let Some(joined) = batch.joined.take() else { return };
        let (mut watches, mut counts, mut confirmations) = (Vec::new(), Vec::new(), Vec::new());
        let mut idle_keys = Vec::new();
        // They have one name, so only one of these lists is filled.
        for command in joined.commands {
            match command {
                JoinedCommand::Watch(keys) => watches.push(keys),
                JoinedCommand::CountSubscribers(kind, names) => counts.push((kind, names)),
                JoinedCommand::IdleTime(key) => idle_keys.push(key),
                JoinedCommand::Confirm(at) => confirmations.push(at),
                JoinedCommand::Search(_) => unreachable!("they have been served"),
            }
        }
        batch.add_whole_replies(watch_all(&server.coordinator, state, watches).await);
        batch.add_whole_replies(count_subscribers(server, Scope::of(server, state), &counts).await);
        batch.add_whole_replies(idle_times(server, state, &idle_keys).await);
        if !confirmations.is_empty() {
            if let Some(reported) = subscribers::reported(&server.coordinator) {
                reported.await;
            }
            if let Some(until) = confirmations.iter().flatten().max() {
                tokio::time::sleep_until(*until).await;
                phases::spent(Phase::Peer);
            }
            // The confirmations stand among the replies already.
            batch.add_whole_replies(confirmations.iter().map(|_| EncodedReply::from(Bytes::new())));
        }
    })
}

/// The same if they are searches. These end when the client has `left`.
pub fn serve_searches<'a>(
    caller: (&'a Server, &'a Client, &'a SessionState),
    batch: &'a mut RequestBatch,
    left: Pin<&'a mut (dyn Future<Output = ()> + Send)>,
) -> BoxedFuture<'a> {
    Box::pin(async move {
        let Some(joined) = batch.joined.take_if(|joined| matches!(joined.commands[..], [JoinedCommand::Search(_), ..]))
        else {
            return;
        };
        let search_in = |command| if let JoinedCommand::Search(request) = command { Some(*request) } else { None };
        let searches = joined.commands.into_iter().filter_map(search_in).collect();
        let replies = Box::pin(search_all(caller, searches, Box::pin(left))).await;
        // An error may stand for a reply that has found no room.
        let size =
            |reply: &EncodedReply| if is_error(&reply.bytes) { expected_replies::BYTES_MAX } else { reply.bytes.len() };
        batch.room.expected_searches.get_or_insert_default().finish(replies.iter().map(size));
        batch.add_whole_replies(replies);
    })
}

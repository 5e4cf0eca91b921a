//! When a node exchanges its libraries with its peers (`command/services/named_table`).
//!
//! It learns what it has missed when it starts, before each FUNCTION command, and when it is asked for a function that it lacks.

use std::sync::Arc;

use ringkv_base::config::ClientView;

use super::table::{Edit, LibraryTable};
use crate::errors::CommandError;
use crate::request::batch::quorum_errors::EncodedReply;
use crate::request::context::Flow;
use crate::server::Server;
use crate::services::named_table::{self, sharing};

/// Learns the changes that this node has missed, from the peers that answer.
pub(crate) async fn catch_up(server: &Server) {
    sharing(&server.libraries.table, &server.coordinator).catch_up().await;
}

/// Carries out a change, and returns once all nodes that can be reached have it.
///
/// Each master of a Redis Cluster has its own functions, so cluster clients send a change to all. In their view, it is no error
/// that another node has just made it.
pub(super) async fn change(server: &Server, edit: Edit, view: ClientView) -> Result<(), EncodedReply> {
    let decide = |table: &LibraryTable| {
        if view == ClientView::Cluster && table.was_done_elsewhere(&edit, server.replica.number) {
            return Ok(named_table::Edit { flushes: false, changes: Vec::new() });
        }
        table.decide(edit)
    };
    named_table::change(&server.libraries.table, &server.coordinator, decide).await
}

/// RFUNCTIONS: merges the offer of a peer, and replies with this node's.
pub(crate) fn serve_peer(server: &Server, offer: &[u8]) -> Result<Flow, CommandError> {
    named_table::serve_peer(&server.libraries.table, offer).map(Flow::task)
}

/// The work that catches up after the start, and then saves and passes on changes until it is dropped. Until it has caught
/// up, calls of functions ask the peers first.
pub fn replicate_functions(server: Arc<Server>) -> impl Future<Output = ()> {
    server.libraries.begin_catching_up();
    async move {
        // The users are loaded once the links have been tried.
        server.users().loaded().await;
        catch_up(&server).await;
        server.libraries.finish_catching_up();
        sharing(&server.libraries.table, &server.coordinator).run().await;
    }
}

//! Serves a script's commands about the node, such as INFO and COMMAND, by the code that serves them to clients.
//!
//! A script runs in an update, which knows neither the server nor a connection. So the server lends itself to the
//! executor, and each command gets a client of its own. The script's host has checked the permissions.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use ringkv_base::codec::{Requests, reply};
use ringkv_base::hash_tags::HashTags;
use ringkv_base::pubsub::Message;
use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::Outcomes;

use super::batch::RequestBatch;
use super::context::{Context, Flow};
use super::deferred::DeferredContext;
use super::joined::serve_joined;
use super::updates::Commands;
use crate::admin::acl::Login;
use crate::admin::client::registry::Client;
use crate::admin::client::state::SessionState;
use crate::catalog::spec::CommandSpec;
use crate::catalog::table;
use crate::data::key::wait;
use crate::errors::{CommandError, SLOW_REQUEST_BYTES_MAX};
use crate::server::Server;
use crate::services::scripting::functions::{Libraries, replication};
use crate::services::scripting::subscribers::{self, RemoteReceivers};
use crate::services::transaction::context::{Caller, NodeCommands, Serving};

impl Commands {
    /// The commands of a server, whose scripts can also use those about it.
    #[must_use]
    pub fn of_server(server: Weak<Server>) -> Self {
        Self::of(server)
    }
}

impl NodeCommands for Server {
    fn serve<'a>(&'a self, words: &'a [&'a [u8]], caller: Caller<'a>) -> Serving<'a> {
        Box::pin(async move {
            let (mut state, mut batch) = (SessionState::new(self), RequestBatch::default());
            (state.database, state.protocol) = (caller.database, caller.protocol);
            state.login = Login::of_script(self.users(), caller.limits);
            if let Err(error) = serve(self, &mut state, words, &mut batch).await {
                reply::error(&mut batch.out, &error.to_string());
            }
            batch.out
        })
    }

    fn libraries(&self) -> &Libraries {
        &self.libraries
    }

    fn catch_up_on_libraries(&self) -> Pin<Box<dyn Future<Output = ()> + '_>> {
        Box::pin(replication::catch_up(self))
    }

    fn remote_receivers(&self, message: Message<'_>) -> RemoteReceivers {
        subscribers::count(&self.coordinator, message)
    }

    fn keys_at_risk(&self, spec: &'static CommandSpec, args: &[&[u8]]) -> BTreeSet<Bytes> {
        self.clients.blocked.keys_at_risk(spec, args)
    }

    fn hash_tags(&self) -> &HashTags {
        &self.replica.topology.tagging.rules
    }

    fn follow_subscribers(&self) -> Pin<Box<dyn Future<Output = ()> + '_>> {
        Box::pin(subscribers::follow(&self.coordinator))
    }
}

async fn serve(
    server: &Server,
    state: &mut SessionState,
    words: &[&[u8]],
    batch: &mut RequestBatch,
) -> Result<(), CommandError> {
    let (spec, bytes) = (table::resolve(words.iter().copied())?, words.iter().map(|word| word.len()).sum());
    if spec.is_slow() && bytes > SLOW_REQUEST_BYTES_MAX {
        return Err(CommandError::TooLong(spec.name));
    }
    let requests = Requests::of_pieces(words.iter().map(|&word| [&[][..], word]), bytes);
    let (request, now) = (&requests.first(), server.replica.wall.now());
    let (client, mut resume_at) = (&Arc::new(Client::unlisted(now)), 0);
    loop {
        match (Context { server, client, state, request, slot: Slot::FIRST, resume_at, now, batch }).run(spec)? {
            Flow::Next | Flow::EndBatch => {
                if batch.has_joined() {
                    serve_joined(server, client, state, batch).await;
                    batch.finish(Outcomes::new(), Vec::new());
                }
                return Ok(());
            }
            Flow::Resume(argument) => resume_at = argument,
            Flow::Defer(command) => {
                command.run(DeferredContext { server, client, quorum: state.quorum, state, batch }).await;
                return Ok(());
            }
            Flow::Wait(request) => {
                wait::reply_in_script(&request, &mut batch.out);
                return Ok(());
            }
            Flow::Barrier | Flow::Hold(_) | Flow::Tentative | Flow::Block(_) | Flow::Sync | Flow::Close => {
                return Err(CommandError::NotInUpdate(spec.name));
            }
        }
    }
}

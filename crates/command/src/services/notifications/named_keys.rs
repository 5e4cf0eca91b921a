//! Finds the keys of a connection's requests, whose replies must not show a removal before its event has left
//! (`cluster/coordinator/due_events.rs`).
//!
//! It reads the requests again, so that dispatch pays nothing while these events are off.

use bytes::Bytes;
use ringkv_base::codec::Request;
use ringkv_base::database::Database;

use crate::admin::client::state::SessionState;
use crate::catalog::spec::CommandId;
use crate::catalog::table;
use crate::data::key::qualify::{parse_database, qualify};
use crate::server::Server;

/// The keys that some requests name.
pub struct NamedKeys {
    keys: Vec<Bytes>,
    /// The database of the next request.
    database: Database,
}

impl NamedKeys {
    /// No keys so far, at a connection that has selected `database`.
    #[must_use]
    pub fn new(database: Database) -> Self {
        Self { keys: Vec::new(), database }
    }

    /// Adds the keys of the next requests, and returns these.
    pub fn add<'r>(&mut self, server: &Server, requests: impl Iterator<Item = Request<'r>>) -> &[Bytes] {
        let known = self.keys.len();
        for request in requests {
            let Ok(spec) = table::resolve(request.args()) else { continue };
            let args: Vec<&[u8]> = request.args().collect();
            if spec.id == CommandId::Select {
                let selected = args.get(1).and_then(|word| parse_database(word).ok());
                self.database = selected.unwrap_or(self.database);
            }
            let naming = (self.database, &server.replica.topology.tagging.rules);
            let qualified = qualify(naming, spec, &args, || server.replica.usable_databases());
            let with_keys = qualified.as_ref().map(|qualified| qualified.first());
            for (position, _) in spec.keys_with_access(&args) {
                let key = with_keys.as_ref().map_or(args[position], |request| request.arg(position));
                self.keys.push(Bytes::copy_from_slice(key));
            }
        }
        &self.keys[known..]
    }

    /// All keys.
    #[must_use]
    pub fn into_keys(self) -> Vec<Bytes> {
        self.keys
    }

    /// Whether the replies to this connection wait for events. Those to other nodes never do.
    #[inline]
    #[must_use]
    pub fn are_wanted(server: &Server, state: &SessionState) -> bool {
        server.replica.store.observers().keeps_removals() && state.peer.is_none() && state.authenticated
    }
}

//! Counts the commands of a client, and names the keys and the client of those that are sampled.

use super::lookahead::Lookahead;
use crate::activity::KEYS_MAX;
use crate::command::catalog::table;
use crate::command::{Client, Server};
use crate::database::Database;

/// Counts the requests that were served from the position `first` on.
#[inline]
pub(super) fn count(server: &Server, client: &Client, database: Database, requests: &Lookahead, first: usize) {
    if server.replica.activity.count_commands(requests.position() - first) {
        sample(server, client, database, requests, first);
    }
}

#[cold]
#[inline(never)]
fn sample(server: &Server, client: &Client, database: Database, requests: &Lookahead, first: usize) {
    let application = client.application();
    server.replica.activity.sample(requests.position() - first, &mut |offset, mut samples| {
        samples.add_client(&application);
        if let Some(request) = requests.at(first + offset)
            && let Ok(spec) = table::resolve(request.args())
        {
            samples.add_keys(&spec.shown_keys(&request, Some(database), KEYS_MAX));
        }
    });
}

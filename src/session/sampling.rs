//! Counts the commands of a client, and names the keys and the client of those that are sampled or have failed.

use ringkv_base::activity::{KEYS_MAX, text};
use ringkv_base::database::Database;
use ringkv_command::catalog::spec::CommandSpec;
use ringkv_command::catalog::table;
use ringkv_command::{Client, Server};

use super::Session;
use super::lookahead::Lookahead;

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

/// Names the first request from the position `first` on that has got an error. Its key is known unless the pipeline has its command with other keys, too.
#[cold]
pub(super) fn note_error(Session { server, client, state, requests, batch, .. }: &Session, first: usize) {
    let Some((code, spec)) = batch.timer.pressure.first_error.as_deref() else { return };
    let command = spec.map_or_else(|| "an unknown command".to_owned(), CommandSpec::title);
    let application = client.application();
    server.replica.activity.note_failure(text::name(code.as_bytes()), command, || {
        let served = (first..requests.position()).filter_map(|position| requests.at(position));
        let mut keys = served.filter_map(|request| match (table::resolve(request.args()).ok(), spec) {
            (Some(own), Some(spec)) if own.id == spec.id => {
                own.shown_keys(&request, Some(state.database), 1).pop().map(|key| text::key(&key))
            }
            (None, None) => Some(text::name(request.arg(0))),
            _ => None,
        });
        (keys.next().filter(|key| keys.all(|other| other == *key)), Some(application))
    });
}

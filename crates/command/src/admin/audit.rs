//! The lines in the log that say who has deleted all keys, changed the cluster, or sent a script that had to be ended.

use ringkv_base::activity::text;
use ringkv_base::codec::Request;
use ringkv_cluster::coordinator::KILLED;

use crate::admin::client::registry::Client;
use crate::admin::metrics::redact_arg;
use crate::catalog::spec::{CommandId, CommandSpec};
use crate::errors::SCRIPT_ENDED;
use crate::server::Server;

/// So many words of a command are logged.
const WORDS_MAX: usize = 32;

/// Whether each call of this command is logged.
#[inline]
pub(crate) fn is_logged(id: CommandId) -> bool {
    use CommandId as Id;
    let deletes = matches!(id, Id::FlushAll | Id::FlushDb | Id::FunctionFlush | Id::FtDropIndex);
    let ends_scripts = matches!(id, Id::ScriptKill | Id::FunctionKill);
    let changes_settings =
        matches!(id, Id::ConfigSet | Id::ClusterSet | Id::ClusterTags | Id::AclSetUser | Id::AclDelUser);
    deletes || ends_scripts || changes_settings || matches!(id, Id::ClientPause | Id::ClientUnpause)
}

/// Logs such a command once its arguments are accepted. It may still fail at other nodes.
#[cold]
pub(crate) fn log_command(client: &Client, spec: &CommandSpec, request: &Request<'_>) {
    let word = |index| match (spec.id, index) {
        (CommandId::AclSetUser, 2) => request.arg(index),
        _ => redact_arg(spec, request, index),
    };
    let words = (0..request.len().min(WORDS_MAX)).map(word).map(text::name);
    let (command, info) = (words.collect::<Vec<_>>().join(" "), client.info());
    let (user, db) = (text::name(info.user_name()), info.database.number());
    tracing::info!(command, user, client = client.label(), db, "a client has sent an administrative command");
}

/// Logs the error of an update if it says that a script was ended. The update may have run at another node, which sends only this text.
#[cold]
pub(crate) fn log_if_ended(server: &Server, error: &[u8]) {
    let error = error.strip_prefix(b"-").unwrap_or(error);
    if error.starts_with(SCRIPT_ENDED.as_bytes()) {
        log_script(server, None, "a script was ended at its time limit");
    } else if error.starts_with(KILLED.as_bytes()) {
        log_script(server, None, "a script was ended by SCRIPT KILL or FUNCTION KILL");
    }
}

/// Logs an event of a script of this client, or else of the one whose session waits for it.
#[cold]
pub(crate) fn log_script(server: &Server, client: Option<&Client>, event: &str) {
    let waiting = server.clients.waiting();
    let client = client.or(waiting.as_deref());
    let user = client.map(|client| text::name(client.info().user_name()));
    tracing::warn!(user, client = client.map(Client::label), "{event}");
}

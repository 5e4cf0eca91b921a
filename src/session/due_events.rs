//! Holds the replies of a batch until the events of the expired keys that it names have left.
//!
//! Nothing here runs while the events of expiry and eviction are off.

use ringkv_base::database::Database;
use ringkv_cluster::coordinator::DueEvents;
use ringkv_command::{Client, NamedKeys, Server};

use super::Session;

/// Publishes the due events ahead of a pipeline that has a PUBLISH, which may tell of a new value of an expired key.
pub(super) async fn publish_before_messages(session: &mut Session) {
    let ahead = || (session.requests.position()..).map_while(|position| session.requests.at(position));
    let is_publish = |name: &[u8]| name.eq_ignore_ascii_case(b"PUBLISH") || name.eq_ignore_ascii_case(b"SPUBLISH");
    if !ahead().skip(1).any(|request| is_publish(request.arg(0))) {
        return;
    }
    let mut named = NamedKeys::new(session.state.database);
    named.add(&session.server, ahead());
    DueEvents::ask(&session.server.coordinator, named.into_keys()).publish(&session.server.updates).await;
}

/// Asks about the keys of the requests from the position `first` on, which were dispatched with `database` selected.
/// The batch that ends a transaction also gets the keys of its queued commands.
#[cold]
pub(super) fn ask(session: &mut Session, first: usize, database: Database, has_lone_command: bool) -> DueEvents {
    let is_last_begun = has_lone_command || session.resume_at.is_some_and(|argument| argument > 0);
    let served = first..session.requests.position() + usize::from(is_last_begun);
    let mut named = session.queued_keys.take().unwrap_or_else(|| Box::new(NamedKeys::new(database)));
    let added = named.add(&session.server, served.filter_map(|position| session.requests.at(position)));
    if session.state.queue_size().is_none() {
        return DueEvents::ask(&session.server.coordinator, named.into_keys());
    }
    let asked = DueEvents::ask(&session.server.coordinator, added.to_vec());
    session.queued_keys = Some(named);
    asked
}

/// Ends when the events of the `asked` keys have left, and those of the keys that scripts have not declared.
pub(super) async fn publish(server: &Server, client: &Client, asked: DueEvents) {
    asked.publish(&server.updates).await;
    let found = std::mem::take(&mut *client.further_keys.lock());
    if !found.is_empty() {
        DueEvents::ask(&server.coordinator, found).publish(&server.updates).await;
    }
}

//! Open updates: scripts, and transactions with scripts, that may use keys that they do not name.
//!
//! Such an update runs alone, between the commands before and behind it. It is sent as `ROPEN count [key ...] word
//! ...`, with the keys that a trial run has found if it names none. Its reply begins with a line such as `@ 12 4051`:
//! the slots that it has changed, which the connection's later reads, messages and WAIT have to know.

use bytes::Bytes;

use crate::codec::{Protocol, reply};
use crate::command::batch::RequestBatch;
use crate::command::errors::CommandError;
use crate::command::server::Server;
use crate::command::updates::{self, require_transactions};
use crate::coordinator::{OPEN_UPDATE, RunScope, UpdateCommand};
use crate::handler::UpdateContext;
use crate::ring::Slot;
use crate::store::ascending_slots;

/// The words before the keys.
const HEADER_WORDS: usize = 2;
/// What the line of slots begins with. No reply does.
const SLOTS_MARK: u8 = b'@';

/// Carries out an open update of the connection of `batch`, and returns its reply.
pub(in crate::command) async fn run(server: &Server, update: UpdateCommand, batch: &mut RequestBatch) -> Bytes {
    let (coordinator, mut found) = (&server.coordinator, Vec::new());
    if update.keys.is_empty() {
        match coordinator.update_without_keys(&update).await {
            Ok(reply) => return reply,
            Err(keys) => found = keys,
        }
    }
    if let Err(error) = require_transactions(server) {
        return reply::encoded_error(&error);
    }
    let mut reply = updates::run(server, wrap(update, found)).await;
    if reply.first() == Some(&SLOTS_MARK)
        && let Some(end) = memchr::memchr(b'\n', &reply)
    {
        let line = reply.split_to(end + 1);
        let line = String::from_utf8_lossy(&line[1..]);
        let slots = line.split_ascii_whitespace().filter_map(|number| Slot::new(number.parse().ok()?));
        batch.record_updates(coordinator, &slots.collect::<Vec<_>>());
    }
    reply
}

fn wrap(mut update: UpdateCommand, found: Vec<Bytes>) -> UpdateCommand {
    let header = [Bytes::from_static(OPEN_UPDATE), found.len().to_string().into()];
    update.args.splice(..0, header.into_iter().chain(found.iter().cloned()));
    update.keys.extend(found);
    let slot = update.keys.first().map_or(Slot::FIRST, |key| Slot::of_key(key));
    UpdateCommand { slot, update_fn: apply, ..update }
}

/// Where the words of the script or transaction begin; `None` if there are none.
fn inner_start(args: &[impl AsRef<[u8]>]) -> Option<usize> {
    let count: usize = std::str::from_utf8(args.get(1)?.as_ref()).ok()?.parse().ok()?;
    count.checked_add(HEADER_WORDS).filter(|&start| start < args.len())
}

/// Parses an open update that another node has forwarded.
pub(in crate::command) fn parse_update(
    mut args: Vec<Bytes>,
    protocol: Protocol,
) -> Result<UpdateCommand, CommandError> {
    let inner = args.split_off(inner_start(&args).ok_or(CommandError::Syntax)?);
    Ok(wrap(updates::parse_words(inner, protocol)?, args.split_off(HEADER_WORDS)))
}

fn apply(context: &mut UpdateContext<'_>, scope: Option<RunScope<'_>>) {
    let reply_at = context.out.len();
    context.args = &context.args[inner_start(context.args).expect("`wrap` has made the words")..];
    updates::apply_update(context, scope);
    let mut line = vec![SLOTS_MARK];
    for slot in ascending_slots(context.changes.iter().map(|&(position, _)| Slot::of_key(context.key(position)))) {
        line.push(b' ');
        line.extend_from_slice(itoa::Buffer::new().format(slot.number()).as_bytes());
    }
    line.push(b'\n');
    context.out.splice(reply_at..reply_at, line);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_that_do_not_fit_together_are_refused() {
        for line in ["ROPEN", "ROPEN x INCR a", "ROPEN 2 a b", "ROPEN 0 ROPEN 0 INCR a", "ROPEN 0 REVAL RW 1 x 0"] {
            assert!(
                updates::parse_update(line.split(' ').map(Bytes::from).collect(), Protocol::Resp2).is_err(),
                "{line}"
            );
        }
    }
}

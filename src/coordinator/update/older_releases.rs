//! Updates between this node and one of an older release, which exchanges replies in place of results.
//!
//! This file alone knows their formats, and reads or writes the texts of their errors:
//!
//! ```text
//! the reply to an open update   "@" (" " slot)* "\n" reply           the slots that it has changed
//! a series                      RSERIES key (count word:bytes...)*   the words of each command, without the key
//! the reply to a series         "@" (length:u32le reply)*
//! ```
//!
//! A script may reply with any error, so it always goes to such a node as an open update: whatever comes back without the
//! mark is the proposer's own error. No other update has a reply that begins like those errors.

use bytes::Bytes;

use super::request::{Action, Update};
use super::result::{CONTENDED, failed, too_much_at_once};
use crate::codec::{reply, split_array};
use crate::coordinator::QuorumError;
use crate::peer::{Reason, UpdateResult};
use crate::ring::{NodeNumber, Slot};
use crate::value::wire::Reader;

/// The first word of their series.
pub(super) const SERIES: &[u8] = b"RSERIES";
/// What the reply to an open update or a series begins with, if that was carried out.
const MARK: u8 = b'@';
/// The reason by which they send an update to another proposer, whose number follows.
const OTHER_PROPOSER: &str = "its keys were in use by the node with number ";

/// Whether an update is sent to such a node as an open one.
pub(super) fn is_sent_as_open(update: &Update) -> bool {
    match update.action {
        Action::Script(_) => true,
        Action::Transaction(_) => update.is_open(),
        _ => false,
    }
}

/// The words of each command of their series; `None` if it is malformed.
pub(super) fn parse_series(key: &Bytes, commands: &Bytes) -> Option<Vec<Vec<Bytes>>> {
    let (mut reader, mut members) = (Reader(commands), Vec::new());
    while !reader.0.is_empty() {
        let count = reader.number().ok()?;
        let mut words = vec![commands.slice_ref(reader.bytes().ok()?), key.clone()];
        for _ in 1..count {
            words.push(commands.slice_ref(reader.bytes().ok()?));
        }
        members.push(words);
    }
    Some(members)
}

/// The reply from which such a node learns the result of an update that it has forwarded. `needed` is the write quorum.
pub(super) fn write_result(result: UpdateResult, update: Option<&Update>, needed: u16) -> Bytes {
    let (reply, changed_slots) = match result {
        UpdateResult::Done { reply, changed_slots } => (reply, changed_slots),
        UpdateResult::NotDone { reason: Reason::InUseAt(other), .. } => {
            let reason = Some(format!("{OTHER_PROPOSER}{}", other.0));
            return reply::encoded_error(&QuorumError::Reverted { acks: 0, needed, reason });
        }
        UpdateResult::NotDone { message, .. } | UpdateResult::Unknown { message } => {
            return reply::encoded_error(&String::from_utf8_lossy(&message));
        }
    };
    let mut marked = vec![MARK];
    match update.map(|update| (&update.action, update.is_open())) {
        Some((Action::Series(_), _)) => {
            for member in split_array(&reply).unwrap_or_default() {
                marked.extend(u32::try_from(member.len()).unwrap_or(u32::MAX).to_le_bytes());
                marked.extend(member);
            }
        }
        Some((Action::Script(_) | Action::Transaction(_), true)) => {
            marked.extend(changed_slots.iter().flat_map(|slot| format!(" {}", slot.number()).into_bytes()));
            marked.push(b'\n');
            marked.extend_from_slice(&reply);
        }
        _ => return reply,
    }
    marked.into()
}

/// The result of an update that such a node has answered with `reply`.
pub(super) fn read_result(mut reply: Bytes, update: &Update) -> UpdateResult {
    if matches!(update.action, Action::Series(_)) {
        // It knows no series of this kind, and has taken the place of a newer node only just now.
        return too_much_at_once();
    }
    if !is_sent_as_open(update) {
        return read_failure(&reply).unwrap_or_else(|| UpdateResult::Done { reply, changed_slots: update.slots() });
    }
    let Some(end) = memchr::memchr(b'\n', &reply).filter(|_| reply[0] == MARK) else {
        return read_failure(&reply)
            .unwrap_or(UpdateResult::NotDone { reason: Reason::Refused, message: text(&reply) });
    };
    let line = reply.split_to(end + 1);
    let line = String::from_utf8_lossy(&line[1..]);
    let changed_slots = line.split_ascii_whitespace().filter_map(|number| Slot::new(number.parse().ok()?)).collect();
    UpdateResult::Done { reply, changed_slots }
}

/// The text of an error reply.
fn text(reply: &Bytes) -> Bytes {
    reply.slice_ref(reply.strip_prefix(b"-").unwrap_or(reply).trim_ascii_end())
}

/// The result that a reply stands for, if it is an error of the proposer.
fn read_failure(reply: &Bytes) -> Option<UpdateResult> {
    let (code, rest) = std::str::from_utf8(reply.strip_prefix(b"-")?).ok()?.trim_end().split_once(' ')?;
    let message = text(reply);
    let reason = match code {
        "INDETERMINATE" => return Some(UpdateResult::Unknown { message }),
        "CROSSSLOT" => Reason::TooLarge,
        "NOQUORUM" if rest.contains(CONTENDED) => Reason::Contended,
        "NOQUORUM" => match rest.split_once(OTHER_PROPOSER) {
            None => Reason::Unavailable,
            Some((counts, number)) => {
                let (needed, other) =
                    (counts.split(' ').nth(2)?.parse().ok()?, number.strip_suffix(')')?.parse().ok()?);
                let error = QuorumError::Reverted { acks: 0, needed, reason: Some(CONTENDED.to_owned()) };
                return Some(failed(&error, Reason::InUseAt(NodeNumber(other))));
            }
        },
        _ => return None,
    };
    Some(UpdateResult::NotDone { reason, message })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::queue::tests::command;
    use super::super::request::{ScriptCall, ScriptCode, ScriptMode, Traits};
    use super::*;
    use crate::codec::Protocol;
    use crate::database::Database;

    fn script() -> Update {
        let (source, mode, database) = (Bytes::new(), ScriptMode::ReadWrite, Database::DEFAULT);
        let call = ScriptCall {
            code: ScriptCode::Text(source),
            mode,
            permissions: None,
            seed: 0,
            database,
            key_count: 0,
            origin: None,
            words: Vec::new(),
        };
        Update { action: Action::Script(Arc::new(call)), traits: Traits::OPEN, ..command("k") }
    }

    fn done(reply: &'static str) -> UpdateResult {
        UpdateResult::Done { reply: reply.into(), changed_slots: command("k").slots() }
    }

    #[test]
    fn their_texts_say_the_same_as_results() {
        let reverted =
            |reason: Option<&str>| QuorumError::Reverted { acks: 0, needed: 2, reason: reason.map(Into::into) };
        for result in [
            done(":1\r\n"),
            done("-WRONGTYPE no\r\n"),
            failed(&reverted(None), Reason::Unavailable),
            failed(&reverted(Some("node-2 is down")), Reason::Unavailable),
            failed(&reverted(Some(CONTENDED)), Reason::Contended),
            failed(&reverted(Some(CONTENDED)), Reason::InUseAt(NodeNumber(3))),
            failed(&QuorumError::Paused, Reason::Unavailable),
            failed(&QuorumError::TooFewForWrite { reachable: 1, needed: 2 }, Reason::Unavailable),
            failed(&QuorumError::Indeterminate { acks: 1, needed: 2, reason: None }, Reason::Unavailable),
        ] {
            for update in [command("k"), script()] {
                assert_eq!(read_result(write_result(result.clone(), Some(&update), 2), &update), result);
            }
        }
    }

    #[test]
    fn no_error_of_a_script_is_taken_for_one_of_its_proposer() {
        assert!(is_sent_as_open(&Update { traits: Traits::empty(), ..script() }));
        for reply in ["-NOQUORUM 0 of 2 acks; reverted\r\n", "-INDETERMINATE 1 of 2 acks\r\n"] {
            assert_eq!(read_result(write_result(done(reply), Some(&script()), 2), &script()), done(reply));
        }
    }

    #[test]
    fn their_series_gets_its_replies_with_lengths() {
        let members = parse_series(&"k".into(), &"\x02\x05RPUSH\x01e\x01\x04LPOP".into()).unwrap();
        assert_eq!(members, [&["RPUSH", "k", "e"][..], &["LPOP", "k"]]);
        let series = Update::series(Arc::new(vec![command("k"); 2]), Protocol::Resp2);
        assert_eq!(
            write_result(done("*2\r\n:1\r\n$1\r\ne\r\n"), Some(&series), 2),
            "@\x04\0\0\0:1\r\n\x07\0\0\0$1\r\ne\r\n"
        );
    }
}

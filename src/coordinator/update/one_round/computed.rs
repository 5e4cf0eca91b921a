//! Computes the updates of one key from this node's own copy.

use tokio::time::Instant;

use super::submission::{Caller, Submitted};
use crate::coordinator::update::key_write::{KeyContent, delta_of, fits_in_hint};
use crate::coordinator::update::prepare::LONG_BYTES;
use crate::coordinator::update::working_copy::WorkingCopy;
use crate::coordinator::update::workspace::GROUP_TIME_MAX;
use crate::coordinator::{KeyListings, RunScope, Traits, UpdateEngine};
use crate::mutation::{Mutation, is_on};
use crate::peer::{ConditionalWrite, Format, Payload};
use crate::record::Record;
use crate::store::StoredRecord;
use crate::time::UnixMs;
use crate::value::Value;
use crate::version::{Base, Version};

/// The longest value or delta that shares the message of a round.
pub(super) const PAYLOAD_BYTES_MAX: usize = 32 << 10;

/// The most bytes of the replies of one key that is written.
const REPLY_BYTES_MAX: usize = 256 << 10;
/// The clock is read after so many members of a series.
const MEMBERS_PER_TIME_CHECK: usize = 8;

/// The replies of a round's updates, back to back. Each counts once its key is decided.
#[derive(Default)]
pub(super) struct Replies {
    pub(super) bytes: Vec<u8>,
    /// Where each reply ends, and whether its update has changed the key.
    pub(super) ends: Vec<(usize, bool)>,
}

/// The result of the updates of one key.
#[derive(Default)]
pub(super) struct Computed {
    pub(super) base: Base,
    /// What the key holds afterwards; `None` if that is what it held before.
    pub(super) content: Option<KeyContent>,
    /// What is sent, unless that is the bytes of the value.
    pub(super) encoded: Option<Box<Payload>>,
    is_large: bool,
}

impl Computed {
    /// Runs the updates one after the other. `None` if they need two rounds.
    pub(super) fn new(
        engine: &UpdateEngine,
        updates: &[Submitted],
        (began, now): (Instant, UnixMs),
        replies: &mut Replies,
    ) -> Option<Self> {
        let (replica, first) = (&engine.replica, &updates.first()?.command);
        let replies_before = replies.bytes.len();
        let (base, record) = replica.store.base(first.slot, &first.keys[0], now);
        let (mut copy, listings) = (WorkingCopy::of_record(record.clone()), KeyListings::default());
        for Submitted { command, .. } in updates {
            let mut has_changed = false;
            command.begin_reply(&mut replies.bytes);
            for (number, member) in command.members().iter().enumerate() {
                let follows_changes = copy.is_changed() && !is_on(Mutation::ListingMissesItsRound);
                let scope = RunScope { follows_changes, ..engine.scope(false, &listings) };
                let result = copy.run(engine, member, scope, now, &mut replies.bytes);
                // Messages about a key are in order only if one node sends them all.
                let is_too_long =
                    (number + 1).is_multiple_of(MEMBERS_PER_TIME_CHECK) && began.elapsed() > GROUP_TIME_MAX;
                if is_too_long
                    || result.interruption.is_some()
                    || !result.more_keys.is_empty()
                    || !result.messages.is_empty()
                {
                    replies.ends.push((replies.bytes.len(), false));
                    return None;
                }
                has_changed |=
                    !result.changes.is_empty() || member.traits.contains(Traits::IN_PLACE) && copy.is_changed();
                for (_, change) in result.changes {
                    copy.apply(change, now);
                }
            }
            replies.ends.push((replies.bytes.len(), has_changed));
        }
        let content = copy.into_change();
        // The replies travel with the write.
        if content.is_some() && replies.bytes.len() - replies_before > REPLY_BYTES_MAX {
            return None;
        }
        // Where two proposers meet, a replica misses a write, and a large value has no hint.
        let is_large = matches!(&content, Some((Some(value), _)) if !fits_in_hint(value.as_ref()));
        if is_large && !engine.is_preferred_proposer(first.slot, &first.keys[0], now) {
            return None;
        }
        // A replica that refuses any other write asks for no repair, so it could answer its client without having it.
        let is_of_replica = |update: &Submitted| matches!(update.caller, Caller::Peer(from, _) if replica.topology.replicas(first.slot).contains(from));
        if !is_large && content.is_some() && updates.iter().any(is_of_replica) {
            return None;
        }
        let mut encoded = None;
        if let Some((Some(value), _)) = &content {
            let long =
                record.as_ref().filter(|record| record.value().is_some_and(|value| value.byte_len() >= LONG_BYTES));
            encoded = long.and_then(StoredRecord::to_value).and_then(|before| delta_of(&before, value));
            if encoded.as_ref().map_or_else(|| value.as_ref().byte_len(), |delta| delta.bytes.len()) > PAYLOAD_BYTES_MAX
            {
                return None;
            }
            encoded = encoded.or_else(|| matches!(value, Value::Tree(_)).then(|| Payload::of(value)));
        }
        Some(Self { base, content, encoded: encoded.map(Box::new), is_large })
    }

    /// What the other replicas are sent.
    pub(super) fn request<'a>(
        &'a self,
        key: &'a [u8],
        ballot: Option<Version>,
        entry: &'a [u8],
    ) -> ConditionalWrite<'a> {
        let value = match (&self.encoded, &self.content) {
            (Some(encoded), _) => Some(Payload::as_ref(encoded)),
            (None, Some((Some(Value::String(bytes)), _))) => Some(Payload::string(bytes)),
            (None, Some((Some(Value::Flat(bytes)), _))) => {
                Some(Payload { format: Format::Collection, bytes: &bytes[..] })
            }
            (None, _) => None,
        };
        ConditionalWrite {
            record: Record::new(key, value, self.content.as_ref().and_then(|(_, at)| *at)),
            base: self.base,
            ballot,
            is_large: self.is_large,
            entry,
        }
    }
}

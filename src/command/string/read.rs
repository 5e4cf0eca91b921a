//! Serves LCS and BITFIELD, which read whole strings at the client's node.

use bytes::Bytes;

use crate::codec::reply;
use crate::command::catalog::spec::{CommandSpec, Flags};
use crate::command::context::{Context, Flow};
use crate::command::deferred::DeferredContext;
use crate::command::errors::CommandError;
use crate::command::key::read_query::ReadQuery;
use crate::coordinator::{ConsistentHashingKvStore, QuorumError};
use crate::peer::Payload;
use crate::store::StoredRecord;
use crate::topology::Quorum;
use crate::value::{StringRef, ValueRef};

use super::value_query::ValueQuery;
use super::{bitfield, lcs};

impl Context<'_> {
    /// BITFIELD and `BITFIELD_RO`. A BITFIELD that only reads is served as a `BITFIELD_RO`.
    pub(crate) fn bitfield(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        let request = self.request;
        let operations = bitfield::parse_operations(request.args().skip(2))?;
        let Some(fields) = bitfield::read_only_fields(&operations) else {
            let refused = Err(CommandError::BitfieldReadOnly);
            return if spec.flags.contains(Flags::WRITE) { self.update(spec).unwrap_or(refused) } else { refused };
        };
        if self.may_forward_query(self.slot) {
            return Ok(self.query(spec, self.slot, &request.args().collect::<Vec<_>>(), &[1]));
        }
        if let [field] = fields[..] {
            return Ok(self.read(ReadQuery::Part(ValueQuery::Field(field))));
        }
        let slot = self.slot;
        if self.batch.has_write_of(slot) {
            return Ok(Flow::Barrier);
        }
        let out = &mut self.batch.out;
        let local_reply =
            self.server.coordinator.read_local_with(self.state.quorum, slot, request.arg(1), self.now, |lookup| {
                let value = lookup.live().and_then(StoredRecord::value);
                value
                    .map_or(Some(StringRef::EMPTY), ValueRef::as_string)
                    .map(|value| bitfield::write_reply(&fields, value, out))
            });
        Ok(match local_reply {
            Some(Some(())) => Flow::Next,
            Some(None) => return Err(CommandError::WrongType),
            None => {
                let key = request.bytes(1);
                Flow::defer(move |DeferredContext { server, quorum, batch, .. }| {
                    Box::pin(async move {
                        match read_strings(&server.coordinator, quorum, [key]).await? {
                            [Some(value)] => bitfield::write_reply(&fields, StringRef::Block(&value), &mut batch.out),
                            [None] => reply::error(&mut batch.out, &CommandError::WrongType.to_string()),
                        }
                        Ok(())
                    })
                })
            }
        })
    }

    /// LCS key key [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN].
    pub(crate) fn lcs(&mut self) -> Result<Flow, CommandError> {
        let request = self.request;
        let options = lcs::parse_options(request.args().skip(3))?;
        let keys = [request.bytes(1), request.bytes(2)];
        Ok(Flow::defer(move |DeferredContext { server, state, quorum, batch, .. }| {
            Box::pin(async move {
                match read_strings(&server.coordinator, quorum, keys).await? {
                    [Some(one), Some(other)] => {
                        lcs::compare(&one, &other, options, state.protocol, &mut batch.out).await;
                    }
                    _ => reply::error(&mut batch.out, lcs::NO_STRINGS),
                }
                Ok(())
            })
        }))
    }
}

/// Reads the strings of these keys: an empty one for a missing key, `None` for a collection.
async fn read_strings<const KEYS: usize>(
    coordinator: &ConsistentHashingKvStore,
    quorum: Quorum,
    keys: [Bytes; KEYS],
) -> Result<[Option<Bytes>; KEYS], QuorumError> {
    let records = coordinator.read_all(quorum, &keys).await?;
    Ok(std::array::from_fn(|position| match records[position].as_ref().and_then(|record| record.value.as_ref()) {
        Some(value) => value.string().and(value.whole()).map(|string| Payload::of(string).bytes),
        None => Some(Bytes::new()),
    }))
}

//! The write of one key by an update, and what each replica is sent of it.
//!
//! A long value travels as a *delta*: what differs from the update's base. A replica applies it only to the value of
//! exactly that version, so equal versions still mean equal values. The replies to the prepare show which replicas lack
//! the base, and these get the whole value unless it is large. One that has not replied in time gets the delta, since it nearly
//! always has the base. A replica that cannot apply a delta refuses the write and repairs the key (`update/recovery/repair.rs`).

use std::slice;

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::value::{Value, ValueRef, delta};
use ringkv_base::version::Version;
use ringkv_peer::{
    Format, Payload, PayloadRef, PeerReply, PeerRequest, ReadValue, Summary, TransactionRequest, TransactionWrite,
    UpdateRequest, VersionDelta,
};
use ringkv_store::{CopyResult, NewValue, UpdateWrite};
use smallvec::SmallVec;

use super::prepare::{LONG_BYTES, PreparedKey, Shown};
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::compute::content::KeyContent;
use crate::replica::{MissedWrites, Replica};

/// The write of one key under a ballot that its replicas have promised.
pub(in crate::coordinator) struct KeyWrite {
    pub(in crate::coordinator) slot: Slot,
    pub(in crate::coordinator) key: Bytes,
    pub(in crate::coordinator) ballot: Version,
    /// The newest version that the update has read.
    pub(in crate::coordinator) base: Version,
    pub(in crate::coordinator) expires_at: Option<UnixMs>,
    /// The encoded entry of the ledger that it carries, or nothing. Of writes that are accepted together, the first has it.
    pub(in crate::coordinator) entry: Vec<u8>,
    value: Option<Value>,
    /// The value as it is sent, if any replica gets it whole or by a reference.
    whole: Option<Payload>,
    delta: Option<Payload>,
    /// The base, if replicas may lack it.
    base_record: Option<Box<BaseRecord>>,
    replicas: SmallVec<[Delivery; 5]>,
}

struct BaseRecord {
    content: KeyContent,
    /// Its value as it is sent, if any other node gets it.
    payload: Option<Payload>,
}

/// What one replica gets.
#[derive(Clone, Copy)]
struct Delivery {
    node: NodeNumber,
    /// Whether it gets the base first, which a revert has to restore.
    gets_base: bool,
    gets_delta: bool,
    /// Whether it was not asked for a promise, so that it can take the write only as a hint.
    is_left_out: bool,
}

impl KeyWrite {
    /// The write of `content` after this prepare. All that takes time in proportion to a value happens here, outside
    /// of any lock. `None` if a large collection would have to be encoded, unless the thread `may_block`.
    /// A `reference` is sent in place of the whole value.
    /// A base of a size that `is_large` is never sent beside a delta, and none at all unless it `copies_base`.
    pub(in crate::coordinator::update) fn new(
        cluster: &ClusterView<'_>,
        (slot, key, base): (Slot, Bytes, Version),
        ((value, expires_at), reference): (KeyContent, Option<Payload>),
        prepared: &PreparedKey,
        (may_block, copies_base): (bool, bool),
        is_large: impl Fn(usize) -> bool,
    ) -> Option<Self> {
        let copies_base = copies_base && prepared.holder_count() < usize::from(cluster.topology.quorum.update_quorum());
        let newest = prepared.newest.as_ref();
        let before = newest.and_then(|newest| newest.value.as_ref()).and_then(ReadValue::whole);
        let unreferred = value.as_ref().filter(|_| reference.is_none());
        let delta = before.zip(unreferred).and_then(|(before, after)| delta_of(before, after));
        let is_fetched = delta.is_some() && before.is_some_and(|before| is_large(before.as_ref().byte_len()));
        let delivery = |(&node, shown): (&NodeNumber, &Shown)| {
            let is_lacking = shown.lacks_value && !is_fetched;
            // A delta is refused without its base, so only a replica that is known to lack that needs it.
            let may_lack = is_lacking || delta.is_none() || node == cluster.own;
            let gets_base = copies_base && newest.is_some() && !shown.is_holder && may_lack;
            Delivery { node, gets_base, gets_delta: delta.is_some() && (gets_base || !is_lacking), is_left_out: false }
        };
        let replicas: SmallVec<[Delivery; 5]> =
            cluster.topology.replicas(slot).iter().zip(&prepared.replicas).map(delivery).collect();
        let others = || replicas.iter().filter(|delivery| delivery.node != cluster.own);
        let whole = unreferred.filter(|_| others().any(|other| !other.gets_delta));
        let sent_base = before.filter(|_| others().any(|other| other.gets_base));
        let is_slow = |value: &Value| matches!(value, Value::Tree(_)) && value.as_ref().byte_len() >= LARGE_BULK_BYTES;
        if !may_block && whole.into_iter().chain(sent_base).any(is_slow) {
            return None;
        }
        let whole = reference.or_else(|| whole.map(Payload::of));
        let base_record = newest.filter(|_| copies_base).map(|newest| {
            let payload = sent_base.map(Payload::of);
            Box::new(BaseRecord { content: (before.cloned(), newest.expires_at), payload })
        });
        let ballot = prepared.ballot;
        Some(Self {
            slot,
            key,
            ballot,
            base,
            expires_at,
            entry: Vec::new(),
            value,
            whole,
            delta,
            base_record,
            replicas,
        })
    }

    fn delivery(&self, node: NodeNumber) -> Delivery {
        *self.replicas.iter().find(|delivery| delivery.node == node).expect("writes go to the replicas of their key")
    }

    /// Leaves out the replicas that are not among these nodes.
    pub(in crate::coordinator::update) fn restrict_to(&mut self, nodes: &[NodeNumber]) {
        self.replicas.iter_mut().for_each(|delivery| delivery.is_left_out = !nodes.contains(&delivery.node));
    }

    pub(in crate::coordinator) fn leaves_out(&self, node: NodeNumber) -> bool {
        self.delivery(node).is_left_out
    }

    /// The value as another node gets it; `None` deletes.
    pub(super) fn payload_for(&self, node: NodeNumber) -> Option<&Payload> {
        if self.delivery(node).gets_delta { self.delta.as_ref() } else { self.whole.as_ref() }
    }

    fn base_for(&self, node: NodeNumber) -> Option<&BaseRecord> {
        self.base_record.as_deref().filter(|_| self.delivery(node).gets_base)
    }

    /// Whether `node` gets a value that is so large that it is sent before its request.
    pub(in crate::coordinator) fn is_large_for(&self, node: NodeNumber) -> bool {
        let base = self.base_for(node).and_then(|base| base.payload.as_ref());
        base.into_iter().chain(self.payload_for(node)).any(|payload| payload.bytes.len() >= LARGE_BULK_BYTES)
    }

    /// How many bytes of the value a replica is sent that has the base.
    pub(super) fn changed_bytes(&self) -> usize {
        self.delta.as_ref().or(self.whole.as_ref()).map_or(0, |payload| payload.bytes.len())
    }

    /// About how many bytes a replica is sent at most.
    pub(in crate::coordinator::update) fn sent_bytes(&self) -> usize {
        let base = self.base_record.as_ref().and_then(|base| base.payload.as_ref());
        let payloads = base.into_iter().chain(self.whole.as_ref().or(self.delta.as_ref()));
        self.key.len() + payloads.map(|payload| payload.bytes.len()).sum::<usize>()
    }

    /// Whether the next write of the key is likely to be a delta, which must not overtake this one.
    pub(in crate::coordinator) fn precedes_deltas(&self) -> bool {
        self.delta.is_some() || matches!(self.value, Some(Value::Tree(_)))
    }

    /// The request that copies the base to `node`, if it gets that, and its last arguments. If `is_large`, the request
    /// has a placeholder for them.
    pub(in crate::coordinator) fn base_request(
        &self,
        node: NodeNumber,
        is_large: bool,
    ) -> Option<(PeerRequest<'_>, &[Bytes])> {
        let BaseRecord { content: (_, expires_at), payload } = self.base_for(node)?;
        let (value, last) = split(payload.as_ref(), is_large);
        let (key, version, ballot) = (&*self.key, self.base, self.ballot);
        let request = UpdateRequest::BaseRecord { record: Record::new(key, value, *expires_at), version, ballot };
        Some((PeerRequest::Update(request), last))
    }

    /// The request for one write, or for all that `are_together`. If `is_large`, it has placeholders for what is added to `values`.
    pub(in crate::coordinator) fn accept_request<'a>(
        writes: &'a [Self],
        are_together: bool,
        node: NodeNumber,
        is_large: bool,
        values: &mut Vec<Bytes>,
    ) -> PeerRequest<'a> {
        let Self { ballot, base, ref entry, .. } = writes[0];
        let mut record = |write: &'a Self| {
            let (value, last) = split(write.payload_for(node), is_large);
            values.extend_from_slice(last);
            Record::new(&write.key, value, write.expires_at)
        };
        if !are_together {
            return PeerRequest::Update(UpdateRequest::Accept {
                record: record(&writes[0]).into(),
                ballot,
                base,
                entry,
            });
        }
        let writes = writes.iter().map(|write| TransactionWrite { record: record(write), base: write.base }).collect();
        PeerRequest::Transaction(TransactionRequest::Accept { ballot, writes, entry })
    }

    /// Has this node's own replica accept the same.
    pub(in crate::coordinator) fn accept_at(
        writes: &[Self],
        are_together: bool,
        own: &Replica,
        now: UnixMs,
    ) -> PeerReply {
        let Self { ballot, base, ref entry, .. } = writes[0];
        for write in writes {
            write.introduce_to(own, now);
        }
        match are_together {
            true => own.accept_all(&writes.iter().map(Self::local).collect::<SmallVec<[_; 4]>>(), ballot, now),
            false => own.accept(writes[0].local().record, (ballot, base), entry, now),
        }
    }

    /// Precedes the write at this node's own replica: stores the base if the replica may lack it, and keeps the delta.
    fn introduce_to(&self, replica: &Replica, now: UnixMs) {
        if let Some(BaseRecord { content: (value, expires_at), .. }) = self.base_for(replica.number) {
            replica.copy_base(
                Record::new(&self.key, value.as_ref().map(NewValue::from), *expires_at),
                (self.base, self.ballot),
                now,
            );
        }
        if let Some((delta, value)) = self.delta.as_ref().zip(self.value.as_ref()) {
            keep_delta(replica, Record::new(&self.key, value, self.expires_at), (self.ballot, self.base), delta);
        }
    }

    /// Stores the write, which is acknowledged, in this node's own replica, or else has the key repaired.
    pub(in crate::coordinator) fn copy_to(&self, replica: &Replica, now: UnixMs) {
        if self.value.is_some() && replica.declines_values() {
            return replica.note_declined(self.slot);
        }
        match replica.store.copy(self.slot, self.local().record, self.ballot, now) {
            CopyResult::Newest | CopyResult::Older(_) => {}
            CopyResult::Conflict(_) | CopyResult::NeedsRefresh(_) => {
                replica.request_repair(&self.key, self.ballot, replica.number);
            }
        }
    }

    /// The write for this node's own store.
    pub(in crate::coordinator) fn local(&self) -> UpdateWrite<'_> {
        let &Self { slot, base, expires_at, .. } = self;
        UpdateWrite {
            slot,
            record: Record::new(&self.key, self.value.as_ref().map(NewValue::from), expires_at),
            base,
            entry: &self.entry,
        }
    }

    /// Adds the write to those that a replica misses.
    pub(in crate::coordinator) fn add_hint(&self, missed: &mut MissedWrites) {
        add_hint(Record::new(&self.key, self.value.as_ref(), self.expires_at), self.ballot, missed);
    }
}

/// Adds what is sent of this node's own write to its backlog, if that is a delta of a large value.
pub(in crate::coordinator::update) fn keep_delta(
    replica: &Replica,
    record: Record<'_, &Value>,
    (version, base): (Version, Version),
    sent: &Payload,
) {
    let Record { key, value, expires_at } = record;
    let value_bytes = value.as_ref().byte_len();
    if sent.format == Format::Delta && replica.is_large_value(value_bytes) {
        // The buffer in which it was made is larger.
        let bytes = Bytes::copy_from_slice(&sent.bytes);
        replica.backlog.keep(&replica.store, key, VersionDelta { base, version, expires_at, bytes }, Some(value_bytes));
    }
}

pub(in crate::coordinator::update) fn fits_in_hint(value: ValueRef<'_>) -> bool {
    value.byte_len() < LARGE_BULK_BYTES && Summary::of(value).is_none() && !value.is_paged()
}

/// Adds an update's write to those that a replica misses, unless its value is too large for a hint.
pub(in crate::coordinator) fn add_hint(record: Record<'_, Option<&Value>>, ballot: Version, missed: &mut MissedWrites) {
    if record.value.is_none_or(|value| fits_in_hint(value.as_ref())) {
        missed.push_payload(record.with_value(record.value.map(Payload::of).as_ref().map(Payload::as_ref)), ballot);
    }
}

/// A value as it stands in a request, which is as a placeholder if `is_large`, and as that request's last arguments.
pub(in crate::coordinator) fn split(payload: Option<&Payload>, is_large: bool) -> (Option<PayloadRef<'_>>, &[Bytes]) {
    match payload {
        None => (None, &[]),
        Some(payload) if is_large => (Some(payload.placeholder()), slice::from_ref(&payload.bytes)),
        Some(payload) => (Some(payload.as_ref()), &[]),
    }
}

/// The delta from one value to the next, if it is worth sending.
pub(in crate::coordinator::update) fn delta_of(before: &Value, after: &Value) -> Option<Payload> {
    if before.as_ref().byte_len() < LONG_BYTES {
        return None;
    }
    let bytes = match (before, after) {
        (Value::String(before), Value::String(after)) if before.as_ptr_range() == after.as_ptr_range() => Bytes::new(),
        _ => {
            let bytes = match after.as_ref().is_paged() {
                true => delta::diff_in_steps(before.as_ref(), after.as_ref())?.concat(),
                false => delta::diff(before.as_ref(), after.as_ref())?,
            };
            debug_assert!(delta::apply(before.as_ref(), &bytes).is_ok_and(|applied| applied == *after));
            bytes.into()
        }
    };
    Some(Payload { format: Format::Delta, bytes })
}

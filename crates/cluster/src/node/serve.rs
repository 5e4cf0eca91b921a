//! Passes each request of a peer to the part of the node that serves it.

use ringkv_base::flush::FlushMarker;
use ringkv_base::pubsub::{Deposit, Message, MessageNumber, SubscriptionQuery};
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_peer::{ArrivedValue, CheckRequest, LedgerRequest, PeerReply, PeerRequest, ServerRequest, ValueRequest};

use super::{Node, membership, persistence, removals, steps};
use crate::replica::{ForwardedUpdate, LargeRecord, Trees, Unserved};

/// What a node leaves to the session of the peer's connection. No reply has been written yet.
pub enum Unanswered<'r> {
    /// A read of this key has found a record that is too large to be copied into the reply.
    LargeRecord(&'r [u8], LargeRecord),
    /// The values in transfer belong to the connection.
    Value(ValueRequest<'r>),
    /// A node knows nothing of clients and scripts.
    Server(ServerRequest<'r>),
    /// Only the coordinator knows which requests are open.
    Ledger(LedgerRequest<'r>),
    /// Only the coordinator can send an early answer, and knows the checks that wait for one.
    Check(CheckRequest<'r>),
    /// The update engine carries it out.
    Forwarded(ForwardedUpdate),
}

impl<'r> From<Unserved<'r>> for Unanswered<'r> {
    fn from(unserved: Unserved<'r>) -> Self {
        match unserved {
            Unserved::LargeRecord(key, record) => Self::LargeRecord(key, record),
            Unserved::Forwarded(update) => Self::Forwarded(update),
        }
    }
}

impl Node {
    /// Serves one request of the peer `from` and appends the reply to `out`. `slot` is that of the first argument, if
    /// known.
    #[expect(clippy::inline_always, reason = "the caller with large values must not cost the other one a call")]
    #[inline(always)]
    pub fn serve<'r>(
        &self,
        from: NodeNumber,
        request: PeerRequest<'r>,
        slot: Option<Slot>,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> Option<Unanswered<'r>> {
        let replica = &*self.replica;
        let slot_of = |key| slot.unwrap_or_else(|| Slot::of_key(key));
        match request {
            PeerRequest::Write { record, version } => {
                replica.write(slot_of(record.key), record, version, now).encode(out);
            }
            PeerRequest::RetryWrite { record, version } => {
                replica.retry_write(record, version, now).encode(out);
            }
            PeerRequest::WriteMany(writes) => replica.write_many(&writes, now).encode(out),
            PeerRequest::Copy { record, version } => {
                replica.copy(record, version, now).encode(out);
            }
            PeerRequest::Revert { key, version } => replica.revert(key, version, now).encode(out),
            PeerRequest::Read { key } | PeerRequest::ReadWhole { key } => {
                let trees = if matches!(request, PeerRequest::Read { .. }) { Trees::Summarized } else { Trees::Whole };
                let large = replica.read((from, slot_of(key)), key, trees, now, out)?;
                return Some(Unanswered::LargeRecord(key, large));
            }
            PeerRequest::ReadHeld { key } => {
                let large = replica.read_held(slot_of(key), key, now, out)?;
                return Some(Unanswered::LargeRecord(key, large));
            }
            PeerRequest::ReadDecided { key } => replica.read_own_decision(slot_of(key), key, now, out),
            PeerRequest::Evict { horizon } => self.memory.raise_horizon(horizon, now).encode(out),
            PeerRequest::Disk(request) => persistence::serve(self, from, request, now).encode(out),
            PeerRequest::Removal(request) => removals::serve(self, request, now).encode(out),
            PeerRequest::ReadMany(keys) => replica.read_many(&[], &keys, now, out),
            PeerRequest::ReadBrief { marks, keys } => replica.read_brief(from, marks, &keys, now, out),
            PeerRequest::Check(request) => return Some(Unanswered::Check(request)),
            PeerRequest::Watermark(watermark) => {
                replica.note_watermark(from, watermark, now);
                PeerReply::Ok.encode(out);
            }
            PeerRequest::Keys { slot, from } => replica.keys(slot, from, now).encode(out),
            PeerRequest::Digest(scope) => {
                let (flush_markers, digests) = (replica.store.flush_markers(), replica.digests(from, scope, now));
                PeerReply::Digests { flush_markers, digests }.encode(out);
            }
            PeerRequest::Membership(json) => membership::serve(self, from, json).encode(out),
            PeerRequest::Count { .. } | PeerRequest::CountIn { .. } | PeerRequest::Scan(_)
                if self.membership.is_switching() =>
            {
                membership::other_epoch().encode(out);
            }
            PeerRequest::Count { .. } | PeerRequest::CountIn { .. } if replica.syncing.count() > 0 => {
                PeerReply::Syncing.encode(out);
            }
            PeerRequest::Count { alive } => PeerReply::Integer(replica.count_keys(&alive)).encode(out),
            PeerRequest::CountIn { alive, database } => replica.count_keys_in(&alive, database, now).encode(out),
            PeerRequest::UsesDatabases(marker) => {
                PeerReply::Integer(replica.uses_databases(marker, now).into()).encode(out);
            }
            PeerRequest::Scan(scan) => replica.scan(&scan, now).encode(out),
            PeerRequest::RandomKey { random, nodes } => replica.random_key_for_peer(random, &nodes, now).encode(out),
            PeerRequest::Publish(message, number) => self.deliver(message, number).encode(out),
            PeerRequest::LastMessage(number) => self.check_last_message(number).encode(out),
            PeerRequest::Deposit(deposit) => self.keep_deposit(deposit).encode(out),
            PeerRequest::Subscriptions(query) => self.find_subscriptions(&query).encode(out),
            PeerRequest::SlotDigests(slots) => replica.slot_digests(&slots, now).encode(out),
            PeerRequest::SlotChanges(question) => replica.slot_changes(question, now).encode(out),
            PeerRequest::Clock if replica.syncing.count() > 0 => PeerReply::Syncing.encode(out),
            PeerRequest::Clock | PeerRequest::MaxPromise => PeerReply::Integer(replica.clock.last().0).encode(out),
            PeerRequest::Heartbeat => PeerReply::Integer(replica.machine_time().0).encode(out),
            PeerRequest::PausePromises => replica.pause_promises_for_peer(from, now).encode(out),
            PeerRequest::Flush { version, is_committed } => {
                replica.serve_flush(from, version.into(), is_committed, now).encode(out);
            }
            PeerRequest::FlushDatabase { database, version, is_committed } => {
                replica
                    .serve_flush(from, FlushMarker { database: Some(database), version }, is_committed, now)
                    .encode(out);
            }
            PeerRequest::Update(request) => {
                return replica.serve_update(from, request, &[], now, out).map(Unanswered::from);
            }
            PeerRequest::Transaction(request) => replica.serve_transaction(request, &[], now).encode(out),
            PeerRequest::Steps(request) => steps::serve(replica, from, request, &[], now, out),
            PeerRequest::Backlog(request) => {
                let (key, large) = self.large_values.source.serve(from, request, now, out)?;
                return Some(Unanswered::LargeRecord(key, large));
            }
            PeerRequest::Ledger(request) => return Some(Unanswered::Ledger(request)),
            PeerRequest::Value(request) => return Some(Unanswered::Value(request)),
            PeerRequest::Server(request) => return Some(Unanswered::Server(request)),
        }
        None
    }

    /// As [`Self::serve`], for a request whose large arguments lie in `values`. Writes and updates store them without a copy.
    pub fn serve_with_values<'r>(
        &self,
        from: NodeNumber,
        request: PeerRequest<'r>,
        values: &[ArrivedValue],
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> Option<Unanswered<'r>> {
        let replica = &*self.replica;
        match (request, values) {
            (PeerRequest::Write { record: record @ Record { value: Some(_), .. }, version }, [value]) => {
                let record = record.with_value(value.bytes.clone());
                replica.write_large(Slot::of_key(record.key), record, version, now).encode(out);
            }
            (PeerRequest::Update(request), _) => {
                return replica.serve_update(from, request, values, now, out).map(Unanswered::from);
            }
            (PeerRequest::Transaction(request), _) => replica.serve_transaction(request, values, now).encode(out),
            (PeerRequest::Steps(request), _) => steps::serve(replica, from, request, values, now, out),
            (request, _) => return self.serve(from, request, None, now, out),
        }
        None
    }

    fn deliver(&self, message: Message<'_>, number: Option<MessageNumber>) -> PeerReply {
        self.subscriptions.deliver_from_peer(message, number).map_or(PeerReply::Missing, PeerReply::Integer)
    }

    fn check_last_message(&self, number: MessageNumber) -> PeerReply {
        self.subscriptions.check_last_number(number);
        PeerReply::Ok
    }

    fn keep_deposit(&self, deposit: Deposit) -> PeerReply {
        self.subscriptions.deposits.add(deposit, tokio::time::Instant::now());
        PeerReply::Ok
    }

    fn find_subscriptions(&self, query: &SubscriptionQuery<'_>) -> PeerReply {
        match self.subscriptions.find(query) {
            Some(found) => PeerReply::Subscribers(found),
            None => PeerReply::Refused("ERR the names take too much memory".to_owned()),
        }
    }
}

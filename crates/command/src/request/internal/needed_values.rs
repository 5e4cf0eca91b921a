//! The cold values that the request of a peer needs: those that are sent, and the bases of deltas.

use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_cluster::node::Unloaded;
use ringkv_peer::{
    BacklogRequest, Format, OmittedValues, PeerRequest, ReadResults, RecordAccess, Reference, Step, Summary,
    TransactionRequest, UpdateRequest, WireRecord,
};
use ringkv_store::{LocalKvStore, StoredRecord};

/// Whether a request may store values.
pub(in crate::request) fn adds_data(request: &PeerRequest<'_>) -> bool {
    use PeerRequest as Request;
    matches!(
        request,
        Request::Write { .. }
            | Request::WriteMany(_)
            | Request::Copy { .. }
            | Request::Update(_)
            | Request::Transaction(_)
            | Request::Steps(_)
            | Request::Value(_)
    )
}

/// The values that have to be loaded before a request is served.
pub(in crate::request) fn of(store: &LocalKvStore, request: &PeerRequest<'_>, now: UnixMs) -> Unloaded {
    let mut needed = Needed { store, now, values: Unloaded::default() };
    match request {
        PeerRequest::Read { key } => needed.add_if(key, |record| is_sent(record, false)),
        PeerRequest::ReadDecided { key } => needed.add_if(key, |record| is_sent(record, true)),
        PeerRequest::ReadWhole { key }
        | PeerRequest::ReadHeld { key }
        | PeerRequest::Backlog(
            BacklogRequest::Snapshot(key)
            | BacklogRequest::Changes { key, access: RecordAccess::Read | RecordAccess::ReadHeld, .. },
        ) => needed.add_if(key, |_| true),
        PeerRequest::ReadMany(keys) => needed.add_reads(keys, &[]),
        PeerRequest::ReadBrief { marks, keys } => needed.add_reads(keys, marks),
        PeerRequest::Update(request) => needed.add_update(request),
        PeerRequest::Transaction(request) => needed.add_transaction(request),
        PeerRequest::Steps(steps) => {
            for step in steps.as_slice() {
                match step {
                    Step::Update(request) => needed.add_update(request),
                    Step::Transaction(request) => needed.add_transaction(request),
                }
            }
        }
        _ => {}
    }
    needed.values
}

fn is_sent(record: &StoredRecord, is_brief: bool) -> bool {
    record.info().is_some_and(|info| Summary::of_unloaded(info, is_brief).is_none())
}

struct Needed<'a> {
    store: &'a LocalKvStore,
    now: UnixMs,
    values: Unloaded,
}

impl Needed<'_> {
    fn add_if(&mut self, key: &[u8], is_needed: impl FnOnce(&StoredRecord) -> bool) {
        if let Some(record) = self.store.peek_unloaded(Slot::of_key(key), key, self.now).filter(is_needed) {
            self.values.push(record);
        }
    }

    /// The values that do not fit into one reply are asked for again, each alone.
    fn add_reads(&mut self, keys: &[&[u8]], marks: &[u8]) {
        for (position, key) in keys.iter().enumerate() {
            let room = ReadResults::VALUE_BYTES_MAX - self.values.bytes();
            self.add_if(key, |record| {
                record.value_bytes() <= room && is_sent(record, ReadResults::is_brief(position, marks))
            });
        }
    }

    fn add_update(&mut self, request: &UpdateRequest<'_>) {
        match request {
            UpdateRequest::Prepare { key, omitted, .. } => self.add_if(key, |record| match *omitted {
                OmittedValues::Nothing => true,
                OmittedValues::Long => false,
                OmittedValues::Known(known) if record.version() <= known => false,
                OmittedValues::Known(_) | OmittedValues::Trees => is_sent(record, false),
            }),
            UpdateRequest::Accept { record, .. } => self.add_base(record),
            UpdateRequest::Conditional(writes) => writes.iter().for_each(|write| self.add_base(&write.record)),
            _ => {}
        }
    }

    fn add_transaction(&mut self, request: &TransactionRequest<'_>) {
        if let TransactionRequest::Accept { writes, .. } = request {
            for write in writes {
                self.add_base(&write.record);
            }
        }
    }

    fn add_base(&mut self, record: &WireRecord<'_>) {
        if record.value.is_some_and(|value| value.format == Format::Delta) {
            self.add_if(record.key, |_| true);
        } else if let Some(source) = record.value.and_then(Reference::parse) {
            self.add_if(source.key, |_| true);
        }
    }
}

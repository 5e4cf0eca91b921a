//! Commands on keys. Keys that this node can read or write alone are served during dispatch; the others become
//! operations of the batch.

use bytes::Bytes;
use ringkv_base::codec::{LARGE_BULK_BYTES, Request, reply};
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_store::{BriefLookups, Lookup, StoredRecord};
use smallvec::SmallVec;

use crate::catalog::spec::CommandSpec;
use crate::errors::CommandError;
use crate::request::batch::{PartialReply, ReplyKind};
use crate::request::context::{Context, Flow};
use crate::request::strict_reads;
use crate::request::updates::{self, Motive, Place, Route, WriteWay, route};

use super::contended_writes::{is_contended_write, write_as_update};
use super::expiry::{ExpiryUnit, parse_set_options};
use super::read_query::{self, ParseRead, ReadQuery};
use super::several_writes::write_at_once;
use super::snapshot_reads;

/// Maximum number of keys of one command in one batch, before other clients are served.
const KEYS_PER_BATCH_MAX: usize = 1024;

impl Context<'_> {
    /// GET, STRLEN, TYPE, TTL and the other commands that read one key.
    pub(crate) fn read(&mut self, query: ReadQuery) -> Flow {
        let request = self.request;
        let slot = self.slot;
        if self.batch.conditions.reads_strictly {
            return strict_reads::serve(self, &[1], ReplyKind::Read(query), query.is_brief());
        } else if self.batch.read_has_to_wait(slot) {
            return self.follow();
        }
        self.query_key(request, 1, slot, query);
        Flow::Next
    }

    /// As [`Self::read`], for any command that reads one key as `parse` says. The key of OBJECT and MEMORY follows the
    /// subcommand.
    pub(crate) fn read_one(&mut self, spec: &CommandSpec, parse: ParseRead) -> Result<Flow, CommandError> {
        if spec.handler.is_some() && self.may_forward_query(self.slot) {
            return self.update(spec).expect("it has a handler");
        }
        let (request, argument) = (self.request, spec.keys.map_or(1, |keys| usize::from(keys.first)));
        let args: SmallVec<[&[u8]; 8]> = request.args().collect();
        let query = parse(&args, self.now)?;
        let slot = if argument == 1 { self.slot } else { Slot::of_key(args[argument]) };
        if self.batch.conditions.reads_strictly {
            return Ok(strict_reads::serve(self, &[argument], ReplyKind::Read(query), query.is_brief()));
        } else if self.batch.read_has_to_wait(slot) {
            return Ok(self.follow_with(slot, &[argument]));
        }
        self.query_key(request, argument, slot, query);
        Ok(Flow::Next)
    }

    #[inline]
    fn query_key(&mut self, request: &Request<'_>, argument: usize, slot: Slot, query: ReadQuery) {
        if query.is_brief() {
            self.read_key_briefly(request, argument, slot, query);
        } else {
            self.read_key(request, argument, slot, query);
        }
    }

    /// Leaves the key idle. Within `read_key`, the guard would cost each GET 30 instructions.
    #[inline(never)]
    fn read_key_briefly(&mut self, request: &Request<'_>, argument: usize, slot: Slot, query: ReadQuery) {
        let _brief = BriefLookups::begin();
        self.read_key(request, argument, slot, query);
    }

    #[inline]
    fn read_key(&mut self, request: &Request<'_>, argument: usize, slot: Slot, query: ReadQuery) {
        let (batch, protocol) = (&mut *self.batch, self.state.protocol);
        let (coordinator, quorum) = (&self.server.coordinator, self.state.quorum);
        let local_reply = coordinator.read_local_with(quorum, slot, request.arg(argument), self.now, |lookup| {
            batch.timer.add_lookup(lookup.live().is_some());
            match lookup.live().filter(|_| query.wants_string()).and_then(StoredRecord::large_value) {
                None => read_query::reply_from_store(query, lookup, protocol, &mut batch.out),
                Some(value) => batch.push_large_value(value),
            }
        });
        if local_reply.is_none() {
            self.batch.push_read(slot, request.bytes(argument), query.is_brief());
            self.batch.push_reply(1, ReplyKind::Read(query), protocol);
        }
    }

    /// Serves MGET or EXISTS if the connection is strict.
    fn read_all_strictly(&mut self, kind: ReplyKind) -> Option<Flow> {
        (self.batch.conditions.reads_strictly && self.resume_at == 0).then(|| {
            let positions: SmallVec<[usize; 16]> = (1..self.request.len()).collect();
            strict_reads::serve(self, &positions, kind, kind == ReplyKind::Existing)
        })
    }

    /// Serves MGET or EXISTS if it has to wait for an earlier command of its batch.
    #[cold]
    fn follow_with_all(&mut self) -> Flow {
        if self.resume_at > 0 || self.request.len() > KEYS_PER_BATCH_MAX {
            return Flow::Barrier;
        }
        self.follow_with(self.slot, &(1..self.request.len()).collect::<Vec<_>>())
    }

    /// MGET. If one key fails, the whole command fails, unless it has too many keys for one batch: then the error takes
    /// the place of that key's value.
    pub(crate) fn read_many(&mut self) -> Flow {
        if let Some(flow) = self.read_all_strictly(ReplyKind::Strings).or_else(|| snapshot_reads::read_many(self)) {
            return flow;
        }
        let (request, from) = (self.request, self.resume_at.max(1));
        let (end, coverage) = self.batch_end(request, from, 1);
        if (from..end).any(|argument| self.batch.read_has_to_wait(Slot::of_key(request.arg(argument)))) {
            return self.follow_with_all();
        }
        let (at, first) = (self.batch.out.len(), self.batch.reply_count());
        if from == 1 {
            reply::array(&mut self.batch.out, request.len() - 1);
        }
        for argument in from..end {
            if argument > from && self.batch.is_full() {
                return Flow::Resume(argument);
            }
            self.read_key(request, argument, Slot::of_key(request.arg(argument)), ReadQuery::ValueOrNil);
        }
        if from == 1 && coverage == Coverage::All && self.batch.reply_count() > first {
            self.batch.group_replies(at, first, self.state.protocol);
        }
        coverage.flow(end)
    }

    /// EXISTS: the number of keys that have a value. A key that is given several times counts several times.
    pub(crate) fn count_existing(&mut self) -> Flow {
        if let Some(flow) = self.read_all_strictly(ReplyKind::Existing).or_else(|| snapshot_reads::count_existing(self))
        {
            return flow;
        }
        let (request, from) = (self.request, self.resume_at.max(1));
        let (end, coverage) = self.batch_end(request, from, 1);
        if (from..end).any(|argument| self.batch.read_has_to_wait(Slot::of_key(request.arg(argument)))) {
            return self.follow_with_all();
        }
        let (mut queued, mut counted) = (0, 0);
        for argument in from..end {
            if argument > from && self.batch.is_full() {
                self.push_multi_key_reply(
                    (queued, counted),
                    Coverage::Partial,
                    ReplyKind::Existing,
                    PartialReply::Existing,
                );
                return Flow::Resume(argument);
            }
            let slot = Slot::of_key(request.arg(argument));
            let _brief = BriefLookups::begin();
            let is_live = |lookup: Lookup<'_>| lookup.live().is_some();
            let (coordinator, quorum) = (&self.server.coordinator, self.state.quorum);
            match coordinator.read_local_with(quorum, slot, request.arg(argument), self.now, is_live) {
                Some(live) => {
                    self.batch.timer.add_lookup(live);
                    counted += i64::from(live);
                }
                None => {
                    self.batch.push_read(slot, request.bytes(argument), true);
                    queued += 1;
                }
            }
        }
        self.push_multi_key_reply((queued, counted), coverage, ReplyKind::Existing, PartialReply::Existing);
        coverage.flow(end)
    }

    /// DEL, UNLINK: the number of keys that had a value.
    pub(crate) fn delete(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        if self.request.len() == 2 && self.write_way(Motive::Deletion, 1..2) == WriteWay::Update {
            return Ok(self.delete_single());
        }
        write_at_once(self, spec).unwrap_or_else(|| Ok(self.delete_key_by_key()))
    }

    /// Deletes the only key by an update, so that only one of several clients that delete the same value counts it.
    fn delete_single(&mut self) -> Flow {
        let Context { server, request, slot, now, .. } = *self;
        let place = if server.coordinator.is_only_replica(slot) { Place::Here } else { Place::Cluster };
        if route(place, || self.batch.earlier(|| Some([slot]))) == Route::NextBatch {
            return Flow::Barrier;
        }
        match server.coordinator.write_local(slot, Record::new(request.arg(1), None, None), now) {
            Some(before) => reply::integer(&mut self.batch.out, before.live.into()),
            None => self.batch.push_update_with_reply(updates::deletion(slot, request.bytes(1), self.state.protocol)),
        }
        Flow::Next
    }

    /// Deletes each key by a plain write, in a cluster that allows no transaction.
    fn delete_key_by_key(&mut self) -> Flow {
        let request = self.request;
        let from = self.resume_at.max(1);
        let (end, coverage) = self.batch_end(request, from, 1);
        if self.any_write_has_to_wait(from..end) {
            return Flow::Barrier;
        }
        let mut queued = 0;
        let mut counted = 0;
        for argument in from..end {
            let slot = Slot::of_key(request.arg(argument));
            let tombstone = Record::new(request.arg(argument), None, None);
            if let Some(before) = self.server.coordinator.write_local(slot, tombstone, self.now) {
                counted += i64::from(before.live);
            } else {
                self.batch.push_write(slot, request.bytes(argument), None, None);
                queued += 1;
            }
        }
        self.push_multi_key_reply((queued, counted), coverage, ReplyKind::Deleted, PartialReply::Deleted);
        coverage.flow(end)
    }

    /// MSET.
    pub(crate) fn write_many(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        match self.request.len() {
            3 => Ok(self.write_single(2, None)),
            words if words.is_multiple_of(2) => Err(CommandError::WrongArity("mset")),
            _ => write_at_once(self, spec).unwrap_or_else(|| Ok(self.write_key_by_key())),
        }
    }

    /// Writes each pair of an MSET by a plain write, in a cluster that allows no transaction.
    fn write_key_by_key(&mut self) -> Flow {
        let request = self.request;
        let from = self.resume_at.max(1);
        let (end, coverage) = self.batch_end(request, from, 2);
        let positions = (from..end).step_by(2);
        if self.any_write_has_to_wait(positions.clone()) {
            return Flow::Barrier;
        }
        let mut queued = 0;
        for argument in positions {
            let slot = Slot::of_key(request.arg(argument));
            queued += usize::from(self.write_key(request, (argument, argument + 1), slot, None));
        }
        self.push_multi_key_reply((queued, 0), coverage, ReplyKind::Stored, PartialReply::Stored);
        coverage.flow(end)
    }

    /// Whether the plain write of a key at one of these `positions` has to follow an earlier command of its batch.
    fn any_write_has_to_wait(&self, positions: impl Iterator<Item = usize>) -> bool {
        let mut slots = positions.map(|position| Slot::of_key(self.request.arg(position)));
        slots.any(|slot| self.batch.write_has_to_wait(slot, self.state.quorum))
    }

    /// SET. With NX, XX, GET, KEEPTTL or a comparison it depends on what the key holds, and is an update.
    #[inline]
    pub(crate) fn write(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        match self.request.len() {
            3 => Ok(self.write_single(2, None)),
            _ => self.write_with_options(spec),
        }
    }

    /// SET with options.
    #[inline(never)]
    fn write_with_options(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        let options = parse_set_options(self.request.args().skip(3), self.now)?;
        match options.needs_current_value() {
            true => self.update(spec).expect("SET has a rule"),
            false => Ok(self.write_single(2, options.expiry.resolve(None))),
        }
    }

    /// SETEX key seconds value; PSETEX key milliseconds value.
    pub(crate) fn write_expiring(&mut self, spec: &CommandSpec, unit: ExpiryUnit) -> Result<Flow, CommandError> {
        let expires_at = unit.expiry(self.request.arg(2), self.now, spec.name)?;
        Ok(self.write_single(3, Some(expires_at)))
    }

    /// MSETNX. A wrong number of arguments is reported before keys in different slots are.
    pub(crate) fn write_many_if_absent(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        match self.request.len() % 2 {
            0 => Err(CommandError::WrongArity(spec.name)),
            _ => self.update(spec).expect("MSETNX has a rule"),
        }
    }

    /// Writes the value at argument `value` to the only key, and replies `OK`.
    #[inline(never)]
    fn write_single(&mut self, value: usize, expires_at: Option<UnixMs>) -> Flow {
        let (request, slot) = (self.request, self.slot);
        if is_contended_write(self) {
            return write_as_update(self);
        }
        if self.batch.write_has_to_wait(slot, self.state.quorum) {
            return self.follow();
        }
        if self.batch.begins_series() && self.may_join_chain(&[1], &[slot]) {
            return write_as_update(self);
        }
        match self.write_key(request, (1, value), slot, expires_at) {
            true => self.batch.push_reply(1, ReplyKind::Stored, self.state.protocol),
            false => reply::ok(&mut self.batch.out),
        }
        Flow::Next
    }

    /// Writes a key and its value, given by their argument numbers. Returns whether the write was queued rather than
    /// completed here.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "a call takes a quarter of all that it does")]
    fn write_key(
        &mut self,
        request: &Request<'_>,
        pair: (usize, usize),
        slot: Slot,
        expires_at: Option<UnixMs>,
    ) -> bool {
        let (key, value) = (request.arg(pair.0), request.arg(pair.1));
        if value.len() >= LARGE_BULK_BYTES {
            return self.write_large(request, pair, slot, expires_at);
        }
        if self.server.coordinator.write_local(slot, Record::new(key, Some(value), expires_at), self.now).is_some() {
            return false;
        }
        let value: Bytes = request.bytes(pair.1);
        self.batch.push_write(slot, request.bytes(pair.0), Some(value), expires_at);
        true
    }

    /// As [`Self::write_key`], for a large value. It stays in the buffer in which it was received, unless that holds
    /// other data too.
    #[cold]
    fn write_large(
        &mut self,
        request: &Request<'_>,
        pair: (usize, usize),
        slot: Slot,
        expires_at: Option<UnixMs>,
    ) -> bool {
        let key = request.arg(pair.0);
        let value = request.unshared_bytes(pair.1).unwrap_or_else(|| Bytes::copy_from_slice(request.arg(pair.1)));
        if self.server.coordinator.write_large_local(slot, Record::new(key, &value, expires_at), self.now).is_some() {
            return false;
        }
        self.batch.push_write(slot, Bytes::copy_from_slice(key), Some(value), expires_at);
        true
    }

    /// The argument before which this batch ends a command with many keys, of `step` arguments each, and whether that
    /// is the end of the command.
    fn batch_end(&self, request: &Request<'_>, from: usize, step: usize) -> (usize, Coverage) {
        let keys = KEYS_PER_BATCH_MAX.min(self.batch.room().max(1));
        let end = from.saturating_add(keys * step);
        if end < request.len() { (end, Coverage::Partial) } else { (request.len(), Coverage::All) }
    }

    /// Adds the reply of a command with many keys, or a part of it, for `queued` operations and keys `counted` during
    /// dispatch.
    fn push_multi_key_reply(
        &mut self,
        (queued, counted): (usize, i64),
        coverage: Coverage,
        whole: ReplyKind,
        part: PartialReply,
    ) {
        let kind = if coverage == Coverage::All { whole } else { ReplyKind::Partial(part) };
        self.batch.push_counted_reply(queued, counted, kind, self.state.protocol);
    }
}

/// The part of a command's keys that a batch covers: up to the last one, or less.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    All,
    Partial,
}

impl Coverage {
    fn flow(self, end: usize) -> Flow {
        match self {
            Self::All => Flow::Next,
            Self::Partial => Flow::Resume(end),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::TestBench;

    #[test]
    fn counts_of_one_pipeline_are_separate() {
        let mut bench = TestBench::single_node();
        let answers =
            bench.ask_pipelined(&["MSET a 1 b 2 c 3", "EXISTS a b", "EXISTS c x", "DEL a b x", "DEL c", "DEL c"]);
        assert_eq!(answers, "+OK\r\n:2\r\n:1\r\n:2\r\n:1\r\n:0\r\n");
    }
}

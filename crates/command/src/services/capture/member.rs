//! One node's part in captures: it pauses for a snapshot, keeps the captures of its store, and shows what they have.
//!
//! No step waits, since that would hold up the link. A pause and a capture both end by themselves if their reader vanishes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::flush::MarkerSet;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::util::task;
use ringkv_base::version::{Incarnation, Version};
use ringkv_cluster::replica::Replica;
use ringkv_store::{Capture, CaptureReader, Position, RecordMeta, StoredRecord};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::dump::{CHUNK_BYTES, Dump};
use super::messages::{Answer, Batch, Listing, Request, Step};
use crate::admin::client::pause::{Pause, PauseScope};

/// After a pause, clients are served for this many times as long before the next one.
const SERVING_FACTOR: u32 = 4;
/// A capture ends if nobody asks for it for so long. That is twice the time for which the tools wait for a node that hangs.
pub(super) const LEASE: Duration = Duration::from_mins(2);
pub(super) const CAPTURES_MAX: usize = 16;

/// How long a pause may last. It stays well below the time after which requests give up.
pub(super) fn pause_limit(replica: &Replica, wanted: Duration) -> Duration {
    wanted.min(replica.config.request_timeout() / 2)
}

/// The captures of this node.
#[derive(Default)]
pub(crate) struct OpenCaptures {
    state: Mutex<State>,
    /// Notified when something begins that has to end in time.
    has_begun: Notify,
}

#[derive(Default)]
struct State {
    open: Vec<Open>,
    paused: Option<Paused>,
    /// No pause begins before then.
    serves_until: Option<Instant>,
}

/// The pause for one snapshot.
#[derive(Clone, Copy)]
struct Paused {
    id: Version,
    since: Instant,
    until: Instant,
}

struct Open {
    id: Version,
    capture: Arc<Capture>,
    /// A node discards records only under another placement or as another incarnation, so either ends the capture.
    began_in: (u64, Incarnation),
    used_at: Instant,
    markers: MarkerSet,
    /// The last batch of changes, which may be asked for again.
    batch: Batch,
    /// The name of the last dump, and the dump once it is prepared.
    dump: Option<(Version, Arc<Mutex<Option<Dump>>>)>,
}

impl OpenCaptures {
    pub(super) fn serve(&self, replica: &Replica, clients: &Pause, request: &Request) -> Answer {
        let &Request { id, epoch, ref step } = request;
        let state = &mut *self.state.lock();
        if matches!(step, Step::Pause(_) | Step::Mark | Step::Follow) {
            self.has_begun.notify_one();
        }
        match step {
            Step::Close => {
                state.end_pause(replica, id);
                state.close(replica, |open| open.id == id);
                Answer::Done
            }
            _ if epoch != replica.topology.epoch => Answer::Busy,
            Step::Pause(wanted) => state.pause(replica, clients, id, pause_limit(replica, *wanted)),
            Step::Resume(paused) => state.resume(replica, id, paused),
            Step::Check if !state.may_pause() => Answer::Busy,
            _ if replica.syncing.count() > 0 => Answer::Syncing,
            Step::Check | Step::Mark | Step::Follow if state.open.len() >= CAPTURES_MAX => Answer::Full,
            Step::Check => Answer::Done,
            Step::Mark => state.mark(replica, id),
            Step::Follow => state.follow(replica, id),
            Step::Changes(after) => state.read(replica, id, |open| open.changes(replica, *after)),
            Step::List(from) => state.read(replica, id, |open| open.list(replica, *from)),
            Step::Find(keys) => state.read(replica, id, |open| open.find(replica, keys)),
            Step::Dump(name, keys) => state.read(replica, id, |open| open.dump(replica, *name, keys)),
            Step::Chunk(name, offset) => state.read(replica, id, |open| Some(open.chunk(*name, *offset))),
        }
    }

    /// Ends pauses and captures when their time is over. Runs until it is dropped.
    pub(super) async fn expire(&self, replica: &Replica) {
        loop {
            let next = self.state.lock().expire(replica, Instant::now());
            match next {
                // After a timeout as after a notification, the loop looks again.
                Some(next) => drop(timeout_at(next, self.has_begun.notified()).await),
                None => self.has_begun.notified().await,
            }
        }
    }
}

impl State {
    fn may_pause(&self) -> bool {
        self.paused.is_none() && self.serves_until.is_none_or(|until| Instant::now() >= until)
    }

    fn is_paused_for(&self, id: Version) -> bool {
        self.paused.is_some_and(|paused| paused.id == id)
    }

    fn pause(&mut self, replica: &Replica, clients: &Pause, id: Version, limit: Duration) -> Answer {
        if self.may_pause() {
            let now = Instant::now();
            self.paused = Some(Paused { id, since: now, until: now + limit });
            replica.topology.hold_permits();
            if writes_despite_pause(replica) {
                clients.begin(PauseScope::Write, limit);
                self.serves_until = Some(now + limit * (1 + SERVING_FACTOR));
            }
        }
        if !self.is_paused_for(id) {
            return Answer::Busy;
        }
        if replica.topology.has_permits() { Answer::NotYet } else { Answer::Done }
    }

    fn mark(&mut self, replica: &Replica, id: Version) -> Answer {
        if !self.is_paused_for(id) && !replica.topology.is_single_node() {
            return Answer::Busy;
        }
        self.close(replica, |open| open.id == id);
        if has_intents(replica) {
            return Answer::NotYet;
        }
        let markers = replica.store.applied_markers();
        let Some(capture) = CaptureReader(&replica.store).open_snapshot() else { return Answer::NotYet };
        self.open.push(Open { markers, ..Open::new(replica, id, capture) });
        // Another thread may have stored an intent and its writes in the meantime.
        if has_intents(replica) { Answer::NotYet } else { Answer::Done }
    }

    fn resume(&mut self, replica: &Replica, id: Version, paused: &[NodeNumber]) -> Answer {
        let paused = if writes_despite_pause(replica) { &[] } else { paused };
        let mut snapshot = self.open.iter().filter(|open| open.id == id);
        let is_sound = self.is_paused_for(id) && snapshot.all(|open| open.capture.has_only_writes_of(paused));
        self.end_pause(replica, id);
        if is_sound { Answer::Done } else { Answer::Busy }
    }

    fn end_pause(&mut self, replica: &Replica, id: Version) {
        if let Some(Paused { since, until, .. }) = self.paused.take_if(|paused| paused.id == id) {
            replica.topology.release_permits();
            let serving = since.elapsed().min(until - since) * SERVING_FACTOR;
            self.serves_until = self.serves_until.max(Some(Instant::now() + serving));
        }
    }

    fn follow(&mut self, replica: &Replica, id: Version) -> Answer {
        self.close(replica, |open| open.id == id);
        // Batches are numbered from the clock on, so the cursor of an earlier capture with this id does not fit.
        let batch = Batch { number: replica.next_id().hlc().0, ..Batch::default() };
        let capture = CaptureReader(&replica.store).open_live();
        self.open.push(Open { batch: batch.clone(), ..Open::new(replica, id, capture) });
        Answer::Changes(batch)
    }

    /// Lets `act` read from a capture. Its answer counts if the capture is still sound afterwards.
    fn read(&mut self, replica: &Replica, id: Version, act: impl FnOnce(&mut Open) -> Option<Answer>) -> Answer {
        let Some(open) = self.open.iter_mut().find(|open| open.id == id) else { return Answer::Lost };
        open.used_at = Instant::now();
        let answer = act(open);
        if open.is_sound(replica) {
            return answer.unwrap_or(Answer::Lost);
        }
        self.close(replica, |open| open.id == id);
        Answer::Lost
    }

    fn close(&mut self, replica: &Replica, ends: impl Fn(&mut Open) -> bool) {
        for open in self.open.extract_if(.., ends) {
            CaptureReader(&replica.store).close(&open.capture);
            task::spawn_blocking(move || drop(open));
        }
    }

    /// Ends what is over, and returns when the next thing will be.
    fn expire(&mut self, replica: &Replica, now: Instant) -> Option<Instant> {
        if let Some(Paused { id, until, .. }) = self.paused
            && now >= until
        {
            self.end_pause(replica, id);
            self.close(replica, |open| open.id == id);
        }
        self.close(replica, |open| now >= open.used_at + LEASE);
        let pause_end = self.paused.map(|paused| paused.until);
        self.open.iter().map(|open| open.used_at + LEASE).chain(pause_end).min()
    }
}

impl Open {
    fn new(replica: &Replica, id: Version, capture: Arc<Capture>) -> Self {
        let began_in = (replica.topology.epoch, replica.incarnation());
        let markers = MarkerSet::default();
        Self { id, capture, began_in, used_at: Instant::now(), markers, batch: Batch::default(), dump: None }
    }

    fn is_sound(&self, replica: &Replica) -> bool {
        !self.capture.is_lost()
            && replica.syncing.count() == 0
            && self.began_in == (replica.topology.epoch, replica.incarnation())
    }

    fn changes(&mut self, replica: &Replica, after: u64) -> Option<Answer> {
        let number = after.checked_add(1)?;
        if self.batch.number == after {
            // Intents come first: a transaction that has ended by then has its keys among the changes.
            let has_intents = has_intents(replica);
            let (keys, left) = self.capture.take_changed()?;
            self.batch = Batch { number, is_last: left == 0, has_intents, keys };
        } else {
            self.batch.is_last = false;
        }
        (self.batch.number == number).then(|| Answer::Changes(self.batch.clone()))
    }

    fn list(&self, replica: &Replica, from: Position) -> Option<Answer> {
        let (records, end) = CaptureReader(&replica.store).page(&self.capture, from)?;
        Some(self.listing(records.iter(), end, replica.wall.now()))
    }

    fn find(&self, replica: &Replica, keys: &[Bytes]) -> Option<Answer> {
        let records = CaptureReader(&replica.store).records(&self.capture, keys)?;
        Some(self.listing(records.iter().flatten(), Position::END, replica.wall.now()))
    }

    fn listing<'a>(&self, records: impl Iterator<Item = &'a StoredRecord>, end: Position, now: UnixMs) -> Answer {
        let records = records.map(|record| RecordMeta::of(record, now)).collect();
        Answer::Listing(Listing { markers: self.markers.clone(), end, records })
    }

    fn dump(&mut self, replica: &Replica, name: Version, keys: &[Bytes]) -> Option<Answer> {
        let records = CaptureReader(&replica.store).records(&self.capture, keys)?;
        let size: usize = records.iter().flatten().map(StoredRecord::value_bytes).sum();
        let is_quick = size <= CHUNK_BYTES && records.iter().flatten().all(|record| record.unloaded().is_none());
        let place = Arc::new(Mutex::new(None));
        self.dump = Some((name, Arc::clone(&place)));
        let now = replica.wall.now();
        let memory = replica.working_memory.clone();
        let prepare = move || {
            let dump = Dump::new(&records, now, &memory);
            *place.lock() = Some(dump);
        };
        if is_quick {
            prepare();
        } else {
            task::spawn_blocking(prepare);
        }
        Some(self.chunk(name, 0))
    }

    fn chunk(&mut self, name: Version, offset: usize) -> Answer {
        let Some((_, dump)) = self.dump.as_ref().filter(|(own, _)| *own == name) else { return Answer::Busy };
        let answer = dump.lock().as_mut().map_or(Answer::NotYet, |dump| dump.chunk_at(offset));
        if matches!(answer, Answer::Chunk { is_last: true, .. }) {
            self.dump = None;
        }
        answer
    }
}

/// Whether this node writes without permits while others have to be marked too. Its clients are paused instead.
fn writes_despite_pause(replica: &Replica) -> bool {
    replica.topology.is_unreplicated() && !replica.topology.is_single_node()
}

fn has_intents(replica: &Replica) -> bool {
    !replica.store.undecided_transactions().is_empty()
}

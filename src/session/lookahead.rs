//! Decodes requests ahead, so that the store can prefetch what many of them need at once.

use bytes::BytesMut;
use ringkv_base::codec::{DecodeLimits, ProtocolError, Request, RequestDecoder, Requests};
use ringkv_base::database;
use ringkv_base::ring::Slot;
use ringkv_store::{LocalKvStore, PREFETCH_KEYS_MAX};

use super::buffers;

/// Requests that are decoded at a time, and answered together unless that takes long: some hundred microseconds of
/// work.
const REQUESTS_MAX: usize = 512;

/// The requests of a connection, in order, some of them decoded ahead.
#[derive(Debug)]
pub(super) struct Lookahead {
    decoder: RequestDecoder,
    batch: Requests,
    /// The position of the next request in the batch.
    next: usize,
    /// The slots of the first arguments of the next requests, as far as they were prefetched. That of the request
    /// `next` is at `next % PREFETCH_KEYS_MAX`.
    slots: [Slot; PREFETCH_KEYS_MAX],
    /// Whether more may have arrived than the batch took.
    may_have_more: bool,
    /// The protocol error in the bytes after the batch.
    error: Option<ProtocolError>,
    /// Whether each request may change the limits for the next one, so that requests are decoded one at a time.
    decodes_singly: bool,
}

impl Lookahead {
    pub(super) fn new(limits: DecodeLimits, decodes_singly: bool) -> Self {
        Self {
            decoder: RequestDecoder::new(limits),
            batch: Requests::default(),
            next: 0,
            slots: [Slot::FIRST; PREFETCH_KEYS_MAX],
            may_have_more: false,
            error: None,
            decodes_singly,
        }
    }

    /// Changes the limits for requests that are not decoded yet, after a login or a handshake.
    pub(super) fn set_limits(&mut self, limits: DecodeLimits, decodes_singly: bool) {
        self.decoder.set_limits(limits);
        self.decodes_singly = decodes_singly;
    }

    /// Decodes what has arrived, unless decoded requests are left. Returns the number of requests decoded.
    #[inline]
    pub(super) fn refill(&mut self, input: &mut BytesMut, store: &LocalKvStore) -> usize {
        if self.next < self.batch.len() || self.error.is_some() {
            return 0;
        }
        if self.next == 0 {
            self.batch = buffers::acquire_requests();
        }
        self.next = 0;
        let requests_max = if self.decodes_singly { 1 } else { REQUESTS_MAX };
        self.error = self.decoder.decode_up_to(requests_max, input, &mut self.batch).err();
        self.may_have_more = self.batch.len() == requests_max;
        self.prefetch(store);
        self.batch.len()
    }

    /// The next request and the slot of its first argument.
    #[inline]
    pub(super) fn current(&self) -> Option<(Request<'_>, Slot)> {
        Some((self.batch.get(self.next)?, self.slots[self.next % PREFETCH_KEYS_MAX]))
    }

    /// The position of [`Self::current`], for [`Self::at`].
    #[inline]
    pub(super) fn position(&self) -> usize {
        self.next
    }

    /// A request of the batch, whether it was served or not.
    pub(super) fn at(&self, position: usize) -> Option<Request<'_>> {
        self.batch.get(position)
    }

    /// How many decoded requests are left.
    #[inline]
    pub(super) fn left(&self) -> usize {
        self.batch.len() - self.next
    }

    /// Goes back to the request at this position.
    pub(super) fn go_back(&mut self, position: usize, store: &LocalKvStore) {
        self.next = position - position % PREFETCH_KEYS_MAX;
        self.prefetch(store);
        self.next = position;
    }

    /// Moves on to the next request.
    #[inline]
    pub(super) fn advance(&mut self, store: &LocalKvStore) {
        self.next += 1;
        if self.next.is_multiple_of(PREFETCH_KEYS_MAX) {
            self.prefetch(store);
        }
    }

    /// Whether a word of the decoded requests may look like a key of a database.
    #[inline]
    pub(super) fn may_contain_prefix(&self) -> bool {
        database::may_contain_prefix(self.batch.buffer())
    }

    pub(super) fn may_have_more(&self) -> bool {
        self.may_have_more
    }

    pub(super) fn has_error(&self) -> bool {
        self.error.is_some()
    }

    /// The protocol error after the last request, once that was served.
    pub(super) fn take_error(&mut self) -> Option<ProtocolError> {
        self.error.take()
    }

    /// Releases the batch, so that an idle connection keeps no memory for future requests.
    #[inline]
    pub(super) fn release(&mut self) {
        self.next = 0;
        buffers::release_requests(std::mem::take(&mut self.batch));
    }

    /// Has the store prefetch what the next requests need, but only for so many that the data is still cached when they
    /// run.
    #[inline(never)]
    fn prefetch(&mut self, store: &LocalKvStore) {
        let mut requests =
            (self.next..self.batch.len()).take(PREFETCH_KEYS_MAX).filter_map(|index| self.batch.get(index));
        // A peer's single request mostly follows a watermark, which has no key.
        let watermarks =
            usize::from(self.left() == 2 && self.at(self.next).is_some_and(|first| first.arg(0) == b"RMARK"));
        if self.left() > 1 + watermarks {
            store.prefetch(requests.map(|request| first_argument(&request)), &mut self.slots);
        } else if let Some(only) = requests.nth(watermarks) {
            self.slots[watermarks] = store.prefetch_slot(first_argument(&only));
        }
    }
}

/// The first argument, which is the key in nearly all commands on keys, between nodes too. Prefetching anything else
/// does no harm.
#[inline]
pub(super) fn first_argument<'a>(request: &Request<'a>) -> &'a [u8] {
    if request.len() > 1 { request.arg(1) } else { &[] }
}

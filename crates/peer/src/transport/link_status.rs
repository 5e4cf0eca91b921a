//! The status of one link: whether it is up, to which process, and if not, why.
//!
//! A coordinator reads it before every write, so it is one atomic word. A reason for failure is logged as a warning
//! only when it is new, not with every attempt: a node that is down for a day is dialled a hundred thousand times.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Incarnation;
use subtle::ConstantTimeEq;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::clock_probe::{ClockFilter, ClockSample};
use super::health::Liveness;
use super::redial::ConnectionEnd;
use crate::greeting::dialback::{DialbackKey, new_key};
use crate::{Health, HelloReply, LinkFault, LinkState, LinkStatus, LocalNode};

/// Set while the link is up. An incarnation has 48 bits.
const UP: u64 = 1 << 63;
/// Also set while the peer is suspect.
const SUSPECT: u64 = 1 << 62;
/// Also set during a redial, in which the peer is suspect whatever the ticks find.
const REDIALLING: u64 = 1 << 61;

/// The status of the link to one peer.
pub(crate) struct LinkStatusCell {
    peer: NodeNumber,
    /// Where the peer is dialled unless it has moved.
    address: String,
    uses_tls: bool,
    node: Arc<dyn LocalNode>,
    /// 0 when down, otherwise the incarnation of the peer's process with [`UP`] and perhaps [`SUSPECT`]. Only the
    /// link's task changes it.
    packed_state: AtomicU64,
    /// Locked for a few assignments, never during a wait.
    history: Mutex<LinkHistory>,
    /// Notified when the peer is known to run, so that it is dialled without further waiting.
    redial: Notify,
    /// Whether the connection is to be replaced at the next tick.
    is_outdated: AtomicBool,
    /// The key of the latest connection, until that ends.
    dialback_key: Mutex<Option<DialbackKey>>,
}

struct LinkHistory {
    since: Instant,
    last_error: String,
    /// When the previous connection got its last reply.
    last_reply_at: Option<Instant>,
    /// When the last redial began.
    last_redial: Option<Instant>,
    clock: ClockFilter,
}

impl LinkStatusCell {
    /// The status of a link that was never up.
    pub(crate) fn new(peer: NodeNumber, address: String, uses_tls: bool, node: Arc<dyn LocalNode>) -> Self {
        let history = LinkHistory {
            since: Instant::now(),
            last_error: String::new(),
            last_reply_at: None,
            last_redial: None,
            clock: ClockFilter::default(),
        };
        Self {
            peer,
            address,
            uses_tls,
            node,
            packed_state: AtomicU64::new(0),
            history: Mutex::new(history),
            redial: Notify::new(),
            is_outdated: AtomicBool::new(false),
            dialback_key: Mutex::default(),
        }
    }

    pub(crate) fn peer(&self) -> NodeNumber {
        self.peer
    }

    /// Where the peer is dialled now.
    pub(crate) fn address(&self) -> String {
        self.node.moved_to(self.peer, self.uses_tls).unwrap_or_else(|| self.address.clone())
    }

    pub(crate) fn node(&self) -> &dyn LocalNode {
        &*self.node
    }

    pub(crate) fn state(&self) -> LinkState {
        if self.packed_state.load(Ordering::Acquire) == 0 { LinkState::Down } else { LinkState::Up }
    }

    pub(crate) fn health(&self) -> Health {
        match self.packed_state.load(Ordering::Acquire) {
            0 => Health::Down,
            word if word & (SUSPECT | REDIALLING) != 0 => Health::Suspect,
            _ => Health::Alive,
        }
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        Incarnation::new(self.packed_state.load(Ordering::Acquire) & !(UP | SUSPECT | REDIALLING))
    }

    pub(super) fn renew_dialback_key(&self) -> DialbackKey {
        *self.dialback_key.lock().insert(new_key())
    }

    pub(super) fn forget_dialback_key(&self) {
        *self.dialback_key.lock() = None;
    }

    pub(super) fn has_dialback_key(&self, key: &DialbackKey) -> bool {
        self.dialback_key.lock().is_some_and(|own| own.ct_eq(key).into())
    }

    /// The peer is known to run: if the link is down, it is dialled at once.
    pub(crate) fn dial_now(&self) {
        if self.state() == LinkState::Down {
            self.redial.notify_one();
        }
    }

    /// Has the link replace its connection, so that a new handshake takes place.
    pub(crate) fn reconnect(&self) {
        self.is_outdated.store(true, Ordering::Release);
    }

    /// The fault with which the connection ends, once after [`Self::reconnect`].
    pub(crate) fn take_reconnect(&self) -> Option<LinkFault> {
        let is_outdated = self.is_outdated.swap(false, Ordering::AcqRel);
        is_outdated.then(|| LinkFault::Lost("a node has changed since the handshake".to_owned()))
    }

    /// Waits before the peer is dialled again. [`Self::dial_now`] ends the wait.
    pub(crate) async fn wait_to_redial(&self, wait: Duration) {
        let _is_wanted = tokio::time::timeout(wait, self.redial.notified()).await.is_ok();
    }

    /// The handshake has succeeded.
    pub(crate) fn connected(&self, hello_reply: &HelloReply, clock: ClockSample) {
        let clock_offset_ms = {
            let mut history = self.history.lock();
            history.since = Instant::now();
            history.clock = ClockFilter::new(clock);
            history.clock.proven_offset_ms()
        };
        let previous = self.packed_state.swap(hello_reply.incarnation.get() | UP, Ordering::AcqRel);
        debug_assert_eq!(previous, 0, "a link rises once");
        let (node, start, catch_up) = (&hello_reply.node, hello_reply.incarnation.get(), hello_reply.sync_state);
        info!(peer = %node, address = %self.address(), start, clock_offset_ms, ?catch_up, "link is up");
        self.node.link_changed(self.peer, LinkState::Up);
        self.node.clock_measured(self.peer, clock_offset_ms);
    }

    /// Whether the link stays up for a redial after this end of its connection. If so, the peer is suspect from now on.
    pub(crate) fn begin_redial(&self, end: &ConnectionEnd) -> bool {
        let now = Instant::now();
        let mut history = self.history.lock();
        let begins = end.allows_redial(history.last_redial, now);
        if begins {
            history.last_redial = Some(now);
            self.packed_state.fetch_or(REDIALLING, Ordering::AcqRel);
        }
        begins
    }

    /// The redial has reached the same process.
    pub(super) fn redialled(&self, reason: &LinkFault, clock: ClockSample) {
        self.packed_state.fetch_and(!REDIALLING, Ordering::AcqRel);
        self.history.lock().last_error = reason.to_string();
        self.add_clock_sample(clock);
        info!(peer = %self.node.name_of(self.peer), address = %self.address(), %reason, "link has a new connection");
    }

    /// Sets the health that a tick has found. The link must be up.
    pub(crate) fn set_health(&self, health: Health) {
        debug_assert_eq!(self.state(), LinkState::Up, "a link that is down is not judged");
        match health {
            Health::Suspect => drop(self.packed_state.fetch_or(SUSPECT, Ordering::AcqRel)),
            Health::Alive | Health::Down => drop(self.packed_state.fetch_and(!SUSPECT, Ordering::AcqRel)),
        }
    }

    pub(super) fn add_clock_sample(&self, sample: ClockSample) {
        let offset_ms = {
            let mut history = self.history.lock();
            history.clock.add(sample);
            history.clock.proven_offset_ms()
        };
        self.node.clock_measured(self.peer, offset_ms);
    }

    /// The link broke. The last reply came `last_reply_age` ago.
    pub(crate) fn disconnected(&self, reason: &impl Display, last_reply_age: Duration) {
        let previous = self.packed_state.swap(0, Ordering::AcqRel);
        debug_assert_ne!(previous, 0, "only a link that is up can fall");
        {
            let mut history = self.history.lock();
            history.since = Instant::now();
            history.last_reply_at = history.since.checked_sub(last_reply_age);
            history.last_error = reason.to_string();
        }
        warn!(peer = %self.node.name_of(self.peer), address = %self.address(), %reason, "link is down");
        self.node.link_changed(self.peer, LinkState::Down);
    }

    pub(crate) fn connect_failed(&self, reason: &impl Display) {
        let reason = reason.to_string();
        let mut history = self.history.lock();
        if history.last_error == reason {
            drop(history);
            debug!(peer = %self.node.name_of(self.peer), address = %self.address(), %reason, "no link yet");
            return;
        }
        history.last_error.clone_from(&reason);
        drop(history);
        warn!(peer = %self.node.name_of(self.peer), address = %self.address(), %reason, "no link");
    }

    /// The status for INFO. `liveness` describes the queues if there is a connection, in ticks of the length `tick`.
    pub(crate) fn status(&self, liveness: Option<Liveness>, tick: Duration) -> LinkStatus {
        let (state, health, address) = (self.state(), self.health(), self.address());
        let lasting = |ticks: u64| tick * u32::try_from(ticks).unwrap_or(u32::MAX);
        let history = self.history.lock();
        let before = history.last_reply_at.map(|replied_at| replied_at.elapsed());
        LinkStatus {
            state,
            health,
            age: history.since.elapsed(),
            address,
            last_error: history.last_error.clone(),
            requests_in_flight: liveness.map_or(0, |queues| queues.requests),
            oldest_request_age: liveness.and_then(|queues| queues.oldest_request_ticks).map(lasting),
            last_reply_age: liveness.map_or(before, |queues| Some(lasting(queues.last_reply_ticks))),
            clock_offset_ms: history.clock.offset_ms(),
            round_trip: history.clock.round_trip(),
            recent_round_trip: history.clock.recent_round_trip(),
        }
    }
}

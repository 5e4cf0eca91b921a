//! Holds channels at random messages. A held channel delivers nothing until it is released.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use ringkv::codec::{DecodeLimits, RequestDecoder};
use ringkv::peer::{Arrival, Channel, InMemoryNetwork, LedgerRequest, PeerRequest};
use tokio_util::codec::Decoder;

use crate::quiet::is_periodic;
use crate::support::cluster::TestCluster;
use crate::support::rng::SeededRng;

pub(super) struct Holds {
    network: InMemoryNetwork,
    state: Arc<Mutex<State>>,
}

/// How readily channels are held.
#[derive(Clone, Copy, Default)]
pub(super) struct Odds {
    /// The probability for each message.
    pub(super) percent: u64,
    /// No more channels are held at one time.
    pub(super) held_max: usize,
}

struct State {
    rng: SeededRng,
    odds: Odds,
    held: Vec<Channel>,
    /// The channels whose next message arrives in any case, because it was held.
    released: BTreeSet<Channel>,
    /// The replies that may begin a hold, by their channels and exchanges.
    awaited: BTreeSet<(Channel, u64)>,
}

impl Holds {
    pub(super) fn install(cluster: &TestCluster, rng: SeededRng) -> Self {
        let state =
            State { rng, odds: Odds::default(), held: Vec::new(), released: BTreeSet::new(), awaited: BTreeSet::new() };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        cluster.network.schedule(move |arrival| shared.lock().unwrap().admits(arrival));
        Self { network: cluster.network.clone(), state }
    }

    pub(super) fn set_odds(&self, odds: Odds) {
        self.state.lock().unwrap().odds = odds;
    }

    /// The held channels, the oldest first.
    pub(super) fn held(&self) -> Vec<Channel> {
        self.state.lock().unwrap().held.clone()
    }

    /// Lets the first message of a channel arrive. Each later one may be held again.
    pub(super) fn release(&self, channel: Channel) {
        let mut state = self.state.lock().unwrap();
        state.held.retain(|&held| held != channel);
        state.released.insert(channel);
        self.network.reschedule();
    }

    /// Lets all messages arrive from now on.
    pub(super) fn end(&self) {
        let mut state = self.state.lock().unwrap();
        state.odds = Odds::default();
        state.held.clear();
        state.released.clear();
        state.awaited.clear();
        self.network.reschedule();
    }
}

impl State {
    fn admits(&mut self, Arrival { channel, exchange, requests }: Arrival<'_>) -> bool {
        if self.odds.held_max == 0 {
            return true;
        }
        if self.held.contains(&channel) {
            return false;
        }
        let mut matters = self.awaited.remove(&(channel, exchange));
        if has_work(requests) {
            matters = true;
            self.awaited.insert((Channel { has_replies: true, ..channel }, exchange));
        }
        let is_held = !self.released.remove(&channel)
            && matters
            && self.held.len() < self.odds.held_max
            && self.rng.happens(self.odds.percent);
        if is_held {
            self.held.push(channel);
        }
        !is_held
    }
}

/// Whether a message has more than what nodes send all the time. Those messages would use up the holds.
fn has_work(requests: &[u8]) -> bool {
    let is_routine = |request: PeerRequest<'_>| {
        is_periodic(&request)
            || matches!(
                request,
                PeerRequest::Watermark(_) | PeerRequest::Ledger(LedgerRequest::Floor(_) | LedgerRequest::Floors)
            )
    };
    let mut decoder = RequestDecoder::new(DecodeLimits::between_nodes());
    let mut bytes = BytesMut::from(requests);
    std::iter::from_fn(|| decoder.decode(&mut bytes).unwrap())
        .any(|decoded| !PeerRequest::parse(&decoded.first()).is_ok_and(is_routine))
}

pub(super) fn describe(Channel { dialler, peer, has_replies }: Channel) -> String {
    match has_replies {
        true => format!("the replies of {} to {}", peer.0, dialler.0),
        false => format!("the requests of {} to {}", dialler.0, peer.0),
    }
}

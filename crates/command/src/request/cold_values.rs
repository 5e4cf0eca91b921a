//! The wait of a connection for the cold values that its next request names.
//!
//! The batch ends before such a request. The session then loads its values together with those of the requests behind it.

use ringkv_base::codec::Request;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::lanes::Owner;
use ringkv_cluster::node::{Loaded, Unloaded};
use ringkv_peer::PeerRequest;
use smallvec::SmallVec;

use super::internal::needed_values;
use crate::admin::client::state::SessionState;
use crate::catalog::spec::{CommandId, CommandSpec};
use crate::catalog::table;
use crate::data::key::expiry::parse_set_options;
use crate::server::Server;

/// What a connection knows of cold values.
#[derive(Default, Debug)]
pub struct ColdWait {
    /// Whether the node has any, or is about to.
    pub(crate) is_in_use: bool,
    /// Whether cooling was far behind when the batch began.
    is_cooling_behind: bool,
    next: Next,
    loaded: Loaded,
}

/// What holds for the next request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Next {
    #[default]
    Unchecked,
    /// It does not wait a second time, so it cannot starve.
    HasWaited,
    IsRefused,
}

impl ColdWait {
    #[inline]
    pub fn begin_batch(&mut self, server: &Server) {
        self.is_in_use = server.replica.store.cold().is_in_use();
        if self.is_in_use {
            self.is_cooling_behind = server.node.memory.wake_cooling();
        }
    }

    /// Lets go of the loaded values, before the session waits for its client.
    #[inline]
    pub fn end_batch(&mut self) {
        if self.is_in_use {
            self.loaded = Loaded::default();
        }
    }

    /// Waits for cooling, and loads the values of the first of these requests, and of as many others as can share that.
    pub async fn wait(
        &mut self,
        server: &Server,
        state: &SessionState,
        client: u64,
        requests: impl Iterator<Item = Request<'_>>,
    ) {
        let (memory, now) = (&server.node.memory, server.replica.wall.now());
        let mut of_each = requests.map(|request| values_ahead(server, state, &request, now));
        let mut values = of_each.next().unwrap_or_default();
        // Each may take a look at all commands of a transaction.
        if state.transaction.is_none() {
            _ = of_each.all(|mut more| values.try_merge(&mut more));
        }
        let loaded = match state.peer {
            Some(peer) => Some(values.load_for_peer(memory, Owner::Peer(peer.0)).await),
            None => values.load(memory, Owner::Client(client)).await,
        };
        self.next = if loaded.is_some() { Next::HasWaited } else { Next::IsRefused };
        self.loaded = loaded.unwrap_or_default();
    }

    /// Whether the last wait has found no room. It says so once.
    pub(super) fn take_refusal(&mut self) -> bool {
        let is_refused = self.next == Next::IsRefused;
        if is_refused {
            self.next = Next::Unchecked;
        }
        is_refused
    }

    /// Whether a request may be served now. If not, its batch has to end.
    pub(super) fn admits(&mut self, server: &Server, adds_data: bool, values: impl FnOnce() -> Unloaded) -> bool {
        if std::mem::take(&mut self.next) == Next::HasWaited {
            self.is_cooling_behind = false;
            return true;
        }
        !(adds_data && self.is_cooling_behind) && values().try_load(&server.node.memory)
    }
}

/// The values that a request is likely to need, which has not been dispatched yet.
fn values_ahead(server: &Server, state: &SessionState, request: &Request<'_>, now: UnixMs) -> Unloaded {
    if state.peer.is_some()
        && let Ok(request) = PeerRequest::parse(request)
    {
        return needed_values::of(&server.replica.store, &request, now);
    }
    let Ok(spec) = table::resolve(request.args()) else { return Unloaded::default() };
    let of = |request: &Request<'_>| {
        values_of(server, state, spec, request, Slot::of_key(request.args().nth(1).unwrap_or_default()), now)
    };
    state.qualify(server, spec, request).map_or_else(|| of(request), |qualified| of(&qualified.first()))
}

/// The values that a request needs. It has keys in place of names, and `slot` is that of its first argument.
#[inline]
pub(super) fn values_of(
    server: &Server,
    state: &SessionState,
    spec: &CommandSpec,
    request: &Request<'_>,
    slot: Slot,
    now: UnixMs,
) -> Unloaded {
    let (store, mut values) = (&server.replica.store, Unloaded::default());
    if !store.cold().has_any() || !needs_values(server, spec, request, now) {
        return values;
    } else if spec.names_one_key() {
        values.add(store, slot, request.arg(1), now);
        return values;
    }
    let mut add_named = |spec: &CommandSpec, words: &[&[u8]]| {
        for (position, _) in spec.keys_with_access(words) {
            values.add(store, Slot::of_key(words[position]), words[position], now);
        }
    };
    match &state.transaction {
        Some(transaction) if spec.id == CommandId::Exec => {
            for words in transaction.commands() {
                if let Ok(spec) = table::resolve(words.iter().copied())
                    && !spec.passes_over_values()
                {
                    add_named(spec, &words);
                }
            }
        }
        _ => add_named(spec, &request.args().collect::<SmallVec<[&[u8]; 16]>>()),
    }
    values
}

/// Whether a command looks at the values of its keys. With keyspace events, a SET is an update, which is given its value.
#[inline]
fn needs_values(server: &Server, spec: &CommandSpec, request: &Request<'_>, now: UnixMs) -> bool {
    use CommandId as Id;
    match spec.id {
        Id::Get => true,
        _ if spec.ignores_values() => false,
        Id::Set
            if request.len() > 3
                && parse_set_options(request.args().skip(3), now)
                    .is_ok_and(|options| options.needs_current_value()) =>
        {
            true
        }
        Id::Set | Id::SetEx | Id::PSetEx => server.node.subscriptions.events.active().is_some(),
        _ if let Some(parse) = spec.read => {
            parse(&request.args().collect::<SmallVec<[&[u8]; 8]>>(), now).is_ok_and(|query| !query.is_brief())
        }
        _ => true,
    }
}

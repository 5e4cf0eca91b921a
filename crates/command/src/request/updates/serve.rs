//! Serves a client's update by the route that `route.rs` chooses: at once, or as a part of its batch.

use ringkv_base::codec::Protocol;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::short_list::collect_short;
use ringkv_base::value::limits::in_place_bytes_max;
use ringkv_cluster::coordinator::{Action, Keys, LocalResult, Update, UpdateRef};
use ringkv_cluster::handler::UpdateContext;
use ringkv_store::ascending_slots;
use smallvec::SmallVec;

use crate::catalog::spec::{CommandSpec, Flags};
use crate::errors::CommandError;
use crate::request::batch::conditions::PipelineOrder;
use crate::request::batch::expected_replies;
use crate::request::context::{Context, Flow};

use super::chains;
use super::execute::run_now;
use super::handler::Handler;
use super::plain_writes::{Motive, WriteWay, write_way};
use super::route::{Place, Route, route};
use super::traits::traits_of;

/// A plain write outside of a series takes a round trip of its own. So a series is better as soon as two such writes fit into it.
const MEMBER_BYTES_MAX: usize = chains::BYTES_MAX / 2;

impl Context<'_> {
    /// The request as an update whose keys are the arguments at `positions`. `slot` is that of the first.
    pub(crate) fn to_update(&self, spec: &CommandSpec, slot: Slot, positions: &[usize]) -> Update {
        let request = self.request;
        let keys: Keys = positions.iter().map(|&position| request.bytes(position)).collect();
        let words: Vec<_> = (0..request.len()).map(|index| request.bytes(index)).collect();
        let traits = traits_of(spec, &words);
        Update { slot, keys, action: Action::Command(words), traits, protocol: self.state.protocol }
    }

    /// The route of an update whose first key has `slot`. It uses these `slots`, or any if they are not known.
    #[inline]
    fn route_of<S: AsRef<[Slot]>>(&self, slot: Slot, slots: impl FnOnce() -> Option<S>) -> Route {
        let place = if self.server.coordinator.is_only_replica(slot) { Place::Here } else { Place::Cluster };
        route(place, || self.batch.earlier(slots))
    }

    /// Whether EXEC has to begin the next batch. Without replication it may run during dispatch, and would then overtake
    /// the work that this batch has queued.
    pub(crate) fn may_have_to_wait(&self) -> bool {
        self.server.replica.topology.is_unreplicated()
            && route(Place::Here, || self.batch.earlier(|| None::<[Slot; 0]>)) == Route::NextBatch
    }

    /// Serves a command that reads and writes its keys atomically; `None` if `spec` is not such a command.
    pub(crate) fn update(&mut self, spec: &CommandSpec) -> Option<Result<Flow, CommandError>> {
        spec.handler.map(|handler| self.serve_command(spec, handler))
    }

    fn serve_command(&mut self, spec: &CommandSpec, handler: Handler) -> Result<Flow, CommandError> {
        let (server, request, protocol) = (self.server, self.request, self.state.protocol);
        if spec.writes_one_key() && !server.coordinator.is_only_replica(self.slot) {
            return Ok(self.join_batch_with_single_key(spec));
        }
        let args: SmallVec<[&[u8]; 8]> = collect_short(request.args());
        if spec.writes_one_key() && self.update_single_key(spec, &args) {
            return Ok(Flow::Next);
        }
        let positions = spec.key_positions(&args);
        if positions.is_empty() {
            let mut context = UpdateContext::new(&args, &[], &[], self.now, protocol, &mut self.batch.out);
            server.updates.executor.run(None, &mut context, None);
            return Ok(Flow::Next);
        }
        let slot = if positions[0] == 1 { self.slot } else { Slot::of_key(request.arg(positions[0])) };
        if spec.flags.contains(Flags::READONLY) {
            return Ok(self.query(spec, slot, &args, &positions));
        }
        let keys = || positions.iter().map(|&position| args[position]).collect::<SmallVec<[&[u8]; 4]>>();
        let others = positions[1..].iter().map(|&position| Slot::of_key(request.arg(position)));
        let slots = ascending_slots(std::iter::once(slot).chain(others));
        if slots.len() > 1
            && let Err(refusal) = server.coordinator.check_transaction(&slots)
        {
            return Err(argument_error(handler, &args, &keys()).unwrap_or(CommandError::Transaction(refusal)));
        }
        let route = self.route_of(slot, || (!spec.uses_unnamed_keys).then_some(&slots));
        let local = match route {
            Route::NextBatch => return Ok(Flow::Barrier),
            Route::Now => {
                let ignores_values = spec.ignores_values();
                let update = UpdateRef { slot, keys: &keys(), args: &args, action: None, protocol, ignores_values };
                server.updates.update_local(&update, self.now, &mut self.batch.out)
            }
            Route::WithBatch => LocalResult::NotHere,
        };
        Ok(if self.has_ended(local) {
            Flow::Next
        } else {
            self.join_batch(self.to_update(spec, slot, &positions), route)
        })
    }

    /// Adds an update of one key that has other replicas to the batch, without searching its arguments for keys.
    #[inline]
    pub(crate) fn join_batch_with_single_key(&mut self, spec: &CommandSpec) -> Flow {
        self.join_batch(self.to_update(spec, self.slot, &[1]), Route::WithBatch)
    }

    /// Carries out an update of one key of which this node is the only replica at once, by a shorter way, if it has no events to
    /// publish. False: nothing has happened.
    #[inline]
    fn update_single_key(&mut self, spec: &CommandSpec, args: &[&[u8]]) -> bool {
        let slot = self.slot;
        if self.batch.conditions.checks_each_command
            || route(Place::Here, || self.batch.earlier(|| Some([slot]))) != Route::Now
        {
            return false;
        }
        let in_place_bytes = if spec.in_place { in_place_bytes_max(self.request.frame_len()) } else { 0 };
        let protocol = self.state.protocol;
        let update = UpdateRef { slot, keys: &args[1..2], args, action: None, protocol, ignores_values: false };
        self.server.updates.update_key_local(&update, in_place_bytes, self.now, &mut self.batch.out)
    }

    /// The way of a plain write whose keys are the arguments at `positions`.
    #[inline]
    pub(crate) fn write_way(&self, motive: Motive, positions: impl Iterator<Item = usize>) -> WriteWay {
        let can_update = || self.server.replica.reaches_quorums(positions.map(|position| self.request.arg(position)));
        write_way(motive, self.state.quorum, self.server.coordinator.quorum(), can_update)
    }

    /// Serves a read or a plain write of the key in argument 1 that has to wait for earlier commands of its batch.
    #[inline(never)]
    pub(crate) fn follow(&mut self) -> Flow {
        self.follow_with(self.slot, &[1])
    }

    /// Serves a read or a plain write of the keys at `positions`, the first of which has `slot`, behind the earlier commands
    /// of its batch. As an update it travels with them. If it cannot be one, it begins the next batch.
    pub(crate) fn follow_with(&mut self, slot: Slot, positions: &[usize]) -> Flow {
        let others = positions[1..].iter().map(|&position| Slot::of_key(self.request.arg(position)));
        let may_join = match positions {
            [_] => self.may_join_chain(positions, &[slot]),
            _ => self.may_join_chain(positions, &ascending_slots(std::iter::once(slot).chain(others))),
        };
        if !may_join {
            return Flow::Barrier;
        }
        let spec = self.batch.timer.current();
        let flow = self.join_batch(self.to_update(spec, slot, positions), Route::WithBatch);
        if spec.flags.contains(Flags::WRITE) || self.count_large_reply() == Flow::Next { flow } else { Flow::EndBatch }
    }

    /// Whether a command that has another way can be a member of a series instead. Its keys are at `positions`, and have these `slots`.
    pub(crate) fn may_join_chain(&self, positions: &[usize], slots: &[Slot]) -> bool {
        self.request.frame_len() <= MEMBER_BYTES_MAX
            && self.server.coordinator.is_within_transaction_limits(positions.len(), self.request.frame_len())
            && self.server.coordinator.check_transaction(slots).is_ok()
            && !self.server.replica.topology.is_unreplicated()
            && self.write_way(Motive::Pipeline, positions.iter().copied()) == WriteWay::Update
    }

    /// Notes an update whose reply may be large, and ends the batch if it has enough of these.
    pub(crate) fn count_large_reply(&mut self) -> Flow {
        if self.batch.has_room_for_large_reply() { Flow::Next } else { Flow::EndBatch }
    }

    /// Serves a transaction or a script.
    pub(crate) fn submit(&mut self, update: Update) -> Flow {
        let slots = || (!update.is_open()).then(|| update.slots());
        let route = match (update.keys.is_empty(), self.server.replica.topology.is_unreplicated()) {
            (false, _) => self.route_of(update.slot, slots),
            // A script without keys may publish.
            (true, _)
                if !update.is_open()
                    && self.batch.conditions.order == PipelineOrder::Total
                    && matches!(update.action, Action::Script(_)) =>
            {
                route(Place::Here, || self.batch.earlier(slots))
            }
            (true, _) if !update.is_open() => route(Place::Nowhere, || self.batch.earlier(slots)),
            (true, true) => route(Place::Here, || self.batch.earlier(slots)),
            (true, false) => route(Place::Cluster, || self.batch.earlier(slots)),
        };
        let local = match route {
            Route::NextBatch => return Flow::Barrier,
            Route::Now if let Some(own_writes) = &mut self.batch.own_writes => {
                own_writes.run_now(&update, &mut self.batch.out, |update, out| {
                    run_now(self.server, Some(self.client), update, self.now, out)
                })
            }
            Route::Now => run_now(self.server, Some(self.client), &update, self.now, &mut self.batch.out),
            Route::WithBatch => LocalResult::NotHere,
        };
        if self.has_ended(local) {
            return Flow::Next;
        }
        let may_be_large = update.is_open();
        let flow = self.join_batch(update, route);
        if may_be_large && flow == Flow::Next { self.count_large_reply() } else { flow }
    }

    /// Whether an update that was tried here has ended. Then it has its reply.
    #[inline]
    pub(crate) fn has_ended(&mut self, local: LocalResult) -> bool {
        match local {
            LocalResult::Done => {}
            LocalResult::Failed(result) => self.batch.push_encoded(&(*result).into()),
            LocalResult::NotHere => return false,
        }
        true
    }

    /// Counts the reply that an update is expected to have. Returns whether the batch has to end with it.
    #[inline(never)]
    fn expects_too_much(&mut self, update: &Update) -> bool {
        self.batch.conditions.requests_left > 1
            && expected_replies::stored_bytes(self.batch.timer.current(), update, &self.server.replica, self.now)
                .is_some_and(|bytes| self.batch.room.expected_replies.add(bytes))
    }

    /// Adds an update to the batch. One that was too slow to run at once ends the batch, so that it starts soon.
    #[inline]
    pub(crate) fn join_batch(&mut self, update: Update, route: Route) -> Flow {
        let has_large_replies = self.server.node.memory.limit() > 0 && self.expects_too_much(&update);
        self.batch.push_update_with_reply(update);
        let is_full = has_large_replies || self.server.coordinator.throttle.is_full_batch(self.batch.updates());
        if route == Route::Now || is_full { Flow::EndBatch } else { Flow::Next }
    }
}

/// An error in an update's words that does not depend on its keys' values.
pub(crate) fn argument_error(handler: Handler, args: &[&[u8]], keys: &[&[u8]]) -> Option<CommandError> {
    let (current, mut out) = (vec![None; keys.len()], Vec::new());
    handler(&mut UpdateContext::new(args, keys, &current, UnixMs(0), Protocol::default(), &mut out)).err()
}

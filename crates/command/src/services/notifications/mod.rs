//! Keyspace notifications.
//!
//! They are messages of the update that makes the change, so one node publishes them, once, and only if
//! the update succeeds. A plain write does not know what it replaces, and has no order among the updates of its key.
//! While its events are wanted, it is therefore carried out as an update. It keeps its connection's write quorum.

mod named_keys;
mod setting;
pub(crate) mod specs;

use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::{Action, Traits, Update};
use smallvec::SmallVec;

use crate::catalog::spec::{CommandId, CommandSpec};
use crate::data::key::expiry::parse_set_options;
use crate::data::key::several_writes::{defer_write, write_at_once};
use crate::errors::CommandError;
use crate::request::context::{Context, Flow};
use crate::request::updates::{self, Motive, WriteWay, write_way};

pub use named_keys::NamedKeys;
pub use setting::start_notifications;
pub(crate) use setting::{ask_for_classes, merge, publish_classes, set_classes, show_to_peer};

impl Context<'_> {
    /// Whether this is a plain write that has events to publish.
    pub(crate) fn is_notified_write(&self, spec: &CommandSpec) -> bool {
        let Some(classes) = self.server.node.subscriptions.events.active() else { return false };
        let letters = match spec.id {
            CommandId::Set if self.request.len() > 3 => "$ng",
            CommandId::Set | CommandId::MSet => "$n",
            CommandId::SetEx | CommandId::PSetEx => "$ng",
            CommandId::Del | CommandId::Unlink => "g",
            _ => "",
        };
        self.resume_at == 0
            && letters.chars().any(|letter| classes.contains(letter))
            && self.way_with_events(spec) != WriteWay::Plain
    }

    /// The way of a plain write whose events are wanted.
    fn way_with_events(&self, spec: &CommandSpec) -> WriteWay {
        let args: SmallVec<[&[u8]; 8]> = self.request.args().collect();
        self.write_way(Motive::Events, spec.key_positions(&args).into_iter())
    }

    /// How many copies the write needs, if that is more than an update makes. A command that is an update even without
    /// events has the cluster's quorum.
    fn larger_quorum(&self, spec: &CommandSpec) -> Option<u16> {
        // The write is known to become an update, whichever replicas can be reached by now.
        let way = write_way(Motive::Events, self.state.quorum, self.server.coordinator.quorum(), || true);
        let WriteWay::UpdateWithCopies(copies) = way else { return None };
        let is_plain = match spec.id {
            CommandId::Set => parse_set_options(self.request.args().skip(3), self.now)
                .is_ok_and(|options| !options.needs_current_value()),
            CommandId::Del | CommandId::Unlink => {
                self.write_way(Motive::Deletion, 1..self.request.len()) == WriteWay::Plain
            }
            _ => true,
        };
        is_plain.then_some(copies)
    }

    /// Serves such a write by one update, or else by one for each key.
    pub(crate) fn write_by_updates(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        let (request, protocol) = (self.request, self.state.protocol);
        match spec.id {
            CommandId::MSet if request.len().is_multiple_of(2) => return Err(CommandError::WrongArity("mset")),
            CommandId::MSet | CommandId::Del | CommandId::Unlink if let Some(served) = write_at_once(self, spec) => {
                return served;
            }
            _ => {}
        }
        let set = |key| {
            let words = vec!["SET".into(), request.bytes(key), request.bytes(key + 1)];
            Update::new(Action::Command(words), [request.bytes(key)].into(), Traits::empty(), protocol)
        };
        // One proposer for all updates of a key keeps their events in order.
        let delete = |key| Update {
            traits: Traits::empty(),
            ..updates::deletion(Slot::of_key(request.arg(key)), request.bytes(key), protocol)
        };
        let is_single_node = self.server.replica.topology.is_single_node();
        let copies = self.larger_quorum(spec);
        let has_one_key = request.len() == if spec.id == CommandId::MSet { 3 } else { 2 };
        let each: Vec<Update> = match spec.id {
            CommandId::MSet | CommandId::Del | CommandId::Unlink if copies.is_none() && has_one_key => {
                return self.update(spec).expect("plain writes have handlers");
            }
            CommandId::MSet if !is_single_node => (1..request.len()).step_by(2).map(set).collect(),
            CommandId::Del | CommandId::Unlink if !is_single_node => (1..request.len()).map(delete).collect(),
            _ if copies.is_some() => vec![self.to_update(spec, self.slot, &[1])],
            _ => return self.update(spec).expect("plain writes have handlers"),
        };
        Ok(defer_write(spec, each, copies, None))
    }
}

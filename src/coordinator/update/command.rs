//! One update: its arguments, its keys, and the function that determines what changes.

use bytes::Bytes;
use smallvec::SmallVec;

use super::RunScope;
use crate::codec::Protocol;
use crate::handler::UpdateContext;
use crate::ring::Slot;
use crate::store::ascending_slots;

/// The function of an update: reads [`UpdateContext::args`] and [`UpdateContext::current`], fills
/// [`UpdateContext::changes`] and appends one reply to [`UpdateContext::out`]. It may be called several times, each
/// time with the current values at that time, and only the last call counts. It gets no scope if it only computes a reply.
pub type UpdateFn = fn(&mut UpdateContext<'_>, Option<RunScope<'_>>);

/// An update that borrows from its client's request.
#[derive(Clone, Copy, Debug)]
pub struct UpdateRef<'a> {
    /// The slot of its first key.
    pub slot: Slot,
    /// The keys, in the order of [`UpdateContext::current`]. A key may occur twice.
    pub keys: &'a [&'a [u8]],
    /// The command's arguments, its name first.
    pub args: &'a [&'a [u8]],
    /// The version of RESP for the reply.
    pub protocol: Protocol,
    /// The function that is called.
    pub update_fn: UpdateFn,
}

/// An update that may be forwarded to another node.
#[derive(Clone, Debug)]
pub struct UpdateCommand {
    /// The slot of its first key.
    pub slot: Slot,
    /// The keys, in the order of [`UpdateContext::current`]. A key may occur twice.
    pub keys: SmallVec<[Bytes; 1]>,
    /// The command's arguments, its name first.
    pub args: Vec<Bytes>,
    /// The version of RESP for the reply.
    pub protocol: Protocol,
    /// The function that is called.
    pub update_fn: UpdateFn,
    /// Whether the coordinator is the proposer, unless another update is in the way. Then the update, like any write,
    /// does not depend on a single other node. Not for keys that many clients update at the same time: one node should
    /// propose these updates.
    pub propose_locally: bool,
}

impl UpdateCommand {
    /// The slots of its keys, in ascending order, each once.
    #[must_use]
    pub fn slots(&self) -> SmallVec<[Slot; 4]> {
        let others = self.keys.iter().skip(1).map(|key| Slot::of_key(key));
        ascending_slots(std::iter::once(self.slot).chain(others))
    }
}

impl PartialEq for UpdateCommand {
    /// Compares the words, from which all else follows.
    fn eq(&self, other: &Self) -> bool {
        (&self.args, self.protocol) == (&other.args, other.protocol)
    }
}

impl Eq for UpdateCommand {}

/// Parses the arguments of an update that a peer has forwarded, or says what is wrong with them.
pub type ParseUpdate = fn(Vec<Bytes>, Protocol) -> Result<UpdateCommand, String>;

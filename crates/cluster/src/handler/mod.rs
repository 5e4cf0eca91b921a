//! What the handler of a data command gets and returns: the current values of its keys, their changes, and its reply.
//!
//! A handler is a plain function of these. It knows nothing of nodes, so it can be read and tested without a cluster.

mod streamed;

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::Protocol;
use ringkv_base::config::EventClasses;
use ringkv_base::memory::growth::PendingGrowth;
use ringkv_base::memory::working::{SMALL_BYTES, WorkingMemory};
use ringkv_base::pubsub::OwnedMessage;
use ringkv_base::time::UnixMs;
use ringkv_base::value::{TreeValue, Value, ValueRef, sharing};
use ringkv_base::version::Version;
use ringkv_store::{EditedRecord, StoredRecord};
use smallvec::SmallVec;

pub use streamed::{HeldValue, StreamedReplies, StreamedReply};

/// The current value of a key, as an update sees it.
#[derive(Clone, Copy, Debug)]
pub struct CurrentValue<'a> {
    /// The value.
    pub value: ValueRef<'a>,
    /// When it expires, if ever.
    pub expires_at: Option<UnixMs>,
    /// The version of its record.
    pub version: Version,
    /// What has the memory of the value.
    pub owner: Owner<'a>,
}

/// What has the memory of a [`CurrentValue`], so that a handler can keep the value without a copy.
#[derive(Clone, Copy, Debug)]
pub enum Owner<'a> {
    /// Nothing that can be shared.
    Unknown,
    /// A record of the store.
    Record(&'a StoredRecord),
    /// A value outside of the store.
    Value(&'a Value),
}

impl<'a> CurrentValue<'a> {
    /// A value outside of the store.
    #[must_use]
    #[inline]
    pub fn new(value: &'a Value, expires_at: Option<UnixMs>, version: Version) -> Self {
        Self { value: value.as_ref(), expires_at, version, owner: Owner::Value(value) }
    }

    /// An empty string in place of a value that the handler does not read here.
    #[must_use]
    #[inline]
    pub fn placeholder(expires_at: Option<UnixMs>, version: Version) -> Self {
        Self { value: ValueRef::String(b""), expires_at, version, owner: Owner::Unknown }
    }

    /// The value, if it can be kept without a copy.
    #[must_use]
    pub fn shared(self) -> Option<Value> {
        let value = match (self.owner, self.value) {
            (_, ValueRef::Tree(_)) => self.value.to_value(),
            (Owner::Unknown, _) | (_, ValueRef::Packed(_)) => return None,
            (Owner::Record(record), _) => record.to_value()?,
            (Owner::Value(value), _) => value.clone(),
        };
        sharing::are_same(value.as_ref(), self.value).then_some(value)
    }

    /// The value of a live record.
    #[must_use]
    #[inline]
    pub fn of(record: &'a StoredRecord) -> Option<Self> {
        let owner = Owner::Record(record);
        Some(Self { value: record.value()?, expires_at: record.expires_at(), version: record.version(), owner })
    }

    /// The same for an update that only asks whether its keys exist. An empty value stands for one that is on the disk.
    #[cold]
    pub(crate) fn without_loading(record: &'a StoredRecord) -> Option<Self> {
        if record.unloaded().is_none() {
            return Self::of(record);
        }
        Some(Self::placeholder(record.expires_at(), record.version()))
    }
}

/// How an update changes a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// The key gets this value.
    Put {
        /// The value.
        value: Value,
        /// When it expires, if ever. A time in the past is as good as a delete.
        expires_at: Option<UnixMs>,
    },
    /// The key's cold value is changed by a delta, and gets the expiry of this record. Only a slow transaction or script leaves this.
    Edit(EditedRecord),
    /// The key keeps its value, which is not copied, and expires at this time, if ever.
    Expire(Option<UnixMs>),
    /// The key is deleted.
    Delete,
}

impl Change {
    /// The value and the expiry of a key after this change.
    pub(crate) fn apply(self, before: impl FnOnce() -> Option<Value>, now: UnixMs) -> (Option<Value>, Option<UnixMs>) {
        match self {
            Self::Put { expires_at: Some(at), .. } | Self::Expire(Some(at)) if at <= now => (None, None),
            Self::Expire(expires_at) => (before(), expires_at),
            Self::Put { value, expires_at } => (Some(value), expires_at),
            Self::Edit(edited) => (edited.record().to_value_once(), edited.record().expires_at()),
            Self::Delete => (None, None),
        }
    }
}

/// The keys of an update that change, by their positions, and how. All others stay as they are.
pub(crate) type Changes = SmallVec<[(usize, Change); 1]>;

/// What the handler of a command works with.
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct UpdateContext<'a> {
    /// The command's arguments, its name first.
    pub args: &'a [&'a [u8]],
    /// The keys: those of the command, then those that earlier calls have asked for by [`Self::more_keys`].
    pub keys: &'a [&'a [u8]],
    /// The current value of each key, in the order of the keys; `None` where there is none.
    pub current: &'a [Option<CurrentValue<'a>>],
    /// The trees of the only key, if they are to be changed where they are. Then an empty string stands for them in
    /// [`Self::current`].
    pub in_place: Option<&'a mut Arc<TreeValue>>,
    /// The time at which the command takes effect.
    pub now: UnixMs,
    /// The version of RESP that the reply is made for.
    pub protocol: Protocol,
    /// How the keys change. Empty at first.
    pub changes: Changes,
    /// Keys that the update needs besides its own, because it has found out about them only now. If there are any, this
    /// call has no effect, and the update starts again with them behind its other keys. The caller adds the hash tags that rules give them.
    pub more_keys: Vec<Bytes>,
    /// The versions of this node's own copies of [`Self::more_keys`], as far as the call has gone on with these. If it has
    /// with all, its changes and its reply are those that follow from these versions.
    pub peeked: Vec<Option<Version>>,
    /// What is published once the changes have taken effect.
    pub messages: Vec<OwnedMessage>,
    /// Set if the call has no effect and has to be repeated in another scope.
    pub interruption: Option<Interruption>,
    /// Whether the thread serves clients, so that long work has to end with [`Interruption::TooSlow`].
    pub is_interruptible: bool,
    /// Whether the reply is the draft of a strict read. A run whose reply would need a reservation is then interrupted,
    /// too.
    pub is_draft: bool,
    /// Whether the command belongs to a transaction or a script, which goes on when the node becomes full.
    pub is_nested: bool,
    /// Whether a script has called the command.
    pub is_in_script: bool,
    /// Whether the update only asks if its keys exist, so that no other node sends their values.
    pub ignores_values: bool,
    /// The keyspace events that are wanted, if any.
    pub events: Option<EventClasses>,
    /// The memory of the node. Without it, nothing is refused for its size.
    pub memory: Option<&'a WorkingMemory>,
    /// The length up to which [`Self::out`] may grow without a further reservation.
    pub reserved_len: usize,
    /// The memory that the changes of a quick call take until they are stored, unless that is little.
    pub pending_bytes: usize,
    /// What its changes add to the keys, unless that is little.
    pub growth: usize,
    /// Makes that growth count until the changes are stored. A nested command leaves this to its transaction or script.
    pub pending_growth: Option<PendingGrowth>,
    /// The size of the large values that it has given further keys without a copy. Sending them may still take memory.
    pub shared_bytes: usize,
    /// Set if the end of a large reply may be left to be encoded while it is sent. The handler then puts it here.
    pub streamed: Option<&'a mut Option<StreamedReply>>,
    /// The buffer for the reply.
    pub out: &'a mut Vec<u8>,
}

impl<'a> UpdateContext<'a> {
    /// The context of a call whose keys hold `current`.
    pub fn new(
        args: &'a [&'a [u8]],
        keys: &'a [&'a [u8]],
        current: &'a [Option<CurrentValue<'a>>],
        now: UnixMs,
        protocol: Protocol,
        out: &'a mut Vec<u8>,
    ) -> Self {
        Self {
            args,
            keys,
            current,
            in_place: None,
            now,
            protocol,
            changes: Changes::new(),
            more_keys: Vec::new(),
            peeked: Vec::new(),
            messages: Vec::new(),
            interruption: None,
            is_interruptible: false,
            is_draft: false,
            is_nested: false,
            is_in_script: false,
            ignores_values: false,
            events: None,
            memory: None,
            reserved_len: out.len() + SMALL_BYTES,
            pending_bytes: 0,
            growth: 0,
            pending_growth: None,
            shared_bytes: 0,
            streamed: None,
            out,
        }
    }

    /// Whether long work has to be left to a thread that serves no clients.
    #[must_use]
    pub fn must_be_quick(&self) -> bool {
        self.is_interruptible
    }

    /// The key at a position, counted through [`Self::keys`] and then [`Self::more_keys`].
    #[must_use]
    pub fn key(&self, position: usize) -> &[u8] {
        self.keys.get(position).copied().unwrap_or_else(|| &self.more_keys[position - self.keys.len()])
    }
}

/// Why a call was dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Interruption {
    /// It needs a thread that serves no clients. If it has one, its job has to wait for its turn.
    TooSlow,
    /// It needs the whole store, which it cannot use while it holds the locks of slots, or follows changes of its group.
    NeedsStore,
    /// SCRIPT KILL has ended it. Its update must not be run again.
    Killed,
    /// This node has reached too few replicas to list the keys for it. Another proposer may reach enough.
    CannotList,
}

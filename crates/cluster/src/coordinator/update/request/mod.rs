//! An update as it is asked for: its keys, and what it does with them.

pub(super) mod result;
pub(super) mod watched;
pub(super) mod word_list;
pub(super) mod words;

use std::num::NonZeroU32;
use std::sync::Arc;

use bitflags::bitflags;
use bytes::Bytes;
use ringkv_base::codec::{Protocol, ReplyValue, reply, split_array};
use ringkv_base::database::Database;
use ringkv_base::ledger::Doubt;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::script_digest::ScriptDigest;
use ringkv_base::version::Version;
use ringkv_store::{StoredRecord, ascending_slots};
use smallvec::{SmallVec, smallvec};

use crate::handler::{CurrentValue, StreamedReplies};
use watched::WatchedKey;
use word_list::{WordList, Words};

/// The keys of an update. A key may occur twice.
pub type Keys = SmallVec<[Bytes; 1]>;

/// Something that reads and writes keys in one atomic step, and may be forwarded to another node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Update {
    /// The slot of its first key.
    pub slot: Slot,
    /// The keys that it names.
    pub keys: Keys,
    /// What it does.
    pub action: Action,
    /// What matters for its way through the cluster.
    pub traits: Traits,
    /// The version of RESP for the reply.
    pub protocol: Protocol,
}

/// What an update does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// One command: its name and its arguments.
    Command(Vec<Bytes>),
    /// A command that only reads, and travels to a large value.
    Query(Arc<Query>),
    /// EVAL, FCALL or one of their variants.
    Script(Arc<ScriptCall>),
    /// The commands between MULTI and EXEC.
    Transaction(Arc<Transaction>),
    /// Consecutive updates of one client, which take effect together. The reply is an array of theirs.
    Series(Arc<Vec<Update>>),
    /// Decides a request in doubt that has this key as its first, and writes the key again unchanged.
    Decide(Doubt),
    /// Brings the whole value of its key to a replica that lacks it. With [`Traits::REWRITE`], it is a refresh.
    Repair,
    /// Writes the keys of abandoned transactions again unchanged. It is never forwarded.
    Settle,
}

bitflags! {
    /// Properties of an update.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Traits: u16 {
        /// It may use keys that it does not name.
        const OPEN = 1;
        /// It names no key, and its keys are those that a trial run has found.
        const FOUND_KEYS = 1 << 1;
        /// Its coordinator is its proposer, unless its keys are assigned. Then it depends on no single other node,
        /// like a plain write. Not for keys that many clients update at the same time.
        const PROPOSE_LOCALLY = 1 << 2;
        /// It may change the trees of its only key where they are.
        const IN_PLACE = 1 << 3;
        /// It may add elements that another client takes. Only its client's node knows this.
        const PUSH = 1 << 4;
        /// The keys that it names are written even if they do not change, which supersedes a write of unknown outcome.
        const REWRITE = 1 << 5;
        /// It depends only on which of its keys exist, so its proposer needs no values.
        const IGNORES_VALUES = 1 << 6;
        /// Its client has to wait if it finds nothing. Then no later member of its series is carried out.
        const BLOCKS = 1 << 7;
        /// It reads keys of different replicas, and has a cheaper way than an update unless it is a member of a series.
        const DIVIDED = 1 << 8;
    }
}

/// The id under which an update is sent to a proposer. Each sending has its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RequestId {
    pub(super) version: Version,
    /// The position of the key by which the ledgers find it. That is the first one at the client's node.
    pub(super) key: usize,
}

impl RequestId {
    pub(super) fn new(version: Version) -> Self {
        Self { version, key: 0 }
    }

    /// The key and the doubt by which this sending of `update` is decided.
    pub(super) fn doubt(self, update: &Update) -> (Bytes, Doubt) {
        (update.keys[self.key].clone(), Doubt { id: self.version, is_plain_write: false })
    }
}

/// A command that only reads one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Query {
    /// The version that a quorum has shown. A node that has it answers without a round.
    pub(crate) version: Version,
    /// The command's name and its arguments.
    pub words: Vec<Bytes>,
}

/// A call of a script, with all that another node needs to run it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScriptCall {
    /// What it runs.
    pub code: ScriptCode,
    /// The digest of its text, if that is known.
    pub digest: Option<ScriptDigest>,
    /// What it may write.
    pub mode: ScriptMode,
    /// The encoded permissions of the client's user, if they are limited.
    pub permissions: Option<Bytes>,
    /// Gives `math.random` and commands such as SPOP the same numbers in each run.
    pub seed: u32,
    /// The database in which it begins.
    pub database: Database,
    /// How many of the words are keys.
    pub key_count: usize,
    /// Its keys, then its arguments.
    pub words: Vec<Bytes>,
    /// Where it comes from, if it is the call of a client.
    pub origin: Option<ScriptOrigin>,
}

/// The node of a script's client, which is told of the commands that the script has called.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScriptOrigin {
    /// Its number, which only proposers of 0.6.0 use.
    pub node: NodeNumber,
    /// Whether it has clients in MONITOR mode.
    pub is_monitored: bool,
    /// Whether the call yields to blocked clients. A run that would overtake them then has no effect, and its reply
    /// begins with [`YIELDED`].
    pub yields: bool,
}

/// The beginning of the reply of an update that has yielded. No later member of its series is carried out. It is a
/// RESP push, with which no reply of a command begins.
pub const YIELDED: &[u8] = b">1\r\n";

/// What a call runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ScriptCode {
    /// The text of a script.
    Text(Bytes),
    /// A function. Every node has the libraries, so mostly only names travel.
    Function {
        /// Its name.
        name: Bytes,
        /// Where the proposer finds it.
        library: CalledLibrary,
    },
}

/// The library of a function that is called.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CalledLibrary {
    /// The client's node has not found the function, so any library of the proposer may have it.
    Unknown,
    /// The client's node has found it in the library with this name and version. No older one may be used.
    Named(Bytes, Version),
    /// The call carries this encoded library, because its transaction has changed the libraries since.
    Carried(Bytes),
}

/// What a script may write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptMode {
    /// Anything.
    ReadWrite,
    /// Nothing.
    ReadOnly,
    /// Memory is full, so its first write must not add data.
    MemoryFull,
}

/// Commands that take effect together, unless a watched key has changed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Transaction {
    /// The keys that the client has watched.
    pub watched: Vec<WatchedKey>,
    /// The commands and scripts, in order.
    pub steps: Vec<Step>,
    /// The words of all commands, one after the other.
    pub words: WordList,
    /// The calls of all scripts, in order.
    pub scripts: Vec<ScriptCall>,
    /// Takes the large replies of its commands, if it runs at its client's node. It is not sent to another one.
    pub streamed: Option<Arc<StreamedReplies>>,
}

/// A part of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A command with so many of [`Transaction::words`].
    Command(NonZeroU32),
    /// The next of [`Transaction::scripts`].
    Script,
}

impl Step {
    /// A command with so many words.
    ///
    /// # Panics
    /// If it has none, or more than a request can have.
    #[must_use]
    pub fn command(words: usize) -> Self {
        Self::Command(u32::try_from(words).ok().and_then(NonZeroU32::new).expect("the decoders bound the words"))
    }
}

/// A part of a transaction, with its words.
pub enum StepRef<'a> {
    /// A command's name and arguments.
    Command(Words<'a>),
    /// A script.
    Script(&'a ScriptCall),
}

impl Action {
    /// Whether it is a script, or a transaction or a series with one.
    #[must_use]
    pub fn has_script(&self) -> bool {
        match self {
            Self::Transaction(transaction) => !transaction.scripts.is_empty(),
            Self::Series(members) => members.iter().any(|member| member.action.has_script()),
            action => matches!(action, Self::Script(_)),
        }
    }

    /// Whether it is a script or a transaction.
    #[inline]
    #[must_use]
    pub fn is_program(&self) -> bool {
        matches!(self, Self::Script(_) | Self::Transaction(_))
    }

    /// The keys that it watches, if it is a transaction.
    #[inline]
    pub(super) fn watched(&self) -> &[WatchedKey] {
        if let Self::Transaction(transaction) = self { &transaction.watched } else { &[] }
    }

    /// Whether it is work on which earlier requests may depend.
    pub(super) fn finishes_others(&self) -> bool {
        matches!(self, Self::Decide(_) | Self::Settle | Self::Repair)
    }
}

impl ScriptCall {
    /// The keys that the client has declared.
    #[must_use]
    pub fn keys(&self) -> &[Bytes] {
        &self.words[..self.key_count]
    }

    /// Whether it [yields](ScriptOrigin::yields) to blocked clients.
    #[must_use]
    pub fn yields(&self) -> bool {
        self.origin.is_some_and(|origin| origin.yields)
    }
}

impl Transaction {
    /// Its commands and scripts, in order.
    pub fn steps(&self) -> impl Iterator<Item = StepRef<'_>> {
        let mut words = self.words.words();
        let mut scripts = self.scripts.iter();
        self.steps.iter().map_while(move |step| match step {
            Step::Command(count) => Some(StepRef::Command(words.split_to(count.get() as usize))),
            Step::Script => scripts.next().map(StepRef::Script),
        })
    }

    /// Appends a command.
    pub fn push_command(&mut self, words: impl ExactSizeIterator<Item = Bytes>) {
        self.steps.push(Step::command(words.len()));
        self.words.extend(words);
    }

    /// Appends a script.
    pub fn push_script(&mut self, call: ScriptCall) {
        self.steps.push(Step::Script);
        self.scripts.push(call);
    }
}

impl Update {
    /// An update of these keys.
    #[must_use]
    pub fn new(action: Action, keys: Keys, traits: Traits, protocol: Protocol) -> Self {
        let slot = keys.first().map_or(Slot::FIRST, |key| Slot::of_key(key));
        Self { slot, keys, action, traits, protocol }
    }

    /// The series of these updates, none of which is a series itself.
    #[must_use]
    pub fn series(members: Arc<Vec<Self>>, protocol: Protocol) -> Self {
        let mut keys = Keys::with_capacity(members.len());
        let mut previous: &[Bytes] = &[];
        for member in members.iter() {
            // The calls of one script mostly have the same keys at the same places.
            let new = member.keys.iter().enumerate().filter(|&(place, key)| previous.get(place) != Some(key));
            keys.extend(new.map(|(_, key)| key.clone()));
            previous = &member.keys;
        }
        keys.sort_unstable();
        keys.dedup();
        let of_any = members.iter().fold(Traits::empty(), |traits, member| traits | member.traits) & Traits::OPEN;
        let of_all = members.iter().fold(Traits::PROPOSE_LOCALLY, |traits, member| traits & member.traits);
        Self::new(Action::Series(members), keys, of_any | of_all, protocol)
    }

    /// The update that repairs a key.
    pub(super) fn repair(key: Bytes) -> Self {
        Self::new(Action::Repair, smallvec![key], Traits::empty(), Protocol::Resp2)
    }

    /// The update that writes a key again as it is, whether or not a replica lacks it.
    pub(super) fn refresh(key: Bytes) -> Self {
        Self { traits: Traits::REWRITE, ..Self::repair(key) }
    }

    /// The update that decides a request whose first key is `key`.
    pub(super) fn decision(key: Bytes, doubt: Doubt) -> Self {
        Self::new(Action::Decide(doubt), smallvec![key], Traits::REWRITE, Protocol::Resp2)
    }

    /// Whether a client could notice if it were carried out twice.
    pub(super) fn has_effect(&self) -> bool {
        !matches!(self.action, Action::Query(_) | Action::Repair | Action::Settle | Action::Decide(_))
    }

    /// Whether it is a command that only reads, on its way to its value.
    pub(super) fn is_query(&self) -> bool {
        matches!(self.action, Action::Query(_))
    }

    /// The members of a series, or else the update itself.
    #[must_use]
    pub fn members(&self) -> &[Self] {
        match &self.action {
            Action::Series(members) => members,
            _ => std::slice::from_ref(self),
        }
    }

    /// Appends what stands before the replies of its members.
    pub(super) fn begin_reply(&self, out: &mut Vec<u8>) {
        if let Action::Series(members) = &self.action {
            reply::array(out, members.len());
        }
    }

    /// Whether its client has to wait after this reply. A transaction has the reply of such a command first.
    #[inline]
    pub fn blocks_after(&self, reply: &[u8]) -> bool {
        self.traits.contains(Traits::BLOCKS) && {
            let own =
                if self.is_program() { split_array(reply).and_then(|all| all.first().copied()) } else { Some(reply) };
            own.and_then(ReplyValue::decode) == Some(ReplyValue::Nil)
        }
    }

    /// Whether one of its scripts yields to blocked clients.
    #[inline]
    #[must_use]
    pub fn may_yield(&self) -> bool {
        match &self.action {
            Action::Script(call) => call.yields(),
            Action::Transaction(transaction) => transaction.scripts.iter().any(ScriptCall::yields),
            _ => false,
        }
    }

    /// Lets its scripts run whether or not clients are blocked.
    pub fn stop_yielding(&mut self) {
        let calls = match &mut self.action {
            Action::Script(call) => std::slice::from_mut(Arc::make_mut(call)),
            Action::Transaction(transaction) => &mut Arc::make_mut(transaction).scripts[..],
            _ => return,
        };
        for origin in calls.iter_mut().filter_map(|call| call.origin.as_mut()) {
            origin.yields = false;
        }
    }

    /// The name and the arguments of a single command. Other updates have none.
    #[must_use]
    pub fn words(&self) -> &[Bytes] {
        match &self.action {
            Action::Command(words) => words,
            Action::Query(query) => &query.words,
            _ => &[],
        }
    }

    /// About how many bytes its arguments have, without the texts of its scripts.
    #[must_use]
    #[inline]
    pub fn argument_bytes(&self) -> usize {
        if let Action::Command(words) = &self.action { bytes_of(words) } else { self.program_bytes() }
    }

    fn program_bytes(&self) -> usize {
        match &self.action {
            Action::Script(call) => bytes_of(&call.words),
            Action::Transaction(transaction) => {
                transaction.words.byte_len()
                    + transaction.scripts.iter().map(|call| bytes_of(&call.words)).sum::<usize>()
            }
            Action::Series(members) => members.iter().map(Self::argument_bytes).sum(),
            _ => bytes_of(self.words()),
        }
    }

    /// Whether it may use keys that it does not name.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.traits.contains(Traits::OPEN)
    }

    /// Whether it is a script or a transaction.
    pub(super) fn is_program(&self) -> bool {
        self.action.is_program()
    }

    /// Whether it leaves cold values on the disk, since it depends only on which of its keys exist.
    pub(super) fn ignores_values(&self) -> bool {
        self.traits.contains(Traits::IGNORES_VALUES) || matches!(self.action, Action::Settle)
    }

    /// Whether it names one key, if perhaps several times.
    #[must_use]
    pub fn has_one_key(&self) -> bool {
        matches!(&self.keys[..], [key, others @ ..] if others.iter().all(|other| other == key))
    }

    /// The slots of its keys, in ascending order, each once.
    #[must_use]
    pub fn slots(&self) -> SmallVec<[Slot; 4]> {
        let others = self.keys.iter().skip(1).map(|key| Slot::of_key(key));
        ascending_slots(std::iter::once(self.slot).chain(others))
    }

    /// Calls `act` with the borrowed form of this update.
    #[inline]
    pub fn with_ref<T>(&self, act: impl FnOnce(&UpdateRef<'_>) -> T) -> T {
        with_slices(&self.keys, |keys| self.with_keys(keys, act))
    }

    /// The same with other keys.
    #[inline]
    pub(super) fn with_keys<T>(&self, keys: &[&[u8]], act: impl FnOnce(&UpdateRef<'_>) -> T) -> T {
        let (slot, action, protocol) = (self.slot, Some(&self.action), self.protocol);
        let ignores_values = self.traits.contains(Traits::IGNORES_VALUES);
        with_slices(self.words(), |args| act(&UpdateRef { slot, keys, args, action, protocol, ignores_values }))
    }
}

#[inline]
fn bytes_of(words: &[Bytes]) -> usize {
    words.iter().map(|word| 1 + word.len()).sum()
}

/// Calls `act` with these words as slices, of which a few take no allocation.
#[inline]
fn with_slices<T>(words: &[Bytes], act: impl FnOnce(&[&[u8]]) -> T) -> T {
    const FEW: usize = 6;
    let (mut few, many): ([&[u8]; FEW], Vec<&[u8]>);
    act(if words.len() <= FEW {
        few = [&[]; FEW];
        few.iter_mut().zip(words).for_each(|(slice, word)| *slice = word);
        &few[..words.len()]
    } else {
        many = words.iter().map(|word| &**word).collect();
        &many
    })
}

/// An update that borrows its parts, such as a command from its client's request.
#[derive(Clone, Copy, Debug)]
pub struct UpdateRef<'a> {
    /// The slot of its first key.
    pub slot: Slot,
    /// The keys that it names.
    pub keys: &'a [&'a [u8]],
    /// The name and the arguments of a single command.
    pub args: &'a [&'a [u8]],
    /// What it does; `None` stands for the command in `args`.
    pub action: Option<&'a Action>,
    /// The version of RESP for the reply.
    pub protocol: Protocol,
    /// Whether it has [`Traits::IGNORES_VALUES`].
    pub ignores_values: bool,
}

impl UpdateRef<'_> {
    /// What it is given of a key's live record.
    #[inline]
    pub(super) fn value_of<'r>(&self, record: &'r StoredRecord) -> Option<CurrentValue<'r>> {
        if self.ignores_values { CurrentValue::without_loading(record) } else { CurrentValue::of(record) }
    }
}

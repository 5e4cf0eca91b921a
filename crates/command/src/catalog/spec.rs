//! The specification of a command.
//!
//! One description serves the dispatcher (arity, keys, handler, events), clients that route by COMMAND INFO, and people who read COMMAND
//! DOCS and HELP. Properties that Redis derives are derived here too ([`CommandSpec::categories`]), so a description
//! cannot contradict itself. Descriptions are constants, written with the chainable functions below.

mod blocking;
mod events;
mod flags;
mod group;
mod id;
mod keys;

use bytes::Bytes;
use ringkv_base::activity::text;
use ringkv_base::codec::Request;
use ringkv_base::database::Database;
use smallvec::SmallVec;

use crate::data::key::read_query::ParseRead;
use crate::request::updates::Handler;

pub use super::argument::{Argument, ArgumentKind};
pub use flags::{Categories, Flags};
pub use group::{Group, Module};
pub use id::CommandId;
pub use keys::{KeySearch, KeySpec};

pub(crate) use blocking::{Awaited, Blocking, Claimable, FromArguments, PutBack};
pub(crate) use events::{EventList, Events};
pub(crate) use keys::Access;
pub(crate) use ringkv_base::pubsub::KeyEvent;

/// The description of one command or subcommand.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the properties are independent, and each is set by name")]
pub struct CommandSpec {
    /// Which command it is.
    pub id: CommandId,
    /// The name in lower case; a subcommand's is `container|subcommand`.
    pub name: &'static str,
    /// The number of arguments, names included; a negative number is a minimum.
    pub arity: i8,
    /// One sentence on what it does.
    pub summary: &'static str,
    /// Its group in the documentation.
    pub group: Group,
    /// The version that introduced it: of Redis, or of ringkv for commands between nodes.
    pub since: &'static str,
    /// Its time complexity.
    pub complexity: &'static str,
    /// Its properties.
    pub flags: Flags,
    /// Categories that its flags do not imply.
    pub explicit_categories: Categories,
    /// Hints for clients that talk to several nodes.
    pub tips: &'static [&'static str],
    /// Where its keys are, if it has any.
    pub keys: Option<KeySpec>,
    /// Its documented arguments.
    pub arguments: &'static [Argument],
    /// Whether calls are timed only as part of their batch, because reading the clock costs a tenth of a plain SET.
    /// True for SET, EXEC and what Redis calls fast; never for commands of peers, which are dispatched elsewhere.
    pub batch_timed: bool,
    /// The subcommands of a container.
    pub subcommands: &'static [CommandSpec],
    /// What it does to its keys, if it is a plain function of their values.
    pub(crate) handler: Option<Handler>,
    /// What it reads, if that is one property of one key. It is then served like GET, under the lock of the key's slot.
    /// If it also has a handler, that is used where the key's string would have to come from another node.
    pub(crate) read: Option<ParseRead>,
    /// Its keyspace events. Every write on keys says what they are, if only [`Events::None`].
    pub(crate) events: Option<Events>,
    /// Whether its handler keeps the [rules](crate::data::collections::in_place) for changing a value in place.
    pub(crate) in_place: bool,
    /// How it waits, if it may.
    pub(crate) blocking: Option<&'static Blocking>,
    /// Whether its handler may ask for keys that its arguments do not name.
    pub(crate) uses_unnamed_keys: bool,
    /// Whether it writes a key and replies with the previous value, which counts as a hit or a miss.
    pub(crate) counts_lookup: bool,
    /// What a request needs of its keys, if that is not all that [`KeySpec::access`] allows for.
    pub(crate) key_access: Option<FromArguments<Access>>,
    /// The flags of its keys in a request, if [`KeySpec::access`] has `variable_flags`.
    pub(crate) key_flags: Option<FromArguments<&'static [&'static str]>>,
}

impl PartialEq for CommandSpec {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for CommandSpec {}

impl CommandSpec {
    /// The positions of the keys among the arguments of a request, counted from the command's name.
    #[must_use]
    pub fn key_positions(&self, args: &[impl AsRef<[u8]>]) -> SmallVec<[usize; 4]> {
        let mut positions = SmallVec::new();
        for keys in self.key_specs() {
            keys.positions_in(args).for_each(|position| positions.push(position));
        }
        positions
    }

    /// The position and the [`KeySpec::access`] of each key of a request, those that a script declares included.
    pub fn keys_with_access(
        &self,
        args: &[impl AsRef<[u8]>],
    ) -> impl Iterator<Item = (usize, &'static [&'static str])> {
        let specs = self.key_specs().chain(self.script_keys());
        specs.flat_map(move |keys| keys.positions_in(args).map(move |position| (position, keys.access)))
    }

    /// The descriptions of its keys, in order.
    pub(crate) fn key_specs(&self) -> impl Iterator<Item = &KeySpec> {
        std::iter::successors(self.keys.as_ref(), |keys| keys.then)
    }

    /// The description of the keys that a script declares, if this command runs one.
    pub(crate) fn script_keys(&self) -> Option<&KeySpec> {
        const READ: KeySpec = KeySpec::counted(2, &["RO", "access"]);
        const WRITTEN: KeySpec = KeySpec::counted(2, &["RW", "access", "update"]);
        let keys = if self.flags.contains(Flags::READONLY) { &READ } else { &WRITTEN };
        self.flags.contains(Flags::COUNTED_KEYS).then_some(keys)
    }

    /// Whether a request of `len` arguments, names included, has as many as this command wants.
    #[must_use]
    pub fn accepts(&self, len: usize) -> bool {
        let wanted = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { len >= wanted } else { len == wanted }
    }

    /// The name that follows the container's, or the whole name outside a container.
    #[must_use]
    pub fn short_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, short)| short)
    }

    /// Whether it is a command between nodes, hidden from clients.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.flags.contains(Flags::INTERNAL)
    }

    /// Whether it counts toward the activity of a node. The commands of peers, operators and monitoring do not.
    #[inline]
    #[must_use]
    pub fn is_of_applications(&self) -> bool {
        !self.flags.intersects(Flags::INTERNAL.union(Flags::ADMIN))
            && !matches!(self.id, CommandId::Info | CommandId::Auth)
    }

    /// Its name as people write it, such as `CONFIG SET`.
    #[must_use]
    pub fn title(&self) -> String {
        self.name.to_uppercase().replace('|', " ")
    }

    /// As much of each key of a request as is shown to operators. Without a `database`, its names are keys already.
    #[must_use]
    pub fn shown_keys(&self, request: &Request<'_>, database: Option<Database>, count_max: usize) -> Vec<Bytes> {
        let args: SmallVec<[&[u8]; 8]> = request.args().collect();
        let names = self.keys_with_access(&args).take(count_max).map(|(position, _)| text::shortened(args[position]));
        names.map(|name| database.map_or_else(|| Bytes::copy_from_slice(&name), |it| it.qualify(&name))).collect()
    }

    /// The keys in a request of a command with [`Flags::COUNTED_KEYS`]: its third argument, counted from the name, says
    /// how many of those behind it are keys.
    #[must_use]
    pub fn counted_keys<'a, 'w>(&self, args: &'a [&'w [u8]]) -> Option<&'a [&'w [u8]]> {
        let count = std::str::from_utf8(args.get(2)?).ok()?.parse().ok()?;
        args[3..].get(..count).filter(|_| self.flags.contains(Flags::COUNTED_KEYS))
    }

    /// Whether it writes, and its first argument is the only key that it can use.
    #[inline]
    pub(crate) fn writes_one_key(&self) -> bool {
        self.names_one_key() && self.flags.contains(Flags::WRITE) && !self.uses_unnamed_keys
    }

    /// Whether it changes nothing, and its reply depends only on the keys that it names.
    #[must_use]
    pub fn reads_only_named_keys(&self) -> bool {
        self.flags.contains(Flags::READONLY)
            && self.keys.is_some_and(|keys| keys.are_keys())
            && !self.uses_unnamed_keys
            && !self.is_internal()
    }

    /// Whether its handler and its keyspace events ask only whether its keys exist.
    #[inline]
    pub(crate) fn ignores_values(&self) -> bool {
        matches!(self.id, CommandId::MSet | CommandId::Del | CommandId::Unlink | CommandId::Exists | CommandId::Touch)
    }

    /// Whether it ignores values and stores none, so that a transaction or a script needs no memory for them.
    #[inline]
    pub(crate) fn passes_over_values(&self) -> bool {
        self.ignores_values() && !self.flags.contains(Flags::DENYOOM)
    }

    /// Whether its first argument is the only key that it names.
    #[inline]
    pub(crate) fn names_one_key(&self) -> bool {
        matches!(self.keys, Some(KeySpec { search: KeySearch::Fixed, first: 1, last: 1, then: None, .. }))
    }

    /// Whether it may add elements to a list, a set, a sorted set or a stream, from which other clients take them.
    pub(crate) fn pushes(&self) -> bool {
        self.flags.contains(Flags::DENYOOM)
            && matches!(self.group, Group::List | Group::Set | Group::SortedSet | Group::Stream)
    }

    /// Whether it reads or changes keys, or what is derived from them.
    #[must_use]
    pub(crate) fn uses_data(&self) -> bool {
        self.flags.intersects(Flags::WRITE | Flags::READONLY | Flags::COUNTED_KEYS)
            || self.group == Group::Search
            || self.id == CommandId::Sync
    }

    /// Whether others notice it: it writes or publishes. Redis calls the latter "may replicate".
    #[must_use]
    pub fn has_effect(&self) -> bool {
        self.flags.contains(Flags::WRITE)
            || matches!(
                self.id,
                CommandId::Publish | CommandId::SPublish | CommandId::Eval | CommandId::EvalSha | CommandId::FCall
            )
    }

    /// Whether one call may take as long as hundreds of reads. That is true of commands about the node, its clients or
    /// the commands. A pipeline of them must not hold up other clients.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        let is_about_names = self.flags.contains(Flags::PUBSUB) || self.flags.contains(Flags::COUNTED_KEYS);
        let is_search = matches!(
            self.id,
            CommandId::FtSearch | CommandId::FtAggregate | CommandId::FtTagVals | CommandId::FtHybrid
        );
        let has_bounded_steps = self.keys.is_some() || self.batch_timed || is_about_names || is_search;
        !has_bounded_steps && !self.flags.contains(Flags::FAST) && !self.is_internal()
    }

    /// The ACL categories: those given, and those that follow from the flags.
    #[must_use]
    pub fn categories(&self) -> Categories {
        let implied = |flag, category| if self.flags.contains(flag) { category } else { Categories::NONE };
        let reads =
            if self.explicit_categories.contains(Categories::SCRIPTING) { Categories::NONE } else { Categories::READ };
        let speed = if self.flags.contains(Flags::FAST) { Categories::FAST } else { Categories::SLOW };
        self.explicit_categories
            .union(implied(Flags::WRITE, Categories::WRITE))
            .union(implied(Flags::READONLY, reads))
            .union(implied(Flags::PUBSUB, Categories::PUBSUB))
            .union(implied(Flags::ADMIN, Categories::ADMIN.union(Categories::DANGEROUS)))
            .union(implied(Flags::BLOCKING, Categories::BLOCKING))
            .union(speed)
    }

    /// A command without flags, keys or documented arguments.
    pub(crate) const fn new(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> Self {
        Self {
            id,
            name,
            arity,
            summary,
            group: Group::Generic,
            since: "1.0.0",
            complexity: "O(1)",
            flags: Flags::NONE,
            explicit_categories: Categories::NONE,
            tips: &[],
            keys: None,
            arguments: &[],
            batch_timed: false,
            subcommands: &[],
            handler: None,
            read: None,
            events: None,
            in_place: false,
            blocking: None,
            uses_unnamed_keys: false,
            counts_lookup: false,
            key_access: None,
            key_flags: None,
        }
    }

    pub(crate) const fn documented(self, group: Group, since: &'static str, complexity: &'static str) -> Self {
        Self { group, since, complexity, ..self }
    }

    pub(crate) const fn flags(self, flags: Flags) -> Self {
        let is_fast = flags.contains(Flags::FAST) && !flags.contains(Flags::INTERNAL);
        let batch_timed = is_fast || matches!(self.id, CommandId::Set | CommandId::Exec);
        Self { flags, batch_timed, ..self }
    }

    pub(crate) const fn also_in(self, explicit_categories: Categories) -> Self {
        Self { explicit_categories, ..self }
    }

    pub(crate) const fn tips(self, tips: &'static [&'static str]) -> Self {
        Self { tips, ..self }
    }

    pub(crate) const fn keys(self, keys: KeySpec) -> Self {
        Self { keys: Some(keys), ..self }
    }

    pub(crate) const fn arguments(self, arguments: &'static [Argument]) -> Self {
        Self { arguments, ..self }
    }

    pub(crate) const fn handler(self, handler: Handler) -> Self {
        Self { handler: Some(handler), ..self }
    }

    pub(crate) const fn read(self, read: ParseRead) -> Self {
        Self { read: Some(read), ..self }
    }

    pub(crate) const fn events(self, events: Events) -> Self {
        Self { events: Some(events), ..self }
    }

    pub(crate) const fn in_place(self) -> Self {
        Self { in_place: true, ..self }
    }

    /// Also adds [`Flags::BLOCKING`], so it follows [`Self::flags`].
    pub(crate) const fn blocking(self, blocking: &'static Blocking) -> Self {
        Self { blocking: Some(blocking), flags: self.flags.union(Flags::BLOCKING), ..self }
    }

    pub(crate) const fn uses_unnamed_keys(self) -> Self {
        Self { uses_unnamed_keys: true, ..self }
    }

    pub(crate) const fn counts_lookup(self) -> Self {
        Self { counts_lookup: true, ..self }
    }

    pub(crate) const fn key_access(self, key_access: FromArguments<Access>) -> Self {
        Self { key_access: Some(key_access), ..self }
    }

    pub(crate) const fn key_flags(self, key_flags: FromArguments<&'static [&'static str]>) -> Self {
        Self { key_flags: Some(key_flags), ..self }
    }

    pub(crate) const fn subcommands(self, subcommands: &'static [Self]) -> Self {
        Self { subcommands, ..self }
    }
}

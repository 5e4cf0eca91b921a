//! The properties of a command and its ACL categories, as sets of bits with the names that COMMAND INFO shows.

use bitflags::bitflags;

bitflags! {
    /// A set of a command's properties.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Flags: u32 {
        /// May change data.
        const WRITE = 1;
        /// Only reads data.
        const READONLY = 1 << 1;
        /// Refused when memory is short.
        const DENYOOM = 1 << 2;
        /// For administrators.
        const ADMIN = 1 << 3;
        /// Not for scripts.
        const NOSCRIPT = 1 << 4;
        /// Served while the node is still syncing.
        const LOADING = 1 << 5;
        /// Served while data may be old.
        const STALE = 1 << 6;
        /// Takes constant or logarithmic time.
        const FAST = 1 << 7;
        /// Served before authentication.
        const NO_AUTH = 1 << 8;
        /// Served while a script blocks the others.
        const ALLOW_BUSY = 1 << 9;
        /// Only between nodes: served after a handshake, and hidden from clients.
        const INTERNAL = 1 << 10;
        /// Not within a transaction.
        const NO_MULTI = 1 << 11;
        /// About messages to subscribers.
        const PUBSUB = 1 << 12;
        /// Redis logs what it carries out instead.
        const SKIP_SLOWLOG = 1 << 13;
        /// What it carries out is shown to monitors instead.
        const SKIP_MONITOR = 1 << 14;
        /// It says itself how many of its arguments are keys: see [`super::CommandSpec::counted_keys`].
        const COUNTED_KEYS = 1 << 15;
        /// May wait for other clients.
        const BLOCKING = 1 << 16;
    }
}

impl Flags {
    /// No property.
    pub const NONE: Self = Self::empty();

    const NAMES: [(Self, &'static str); 17] = [
        (Self::BLOCKING, "blocking"),
        (Self::SKIP_MONITOR, "skip_monitor"),
        (Self::COUNTED_KEYS, "no_mandatory_keys"),
        (Self::COUNTED_KEYS, "movablekeys"),
        (Self::WRITE, "write"),
        (Self::READONLY, "readonly"),
        (Self::DENYOOM, "denyoom"),
        (Self::ADMIN, "admin"),
        (Self::PUBSUB, "pubsub"),
        (Self::NOSCRIPT, "noscript"),
        (Self::LOADING, "loading"),
        (Self::STALE, "stale"),
        (Self::FAST, "fast"),
        (Self::NO_AUTH, "no_auth"),
        (Self::ALLOW_BUSY, "allow_busy"),
        (Self::NO_MULTI, "no_multi"),
        (Self::SKIP_SLOWLOG, "skip_slowlog"),
    ];

    /// The properties' names in COMMAND INFO.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Self::NAMES.into_iter().filter(move |&(flag, _)| self.contains(flag)).map(|(_, name)| name)
    }
}

bitflags! {
    /// A set of ACL categories.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Categories: u32 {
        /// Keys with values of any type.
        const KEYSPACE = 1;
        /// Reads data.
        const READ = 1 << 1;
        /// Changes data.
        const WRITE = 1 << 2;
        /// Values that are strings.
        const STRING = 1 << 3;
        /// For administrators.
        const ADMIN = 1 << 4;
        /// Constant or logarithmic time.
        const FAST = 1 << 5;
        /// Every command that is not fast.
        const SLOW = 1 << 6;
        /// To be permitted with care.
        const DANGEROUS = 1 << 7;
        /// The client's connection.
        const CONNECTION = 1 << 8;
        /// Values used as bitmaps.
        const BITMAP = 1 << 9;
        /// Messages to subscribers.
        const PUBSUB = 1 << 10;
        /// Transactions.
        const TRANSACTION = 1 << 11;
        /// Scripts.
        const SCRIPTING = 1 << 12;
        /// Hashes.
        const HASH = 1 << 13;
        /// Lists.
        const LIST = 1 << 14;
        /// Sets.
        const SET = 1 << 15;
        /// Sorted sets.
        const SORTED_SET = 1 << 16;
        /// Positions in sorted sets.
        const GEO = 1 << 17;
        /// Estimates of cardinality.
        const HYPERLOGLOG = 1 << 18;
        /// Streams.
        const STREAM = 1 << 19;
        /// May wait for other clients.
        const BLOCKING = 1 << 20;
        /// JSON documents.
        const JSON = 1 << 21;
        /// Indexes, and searches in them.
        const SEARCH = 1 << 22;
    }
}

impl Categories {
    /// No category.
    pub const NONE: Self = Self::empty();
    /// Every category.
    pub const ALL: Self = Self::all();

    const NAMES: [(Self, &'static str); 23] = [
        (Self::SCRIPTING, "@scripting"),
        (Self::KEYSPACE, "@keyspace"),
        (Self::READ, "@read"),
        (Self::WRITE, "@write"),
        (Self::STRING, "@string"),
        (Self::PUBSUB, "@pubsub"),
        (Self::ADMIN, "@admin"),
        (Self::FAST, "@fast"),
        (Self::SLOW, "@slow"),
        (Self::DANGEROUS, "@dangerous"),
        (Self::CONNECTION, "@connection"),
        (Self::BITMAP, "@bitmap"),
        (Self::TRANSACTION, "@transaction"),
        (Self::HASH, "@hash"),
        (Self::LIST, "@list"),
        (Self::SET, "@set"),
        (Self::SORTED_SET, "@sortedset"),
        (Self::GEO, "@geo"),
        (Self::HYPERLOGLOG, "@hyperloglog"),
        (Self::STREAM, "@stream"),
        (Self::BLOCKING, "@blocking"),
        (Self::JSON, "@json"),
        (Self::SEARCH, "@search"),
    ];

    /// The categories' names, `@` included.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Self::NAMES.into_iter().filter(move |&(category, _)| self.contains(category)).map(|(_, name)| name)
    }
}

//! The properties of a command and its ACL categories, as sets of bits with the names that COMMAND INFO shows.

/// A set of a command's properties.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Flags(u32);

impl Flags {
    /// No property.
    pub const NONE: Self = Self(0);
    /// May change data.
    pub const WRITE: Self = Self(1);
    /// Only reads data.
    pub const READONLY: Self = Self(1 << 1);
    /// Refused when memory is short.
    pub const DENYOOM: Self = Self(1 << 2);
    /// For administrators.
    pub const ADMIN: Self = Self(1 << 3);
    /// Not for scripts.
    pub const NOSCRIPT: Self = Self(1 << 4);
    /// Served while the node is still syncing.
    pub const LOADING: Self = Self(1 << 5);
    /// Served while data may be old.
    pub const STALE: Self = Self(1 << 6);
    /// Takes constant or logarithmic time.
    pub const FAST: Self = Self(1 << 7);
    /// Served before authentication.
    pub const NO_AUTH: Self = Self(1 << 8);
    /// Served while a script blocks the others.
    pub const ALLOW_BUSY: Self = Self(1 << 9);
    /// Only between nodes: served after a handshake, and hidden from clients.
    pub const INTERNAL: Self = Self(1 << 10);
    /// Not within a transaction.
    pub const NO_MULTI: Self = Self(1 << 11);
    /// About messages to subscribers.
    pub const PUBSUB: Self = Self(1 << 12);
    /// Redis logs what it carries out instead.
    pub const SKIP_SLOWLOG: Self = Self(1 << 13);

    /// What it carries out is shown to monitors instead.
    pub const SKIP_MONITOR: Self = Self(1 << 14);
    /// It says itself how many of its arguments are keys: see [`super::CommandSpec::counted_keys`].
    pub const COUNTED_KEYS: Self = Self(1 << 15);
    /// May wait for other clients.
    pub const BLOCKING: Self = Self(1 << 16);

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

    /// The properties of both.
    #[must_use]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether every property of `other` is among these.
    #[must_use]
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// The properties' names in COMMAND INFO.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Self::NAMES.into_iter().filter(move |&(flag, _)| self.contains(flag)).map(|(_, name)| name)
    }
}

/// A set of ACL categories.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Categories(u32);

impl Categories {
    /// No category.
    pub const NONE: Self = Self(0);
    /// Keys with values of any type.
    pub const KEYSPACE: Self = Self(1);
    /// Reads data.
    pub const READ: Self = Self(1 << 1);
    /// Changes data.
    pub const WRITE: Self = Self(1 << 2);
    /// Values that are strings.
    pub const STRING: Self = Self(1 << 3);
    /// For administrators.
    pub const ADMIN: Self = Self(1 << 4);
    /// Constant or logarithmic time.
    pub const FAST: Self = Self(1 << 5);
    /// Every command that is not fast.
    pub const SLOW: Self = Self(1 << 6);
    /// To be permitted with care.
    pub const DANGEROUS: Self = Self(1 << 7);
    /// The client's connection.
    pub const CONNECTION: Self = Self(1 << 8);
    /// Values used as bitmaps.
    pub const BITMAP: Self = Self(1 << 9);
    /// Messages to subscribers.
    pub const PUBSUB: Self = Self(1 << 10);
    /// Transactions.
    pub const TRANSACTION: Self = Self(1 << 11);

    /// Scripts.
    pub const SCRIPTING: Self = Self(1 << 12);
    /// Hashes.
    pub const HASH: Self = Self(1 << 13);
    /// Lists.
    pub const LIST: Self = Self(1 << 14);
    /// Sets.
    pub const SET: Self = Self(1 << 15);
    /// Sorted sets.
    pub const SORTED_SET: Self = Self(1 << 16);
    /// Positions in sorted sets.
    pub const GEO: Self = Self(1 << 17);
    /// Estimates of cardinality.
    pub const HYPERLOGLOG: Self = Self(1 << 18);
    /// Streams.
    pub const STREAM: Self = Self(1 << 19);
    /// May wait for other clients.
    pub const BLOCKING: Self = Self(1 << 20);

    /// Every category.
    pub const ALL: Self = Self((1 << Self::NAMES.len()) - 1);

    const NAMES: [(Self, &'static str); 21] = [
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
    ];

    /// The categories of both.
    #[must_use]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether every category of `other` is among these.
    #[must_use]
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// The categories' names, `@` included.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Self::NAMES.into_iter().filter(move |&(category, _)| self.contains(category)).map(|(_, name)| name)
    }
}

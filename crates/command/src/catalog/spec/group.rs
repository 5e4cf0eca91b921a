//! The groups into which the documentation divides commands.

/// The group of a command in the documentation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Group {
    /// Keys with values of any type.
    Generic,
    /// Values that are strings.
    String,
    /// Values used as bitmaps.
    Bitmap,
    /// Hashes.
    Hash,
    /// Lists.
    List,
    /// Sets.
    Set,
    /// Sorted sets.
    SortedSet,
    /// Positions in sorted sets.
    Geo,
    /// Estimates of cardinality.
    HyperLogLog,
    /// Streams.
    Stream,
    /// JSON documents.
    Json,
    /// Indexes, and searches in them.
    Search,
    /// The server as a whole.
    Server,
    /// The client's connection.
    Connection,
    /// Slots and nodes.
    Cluster,
    /// Messages to subscribers.
    PubSub,
    /// Several commands as one.
    Transactions,
    /// Scripts.
    Scripting,
    /// Commands between nodes, which are hidden from clients.
    Internal,
}

/// A module of Redis whose commands are built in. Libraries look for it before they use them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Module {
    /// Its name in Redis.
    pub name: &'static str,
    /// The version whose commands these are, with two digits for each later part.
    pub version: i64,
}

impl Module {
    const JSON: Self = Self { name: "ReJSON", version: 20803 };
    const SEARCH: Self = Self { name: "search", version: 21005 };
    /// All of them.
    pub const ALL: [Self; 2] = [Self::JSON, Self::SEARCH];
}

impl Group {
    /// The module that has these commands in Redis, if any.
    #[must_use]
    pub fn module(self) -> Option<Module> {
        match self {
            Self::Json => Some(Module::JSON),
            Self::Search => Some(Module::SEARCH),
            _ => None,
        }
    }

    /// The name in COMMAND DOCS.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Generic => "generic",
            Self::String => "string",
            Self::Bitmap => "bitmap",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "sorted-set",
            Self::Geo => "geo",
            Self::HyperLogLog => "hyperloglog",
            Self::Stream => "stream",
            Self::Json => "json",
            Self::Search => "search",
            Self::Server => "server",
            Self::Connection => "connection",
            Self::Cluster => "cluster",
            Self::PubSub => "pubsub",
            Self::Transactions => "transactions",
            Self::Scripting => "scripting",
            Self::Internal => "internal",
        }
    }
}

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

impl Group {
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

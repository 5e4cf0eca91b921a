//! Settings whose value is one of a few words: those of Redis, where it has the setting.

use std::fmt;
use std::str::FromStr;

/// Declares an enum that is parsed from and shown as one word for each variant.
macro_rules! choice {
    ($(#[$meta:meta])* $name:ident { $($(#[$variant_meta:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
        pub enum $name {
            $($(#[$variant_meta])* $variant,)+
        }

        impl $name {
            /// All values, in the order of their declaration.
            pub const ALL: &[Self] = &[$(Self::$variant),+];
            /// Their words.
            pub const WORDS: &[&str] = &[$($word),+];

            /// The word for this value.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let found = Self::ALL.iter().find(|value| value.name().eq_ignore_ascii_case(text));
                found.copied().ok_or_else(|| format!("write one of {} instead", Self::WORDS.join(", ")))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

choice! {
    /// The channels with which a user or a selector begins.
    AclPubsubDefault {
        /// All, as before Redis 7.
        AllChannels = "allchannels",
        /// None.
        #[default]
        ResetChannels = "resetchannels",
    }
}

choice! {
    /// When the log is synchronised with the disk.
    AppendFsync {
        /// Once a second.
        EverySec = "everysec",
        /// Before a write is acknowledged.
        #[default]
        Always = "always",
        /// When the operating system chooses to.
        No = "no",
    }
}

choice! {
    /// What a node does when it has reached `maxmemory`.
    MaxmemoryPolicy {
        /// It evicts the least recently used keys that have an expiry.
        VolatileLru = "volatile-lru",
        /// It evicts the least frequently used keys that have an expiry.
        VolatileLfu = "volatile-lfu",
        /// It evicts random keys that have an expiry.
        VolatileRandom = "volatile-random",
        /// It evicts the keys that expire first.
        VolatileTtl = "volatile-ttl",
        /// It evicts the least recently used keys.
        AllKeysLru = "allkeys-lru",
        /// It evicts the least frequently used keys.
        AllKeysLfu = "allkeys-lfu",
        /// It evicts random keys.
        AllKeysRandom = "allkeys-random",
        /// Commands that add data are refused.
        #[default]
        NoEviction = "noeviction",
    }
}

impl MaxmemoryPolicy {
    /// Whether it evicts keys without an expiry, too.
    #[must_use]
    pub fn covers_all_keys(self) -> bool {
        matches!(self, Self::AllKeysLru | Self::AllKeysLfu | Self::AllKeysRandom)
    }

    /// Whether it needs to know how often keys are read.
    #[must_use]
    pub fn is_lfu(self) -> bool {
        matches!(self, Self::AllKeysLfu | Self::VolatileLfu)
    }
}

choice! {
    /// Whether clients of the TLS port must present a certificate.
    TlsAuthClients {
        /// They are not asked for one.
        No = "no",
        /// They must present a valid one.
        #[default]
        Yes = "yes",
        /// They may present one, which must then be valid.
        Optional = "optional",
    }
}

choice! {
    /// Whether the node reports to a service manager.
    Supervised {
        /// It does not.
        #[default]
        No = "no",
        /// It reports to systemd.
        Systemd = "systemd",
        /// It reports to systemd if that has started it.
        Auto = "auto",
    }
}

choice! {
    /// What the cluster looks like to clients, which no server can tell from their requests.
    ClientView {
        /// Like one Redis, and to cluster clients like one shard: each node answers for the whole cluster.
        #[default]
        Mixed = "mixed",
        /// Like one Redis, for clients behind a balancer: no slot map, and one list of clients.
        Single = "single",
        /// Like a Redis Cluster in which each node is a shard, and answers for its share.
        Cluster = "cluster",
    }
}

choice! {
    /// How a client learns that its request has ended with NOQUORUM or INDETERMINATE.
    QuorumErrors {
        /// It gets the error.
        #[default]
        Reply = "reply",
        /// Its connection is closed, which client libraries know from a failover of Redis.
        Close = "close",
    }
}

//! The commands of Redis that ringkv does not have, grouped by the reason, with what to do instead.
//!
//! The error for such a command includes the reason. A command that Redis does not have either gets none, because it is
//! most likely misspelt. The names are those that redis-server 7.0.15 lists (a test compares them with its list), and
//! those that Redis 8.8 with its modules and Valkey 9.1 have added.

use std::fmt;

/// Commands that are missing for one reason.
struct Family {
    /// What ringkv lacks, and what to do instead: the rest of a sentence that begins with `ringkv`.
    reason: &'static str,
    /// Names in lower case; a subcommand's is `container|subcommand`. One that ends in a dot stands for all that begin so.
    commands: &'static [&'static str],
}

/// Every command of Redis that is not in the command table.
#[rustfmt::skip]
const FAMILIES: &[Family] = &[
    Family {
        reason: "has only those commands of Search that docs/search.md lists",
        commands: &["ft.", "_ft."],
    },
    Family {
        reason: "has no vector sets",
        commands: &[
            "vadd", "vcard", "vdim", "vemb", "vgetattr", "vinfo", "vismember", "vlinks", "vrandmember", "vrange", "vrem",
            "vsetattr", "vsim",
        ],
    },
    Family {
        reason: "has no time series; use a stream or a sorted set",
        commands: &["ts."],
    },
    Family {
        reason: "has no arrays; use a list or a hash",
        commands: &[
            "arcount", "ardel", "ardelrange", "arget", "argetrange", "argrep", "arinfo", "arinsert", "arlastitems", "arlen",
            "armget", "armset", "arnext", "arop", "arring", "arscan", "arseek", "arset",
        ],
    },
    Family {
        reason: "has no probabilistic types but HyperLogLogs",
        commands: &["bf.", "cf.", "cms.", "tdigest.", "topk."],
    },
    Family {
        reason: "has no idempotent producers; give each entry an ID of its own",
        commands: &["xcfgset", "xidmprecord"],
    },
    Family {
        reason: "scans the whole cluster with SCAN, at any node",
        commands: &["clusterscan"],
    },
    Family {
        reason: "redirects no client, and has no import mode",
        commands: &["client|capa", "client|import-source"],
    },
    Family {
        reason: "has no commands that debug HyperLogLogs; GET returns their bytes",
        commands: &["pfdebug", "pfselftest"],
    },
    Family {
        reason: "has no debugger for scripts",
        commands: &["script|debug"],
    },
    Family {
        reason: "has equal nodes, none of which follows another; CLUSTER NODES lists them, and cluster.toml says who belongs \
                 to the cluster",
        commands: &[
            "asking", "failover", "psync", "replicaof", "slaveof",
            "cluster|addslots", "cluster|addslotsrange", "cluster|bumpepoch", "cluster|count-failure-reports",
            "cluster|delslots", "cluster|delslotsrange", "cluster|failover", "cluster|flushslots", "cluster|forget",
            "cluster|meet", "cluster|replicate", "cluster|reset", "cluster|saveconfig", "cluster|set-config-epoch",
            "cluster|setslot", "cluster|slaves", "cluster|cancelslotmigrations", "cluster|flushslot",
            "cluster|getslotmigrations", "cluster|migrateslots", "cluster|migration", "cluster|syncslots", "trimslots",
        ],
    },
    Family {
        reason: "cannot swap databases at one moment on all nodes; let clients SELECT the other one",
        commands: &["swapdb"],
    },
    Family {
        reason: "moves no keys to other servers by itself; use DUMP here and RESTORE there",
        commands: &["migrate", "restore-asking"],
    },
    Family {
        reason: "reads the aclfile of a redis.conf only when it starts; change users with ACL SETUSER",
        commands: &["acl|load"],
    },
    Family {
        reason: "takes no modules",
        commands: &["module|load", "module|loadex", "module|unload"],
    },
    Family {
        reason: "tells of itself by INFO, SLOWLOG and LATENCY HISTOGRAM",
        commands: &[
            "debug", "lolwut", "latency|doctor", "latency|graph", "memory|doctor", "memory|malloc-stats", "memory|purge",
            "cluster|slot-stats", "commandlog", "hotkeys",
        ],
    },
];

/// The reason why a command is missing, as a part of its error; empty if Redis does not have it either.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reason(Option<&'static str>);

impl Reason {
    /// Why there is no command, or `container|subcommand`, of this name in any case.
    #[must_use]
    pub fn of(name: &[u8]) -> Self {
        let module = memchr::memchr(b'.', name).map_or(name, |dot| &name[..=dot]);
        let is_meant = |command: &&str| module.eq_ignore_ascii_case(command.as_bytes());
        let family = FAMILIES.iter().find(|family| family.commands.iter().any(is_meant));
        Self(family.map(|family| family.reason))
    }

    /// Whether Redis has the command.
    #[must_use]
    pub fn is_redis_command(self) -> bool {
        self.0.is_some()
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |reason| write!(f, ": ringkv {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::catalog::table;

    #[test]
    fn no_listed_command_exists_or_is_listed_twice() {
        let mut seen = BTreeSet::new();
        for command in FAMILIES.iter().flat_map(|family| family.commands) {
            assert!(table::find_visible(command.as_bytes()).is_none(), "{command} is offered");
            assert!(seen.insert(command), "{command} has two reasons");
            assert_eq!(*command, command.to_ascii_lowercase());
        }
    }

    #[test]
    fn a_reason_is_part_of_the_error_and_unknown_words_have_none() {
        let text = ": ringkv takes no modules";
        assert_eq!(Reason::of(b"Module|Load").to_string(), text);
        assert_eq!(Reason::of(b"TS.Add").to_string(), ": ringkv has no time series; use a stream or a sorted set");
        assert!(!Reason::of(b"get.x").is_redis_command() && !Reason::of(b"ft").is_redis_command());
        assert_eq!(Reason::of(b"nosuch").to_string(), "");
        assert!(Reason::of(b"cluster|MEET").is_redis_command() && !Reason::of(b"meet").is_redis_command());
    }
}

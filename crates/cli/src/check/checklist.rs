//! The checklist for production. A file and a running cluster give the same [`Facts`].

use std::collections::BTreeSet;

/// A password with fewer characters, or fewer different ones, was hardly drawn at random.
const PASSWORD_CHARACTERS_MIN: usize = 16;
const DIFFERENT_CHARACTERS_MIN: usize = 6;
/// What examples have in place of a password.
const PLACEHOLDERS: [&str; 7] = ["password", "secret", "replace", "random", "changeme", "change-me", "example"];

/// A flag is true if it holds at all nodes.
#[expect(clippy::struct_excessive_bools, reason = "each is a line of the checklist")]
pub(super) struct Facts {
    /// Where each node is reached.
    pub(super) addresses: Vec<String>,
    /// N, W and R.
    pub(super) quorum: (u16, u16, u16),
    pub(super) has_log: bool,
    pub(super) limits_memory: bool,
    /// Whether `cold_bytes_max` is set.
    pub(super) has_cold_values: bool,
    pub(super) limits_clients: bool,
    pub(super) needs_login: bool,
    pub(super) has_users: bool,
    pub(super) has_own_secret: bool,
    /// What has a password that is easy to guess.
    pub(super) weak: Vec<String>,
    pub(super) has_only_tls: bool,
    pub(super) has_http: bool,
}

pub(super) fn is_weak(password: &str) -> bool {
    password.chars().count() < PASSWORD_CHARACTERS_MIN
        || password.chars().collect::<BTreeSet<_>>().len() < DIFFERENT_CHARACTERS_MIN
        || PLACEHOLDERS.iter().any(|word| password.to_lowercase().contains(word))
}

impl Facts {
    pub(super) fn hosts(&self) -> BTreeSet<&str> {
        self.addresses.iter().filter_map(|address| Some(address.rsplit_once(':')?.0)).collect()
    }

    /// What is missing, each with its remedy.
    pub(super) fn findings(&self) -> Vec<String> {
        let (n, w, r) = self.quorum;
        let is_cluster = self.addresses.len() > 1;
        let rules = [
            (
                n < 3,
                "each key has fewer than three copies; run three nodes with `replication_factor = 3` (`ringkv init` writes their files)",
            ),
            (
                self.hosts().len() < self.addresses.len(),
                "several nodes have the same host, and would fail together; give each a machine of its own",
            ),
            (
                n >= 3 && w.max(r) == n,
                "requests fail while any one replica is down; lower `write_quorum` and `read_quorum` to a majority",
            ),
            (2 * w <= n, "acknowledged writes can be lost; raise `write_quorum` to a majority of the copies"),
            (
                r + w <= n,
                "a read can miss an acknowledged write; raise `read_quorum` to a majority, unless a stale read cannot hurt you",
            ),
            (
                !self.has_log,
                "writes are lost if all nodes stop; leave out `in_memory` and `save \"\"`, and leave `appendonly` on",
            ),
            (
                !self.limits_memory,
                "the keys have no memory limit; set `maxmemory` to at most 70 % of a machine's memory",
            ),
            (
                self.has_cold_values && !self.limits_memory,
                "no value moves to the disk, since `cold_bytes_max` needs a `maxmemory`; set that",
            ),
            (
                !self.limits_clients,
                "the buffers of clients have no limit of their own; set `maxmemory_clients`, for example to \"10%\"",
            ),
            (!self.needs_login, "clients need no password; set `requirepass`"),
            (
                !self.has_users,
                "applications can run every command, such as FLUSHALL; give them users of their own in `[[users]]`",
            ),
            (is_cluster && !self.has_own_secret, "the nodes have no secret that clients do not know; set `secret`"),
            (
                !self.has_only_tls,
                "connections can be unencrypted; set `tls_port` to the node's own port, with `tls_replication` in a cluster",
            ),
            (!self.has_http, "there are no metrics and no alerts; set `http`"),
        ];
        let weak = self.weak.iter().map(|what| {
            format!(
                "{what} is easy to guess, or is from an example; replace it by the output of `openssl rand -hex 16`"
            )
        });
        weak.chain(rules.iter().filter(|(is_broken, _)| *is_broken).map(|(_, text)| (*text).to_owned())).collect()
    }
}

pub(super) fn lines(findings: &[String]) -> String {
    findings.iter().flat_map(|finding| ["for production: ", finding, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_and_short_passwords_are_weak() {
        for password in ["SECRET", "sesame", "replace this by 32 random characters", "aaaaaaaaaaaaaaaaaaaa"] {
            assert!(is_weak(password), "{password}");
        }
        assert!(!is_weak("9f2c41d07be35a68c1d94e07f3b25a6c"));
    }
}

//! The prefixes of the keys that job queues use together.

use std::collections::BTreeSet;

/// A library with its default names of keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Library {
    pub(super) name: &'static str,
    /// cluster.toml may name a library, and its keys depend on these. So they never change: other prefixes need another name.
    pub(super) prefixes: &'static [&'static str],
    /// The prefixes by which it is recognised.
    signs: &'static [&'static str],
}

pub(super) const LIBRARIES: [Library; 4] = [
    Library { name: "bullmq", prefixes: &["bull:"], signs: &["bull:"] },
    Library {
        name: "celery",
        prefixes: &["celery", "unacked", "_kombu.", "!celery-task-meta-", "!celery-taskset-meta-"],
        signs: &["_kombu.", "unacked_index"],
    },
    Library { name: "rq", prefixes: &["rq:"], signs: &["rq:"] },
    Library { name: "sidekiq", prefixes: &["queue:", "queues"], signs: &["queue:", "stat:processed"] },
];

impl Library {
    /// The library with this name, in any case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        LIBRARIES.into_iter().find(|library| library.name.eq_ignore_ascii_case(name))
    }

    /// The library to which a name seems to belong.
    #[must_use]
    pub fn of(name: &[u8]) -> Option<Self> {
        LIBRARIES.into_iter().find(|library| library.signs.iter().any(|sign| name.starts_with(sign.as_bytes())))
    }

    /// What an operator is told whose cluster has these libraries without their rules.
    #[must_use]
    pub fn advice(libraries: &BTreeSet<Self>) -> Option<String> {
        let names = libraries.iter().map(|library| library.name).collect::<Vec<_>>().join(" ");
        (!names.is_empty()).then(|| {
            format!(
                "With more nodes than replicas, queues are faster if their keys stay together: ringkv tags add {names}"
            )
        })
    }

    /// A name to which its rule gives the tag.
    #[must_use]
    pub fn typical_name(self) -> &'static [u8] {
        self.prefixes[0].as_bytes()
    }
}

//! The form in which a client gets the keys of a capture.
//!
//! A capture shows its keys as they are stored. But a node of 0.6.0 begins SNAPSHOT and FOLLOW so that they show no
//! prefix of a hash tag, and notes that in their id. The next request may come here, and the client must not get one
//! key in two forms.

use bytes::Bytes;
use ringkv_base::database::{Database, name_of};
use ringkv_base::hash_tags::HashTags;
use ringkv_base::version::Version;

/// Begins the id of a capture whose keys are shown without their tags.
const WITHOUT_TAGS: &[u8] = b"untagged-";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Naming {
    AsStored,
    WithoutTags,
}

impl Naming {
    /// The id in a request, and the form of the keys of that capture.
    pub(super) fn parse_id(text: &[u8]) -> Option<(Version, Self)> {
        match text.strip_prefix(WITHOUT_TAGS) {
            Some(id) => Some((Version::parse(id)?, Self::WithoutTags)),
            None => Some((Version::parse(text)?, Self::AsStored)),
        }
    }

    /// A key as the client gets it.
    pub(super) fn show(self, key: &Bytes) -> Bytes {
        match self {
            Self::AsStored => key.clone(),
            Self::WithoutTags => Database::of(key).qualify(name_of(key)),
        }
    }

    /// Replaces a key from the client by the stored one.
    pub(super) fn resolve(self, key: &mut Bytes, rules: &HashTags) {
        if self == Self::WithoutTags {
            rules.place(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_capture_of_the_previous_release_hides_the_prefix_of_a_hash_tag() {
        let rules: HashTags = "mail=mail:".parse().unwrap();
        let database = Database::new(3).unwrap();
        let stored = rules.key_of(database, b"mail:a");
        let untagged = database.qualify(b"mail:a");
        assert_ne!(stored, untagged);
        for (prefix, expected) in [("", &stored), ("untagged-", &untagged)] {
            let (id, naming) = Naming::parse_id(format!("{prefix}{}", Version::default()).as_bytes()).unwrap();
            assert_eq!(id, Version::default());
            let mut key = naming.show(&stored);
            assert_eq!(key, expected);
            naming.resolve(&mut key, &rules);
            assert_eq!(key, stored);
        }
    }
}

//! The form in which a client gets the keys of a capture.
//!
//! The tools of 0.3.0 and 0.4.0 know the prefix of a database, but would take that of a hash tag for a part of the name. They
//! begin their captures as later tools do, so SNAPSHOT and FOLLOW show no tags to anybody.
//!
//! The next request may go to another node, so the id of the capture says this. A node of 0.5.0 refuses such an id, where it would
//! otherwise report a key without its tag as deleted.

use bytes::Bytes;
use ringkv_base::database::{Database, name_of};
use ringkv_base::hash_tags::Tagging;
use ringkv_base::version::Version;

/// Begins the id of a capture whose keys are shown without their tags.
const WITHOUT_TAGS: &[u8] = b"untagged-";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Naming {
    AsStored,
    WithoutTags,
}

impl Naming {
    /// The id for the client. A change of the rules ends a capture, so one that begins without tags meets none.
    pub(super) fn id_text(self, id: Version, tagging: &Tagging) -> Vec<u8> {
        let mark = if self == Self::WithoutTags && tagging.is_used() { WITHOUT_TAGS } else { &[] };
        [mark, &id.to_text()].concat()
    }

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
    pub(super) fn resolve(self, key: &mut Bytes, tagging: &Tagging) {
        if self == Self::WithoutTags {
            tagging.rules.place(key);
        }
    }
}

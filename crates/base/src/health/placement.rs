//! The field `ring_layout` of INFO. With zones, or after a change, the ring does not follow from the names of the nodes.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::{Deserialize, Serialize};

use crate::hash_tags::HashTags;
use crate::ring::{Layout, NodeNumber};

/// A ring, and which node is which on it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Placement {
    /// The number of each node on the ring, by its name.
    pub numbers: BTreeMap<String, NodeNumber>,
    /// The description from which the ring is built.
    pub layout: Layout,
    /// The rules that give keys a hash tag, which decides their slot.
    #[serde(default, skip_serializing_if = "HashTags::is_empty")]
    pub hash_tags: HashTags,
}

impl Placement {
    /// Its JSON in Base64, which has none of the characters at which clients split a field.
    ///
    /// # Panics
    /// Only on a bug: all its fields can be serialized as JSON.
    #[must_use]
    pub fn encode(&self) -> String {
        STANDARD_NO_PAD.encode(serde_json::to_vec(self).expect("it consists of numbers, strings and lists"))
    }

    pub(super) fn zone(&self, name: &str) -> Option<&str> {
        let number = self.numbers.get(name)?;
        self.layout.nodes.iter().find(|node| node.number == *number)?.zone.as_deref()
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        serde_json::from_slice(&STANDARD_NO_PAD.decode(text.trim()).ok()?).ok()
    }
}

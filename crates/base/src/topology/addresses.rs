//! Where the members say that they are, and which of two such statements counts.
//!
//! Addresses decide nothing about the placement of keys, so they need no agreement. Each member speaks for itself, and its
//! latest process counts. Until a member has moved, the others go by cluster.toml and the epochs: that lets each node
//! reach its peers in a way of its own, as through proxies.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::MemberState;
use super::file::{read_file, replace_file};
use crate::config::check_announced;
use crate::ring::NodeNumber;
use crate::util::fsync::SmallFiles;

/// The name of the file in a node's directory.
const FILE: &str = "addresses.json";

/// The bytes of an Ed25519 key, public or private.
pub type MemberKey = [u8; 32];

/// What one process of a member has said about itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberAddress {
    /// The member's name.
    pub name: String,
    /// The incarnation of the process.
    pub incarnation: u64,
    /// Where it is reached.
    pub address: String,
    /// Where it is reached with TLS.
    pub tls_address: Option<String>,
    /// Whether the member has ever had another address. Only then does this one outrank the configured one.
    pub has_moved: bool,
    /// The public key that belongs to its directory.
    #[serde(with = "base64_key")]
    pub key: MemberKey,
}

impl MemberAddress {
    /// Whether other nodes could connect to its addresses.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.tls_address.iter().chain([&self.address]).all(|address| check_announced(address).is_ok())
    }

    /// Where it is reached by those that use TLS, or by those that do not.
    #[must_use]
    pub fn address(&self, uses_tls: bool) -> &str {
        self.tls_address.as_deref().filter(|_| uses_tls).unwrap_or(&self.address)
    }

    /// Whether it names another place than `other`. A TLS port that is added or taken away is no move.
    #[must_use]
    pub fn is_elsewhere(&self, other: &Self) -> bool {
        let tls = self.tls_address.as_ref().zip(other.tls_address.as_ref());
        self.address != other.address || tls.is_some_and(|(one, other)| one != other)
    }
}

/// The latest statement of each member that a node has heard of.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AddressBook(BTreeMap<NodeNumber, MemberAddress>);

impl AddressBook {
    /// What is known of `member`.
    #[must_use]
    pub fn get(&self, member: NodeNumber) -> Option<&MemberAddress> {
        self.0.get(&member)
    }

    /// The same if it has moved.
    #[must_use]
    pub fn moved(&self, member: NodeNumber) -> Option<&MemberAddress> {
        self.get(member).filter(|known| known.has_moved)
    }

    /// All statements, by the numbers of their members.
    pub fn iter(&self) -> impl Iterator<Item = (NodeNumber, &MemberAddress)> {
        self.0.iter().map(|(&number, known)| (number, known))
    }

    /// Adds a statement of `member`, of which the later one counts. Two that differ show that the member has moved.
    pub fn merge(&mut self, member: NodeNumber, heard: &MemberAddress) {
        let known = self.0.entry(member).or_insert_with(|| heard.clone());
        let has_moved = known.has_moved || heard.has_moved || known.is_elsewhere(heard);
        if heard.incarnation > known.incarnation {
            known.clone_from(heard);
        }
        known.has_moved = has_moved;
    }

    /// Sets the statement of this very process, which nothing that it has heard outranks.
    pub fn set_own(&mut self, member: NodeNumber, own: &MemberAddress) {
        self.merge(member, own);
        self.0.entry(member).and_modify(|known| *known = MemberAddress { has_moved: known.has_moved, ..own.clone() });
    }

    /// Forgets the members that are not wanted.
    pub fn retain(&mut self, is_wanted: impl Fn(NodeNumber) -> bool) {
        self.0.retain(|&number, _| is_wanted(number));
    }
}

/// What a member of a cluster keeps of addresses in its directory.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressFile {
    /// The node that it belongs to.
    pub node: NodeNumber,
    /// What the node has bound.
    pub bound: String,
    /// Whether its address does not follow from that, as a name or the address of a gateway does not.
    pub is_announced: bool,
    /// The key with which the node shows that it has this directory.
    #[serde(with = "base64_key")]
    pub private_key: MemberKey,
    /// The addresses of all members, its own included.
    pub members: AddressBook,
}

impl AddressFile {
    /// Replaces the address of `member`, until any statement of its own is heard.
    pub fn assume(&mut self, member: &MemberState, address: &str) {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let known = self.members.get(member.number());
        let tls_address = known.map_or(&member.tls_address, |known| &known.tls_address);
        let tls_port = tls_address.as_ref().and_then(|address| address.rsplit_once(':')).map(|(_, port)| port);
        let assumed = MemberAddress {
            name: member.name.clone(),
            incarnation: 0,
            address: address.to_owned(),
            tls_address: tls_port.map(|port| format!("{host}:{port}")),
            has_moved: true,
            key: known.map(|known| known.key).unwrap_or_default(),
        };
        self.members.0.insert(member.number(), assumed);
    }

    /// Reads the file of `node` in `directory`, if there is one.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn load(directory: &dyn SmallFiles, node: NodeNumber) -> Result<Option<Self>, String> {
        let parse = |json: &[u8]| serde_json::from_slice::<Self>(json).map_err(|error| error.to_string());
        let file = read_file(directory, FILE, parse)
            .map_err(|error| format!("{error}; if you delete it, the node learns the addresses from the others"))?;
        Ok(file.filter(|file| file.node == node))
    }

    /// Replaces the file in `directory`, durably. It blocks.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn save(&self, directory: &dyn SmallFiles) -> std::io::Result<()> {
        replace_file(directory, FILE, self)
    }
}

/// A key as a JSON string.
mod base64_key {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use super::MemberKey;

    pub(super) fn serialize<S: Serializer>(key: &MemberKey, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(key))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<MemberKey, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(deserializer)?).map_err(D::Error::custom)?;
        bytes.try_into().map_err(|_| D::Error::custom("a key has 32 bytes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeNumber = NodeNumber(1);

    fn at(incarnation: u64, address: &str) -> MemberAddress {
        let (name, address) = ("b".to_owned(), address.to_owned());
        MemberAddress { name, incarnation, address, tls_address: None, has_moved: false, key: [7; 32] }
    }

    fn moved_to(heard: &[MemberAddress]) -> Option<String> {
        let mut book = AddressBook::default();
        for heard in heard {
            book.merge(NODE, heard);
        }
        book.moved(NODE).map(|known| known.address.clone())
    }

    #[test]
    fn a_restart_in_place_is_no_move_even_with_a_new_tls_port() {
        let with_tls = MemberAddress { tls_address: Some("a:2".to_owned()), ..at(3, "a:1") };
        assert_eq!(moved_to(&[at(1, "a:1"), at(2, "a:1"), with_tls]), None);
    }

    #[test]
    fn the_latest_process_counts_in_whatever_order_it_is_heard_of() {
        let heard = [at(1, "a:1"), at(2, "b:1"), at(3, "a:1")];
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            assert_eq!(moved_to(&order.map(|place| heard[place].clone())).as_deref(), Some("a:1"), "{order:?}");
        }
    }

    #[test]
    fn a_process_knows_best_where_it_is() {
        let mut book = AddressBook::default();
        book.merge(NODE, &at(9, "a:1"));
        book.set_own(NODE, &at(5, "b:1"));
        assert_eq!(book.get(NODE), Some(&MemberAddress { has_moved: true, ..at(5, "b:1") }));
    }
}

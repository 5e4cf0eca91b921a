//! A search index in a file: an auxiliary field, which Redis and Valkey pass over.
//!
//! Its value is the name, and then the words of the definition and the aliases, each behind their number.

use crate::value::wire::{Reader, put_bytes, put_number};

/// The name of the field.
pub(super) const FIELD: &[u8] = b"ringkv-index";

/// What it takes to make an index again.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct IndexDefinition {
    /// The name of the index.
    pub name: Vec<u8>,
    /// The words of FT.CREATE behind the name.
    pub words: Vec<Vec<u8>>,
    /// Its further names.
    pub aliases: Vec<Vec<u8>>,
}

impl IndexDefinition {
    /// The value of its field.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes(&mut out, &self.name);
        for list in [&self.words, &self.aliases] {
            put_number(&mut out, list.len());
            for word in list {
                put_bytes(&mut out, word);
            }
        }
        out
    }

    /// `None` if the bytes are damaged.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let word = |reader: &mut Reader<'_>| reader.bytes().ok().map(<[u8]>::to_vec);
        let list = |reader: &mut Reader<'_>| (0..reader.number().ok()?).map(|_| word(reader)).collect::<Option<_>>();
        let reader = &mut Reader(bytes);
        let index = Self { name: word(reader)?, words: list(reader)?, aliases: list(reader)? };
        reader.0.is_empty().then_some(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_bytes_stay_and_a_part_of_them_is_refused() {
        let words = ["SCHEMA", "t", "TAG"].map(Vec::from).to_vec();
        let index = IndexDefinition { name: "i".into(), words, aliases: vec!["a".into()] };
        let bytes = b"\x01i\x03\x06SCHEMA\x01t\x03TAG\x01\x01a";
        assert_eq!((&index.encode()[..], IndexDefinition::decode(bytes)), (&bytes[..], Some(index)));
        assert!((0..bytes.len()).all(|end| IndexDefinition::decode(&bytes[..end]).is_none()));
    }
}

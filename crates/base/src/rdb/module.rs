//! The values of modules. Of these ringkv keeps JSON documents, which Redis and Valkey write in the same way.

use super::input::Input;
use super::{Decoded, RdbError, Unsupported, output, skip};
use crate::value::Kind;
use crate::value::json::{Budget, Document, Text};

/// The characters of the name of a module type, by their codes of six bits.
const NAME_ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
/// An id is a name of nine characters and a version of so many bits.
const VERSION_BITS: u32 = 10;
/// The versions of documents whose first field is their text. The later one has no other field.
const TEXT_VERSIONS: [u64; 2] = [2, 3];
/// The tags of two kinds of fields.
const END: u64 = 0;
const STRING: u64 = 5;

/// The name of the type with this id.
pub(super) fn name_of(id: u64) -> String {
    (0..9).map(|index| char::from(NAME_ALPHABET[(id >> (58 - 6 * index) & 0x3F) as usize])).collect()
}

fn id_of(name: &str, version: u64) -> u64 {
    let code = |letter| NAME_ALPHABET.iter().take_while(|&&known| known != letter).count() as u64;
    name.bytes().fold(0, |id, letter| id << 6 | code(letter)) << VERSION_BITS | version
}

/// Whether the values of the type with this id are documents that can be read.
pub(super) fn is_document(id: u64) -> bool {
    TEXT_VERSIONS.iter().any(|&version| id == id_of(Kind::Json.name(), version))
}

pub(super) fn decode(input: &mut Input<'_>) -> Result<Decoded, RdbError> {
    let nothing = |what| Ok(Decoded { value: None, unsupported: vec![what] });
    let id = input.length()?;
    if !is_document(id) {
        skip::module_fields(input)?;
        return nothing(match name_of(id) {
            name if name == Kind::Json.name() => {
                Unsupported::Document(format!("it has version {}", id % (1 << VERSION_BITS)))
            }
            name => Unsupported::ModuleValue(name),
        });
    }
    if input.length()? != STRING {
        return Err(RdbError::Invalid("JSON document"));
    }
    let json = input.string()?;
    skip::module_fields(input)?;
    match Text::parse(&json, &mut Budget::default()) {
        Ok(text) => Ok(Decoded { value: Some(text.to_value()), unsupported: Vec::new() }),
        Err(error) => nothing(Unsupported::Document(error.to_string())),
    }
}

/// Appends a document.
pub(super) fn encode(out: &mut Vec<u8>, document: &Document<'_>) {
    let mut budget = Budget::default();
    budget.allow_for(document.byte_len());
    let text = document.root().text(&mut budget).expect("the budget of a document allows for writing it");
    output::length(out, id_of(Kind::Json.name(), TEXT_VERSIONS[1]));
    output::length(out, STRING);
    output::string(out, &text);
    output::length(out, END);
}

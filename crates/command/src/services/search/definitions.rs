//! The table of indexes and aliases that all nodes share, and the changes that commands make to it.
//!
//! The bytes of an index are the number of the words of its definition, and these. An alias has the number 0, and the name of its index.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::value::wire::{Reader, put_bytes, put_number};
use ringkv_base::version::Version;
use ringkv_peer::ServerRequest;
use ringkv_search::Definition;

use crate::errors::CommandError;
use crate::services::named_table::{Edit, Entries, Named};

const INDEXES_MAX: usize = 4096;
/// The words of all definitions. Each node keeps them beside its limit of memory.
const BYTES_MAX: usize = 16 << 20;
const ALIASES_MAX: usize = 4096;
const NAME_BYTES_MAX: usize = 512;

/// What a name stands for.
#[derive(Debug)]
pub(crate) enum Entry {
    Index(Arc<Definition>),
    Alias(String),
}

pub(super) type Definitions = Entries<Entry>;
type Decision = Result<Edit<Entry>, CommandError>;

/// An index, as a node knows it at some moment.
#[derive(Clone, Debug)]
pub(super) struct Defined {
    pub(super) name: String,
    pub(super) version: Version,
    pub(super) definition: Arc<Definition>,
}

impl Named for Entry {
    const PLURAL: &'static str = "indexes";

    /// A digest, by which two nodes notice that their tables differ.
    type Lookup = u64;

    fn lookup(entries: Vec<(&String, Version, &Arc<Self>)>) -> u64 {
        entries.iter().map(|(_, version, _)| version.hash64()).fold(0, u64::wrapping_add)
    }

    fn request(offer: &[u8]) -> ServerRequest<'_> {
        ServerRequest::Indexes(offer)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Index(definition) => {
                put_number(out, definition.words.len());
                definition.words.iter().for_each(|word| put_bytes(out, word));
            }
            Self::Alias(index) => {
                put_number(out, 0);
                put_bytes(out, index.as_bytes());
            }
        }
    }

    fn decode(_: &str, reader: &mut Reader<'_>) -> Option<Self> {
        match reader.number().ok()? {
            0 => Some(Self::Alias(str::from_utf8(reader.bytes().ok()?).ok()?.to_owned())),
            count => {
                let words =
                    (0..count).map(|_| reader.bytes().ok().map(Bytes::copy_from_slice)).collect::<Option<_>>()?;
                Some(Self::Index(Definition::parse(words).ok()?.into()))
            }
        }
    }
}

/// The name of a new index or alias.
pub(super) fn valid_name(word: &[u8]) -> Result<String, CommandError> {
    let name = str::from_utf8(word).ok().filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
    let problem =
        || CommandError::text(format!("The name of an index is a text of 1 to {NAME_BYTES_MAX} bytes of UTF-8"));
    name.map(str::to_owned).ok_or_else(problem)
}

impl Definitions {
    /// The index that has this name or this alias.
    pub(super) fn resolve(&self, name: &[u8]) -> Option<Defined> {
        let name = str::from_utf8(name).ok()?;
        let name = if let Entry::Alias(index) = &**self.get(name)?.1 { index } else { name };
        let (version, entry) = self.get(name)?;
        let Entry::Index(definition) = &**entry else { return None };
        Some(Defined { name: name.to_owned(), version, definition: Arc::clone(definition) })
    }

    /// The indexes, sorted by name.
    pub(super) fn indexes(&self) -> impl Iterator<Item = Defined> {
        self.iter().filter_map(|(name, version, entry)| {
            let Entry::Index(definition) = &**entry else { return None };
            Some(Defined { name: name.clone(), version, definition: Arc::clone(definition) })
        })
    }

    /// The aliases, each with the name of its index.
    pub(super) fn aliases(&self) -> impl Iterator<Item = (&String, &String)> {
        self.iter()
            .filter_map(|(name, _, entry)| if let Entry::Alias(index) = &**entry { Some((name, index)) } else { None })
    }

    /// FT.CREATE.
    pub(super) fn create(&self, name: String, definition: Definition) -> Decision {
        if self.resolve(name.as_bytes()).is_some() {
            return Err(CommandError::text("Index already exists"));
        } else if self.indexes().count() >= INDEXES_MAX {
            return Err(CommandError::text(format!("There may be {INDEXES_MAX} indexes; drop one first")));
        }
        self.define(name, definition)
    }

    /// FT.ALTER.
    pub(super) fn alter(&self, name: &str, fields: &[Bytes]) -> Decision {
        let Defined { name, definition, .. } = self.resolve(name.as_bytes()).ok_or(UNKNOWN_INDEX)?;
        let definition = definition.with_fields(fields).map_err(|error| CommandError::text(error.to_string()))?;
        self.define(name, definition)
    }

    fn define(&self, name: String, definition: Definition) -> Decision {
        let others: usize =
            self.indexes().filter(|index| index.name != name).map(|index| index.definition.byte_len).sum();
        if others + definition.byte_len > BYTES_MAX {
            return Err(CommandError::text(format!(
                "All definitions together may have {BYTES_MAX} bytes; drop an index first"
            )));
        }
        Ok(set(name, Entry::Index(definition.into())))
    }

    /// FT.DROPINDEX, which also removes the aliases.
    pub(super) fn drop_index(&self, name: &str) -> Decision {
        let Defined { name, .. } = self.resolve(name.as_bytes()).ok_or(UNKNOWN_INDEX_TO_DROP)?;
        let aliases = self.aliases().filter(|(_, index)| **index == name).map(|(alias, _)| alias);
        Ok(Edit { flushes: false, changes: aliases.chain([&name]).map(|name| (name.clone(), None)).collect() })
    }

    /// FT.ALIASADD, or FT.ALIASUPDATE if it `may_replace` an alias.
    pub(super) fn set_alias(&self, alias: String, index: &str, may_replace: bool) -> Decision {
        let Defined { name, .. } = self.resolve(index.as_bytes()).ok_or(UNKNOWN_INDEX)?;
        match self.resolve(alias.as_bytes()) {
            Some(known) if known.name == alias => {
                Err(CommandError::text("Alias conflicts with an existing index name"))
            }
            Some(_) if !may_replace => Err(CommandError::text("Alias already exists")),
            None if self.aliases().count() >= ALIASES_MAX => {
                Err(CommandError::text(format!("There may be {ALIASES_MAX} aliases; delete one first")))
            }
            _ => Ok(set(alias, Entry::Alias(name))),
        }
    }

    /// FT.ALIASDEL.
    pub(super) fn delete_alias(&self, alias: &[u8]) -> Decision {
        let found = self.aliases().find(|(name, _)| name.as_bytes() == alias);
        let (alias, _) = found.ok_or(CommandError::text("Alias does not exist"))?;
        Ok(Edit { flushes: false, changes: vec![(alias.clone(), None)] })
    }
}

/// Libraries tell these two texts of Redis apart.
pub(super) const UNKNOWN_INDEX: CommandError = CommandError::Text(std::borrow::Cow::Borrowed("Unknown index name"));
pub(super) const UNKNOWN_INDEX_TO_DROP: CommandError =
    CommandError::Text(std::borrow::Cow::Borrowed("Unknown Index name"));

fn set(name: String, entry: Entry) -> Edit<Entry> {
    Edit { flushes: false, changes: vec![(name, Some(entry))] }
}

//! The rules as operators write them, and the tag that they give a name.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::libraries::{LIBRARIES, Library};
use crate::database::{Database, Prefix, Tag, name_of};
use crate::ring::{Slot, has_hash_tag};
use crate::util::sort;

/// Rules travel with each epoch and handshake, and a name is compared with one after the other.
const TEXT_BYTES_MAX: usize = 2048;
/// The maximum length of the tag in a rule.
pub const TAG_BYTES_MAX: usize = 64;
/// Stands before a prefix whose names get no tag, and before the name of a library.
const EXCEPTION: char = '!';
const LIBRARY: char = '@';

/// The prefixes and exceptions of each tag.
type Table = BTreeMap<String, BTreeSet<String>>;

/// The rules of a cluster. The longest prefix decides, and a name with a hash tag of its own keeps that.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "Table", into = "Table")]
pub struct HashTags {
    table: Table,
    /// The longest first.
    prefixes: Vec<(Box<[u8]>, Option<Tag>)>,
    /// A bit for each byte with which one of them begins.
    first_bytes: [u64; 4],
}

/// What an operator asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RuleChange {
    /// A tag gets these prefixes, exceptions and libraries, beside those that it has.
    Add(String, Vec<String>),
    /// A tag loses all of them.
    Drop(String),
}

impl RuleChange {
    /// Reads `TAG=PREFIX,PREFIX`, or the name of a library, which is its tag as well.
    #[must_use]
    pub fn add(text: &str) -> Self {
        match text.split_once('=') {
            Some((tag, prefixes)) => {
                Self::Add(tag.to_owned(), prefixes.split_terminator(',').map(String::from).collect())
            }
            None => Self::Add(text.to_ascii_lowercase(), vec![format!("{LIBRARY}{text}")]),
        }
    }
}

impl HashTags {
    pub(super) const NONE: Self = Self { table: Table::new(), prefixes: Vec::new(), first_bytes: [0; 4] };

    /// The rules after these changes.
    ///
    /// # Errors
    /// What is wrong with one of them, and what to write instead.
    pub fn after(&self, changes: &[RuleChange]) -> Result<Self, String> {
        let mut table = self.table.clone();
        for change in changes {
            match change {
                RuleChange::Add(tag, entries) => {
                    let prefixes = table.entry(tag.clone()).or_default();
                    for entry in entries {
                        prefixes.extend(expand(entry)?.into_iter().map(String::from));
                    }
                }
                RuleChange::Drop(tag) => {
                    table
                        .remove(tag)
                        .ok_or_else(|| format!("no rule has the tag {tag:?}; `ringkv tags` lists the rules"))?;
                }
            }
        }
        table.try_into()
    }

    /// Whether there is no rule.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Each tag with its prefixes, as they are written.
    pub fn iter(&self) -> impl Iterator<Item = (&str, String)> {
        self.table
            .iter()
            .map(|(tag, prefixes)| (tag.as_str(), prefixes.iter().map(String::as_str).collect::<Vec<_>>().join(",")))
    }

    /// The slots of the tags.
    pub(crate) fn slots(&self) -> Vec<Slot> {
        self.table.keys().map(|tag| Slot::of_key(tag.as_bytes())).collect()
    }

    /// The tag that a rule gives a name.
    #[inline]
    #[must_use]
    pub fn tag_of(&self, name: &[u8]) -> Option<Tag> {
        let first = usize::from(*name.first()?);
        if self.first_bytes[first / 64] >> (first % 64) & 1 == 0 { None } else { self.look_up(name) }
    }

    fn look_up(&self, name: &[u8]) -> Option<Tag> {
        let (_, tag) = self.prefixes.iter().find(|(prefix, _)| prefix[0] == name[0] && name.starts_with(prefix))?;
        tag.filter(|_| !has_hash_tag(name))
    }

    /// The slot in which a name is kept.
    #[must_use]
    pub fn slot_of(&self, name: &[u8]) -> Slot {
        self.tag_of(name).map_or_else(|| Slot::of_key(name), Tag::slot)
    }

    /// The hidden prefix of the key for `name`, which encodes its database and any tag from the rules.
    #[inline]
    #[must_use]
    pub fn prefix_of(&self, database: Database, name: &[u8]) -> Prefix {
        database.prefix_for(name, self.tag_of(name))
    }

    /// The key of a name.
    #[must_use]
    pub fn key_of(&self, database: Database, name: &[u8]) -> Bytes {
        [&*self.prefix_of(database, name), name].concat().into()
    }

    /// Whether these rules give the name of a key another key.
    #[must_use]
    pub fn is_misplaced(&self, key: &[u8]) -> bool {
        let name = name_of(key);
        *self.prefix_of(Database::of(key), name) != key[..key.len() - name.len()]
    }

    /// Replaces a key by the one that these rules give its name.
    pub fn place(&self, key: &mut Bytes) {
        if self.is_misplaced(key) {
            *key = self.key_of(Database::of(key), name_of(key));
        }
    }
}

/// The prefixes for which an entry of a rule stands.
fn expand(entry: &str) -> Result<Vec<&str>, String> {
    let Some(name) = entry.strip_prefix(LIBRARY) else { return Ok(vec![entry]) };
    Library::named(name).map(|library| library.prefixes.to_vec()).ok_or_else(|| {
        let known = LIBRARIES.map(|library| library.name).join(", ");
        format!("no library is named {name:?}; write one of {known}, or a tag with its prefixes, such as mail=mail:")
    })
}

fn check_tag(tag: &str) -> Result<(), String> {
    let is_plain = tag.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if is_plain && (1..=TAG_BYTES_MAX).contains(&tag.len()) {
        return Ok(());
    }
    Err(format!("the tag {tag:?} is invalid; write 1 to {TAG_BYTES_MAX} letters, digits, dashes, underscores and dots"))
}

fn check_prefix(prefix: &str) -> Result<(), String> {
    let advice = if prefix.is_empty() {
        "it would put all keys into one slot"
    } else if prefix.contains('*') {
        "there are no wildcards, so write only what the names begin with"
    } else if prefix.contains('{') {
        "a name with a hash tag of its own needs no rule"
    } else if prefix.contains(|sign: char| sign.is_whitespace() || sign.is_control() || sign == ',') {
        "end it before its first space, comma or control character"
    } else {
        return Ok(());
    };
    Err(format!("the prefix {prefix:?} is invalid: {advice}"))
}

impl TryFrom<Table> for HashTags {
    type Error = String;

    fn try_from(table: Table) -> Result<Self, String> {
        let (mut rules, mut owners) = (Self::NONE, BTreeMap::new());
        for (tag, entries) in &table {
            check_tag(tag)?;
            for entry in entries {
                let exception = entry.strip_prefix(EXCEPTION);
                let prefix = exception.unwrap_or(entry);
                check_prefix(prefix)?;
                if let Some(other) = owners.insert(prefix, tag) {
                    return Err(format!(
                        "the prefix {prefix:?} is ambiguous, since {other} and {tag} have it; drop one of them"
                    ));
                }
                let first = usize::from(prefix.as_bytes()[0]);
                rules.first_bytes[first / 64] |= 1 << (first % 64);
                rules.prefixes.push((
                    prefix.as_bytes().into(),
                    exception.is_none().then(|| Tag::of(Slot::of_key(tag.as_bytes()))),
                ));
            }
        }
        sort::by_key(&mut rules.prefixes, |(prefix, _)| Reverse(prefix.len()));
        rules.table = table;
        if rules.to_string().len() > TEXT_BYTES_MAX {
            return Err(format!(
                "the rules would be longer than {TEXT_BYTES_MAX} bytes; write fewer or shorter prefixes"
            ));
        }
        Ok(rules)
    }
}

impl From<HashTags> for Table {
    fn from(rules: HashTags) -> Self {
        rules.table
    }
}

/// The arguments of `ringkv tags add` that make these rules.
impl fmt::Display for HashTags {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .write_str(&self.iter().map(|(tag, prefixes)| format!("{tag}={prefixes}")).collect::<Vec<_>>().join(" "))
    }
}

impl std::str::FromStr for HashTags {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::NONE.after(&text.split_whitespace().map(RuleChange::add).collect::<Vec<_>>())
    }
}

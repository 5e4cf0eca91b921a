//! The shape of cluster.toml: which keys stand where, each value still with its place in the text.
//!
//! serde checks only the shape: its error for a wrong value does not name the key. So values stay as they are written,
//! and [`super::file`] checks them.

mod syntax_errors;

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Range;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, Visitor};
use toml::{Spanned, Value};

use super::{ConfigError, Section, Setting};

pub use syntax_errors::decode;

/// A value with its place in the text; `None` if the file leaves it out.
pub(super) type Entry = Option<Spanned<Value>>;

/// The whole file.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawFile {
    cluster: Option<Table<RawSettings>>,
    server: Option<Table<RawSettings>>,
    pub(super) nodes: Option<Spanned<Vec<Spanned<Table<RawNode>>>>>,
    pub(super) users: Option<Vec<Spanned<Table<RawUser>>>>,
    pub(super) hash_tags: Option<Table<RawSettings>>,
}

impl RawFile {
    /// The keys and values of one table.
    fn entries(&self, section: Section) -> impl Iterator<Item = (&Spanned<String>, &Spanned<Value>)> {
        let table = match section {
            Section::Cluster => &self.cluster,
            Section::Server => &self.server,
        };
        table.iter().flat_map(|Table(entries)| entries)
    }

    /// The value of a setting, unless the file leaves it out.
    pub(super) fn value_of(&self, setting: &Setting) -> Option<&Spanned<Value>> {
        self.entries(setting.section).find_map(|(key, value)| setting.has_key(key.get_ref()).then_some(value))
    }
}

/// `[cluster]`, `[server]` or `[hash_tags]`.
pub(super) type RawSettings = BTreeMap<Spanned<String>, Spanned<Value>>;

/// `[[nodes]]`.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawNode {
    pub(super) id: Entry,
    pub(super) addr: Entry,
    pub(super) announce: Entry,
    #[serde(alias = "tls-port")]
    pub(super) tls_port: Entry,
    pub(super) http: Entry,
    pub(super) sentinel_port: Entry,
    pub(super) zone: Entry,
}

/// `[[users]]`.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawUser {
    pub(super) name: Entry,
    pub(super) rules: Entry,
}

/// A struct that is written as a table; serde alone would also take a list of its values.
pub(super) struct Table<T>(pub(super) T);

impl<'de, T: DeserializeOwned> Deserialize<'de> for Table<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(TableVisitor(PhantomData)).map(Self)
    }
}

struct TableVisitor<T>(PhantomData<T>);

impl<'de, T: DeserializeOwned> Visitor<'de> for TableVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map))
    }
}

/// A file's text, with its name for errors.
#[derive(Clone, Copy)]
pub(super) struct Document<'a> {
    pub(super) file: &'a str,
    pub(super) text: &'a str,
}

impl<'a> Document<'a> {
    /// Parses the text into the shape of a configuration.
    pub(super) fn read(self) -> Result<RawFile, ConfigError> {
        let raw = toml::from_str(self.text).map_err(|error| {
            let span = error.span().unwrap_or_default();
            let message = match is_syntax_error(error.message()) {
                true => syntax_errors::explain(self.line_text(span.start)),
                false => None,
            };
            let found = self.text.get(span.clone()).unwrap_or_default();
            let message = message.unwrap_or_else(|| explain(error.message(), found));
            self.error_at(span, message)
        })?;
        self.check_keys(&raw, Section::Cluster)?;
        self.check_keys(&raw, Section::Server)?;
        Ok(raw)
    }

    /// Refuses keys that a table does not have, and two spellings of one key.
    fn check_keys(self, raw: &RawFile, section: Section) -> Result<(), ConfigError> {
        let settings = || Setting::all().filter(|setting| setting.section == section);
        let mut seen = Vec::new();
        for (key, _) in raw.entries(section) {
            let Some(setting) = settings().find(|setting| setting.has_key(key.get_ref())) else {
                let legal: Vec<&str> = settings().map(|setting| setting.key).collect();
                let written = self.text.get(key.span()).unwrap_or_default();
                return Err(
                    self.error_at(key.span(), unknown_key(&format!("one of `{}`", legal.join("`, `")), written))
                );
            };
            if seen.contains(&setting.key) {
                return Err(self.error_at(key.span(), repeated_key(setting.key)));
            }
            seen.push(setting.key);
        }
        Ok(())
    }

    /// The mistake `message` about the text at `span`.
    pub(super) fn error_at(self, span: Range<usize>, message: String) -> ConfigError {
        ConfigError::at(self.file, self.line_number(span.start), message)
    }

    /// The text of the line that holds the byte `offset`.
    fn line_text(self, offset: usize) -> &'a str {
        let (before, after) = self.text.split_at_checked(offset).unwrap_or((self.text, ""));
        let begin = before.rfind('\n').map_or(0, |end| end + 1);
        let end = after.find('\n').map_or(self.text.len(), |end| offset + end);
        &self.text[begin..end]
    }

    /// The line, counted from 1, of the byte `offset`.
    pub(super) fn line_number(self, offset: usize) -> usize {
        line_number_at(self.text.as_bytes(), offset)
    }
}

/// The line of `text`, counted from 1, that holds the byte `offset`.
pub(super) fn line_number_at(text: &[u8], offset: usize) -> usize {
    1 + memchr::memchr_iter(b'\n', &text[..offset.min(text.len())]).count()
}

/// Whether the parser's `message` is about the syntax, rather than about keys and types.
fn is_syntax_error(message: &str) -> bool {
    const OF_SHAPE: [&str; 4] = ["unknown field", "invalid type", "duplicate key", "missing field"];
    let is_too_large = message.ends_with("expected any valid TOML value");
    !is_too_large && !OF_SHAPE.iter().any(|shape| message.starts_with(shape))
}

/// Says what the parser reports about `found` in the style of all other errors.
fn explain(message: &str, found: &str) -> String {
    if message.starts_with("unknown field") {
        return unknown_key(message.split_once(", expected ").map_or("a legal key", |(_, legal)| legal), found);
    }
    match message.split_once(", expected ") {
        Some((_, "any valid TOML value")) => "the number is too large; write a smaller one instead".to_owned(),
        Some((_, "literal string")) => {
            "the value is missing or has no quotes; write `\"text\"` or a number instead".to_owned()
        }
        Some((_, "a sequence")) if found.starts_with("[users") => {
            "this is a single table; write two brackets, a `[[users]]` table for each user, instead".to_owned()
        }
        Some(("invalid type: map", "a sequence")) => {
            "this is a single table; write two brackets, a `[[nodes]]` table for each node, instead".to_owned()
        }
        Some((wrong, legal)) => format!("{wrong}; write {} instead", legal_text(legal)),
        None if message == "duplicate key" => repeated_key(found),
        None => format!("{message}; write `key = value` instead"),
    }
}

fn legal_text(expected: &str) -> &str {
    match expected {
        "a sequence" => "a `[[nodes]]` table for each node",
        "a table" => "a table with its keys on the following lines, such as `[cluster]`,",
        other => other,
    }
}

fn repeated_key(key: &str) -> String {
    format!("`{key}` stands here a second time; write it once instead")
}

fn unknown_key(legal: &str, key: &str) -> String {
    format!("there is no key `{key}` here; {}", advice_on_unknown_key(legal, key))
}

/// What to write instead of an unknown key: the right table if the key belongs to another one, else the legal keys.
fn advice_on_unknown_key(legal: &str, key: &str) -> String {
    let is_above_all_tables = legal.contains("`nodes`");
    // `max-clients` and `MaxClients` are recognised as other spellings.
    let plain = |text: &str| text.replace(['-', '_'], "").to_lowercase();
    if let Some(meant) = legal.split('`').find(|legal| !key.is_empty() && plain(legal) == plain(key)) {
        return format!("write `{meant}` instead");
    }
    match key {
        // In another table a name is more likely meant for what that table describes.
        "name" if !is_above_all_tables => format!("write {legal} instead"),
        _ if let Some(setting) = Setting::of_key(key) => {
            format!("write it below a line `{}` instead", setting.section.header())
        }
        "rules" => "write it below a line `[[users]]` instead".to_owned(),
        "id" | "addr" | "announce" => "write it below a line `[[nodes]]` instead".to_owned(),
        _ if is_above_all_tables => {
            "write the tables `[cluster]`, `[server]`, `[[nodes]]` and `[[users]]` with their keys instead".to_owned()
        }
        _ => format!("write {legal} instead"),
    }
}

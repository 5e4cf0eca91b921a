//! The definition of an index: which keys it has, and which of their fields. It is parsed from the words of FT.CREATE.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::value::Kind;
use ringkv_base::value::json::{Budget, Path};

use super::arguments::{Arguments, keyword, unknown};
use super::error::{Result, invalid, not_offered, quoted};
use super::vector::VectorOptions;
use super::words::{Language, StopWords};

const FIELDS_MAX: usize = 1024;
/// Each write of a node with an index is compared with these.
const PREFIXES_MAX: usize = 256;
const BYTES_MAX: usize = 64 << 10;
/// The largest weight of a field or of a part of a query.
pub(super) const WEIGHT_MAX: f64 = 1e9;

const LEFT_OUT: &[&str] = &["LANGUAGE_FIELD", "SCORE_FIELD", "PAYLOAD_FIELD", "SKIPINITIALSCAN", "INDEXALL"];

/// Options that choose how much memory Redis spends on an index. They change nothing here.
const WITHOUT_EFFECT: &[&str] = &["MAXTEXTFIELDS", "NOFIELDS", "NOFREQS", "NOHL", "NOOFFSETS"];

/// The definition of an index.
#[derive(Debug)]
pub struct Definition {
    /// The words of FT.CREATE behind the name. All else is parsed from them.
    pub words: Vec<Bytes>,
    /// Their size, with a space behind each.
    pub byte_len: usize,
    /// Hashes or JSON documents.
    pub kind: Kind,
    /// There is at least one, which may be empty.
    pub prefixes: Vec<Bytes>,
    /// The expression that a document has to meet, if there is one. [`DocumentFilter`](super::DocumentFilter) parses it.
    pub filter: Option<Bytes>,
    /// The language by which words are stemmed.
    pub language: Language,
    /// The factor of all scores.
    pub score: f64,
    /// The words that are left out of texts and queries.
    pub stop_words: StopWords,
    /// TEMPORARY: the index and its documents are dropped once it has not been used for so long.
    pub idle_max: Option<Duration>,
    /// The names of its options that have no effect. FT.INFO shows them.
    pub inert_options: Vec<&'static str>,
    /// The schema, in the order of its declaration. It has at least one field.
    pub fields: Vec<Field>,
}

/// A field of the schema.
#[derive(Debug)]
pub struct Field {
    /// The field of a hash, or the text of a path.
    pub identifier: Bytes,
    /// What queries call it.
    pub name: Bytes,
    /// Where it is in a JSON document.
    pub(super) path: Option<Path>,
    /// Its type, with the options of that type.
    pub kind: FieldKind,
    flags: Flags,
}

/// The type of a field, which decides how it is indexed and queried.
#[derive(Debug)]
pub enum FieldKind {
    /// `TEXT`: searched by its words.
    Text {
        /// The factor by which its words count in scores; 1 by default.
        weight: f64,
    },
    /// `TAG`: labels that are matched as a whole.
    Tag {
        /// The byte at which a value is split into tags; `None` if it is not split.
        separator: Option<u8>,
    },
    /// `NUMERIC`: numbers, searched by range.
    Numeric,
    /// `GEO`: longitude and latitude, searched by radius.
    Geo,
    /// `VECTOR`: searched by the distance from a given vector.
    Vector(VectorOptions),
}

bitflags::bitflags! {
    /// The options of a field that have no value. Their names are those of the command, in the order of FT.INFO.
    #[derive(Clone, Copy, Debug)]
    pub(super) struct Flags: u8 {
        const CASESENSITIVE = 1;
        /// Every field can be sorted by, so this changes nothing.
        const SORTABLE = 1 << 1;
        /// Sorting tells upper from lower case.
        const UNF = 1 << 2;
        const NOSTEM = 1 << 3;
        const NOINDEX = 1 << 4;
        /// Suffixes are found in every field, so this changes nothing.
        const WITHSUFFIXTRIE = 1 << 5;
        const INDEXEMPTY = 1 << 6;
        const INDEXMISSING = 1 << 7;
    }
}

impl Definition {
    /// Parses the words of FT.CREATE behind the name.
    ///
    /// # Errors
    /// The words are malformed, ask for an unsupported feature, name a field twice, or exceed a limit.
    pub fn parse(words: Vec<Bytes>) -> Result<Self> {
        let byte_len = words.iter().map(|word| word.len() + 1).sum();
        if byte_len > BYTES_MAX {
            return invalid(format_args!("The definition of an index may have {BYTES_MAX} bytes"));
        }
        let mut arguments = Arguments(&words);
        let mut definition = Self {
            words: Vec::new(),
            byte_len,
            kind: Kind::Hash,
            prefixes: Vec::new(),
            filter: None,
            language: Language::default(),
            score: 1.0,
            stop_words: StopWords::default(),
            idle_max: None,
            inert_options: Vec::new(),
            fields: Vec::new(),
        };
        while !arguments.take("SCHEMA") {
            definition.parse_option(&mut arguments)?;
        }
        if definition.prefixes.is_empty() {
            definition.prefixes.push(Bytes::new());
        }
        while let Some(identifier) = arguments.next() {
            let field = Field::parse(identifier, definition.kind, &mut arguments)?;
            if definition.position_of(&field.name).is_some() {
                return invalid(format_args!("Duplicate field in schema - {}", quoted(&field.name)));
            }
            definition.fields.push(field);
            if definition.fields.len() > FIELDS_MAX {
                return invalid(format_args!("A schema may have {FIELDS_MAX} fields"));
            }
        }
        if definition.fields.is_empty() {
            return invalid("Fields arguments are missing");
        }
        Ok(Self { words, ..definition })
    }

    /// The same definition with the further fields of FT.ALTER.
    ///
    /// # Errors
    /// A field is missing, malformed or already defined, or the definition would exceed a limit.
    pub fn with_fields(&self, words: &[Bytes]) -> Result<Self> {
        // Otherwise the first word could pass as an option of the last field.
        let mut arguments = Arguments(words);
        let first = arguments.value("SCHEMA ADD")?;
        Field::parse(first, self.kind, &mut arguments)?;
        Self::parse([&self.words, words].concat())
    }

    /// Whether it is an earlier definition with further fields.
    #[must_use]
    pub fn extends(&self, earlier: &Self) -> bool {
        let added = self.words.strip_prefix(&earlier.words[..]);
        self.fields
            .get(earlier.fields.len())
            .is_some_and(|next| added.and_then(<[Bytes]>::first) == Some(&next.identifier))
    }

    fn parse_option(&mut self, arguments: &mut Arguments<'_>) -> Result<()> {
        let Some(word) = arguments.next() else { return invalid("No schema found") };
        match &*keyword(word) {
            "ON" if arguments.take("HASH") => self.kind = Kind::Hash,
            "ON" if arguments.take("JSON") => self.kind = Kind::Json,
            "ON" => return invalid("Bad arguments for ON: expected HASH or JSON"),
            "PREFIX" => self.prefixes.extend_from_slice(arguments.list("PREFIX")?.0),
            "FILTER" => self.filter = Some(arguments.value("FILTER")?.clone()),
            "LANGUAGE" => self.language = Language::parse(arguments.value("LANGUAGE")?)?,
            "SCORE" => self.score = arguments.amount("SCORE", 1.0)?,
            "STOPWORDS" => self.stop_words = StopWords::of(arguments.list("STOPWORDS")?.0.iter().map(|word| &word[..])),
            "TEMPORARY" => {
                self.idle_max = Some(Duration::from_secs(arguments.count("TEMPORARY", 1..=usize::MAX >> 1)? as u64));
            }
            option => match WITHOUT_EFFECT.iter().find(|name| **name == option) {
                Some(name) => self.inert_options.push(name),
                None => return unknown(word, LEFT_OUT),
            },
        }
        if self.prefixes.len() > PREFIXES_MAX {
            return invalid(format_args!("An index may have {PREFIXES_MAX} prefixes"));
        }
        Ok(())
    }

    /// The position of the field with this name.
    pub(super) fn position_of(&self, name: &[u8]) -> Option<usize> {
        self.fields.iter().position(|field| field.name == name)
    }

    /// The same for a field that has to be of the kind with this name in FT.CREATE.
    pub(super) fn position_of_kind(&self, name: &[u8], kind: &str) -> Result<usize> {
        let position = self.position_of(name).filter(|&position| self.fields[position].kind.name() == kind);
        position.map_or_else(|| invalid(format_args!("The index has no {kind} field {}", quoted(name))), Ok)
    }
}

impl Field {
    /// Whether its texts are sorted as they are, and not in lower case.
    pub(super) fn sorts_by_case(&self) -> bool {
        self.has(Flags::UNF) || self.has(Flags::CASESENSITIVE)
    }

    fn parse(identifier: &Bytes, document: Kind, arguments: &mut Arguments<'_>) -> Result<Self> {
        let name = if arguments.take("AS") { arguments.value("AS")? } else { identifier };
        let Some(type_name) = arguments.next() else {
            return invalid(format_args!("Field {} does not have a type", quoted(name)));
        };
        let mut kind = match &*keyword(type_name) {
            "TEXT" => FieldKind::Text { weight: 1.0 },
            "TAG" => FieldKind::Tag { separator: (document == Kind::Hash).then_some(b',') },
            "NUMERIC" => FieldKind::Numeric,
            "GEO" => FieldKind::Geo,
            "VECTOR" => FieldKind::Vector(VectorOptions::parse(arguments)?),
            "GEOSHAPE" => return not_offered("GEOSHAPE"),
            _ => return invalid(format_args!("Invalid field type {} for field {}", quoted(type_name), quoted(name))),
        };
        let mut flags = Flags::empty();
        while let Some(word) = arguments.0.first() {
            let mut rest = Arguments(&arguments.0[1..]);
            match (&*keyword(word), &mut kind) {
                ("WEIGHT", FieldKind::Text { weight }) => *weight = rest.amount("WEIGHT", WEIGHT_MAX)?,
                ("PHONETIC", FieldKind::Text { .. }) => return not_offered("PHONETIC"),
                ("SEPARATOR", FieldKind::Tag { separator }) => match rest.value("SEPARATOR")?[..] {
                    [] => *separator = None,
                    [byte] => *separator = Some(byte),
                    _ => return invalid("Tag separator must be a single character"),
                },
                (option, kind) => match Flags::from_name(option).filter(|&flag| kind.flags().contains(flag)) {
                    Some(flag) => flags |= flag,
                    None => break,
                },
            }
            *arguments = rest;
        }
        let path = (document == Kind::Json).then(|| parse_path(identifier)).transpose()?;
        Ok(Self { identifier: identifier.clone(), name: name.clone(), path, kind, flags })
    }

    pub(super) fn has(&self, flag: Flags) -> bool {
        self.flags.contains(flag)
    }

    /// The names of its options that have no value.
    pub fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        self.flags.iter_names().map(|(name, _)| name)
    }
}

impl FieldKind {
    /// Its name in FT.CREATE.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Text { .. } => "TEXT",
            Self::Tag { .. } => "TAG",
            Self::Numeric => "NUMERIC",
            Self::Geo => "GEO",
            Self::Vector(_) => "VECTOR",
        }
    }

    /// The flags that a field of this kind may have.
    fn flags(&self) -> Flags {
        match self {
            Self::Text { .. } => Flags::all() - Flags::CASESENSITIVE,
            Self::Tag { .. } => Flags::all() - Flags::NOSTEM,
            Self::Numeric | Self::Geo => Flags::SORTABLE | Flags::UNF | Flags::NOINDEX | Flags::INDEXMISSING,
            Self::Vector(_) => Flags::INDEXMISSING,
        }
    }
}

pub(super) fn parse_path(text: &[u8]) -> Result<Path> {
    Path::parse(text, &mut Budget::default())
        .or_else(|error| invalid(format_args!("Invalid JSONPath {}: {error}", quoted(text))))
}

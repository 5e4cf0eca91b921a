//! What a node tells another of its libraries, and keeps in its file.
//!
//! The bytes are the version of the latest flush and then the changes, each as its name, its version and a tag. A library
//! follows with its text and the number of its functions, each with its name, its flags and perhaps a description. Numbers
//! and strings are those of [`crate::value::wire`].

use std::sync::Arc;

use crate::script::{Library, LibraryFunction, ScriptFlags};
use crate::value::wire::{Reader, put_bytes, put_number};
use crate::version::Version;

const DELETED: usize = 0;
const OMITTED: usize = 1;
const LIBRARY: usize = 2;

/// The latest change of each library that a node knows.
#[derive(Clone, Default, Debug)]
pub(super) struct Offer {
    /// The version of the latest FUNCTION FLUSH.
    pub(super) flushed: Version,
    pub(super) changes: Vec<Change>,
}

/// The state of a library after a command.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) name: String,
    pub(super) version: Version,
    pub(super) content: Content,
}

#[derive(Clone, Debug)]
pub(super) enum Content {
    Deleted,
    /// The library exists, but the receiver is not known to lack it.
    Omitted,
    Library(Arc<Library>),
}

impl Offer {
    /// Whether any library is in it in full.
    pub(super) fn has_libraries(&self) -> bool {
        self.changes.iter().any(|change| matches!(change.content, Content::Library(_)))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes(&mut out, &self.flushed.to_text());
        for Change { name, version, content } in &self.changes {
            put_bytes(&mut out, name.as_bytes());
            put_bytes(&mut out, &version.to_text());
            match content {
                Content::Deleted => put_number(&mut out, DELETED),
                Content::Omitted => put_number(&mut out, OMITTED),
                Content::Library(library) => put_library(&mut out, library),
            }
        }
        out
    }

    /// `None` if the bytes are damaged.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let reader = &mut Reader(bytes);
        let mut offer = Self { flushed: Version::parse(reader.bytes().ok()?)?, changes: Vec::new() };
        while !reader.0.is_empty() {
            let (name, version) = (read_name(reader)?, Version::parse(reader.bytes().ok()?)?);
            let content = match reader.number().ok()? {
                DELETED => Content::Deleted,
                OMITTED => Content::Omitted,
                LIBRARY => Content::Library(Arc::new(read_library(reader, name.clone())?)),
                _ => return None,
            };
            offer.changes.push(Change { name, version, content });
        }
        Some(offer)
    }
}

fn put_library(out: &mut Vec<u8>, library: &Library) {
    put_number(out, LIBRARY);
    put_bytes(out, &library.source);
    put_number(out, library.functions.len());
    for LibraryFunction { name, description, flags } in &library.functions {
        put_bytes(out, name.as_bytes());
        put_bytes(out, flags.names().join(",").as_bytes());
        put_number(out, description.is_some().into());
        if let Some(description) = description {
            put_bytes(out, description);
        }
    }
}

fn read_library(reader: &mut Reader<'_>, name: String) -> Option<Library> {
    let (source, count) = (reader.bytes().ok()?, reader.number().ok()?);
    let functions = (0..count).map(|_| read_function(reader)).collect::<Option<_>>()?;
    Some(Library::new(name, source, functions))
}

fn read_function(reader: &mut Reader<'_>) -> Option<LibraryFunction> {
    let (name, mut flags) = (read_name(reader)?, ScriptFlags::default());
    let are_known = reader.bytes().ok()?.split(|&byte| byte == b',').all(|flag| flag.is_empty() || flags.set(flag));
    let description = if reader.number().ok()? == 0 { None } else { Some(reader.bytes().ok()?.to_vec()) };
    are_known.then_some(LibraryFunction { name, description, flags })
}

fn read_name(reader: &mut Reader<'_>) -> Option<String> {
    Library::valid_name(reader.bytes().ok()?).map(str::to_owned)
}

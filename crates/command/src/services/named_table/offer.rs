//! What a node tells another of its entries, and keeps in its file.
//!
//! The bytes are the version of the latest flush and then the changes, each as its name, its version and a tag. An entry that is
//! sent in full follows. Numbers and strings are those of [`ringkv_base::value::wire`].

use std::fmt::Debug;
use std::sync::Arc;

use ringkv_base::value::wire::{Reader, put_bytes, put_number};
use ringkv_base::version::Version;
use ringkv_peer::ServerRequest;

const DELETED: usize = 0;
const OMITTED: usize = 1;
const WHOLE: usize = 2;

/// What a table has under each name.
pub(crate) trait Named: Debug + Send + Sync + Sized + 'static {
    /// What logs and errors call the entries. It is also the name of their file.
    const PLURAL: &'static str;

    /// What is derived from all entries after each change.
    type Lookup: Debug + Default + Send + Sync;

    /// The lookup of these entries, each with its name and version.
    fn lookup(entries: Vec<(&String, Version, &Arc<Self>)>) -> Self::Lookup;

    /// The request that carries an offer.
    fn request(offer: &[u8]) -> ServerRequest<'_>;

    /// Appends its bytes.
    fn encode(&self, out: &mut Vec<u8>);

    /// `None` if the bytes are damaged.
    fn decode(name: &str, reader: &mut Reader<'_>) -> Option<Self>;
}

/// The latest change of each name that a node knows.
#[derive(Debug)]
pub(crate) struct Offer<T> {
    /// The version of the latest flush.
    pub(crate) flushed: Version,
    pub(crate) changes: Vec<Change<T>>,
}

/// The state of a name after a command.
#[derive(Debug)]
pub(crate) struct Change<T> {
    pub(crate) name: String,
    pub(crate) version: Version,
    pub(crate) content: Content<T>,
}

#[derive(Debug)]
pub(crate) enum Content<T> {
    Deleted,
    /// The entry exists, but the receiver is not known to lack it.
    Omitted,
    Whole(Arc<T>),
}

impl<T> Default for Offer<T> {
    fn default() -> Self {
        Self { flushed: Version::default(), changes: Vec::new() }
    }
}

impl<T: Named> Offer<T> {
    /// Whether any entry is in it in full.
    pub(super) fn has_entries(&self) -> bool {
        self.changes.iter().any(|change| matches!(change.content, Content::Whole(_)))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes(&mut out, &self.flushed.to_text());
        for Change { name, version, content } in &self.changes {
            put_bytes(&mut out, name.as_bytes());
            put_bytes(&mut out, &version.to_text());
            match content {
                Content::Deleted => put_number(&mut out, DELETED),
                Content::Omitted => put_number(&mut out, OMITTED),
                Content::Whole(entry) => {
                    put_number(&mut out, WHOLE);
                    entry.encode(&mut out);
                }
            }
        }
        out
    }

    /// `None` if the bytes are damaged.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let reader = &mut Reader(bytes);
        let mut offer = Self { flushed: Version::parse(reader.bytes().ok()?)?, changes: Vec::new() };
        while !reader.0.is_empty() {
            let name = str::from_utf8(reader.bytes().ok()?).ok()?.to_owned();
            let version = Version::parse(reader.bytes().ok()?)?;
            let content = match reader.number().ok()? {
                DELETED => Content::Deleted,
                OMITTED => Content::Omitted,
                WHOLE => Content::Whole(Arc::new(T::decode(&name, reader)?)),
                _ => return None,
            };
            offer.changes.push(Change { name, version, content });
        }
        Some(offer)
    }
}

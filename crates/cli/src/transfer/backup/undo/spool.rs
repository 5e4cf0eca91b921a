//! Keeps the values before and after the mistake in a temporary file, since they may be as large as the cluster.
//!
//! The file has no name, so it is gone however the process ends.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use ringkv_base::rdb::{self, Payload};

use super::decision::Content;
use super::rule::State;
use crate::Failure;
use crate::transfer::failure;

pub(super) struct Spool {
    file: File,
    len: u64,
}

/// Where the payload of a value is in the file.
#[derive(Clone, Copy)]
pub(super) struct Span {
    offset: u64,
    pub(super) len: usize,
}

impl Spool {
    pub(super) fn new() -> Result<Self, Failure> {
        Ok(Self { file: tempfile::tempfile().map_err(|error| unusable(&error))?, len: 0 })
    }

    pub(super) fn add(&mut self, content: &Content) -> Result<State<Span>, Failure> {
        let payload = rdb::dump(content.value.as_ref());
        let span = Span { offset: self.len, len: payload.len() };
        self.file.write_all_at(&payload, span.offset).map_err(|error| unusable(&error))?;
        self.len += payload.len() as u64;
        Ok(State { value: span, expires_at: content.expires_at })
    }

    pub(super) fn get(&self, state: Option<State<Span>>) -> Result<Option<Content>, Failure> {
        let Some(State { value: span, expires_at }) = state else { return Ok(None) };
        let mut payload = vec![0; span.len];
        self.file.read_exact_at(&mut payload, span.offset).map_err(|error| unusable(&error))?;
        let decoded = Payload::parse(&payload).and_then(Payload::decode).map_err(failure)?;
        Ok(decoded.value.map(|value| State { value, expires_at }))
    }
}

fn unusable(error: &io::Error) -> Failure {
    failure(format!("cannot keep the changed values in a temporary file: {error}; set TMPDIR to a larger disk"))
}

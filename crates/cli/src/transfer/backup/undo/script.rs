//! Packs the edits of members into calls of `edit.lua`.
//!
//! One call edits many keys, because a script costs the nodes more than the few commands that a key needs.

use ringkv_base::time::UnixMs;

use super::decision::Edit;
use super::members::Member;
use crate::connection::Request;

pub(super) const SOURCE: &[u8] = include_bytes!("edit.lua");
/// Other clients of the collections wait for a call, which therefore edits at most so many members.
const EDITS_PER_CALL: usize = 256;

/// The calls for one batch, in the order in which they have to run.
#[derive(Default)]
pub(super) struct Calls(pub(super) Vec<Call>);

#[derive(Default)]
pub(super) struct Call {
    /// For each of the keys, its position in the batch.
    pub(super) positions: Vec<usize>,
    keys: Vec<Vec<u8>>,
    arguments: Vec<Vec<u8>>,
    edits: usize,
}

/// What is to be changed in one collection.
pub(super) struct Collection<'a> {
    pub(super) name: &'a [u8],
    pub(super) type_name: &'a str,
    pub(super) edits: &'a [Edit],
    /// The key's present expiry, and the one that it should have.
    pub(super) expiries: [Option<UnixMs>; 2],
}

impl Calls {
    /// Adds the collection at `position` of the batch. One with many edits takes several calls.
    pub(super) fn add(&mut self, position: usize, collection: &Collection<'_>) {
        // A collection that loses its last member is deleted with its expiry, so the removals come last.
        let mut edits: Vec<&Edit> = collection.edits.iter().collect();
        edits.sort_by_key(|edit| edit.wanted.is_none());
        let mut parts = edits.chunks(EDITS_PER_CALL);
        self.add_part(position, collection, parts.next().unwrap_or_default());
        for part in parts {
            self.add_part(position, &Collection { expiries: [None; 2], ..*collection }, part);
        }
    }

    fn add_part(&mut self, position: usize, collection: &Collection<'_>, edits: &[&Edit]) {
        if self.0.last().is_none_or(|call| call.edits + edits.len() > EDITS_PER_CALL) {
            self.0.push(Call::default());
        }
        let call = self.0.last_mut().expect("a call has room");
        call.positions.push(position);
        call.keys.push(collection.name.to_vec());
        call.arguments.push(collection.type_name.into());
        call.arguments.extend(collection.expiries.map(expiry_word));
        call.arguments.push(edits.len().to_string().into_bytes());
        call.arguments.extend(edits.iter().flat_map(|edit| edit_words(edit)));
        call.edits += edits.len();
    }
}

impl Call {
    /// The EVALSHA, whose reply has 1 for each key that was as it was found.
    pub(super) fn request(&self, digest: &[u8]) -> Request {
        let key_count = self.keys.len().to_string();
        let mut words = vec![b"EVALSHA", digest, key_count.as_bytes()];
        words.extend(self.keys.iter().chain(&self.arguments).map(Vec::as_slice));
        Request::new(&words)
    }
}

/// An expiry as PEXPIRETIME has it.
fn expiry_word(expires_at: Option<UnixMs>) -> Vec<u8> {
    expires_at.map_or_else(|| b"-1".to_vec(), |time| time.0.to_string().into_bytes())
}

/// The four arguments of the script for one member.
fn edit_words(Edit { name, found, wanted }: &Edit) -> [Vec<u8>; 4] {
    let value =
        |member: &Option<Member<'_>>| member.as_ref().map_or_else(Vec::new, |it| [b"=", &it.value[..]].concat());
    let expiry = match wanted.as_ref().and_then(|member| member.expires_at) {
        None => Vec::new(),
        kept if kept == found.as_ref().and_then(|member| member.expires_at) => b"KEEPTTL".to_vec(),
        time => expiry_word(time),
    };
    [name.clone(), value(found), value(wanted), expiry]
}

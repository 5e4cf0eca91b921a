//! A string that a command changes in parts. It is changed in place where nothing needs its old bytes, and copied otherwise.

use std::ops::Deref;

use bytes::BytesMut;

use crate::command::errors::CommandError;
use crate::command::updates::{UpdateContextExt, check_length};
use crate::command::work::Work;
use crate::handler::UpdateContext;

/// A string that outgrows its memory gets this part of its length as room for later writes.
const SPARE_DIVISOR: usize = 8;

/// The string of a command's only key, which is empty if the key is missing.
pub(super) enum EditedString<'a> {
    Unchanged(&'a [u8]),
    Copied(Vec<u8>),
    InPlace(&'a mut BytesMut),
}

impl<'a> EditedString<'a> {
    pub(super) fn open(context: &mut UpdateContext<'a>) -> Result<Self, CommandError> {
        match context.string_in_place.take() {
            Some(string) => Ok(Self::InPlace(string)),
            None if context.in_place.is_some() => Err(CommandError::WrongType),
            None => Ok(Self::Unchanged(context.string()?.map_or(&[], |current| current.value))),
        }
    }

    /// The bytes to write to, filled up with zeros to at least `length`. The handler must not fail after this.
    pub(super) fn writable(
        &mut self,
        context: &mut UpdateContext<'_>,
        length: usize,
    ) -> Result<&mut [u8], CommandError> {
        check_length(length)?;
        let length = length.max(self.len());
        match self {
            Self::InPlace(string) if length <= string.capacity() => {
                Work::Pass(length - string.len()).announce(context)?;
            }
            Self::InPlace(string) => {
                Work::Pass(length).announce(context)?;
                let mut larger = BytesMut::with_capacity(length + length / SPARE_DIVISOR);
                larger.extend_from_slice(string);
                **string = larger;
            }
            Self::Unchanged(_) | Self::Copied(_) => {
                Work::Pass(length).announce(context)?;
                let grows = !self.is_empty() && length > self.len();
                let mut copy = Vec::with_capacity(length + if grows { length / SPARE_DIVISOR } else { 0 });
                copy.extend_from_slice(self);
                *self = Self::Copied(copy);
            }
        }
        Ok(match self {
            Self::InPlace(string) => {
                string.resize(length, 0);
                string
            }
            Self::Copied(copy) => {
                copy.resize(length, 0);
                copy
            }
            Self::Unchanged(_) => unreachable!("it has just been copied"),
        })
    }

    /// Makes what was written the key's value. The key keeps its expiry.
    pub(super) fn store(self, context: &mut UpdateContext<'_>) {
        match self {
            Self::Unchanged(_) => {}
            Self::Copied(copy) => context.store(0, Some(copy.into())),
            Self::InPlace(_) => context.expire(0, context.current().and_then(|current| current.expires_at)),
        }
    }
}

impl Deref for EditedString<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Unchanged(string) => string,
            Self::Copied(copy) => copy,
            Self::InPlace(string) => string,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::codec::LARGE_BULK_BYTES;
    use crate::command::testing::{NOW, TestBench};
    use crate::ring::Slot;
    use crate::store::StoredRecord;

    const EDITS: [&str; 5] =
        ["SETBIT k 9 1", "SETRANGE k 3 abc", "BITFIELD k INCRBY u8 64 7", "APPEND k xy", "SETBIT k 9 1"];

    fn record(bench: &TestBench) -> StoredRecord {
        bench.server.replica.store.peek(Slot::of_key(b"k"), b"k", NOW).unwrap()
    }

    #[test]
    fn a_long_string_changes_in_place_unless_a_reader_has_it() {
        let mut bench = TestBench::single_node();
        bench.ask_pipelined(&[&format!("SETRANGE k {LARGE_BULK_BYTES} e"), "APPEND k f", "EXPIRE k 100"]);
        let address = record(&bench).string().unwrap().as_ptr();
        for edit in &EDITS[..4] {
            let before = record(&bench).version();
            assert!(!bench.ask(edit).starts_with('-'), "{edit}");
            assert!(
                record(&bench).string().unwrap().as_ptr() == address && record(&bench).version() > before,
                "{edit}"
            );
        }
        let held = record(&bench);
        assert_eq!(bench.ask_pipelined(&["SETRANGE k 3 Z", "GETRANGE k 3 5", "TTL k"])[10..], *"$3\r\nZbc\r\n:100\r\n");
        let string = held.string().unwrap();
        assert_eq!((&string[..9], &string[LARGE_BULK_BYTES..]), (&b"\0\x40\0abc\0\0\x07"[..], &b"efxy"[..]));
    }

    #[test]
    fn a_transaction_edits_its_own_copy_as_single_commands_do() {
        let commands =
            [&["SET k 0 EX 100"], &EDITS[..], &["APPEND k ''", "SETBIT k 9 2", "HSET k f v", "GET k", "TTL k"]]
                .concat();
        let alone = TestBench::single_node().ask_pipelined(&commands);
        let mut bench = TestBench::single_node();
        bench.ask_pipelined(&[&["MULTI"], &commands[..]].concat());
        assert_eq!(bench.ask("EXEC"), format!("*{}\r\n{alone}", commands.len()));
    }

    #[test]
    fn a_large_collection_is_no_string() {
        let mut bench = TestBench::single_node();
        bench.ask(&format!("RPUSH k{}", " element".repeat(500)));
        for edit in EDITS {
            assert!(bench.ask(edit).starts_with("-WRONGTYPE"), "{edit}");
        }
        assert_eq!(bench.ask("LLEN k"), ":500\r\n");
    }
}

//! Large replies that are encoded from the stored values while their client takes them.
//!
//! A value never changes, so a reply that keeps it shows the moment of its command however slowly it is read.

use std::fmt;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::codec::reply;
use ringkv_base::value::Value;

/// Begins the simple string that stands for a streamed reply. No command on keys has such a reply.
const PLACEHOLDER_PREFIX: &str = "streamed ";

/// A value that a reply keeps until it is sent.
#[derive(Clone, Debug)]
pub struct HeldValue {
    /// The key that had it.
    pub key: Bytes,
    /// The value, whose memory is shared with the store until the key changes.
    pub value: Value,
}

/// Appends the next bytes of a reply from these values until the buffer has about the given length, and returns whether it is complete.
type Encode = Box<dyn FnMut(&[HeldValue], &mut Vec<u8>, usize) -> bool + Send + Sync>;

/// The end of the reply to one command.
pub struct StreamedReply {
    values: Vec<HeldValue>,
    bytes: usize,
    encode: Encode,
}

impl StreamedReply {
    /// A reply of about so many `bytes`, which `encode` makes from `values`.
    pub fn new(
        values: Vec<HeldValue>,
        bytes: usize,
        encode: impl FnMut(&[HeldValue], &mut Vec<u8>, usize) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { values, bytes, encode: Box::new(encode) }
    }

    /// The values that it keeps.
    #[must_use]
    pub fn values(&self) -> &[HeldValue] {
        &self.values
    }

    /// About its size.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends its next bytes until `out` has about `end`. Returns whether it is complete, which ends its use.
    pub fn append(&mut self, out: &mut Vec<u8>, end: usize) -> bool {
        (self.encode)(&self.values, out, end)
    }
}

impl fmt::Debug for StreamedReply {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "StreamedReply({} bytes)", self.bytes)
    }
}

/// The streamed replies of the commands in some transactions of one connection.
///
/// The reply to EXEC has a placeholder for each. A transaction may run several times, and the reply of an earlier run may be the
/// one that counts, so each run adds replies of its own.
#[derive(Debug, Default)]
pub struct StreamedReplies(Mutex<Vec<Option<WholeReply>>>);

/// The bytes that a handler has written, and the streamed ones that follow.
type WholeReply = (Vec<u8>, StreamedReply);

impl StreamedReplies {
    /// Takes the beginning of a reply, which is in `out` from `reply_at` on, and puts a placeholder there. Returns its number.
    pub fn insert(&self, out: &mut Vec<u8>, reply_at: usize, end: StreamedReply) -> usize {
        let mut replies = self.0.lock();
        let number = replies.len();
        replies.push(Some((out[reply_at..].to_vec(), end)));
        out.truncate(reply_at);
        reply::simple(out, &format!("{PLACEHOLDER_PREFIX}{number}"));
        number
    }

    /// Whether no reply was ever inserted.
    pub fn is_unused(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Removes the reply with this number, and returns its beginning and its end.
    pub fn remove(&self, number: usize) -> Option<WholeReply> {
        self.0.lock().get_mut(number)?.take()
    }

    /// The number in an element of the reply to EXEC, if that is a placeholder.
    #[must_use]
    pub fn number_in(element: &[u8]) -> Option<usize> {
        let number = element.strip_prefix(b"+")?.strip_prefix(PLACEHOLDER_PREFIX.as_bytes())?;
        str::from_utf8(number).ok()?.trim_end().parse().ok()
    }
}

impl PartialEq for StreamedReplies {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for StreamedReplies {}

//! The elements of requests and replies between nodes: versions, numbers and times as bulk strings, and the errors for
//! malformed ones.

use ringkv_base::codec::{Protocol, reply};
use ringkv_base::pubsub::MessageNumber;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Incarnation, VERSION_TEXT_BYTES, Version};

/// About what a bulk string takes beside its bytes.
const BULK_OVERHEAD_BYTES: usize = 16;

/// The names of the commands.
pub(super) const NAMES: [&str; 61] = [
    "RSET",
    "RSETS",
    "RAGAIN",
    "RDEL",
    "RCOPY",
    "RREVERT",
    "RGET",
    "RMARK",
    "RKEYS",
    "RDIGEST",
    "RCOUNT",
    "RCLOCK",
    "RBEAT",
    "RFLUSH",
    "RHELLO",
    "RSCAN",
    "RSUMS",
    "RPICK",
    "RPREPARE",
    "RACCEPT",
    "RBASE",
    "RCALL",
    "RDONE",
    "RGETS",
    "RPUBLISH",
    "RSUBS",
    "RTXN",
    "RDISK",
    "RMEMBER",
    "RCAS",
    "RREMOVAL",
    "RLEDGER",
    "RSTOP",
    "RBRIEF",
    "RCHECK",
    "RSTEPS",
    "RVALUE",
    "RBACKLOG",
    "RBLOCK",
    "RCLIENTS",
    "RTRACK",
    "RCAPTURE",
    "RFREQ",
    "RIDLETIME",
    "RSCRIPT",
    "RBARRIER",
    "RCLAIM",
    "RFOLLOW",
    "RTURN",
    "RUSERS",
    "RFUNCTIONS",
    "RINDEXES",
    "RSEARCH",
    "RSETTINGS",
    "RNOTIFY",
    "RSENTINEL",
    "RPACE",
    "RLINKS",
    "RROOM",
    "RRELAY",
    "INFO",
];

/// Before the entry of the ledger that a write carries.
pub(super) const ENTRY: &[u8] = b"ENTRY";

/// Asks for all of a large collection.
pub(super) const WHOLE: &[u8] = b"WHOLE";

/// Why a command is no peer request. The sender's fault; nothing was done.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ParseError {
    /// No peer request has this name.
    #[error("unknown peer command '{0}'")]
    UnknownCommand(String),
    /// Too few or too many arguments, or a word other than PXAT in its place.
    #[error("wrong arguments for '{0}'")]
    WrongArguments(&'static str),
    /// An argument is malformed.
    #[error("'{text}' is not a {kind}")]
    WrongArgument {
        /// What was expected.
        kind: &'static str,
        /// The argument, cut to a readable length.
        text: String,
    },
}

/// In place of the expiry of a record that has none.
pub(super) const NO_EXPIRY: &[u8] = b"-";
/// How much of a wrong argument an error shows.
const EXCERPT_BYTES_MAX: usize = 64;

/// Appends a request of the words in `head`, which name it, and `args`.
pub(super) fn encode_words(head: &[&[u8]], args: &[&[u8]], out: &mut Vec<u8>) {
    begin_request(head, args.len(), out);
    bulk_words(args, out);
}

/// Appends the first words of a request, which `more` arguments have to follow.
pub(super) fn begin_request(head: &[&[u8]], more: usize, out: &mut Vec<u8>) {
    reply::array(out, head.len() + more);
    bulk_words(head, out);
}

/// Appends each word as a bulk string.
pub(super) fn bulk_words(words: &[&[u8]], out: &mut Vec<u8>) {
    out.reserve(words.iter().map(|word| word.len() + BULK_OVERHEAD_BYTES).sum());
    for word in words {
        reply::bulk(out, word);
    }
}

/// Reads the number of a message for subscribers.
pub(super) fn parse_message_number(bytes: &[u8]) -> Result<MessageNumber, ParseError> {
    MessageNumber::from_bytes(bytes).ok_or_else(|| wrong_argument("number of a message", bytes))
}

/// Appends `number` as a bulk string of decimal digits.
pub(crate) fn bulk_number(number: u64, out: &mut Vec<u8>) {
    reply::bulk(out, itoa::Buffer::new().format(number).as_bytes());
}

/// Appends an expiry, or `-` for none, as a bulk string.
pub(super) fn bulk_expiry(expires_at: Option<UnixMs>, out: &mut Vec<u8>) {
    match expires_at {
        Some(at) => bulk_number(at.0, out),
        None => reply::bulk(out, NO_EXPIRY),
    }
}

/// Appends `version` as a bulk string.
pub(crate) fn bulk_version(version: Version, out: &mut Vec<u8>) {
    const HEAD: &[u8; 5] = b"$34\r\n";
    let mut bulk = [0; HEAD.len() + VERSION_TEXT_BYTES + 2];
    bulk[..HEAD.len()].copy_from_slice(HEAD);
    bulk[HEAD.len()..HEAD.len() + VERSION_TEXT_BYTES].copy_from_slice(&version.to_text());
    bulk[HEAD.len() + VERSION_TEXT_BYTES..].copy_from_slice(b"\r\n");
    out.extend_from_slice(&bulk);
}

const _: () = assert!(VERSION_TEXT_BYTES == 34, "the length stands in the head of its bulk string");

pub(super) fn parse_expiry_or_none(expiry: &[u8]) -> Result<Option<UnixMs>, ParseError> {
    if expiry == NO_EXPIRY { Ok(None) } else { parse_expiry(expiry).map(Some) }
}

pub(crate) fn parse_version(text: &[u8]) -> Result<Version, ParseError> {
    Version::parse(text).ok_or_else(|| wrong_argument("version", text))
}

pub(super) fn parse_expiry(text: &[u8]) -> Result<UnixMs, ParseError> {
    parse_number(text).map(UnixMs).ok_or_else(|| wrong_argument("time in Unix milliseconds", text))
}

pub(super) fn parse_slot(text: &[u8]) -> Result<Slot, ParseError> {
    let number = parse_number(text).and_then(|number| u16::try_from(number).ok());
    number.and_then(Slot::new).ok_or_else(|| wrong_argument("slot", text))
}

pub(super) fn parse_position(text: &[u8]) -> Result<u32, ParseError> {
    let number = parse_number(text).and_then(|number| u32::try_from(number).ok());
    number.ok_or_else(|| wrong_argument("position", text))
}

/// Reads an incarnation; `None` if it does not fit into the bits that a version has for it.
pub(crate) fn parse_incarnation(text: &[u8]) -> Option<Incarnation> {
    let number = parse_number(text)?;
    Some(Incarnation::new(number)).filter(|incarnation| incarnation.get() == number)
}

pub(super) fn protocol_word(protocol: Protocol) -> &'static [u8] {
    match protocol {
        Protocol::Resp2 => b"2",
        Protocol::Resp3 => b"3",
    }
}

#[inline]
pub(super) fn parse_protocol(text: &[u8]) -> Result<Protocol, ParseError> {
    let protocol = [Protocol::Resp2, Protocol::Resp3].into_iter().find(|protocol| protocol_word(*protocol) == text);
    protocol.ok_or_else(|| wrong_argument("version of RESP", text))
}

/// Reads a number. The error calls it a `kind`.
pub(super) fn number_of<T: TryFrom<u64>>(kind: &'static str, text: &[u8]) -> Result<T, ParseError> {
    parse_number(text).and_then(|number| number.try_into().ok()).ok_or_else(|| wrong_argument(kind, text))
}

/// Reads decimal digits; `None` if there are none, too many, or anything else.
pub(crate) fn parse_number(text: &[u8]) -> Option<u64> {
    if text.is_empty() {
        return None;
    }
    let digit = |byte: &u8| Some(u64::from(byte.wrapping_sub(b'0'))).filter(|&digit| digit <= 9);
    // So many digits cannot overflow.
    let (first, rest) = text.split_at(text.len().min(u64::MAX.ilog10() as usize));
    let number = first.iter().try_fold(0, |number, byte| Some(10 * number + digit(byte)?))?;
    rest.iter().try_fold(number, |number: u64, byte| number.checked_mul(10)?.checked_add(digit(byte)?))
}

pub(super) fn wrong_arguments(name: &[u8]) -> ParseError {
    match NAMES.iter().find(|known| known.as_bytes() == name) {
        Some(known) => ParseError::WrongArguments(known),
        None => ParseError::UnknownCommand(excerpt(name)),
    }
}

pub(crate) fn wrong_argument(kind: &'static str, text: &[u8]) -> ParseError {
    ParseError::WrongArgument { kind, text: excerpt(text) }
}

/// `text` as an error may show it: short, and without control characters that could break the reply's line.
pub(crate) fn excerpt(text: &[u8]) -> String {
    let cut = &text[..text.len().min(EXCERPT_BYTES_MAX)];
    cut.escape_ascii().to_string()
}

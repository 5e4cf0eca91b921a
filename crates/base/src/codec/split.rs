//! Takes apart a reply that this node or a peer has made, such as that of a transaction.

use bytes::Bytes;
use memchr::memchr;

/// The length of the shortest reply, which is a null of RESP3.
const ELEMENT_BYTES_MIN: usize = 3;

/// The outermost value of a reply, the same for both protocols.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplyValue<'a> {
    /// A null of any kind.
    Nil,
    /// An integer.
    Integer(i64),
    /// A bulk string.
    Bulk(&'a [u8]),
    /// An array or a map, with its elements as RESP.
    Aggregate(&'a [u8]),
    /// An error.
    Error,
}

impl<'a> ReplyValue<'a> {
    /// Decodes a reply; `None` if it has another type or is malformed.
    #[must_use]
    pub fn decode(reply: &'a [u8]) -> Option<Self> {
        let (kind, count, rest) = read_line(reply)?;
        let line = &reply[1..reply.len() - rest.len() - LINE_END_BYTES];
        match (kind, line) {
            (b'_', b"") | (b'$' | b'*', b"-1") => Some(Self::Nil),
            (b':', _) => str::from_utf8(line).ok()?.parse().ok().map(Self::Integer),
            (b'$', _) => rest.get(..count?).map(Self::Bulk),
            (b'*' | b'%', _) => count.map(|_| Self::Aggregate(rest)),
            (b'-', _) => Some(Self::Error),
            _ => None,
        }
    }
}

/// The strings and doubles of a reply, at any depth, in order.
#[must_use]
pub fn strings_of(reply: &Bytes) -> Vec<Bytes> {
    let mut strings = Vec::new();
    let mut rest = &reply[..];
    while let Some((kind, count, behind)) = read_line(rest) {
        let line = &rest[1..rest.len() - behind.len() - LINE_END_BYTES];
        rest = behind;
        match (kind, count) {
            (b'$', Some(length)) => {
                strings.extend(behind.get(..length).map(|string| reply.slice_ref(string)));
                rest = behind.get(length.saturating_add(LINE_END_BYTES)..).unwrap_or_default();
            }
            (b',', _) => strings.push(reply.slice_ref(line)),
            _ => {}
        }
    }
    strings
}

/// The elements of a reply that is an array; `None` if it is anything else, such as an error or nil.
#[must_use]
pub fn split_array(reply: &[u8]) -> Option<Vec<&[u8]>> {
    let (b'*', Some(count), mut rest) = read_line(reply)? else { return None };
    let mut elements = Vec::with_capacity(count.min(rest.len() / ELEMENT_BYTES_MIN));
    for _ in 0..count {
        elements.push(rest.split_off(..first_len(rest)?)?);
    }
    rest.is_empty().then_some(elements)
}

/// Whether a reply is an error.
#[must_use]
pub fn is_error(reply: &[u8]) -> bool {
    reply.first() == Some(&b'-')
}

/// The number in a reply that is an integer and not negative.
#[must_use]
pub fn count_of(reply: &[u8]) -> Option<usize> {
    let (b':', count, _) = read_line(reply)? else { return None };
    count
}

/// The length of the first reply in `bytes`, with all that it contains.
fn first_len(bytes: &[u8]) -> Option<usize> {
    let (mut rest, mut missing) = (bytes, 1);
    while missing > 0 {
        let (kind, count, behind) = read_line(rest)?;
        (rest, missing) = (behind, missing - 1);
        match (kind, count) {
            (b'*' | b'~' | b'>', Some(count)) => missing += count,
            (b'%', Some(count)) => missing += 2 * count,
            (b'$' | b'=' | b'!', Some(count)) => rest = rest.get(count + LINE_END_BYTES..)?,
            _ => {}
        }
    }
    Some(bytes.len() - rest.len())
}

const LINE_END_BYTES: usize = 2;

/// The type of a reply, the number in its first line unless that is negative or no number, and what follows the line.
fn read_line(bytes: &[u8]) -> Option<(u8, Option<usize>, &[u8])> {
    let (kind, text) = bytes.split_first()?;
    let end = memchr(b'\r', text)?;
    let count = std::str::from_utf8(&text[..end]).ok().and_then(|number| number.parse().ok());
    Some((*kind, count, text.get(end + LINE_END_BYTES..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outermost_value_is_decoded() {
        for (reply, expected) in [
            ("_\r\n", Some(ReplyValue::Nil)),
            ("*-1\r\n", Some(ReplyValue::Nil)),
            ("$-1\r\n", Some(ReplyValue::Nil)),
            (":-1\r\n", Some(ReplyValue::Integer(-1))),
            ("$3\r\n-\r\n\r\n", Some(ReplyValue::Bulk(b"-\r\n"))),
            ("%1\r\n+a\r\n:1\r\n", Some(ReplyValue::Aggregate(b"+a\r\n:1\r\n"))),
            ("-ERR no\r\n", Some(ReplyValue::Error)),
            ("$5\r\nab", None),
            ("", None),
        ] {
            assert_eq!(ReplyValue::decode(reply.as_bytes()), expected, "{reply:?}");
        }
    }

    #[test]
    fn replies_of_every_type_are_told_apart() {
        let elements: [&[u8]; 15] = [
            b"+OK\r\n",
            b"-ERR no\r\n",
            b":7\r\n",
            b"$-1\r\n",
            b"$0\r\n\r\n",
            b"$4\r\n\r\n*1\r\n",
            b"*-1\r\n",
            b"*0\r\n",
            b"*2\r\n*1\r\n:1\r\n$1\r\na\r\n",
            b"_\r\n",
            b"#t\r\n",
            b",1.5\r\n",
            b"%2\r\n+a\r\n:1\r\n+b\r\n*1\r\n:2\r\n",
            b"~1\r\n$1\r\nx\r\n",
            b"=5\r\ntxt:a\r\n",
        ];
        let reply = [b"*15\r\n", elements.concat().as_slice()].concat();
        assert_eq!(split_array(&reply), Some(elements.to_vec()));
        assert_eq!(split_array(b"*0\r\n"), Some(Vec::new()));
    }

    #[test]
    fn errors_nil_and_torn_replies_are_no_arrays() {
        for reply in
            ["-NOQUORUM\r\n", "*-1\r\n", "_\r\n", "", "*1\r\n", "*1\r\n$5\r\nab", "*1\r\n:1\r\n:2\r\n", "*2\r\n:1\r\n"]
        {
            assert_eq!(split_array(reply.as_bytes()), None, "{reply:?}");
        }
    }
}

//! The client's side of RESP2. The decoders of `codec` are flat, but the replies of SCAN and EXEC nest.

use std::io::{self, BufRead, ErrorKind, Read, Write};

use ringkv_base::codec::reply;

use super::spool::{self, Spool};

const LINE_BYTES_MAX: u64 = 64 << 10;
const DEPTH_MAX: usize = 8;
/// The first byte of a TLS alert, with which no reply begins.
const TLS_ALERT: u8 = 0x15;
/// The codes of errors that pass by themselves.
const TRANSIENT_ERRORS: &[&str] =
    &["NOQUORUM", "INDETERMINATE", "TRYAGAIN", "LOADING", "BUSY", "MASTERDOWN", "NOMASTERLINK"];

/// The server has answered plain text with a TLS alert.
#[derive(Debug, thiserror::Error)]
#[error("the port expects TLS")]
pub(super) struct TlsExpected;

/// Encoded commands that are sent, and repeated, together.
#[derive(Default, Debug)]
pub(crate) struct Request {
    pub(crate) bytes: Vec<u8>,
    pub(crate) commands: usize,
    /// Whether long strings in the replies may be kept in files.
    pub(crate) spools: bool,
    /// A long argument that is sent from its file, and the place among the `bytes` where it belongs.
    pub(crate) spooled: Option<(usize, Spool)>,
}

impl Request {
    pub(crate) fn new(words: &[&[u8]]) -> Self {
        Self::default().and(words)
    }

    /// One command that has the string in a file between some words.
    pub(crate) fn with_spooled(before: &[&[u8]], spool: &Spool, after: &[&[u8]]) -> Self {
        let mut bytes = Vec::new();
        reply::array(&mut bytes, before.len() + 1 + after.len());
        for word in before {
            reply::bulk(&mut bytes, word);
        }
        reply::bulk_header(&mut bytes, spool.len());
        let spooled = Some((bytes.len(), spool.clone()));
        reply::line_end(&mut bytes);
        for word in after {
            reply::bulk(&mut bytes, word);
        }
        Self { bytes, commands: 1, spools: false, spooled }
    }

    pub(super) fn write_to(&self, sink: &mut impl Write) -> io::Result<()> {
        let Some((at, spool)) = &self.spooled else { return sink.write_all(&self.bytes) };
        sink.write_all(&self.bytes[..*at])?;
        spool.write_to(sink)?;
        sink.write_all(&self.bytes[*at..])
    }

    /// Appends a command.
    pub(crate) fn and(mut self, words: &[&[u8]]) -> Self {
        reply::array(&mut self.bytes, words.len());
        for word in words {
            reply::bulk(&mut self.bytes, word);
        }
        self.commands += 1;
        self
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    Simple(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    /// A long bulk string, if the request has allowed this form.
    Spooled(Spool),
    Null,
    Array(Vec<Self>),
}

impl Reply {
    /// Reads a reply. Memory grows with the bytes that arrive, not with the lengths that they state.
    pub(crate) fn read(source: &mut impl BufRead) -> io::Result<Self> {
        Self::read_nested(source, 0, u64::MAX)
    }

    /// As [`Self::read`], but long strings go to temporary files where that is possible.
    pub(crate) fn read_spooling(source: &mut impl BufRead) -> io::Result<Self> {
        Self::read_nested(source, 0, spool::BYTES_MIN)
    }

    fn read_nested(source: &mut impl BufRead, depth: usize, spooled_bytes_min: u64) -> io::Result<Self> {
        let line = read_line(source)?;
        Ok(match line.split_at_checked(1).ok_or_else(malformed)? {
            ("+", text) => Self::Simple(text.to_owned()),
            ("-", text) => Self::Error(text.to_owned()),
            (":", number) => Self::Integer(number.parse().map_err(|_| malformed())?),
            ("$" | "*", "-1") => Self::Null,
            ("$", len) => {
                let len: u64 = len.parse().map_err(|_| malformed())?;
                let mut content = source.take(len);
                let string = if len >= spooled_bytes_min {
                    spool::read(&mut content)?
                } else {
                    let mut bytes = Vec::new();
                    content.read_to_end(&mut bytes)?;
                    Self::Bulk(bytes)
                };
                let mut end = [0; 2];
                source.read_exact(&mut end)?;
                (&end == b"\r\n").then_some(string).ok_or_else(malformed)?
            }
            ("*", count) if depth < DEPTH_MAX => {
                let count: u64 = count.parse().map_err(|_| malformed())?;
                let elements = (0..count).map(|_| Self::read_nested(source, depth + 1, spooled_bytes_min));
                Self::Array(elements.collect::<io::Result<_>>()?)
            }
            _ => return Err(malformed()),
        })
    }

    /// The text of the first error in this reply.
    pub(crate) fn error(&self) -> Option<&str> {
        match self {
            Self::Error(text) => Some(text),
            Self::Array(parts) => parts.iter().find_map(Self::error),
            _ => None,
        }
    }

    /// The same if the request may succeed later.
    pub(crate) fn transient_error(&self) -> Option<&str> {
        self.error().filter(|_| self.error_code().is_some_and(|code| TRANSIENT_ERRORS.contains(&code)))
    }

    /// Fails if this reply is an error. A lasting refusal is `PermissionDenied`.
    pub(crate) fn check(&self) -> io::Result<()> {
        let kind = if self.transient_error().is_some() { ErrorKind::Other } else { ErrorKind::PermissionDenied };
        self.error().map_or(Ok(()), |text| Err(io::Error::new(kind, text)))
    }

    /// The first word of the first error in this reply.
    pub(crate) fn error_code(&self) -> Option<&str> {
        self.error()?.split(' ').next()
    }

    /// What to tell the user of a reply that is not the expected one.
    pub(crate) fn problem(&self) -> &str {
        self.error().unwrap_or("the reply has an unexpected form")
    }

    /// The elements of an array of bulk strings.
    pub(crate) fn into_strings(self) -> Option<Vec<Vec<u8>>> {
        let Self::Array(parts) = self else { return None };
        parts.into_iter().map(|part| if let Self::Bulk(bytes) = part { Some(bytes) } else { None }).collect()
    }

    /// The text of a bulk string.
    pub(crate) fn text(&self) -> Option<&str> {
        let Self::Bulk(text) = self else { return None };
        str::from_utf8(text).ok()
    }

    /// A field of a reply to INFO.
    pub(crate) fn info_field(&self, name: &str) -> Option<&str> {
        self.text()?.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }
}

/// The next line that is not empty: a server that prepares a snapshot sends line feeds to keep the connection open.
pub(crate) fn read_line(source: &mut impl BufRead) -> io::Result<String> {
    loop {
        let mut line = Vec::new();
        let read = source.take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        // The connection may be reset after an alert.
        if line.first() == Some(&TLS_ALERT) {
            return Err(io::Error::new(ErrorKind::InvalidData, TlsExpected));
        }
        // TLS reports the end of a server that has died as an error, whose text is meant for programmers.
        if !(line.is_empty() && read.as_ref().is_err_and(|error| error.kind() == ErrorKind::UnexpectedEof)) {
            read?;
        }
        match line.as_slice() {
            b"\n" => {}
            [text @ .., b'\r', b'\n'] => return Ok(String::from_utf8_lossy(text).into_owned()),
            [] => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the server has closed the connection")),
            _ => return Err(malformed()),
        }
    }
}

pub(crate) fn malformed() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the reply is cut off or is not in the Redis protocol")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nested_reply_is_read_whole_or_not_at_all() {
        let bytes = b"\n*3\r\n$1\r\na\r\n*2\r\n:-2\r\n$-1\r\n+OK\r\n";
        let inner = Reply::Array(vec![Reply::Integer(-2), Reply::Null]);
        let expected = Reply::Array(vec![Reply::Bulk(b"a".to_vec()), inner, Reply::Simple("OK".to_owned())]);
        assert_eq!(Reply::read(&mut &bytes[..]).unwrap(), expected);
        assert!((0..bytes.len()).all(|len| Reply::read(&mut &bytes[..len]).is_err()));
    }

    #[test]
    fn an_abrupt_end_of_tls_is_a_closed_connection() {
        struct Abrupt;
        impl io::Read for Abrupt {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::Error::new(ErrorKind::UnexpectedEof, "no close_notify"))
            }
        }
        let error = Reply::read(&mut io::BufReader::new(Abrupt)).unwrap_err();
        assert_eq!(error.to_string(), "the server has closed the connection");
    }

    #[test]
    fn stated_lengths_and_deep_nesting_do_no_harm() {
        for text in ["$99999999999999\r\na", "*99999999999999\r\n:1\r\n", &"*1\r\n".repeat(100_000), "é\r\n"] {
            assert!(Reply::read(&mut text.as_bytes()).is_err());
        }
    }

    #[test]
    fn an_existing_key_is_not_a_busy_server() {
        assert!(Reply::Error("BUSY with a script".to_owned()).transient_error().is_some());
        assert!(Reply::Error("BUSYKEY exists".to_owned()).transient_error().is_none());
    }
}

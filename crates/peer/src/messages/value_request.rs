//! `RVALUE`: the requests by which large values are sent and fetched in chunks. See `peer/values`.

use ringkv_base::codec::reply;
use smallvec::SmallVec;

use super::wire::{ParseError, bulk_number, bulk_words, parse_number, wrong_argument};

pub(crate) const NAME: &[u8] = b"RVALUE";
/// Separates the number of a value and the index of its argument.
const PLACE: u8 = b':';
/// Separates several such pairs.
const SEPARATOR: u8 = b',';
/// The number of arguments that `RVALUE USE` adds before a request.
const USE_ARGUMENTS: usize = 3;

/// One request about a large value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ValueRequest<'a> {
    /// Sends the next chunk of a value.
    Put {
        /// The value's number.
        number: u64,
        /// The size of the whole value.
        bytes: usize,
        /// The chunk.
        chunk: &'a [u8],
    },
    /// Stands for a chunk of the full size that has only zeros, as most of a sparse bitmap has.
    Zeros {
        /// The value's number.
        number: u64,
        /// The size of the whole value.
        bytes: usize,
    },
    /// A request that uses values which were sent before.
    Use {
        /// The numbers of the values, each with the index of its argument in the request.
        values: SmallVec<[(u64, usize); 1]>,
        /// The request, its name first. The arguments that the values replace are empty.
        request: Vec<&'a [u8]>,
    },
    /// Fetches the next chunk of an offered value.
    Get {
        /// The value's number.
        number: u64,
        /// The size of the chunk.
        bytes: usize,
    },
    /// No request will use this value any more.
    Drop {
        /// The value's number.
        number: u64,
    },
    /// An offered value is not needed.
    Decline {
        /// The value's number.
        number: u64,
    },
}

impl<'a> ValueRequest<'a> {
    /// Reads the arguments after the name.
    ///
    /// # Errors
    ///
    /// If they are no request about a value.
    pub(super) fn parse(args: &[&'a [u8]]) -> Result<Self, ParseError> {
        let number = |text: &[u8]| parse_number(text).ok_or_else(|| wrong_argument("number of a value", text));
        let size = |text: &[u8]| {
            let bytes = parse_number(text).and_then(|bytes| usize::try_from(bytes).ok());
            bytes.ok_or_else(|| wrong_argument("number of bytes", text))
        };
        match args {
            [b"PUT", value, bytes, chunk] => Ok(Self::Put { number: number(value)?, bytes: size(bytes)?, chunk }),
            [b"USE", values, request @ ..] if !request.is_empty() => {
                Ok(Self::Use { values: parse_places(values, request.len())?, request: request.to_vec() })
            }
            [b"ZEROS", value, bytes] => Ok(Self::Zeros { number: number(value)?, bytes: size(bytes)? }),
            [b"GET", value, bytes] => Ok(Self::Get { number: number(value)?, bytes: size(bytes)? }),
            [b"DROP", value] => Ok(Self::Drop { number: number(value)? }),
            [b"DECLINE", value] => Ok(Self::Decline { number: number(value)? }),
            _ => Err(wrong_argument("request about a value", args.first().copied().unwrap_or_default())),
        }
    }

    /// Appends the request as an array of bulk strings.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let head = |arguments: usize, word: &[u8], out: &mut Vec<u8>| {
            reply::array(out, arguments);
            reply::bulk(out, NAME);
            reply::bulk(out, word);
        };
        match self {
            Self::Put { number, bytes, chunk } => {
                head(5, b"PUT", out);
                bulk_number(*number, out);
                bulk_number(*bytes as u64, out);
                reply::bulk(out, chunk);
            }
            Self::Use { values, request } => {
                encode_use(values, request.len(), out);
                bulk_words(request, out);
            }
            Self::Get { number, bytes } | Self::Zeros { number, bytes } => {
                head(4, if matches!(self, Self::Get { .. }) { b"GET" } else { b"ZEROS" }, out);
                bulk_number(*number, out);
                bulk_number(*bytes as u64, out);
            }
            Self::Drop { number } => {
                head(3, b"DROP", out);
                bulk_number(*number, out);
            }
            Self::Decline { number } => {
                head(3, b"DECLINE", out);
                bulk_number(*number, out);
            }
        }
    }
}

/// Appends what comes before a request that uses these values, in place of its own header. It has `arguments`
/// arguments.
pub(super) fn encode_use(values: &[(u64, usize)], arguments: usize, out: &mut Vec<u8>) {
    reply::array(out, USE_ARGUMENTS + arguments);
    reply::bulk(out, NAME);
    reply::bulk(out, b"USE");
    let mut places = Vec::new();
    for (number, argument) in values {
        if !places.is_empty() {
            places.push(SEPARATOR);
        }
        places.extend_from_slice(itoa::Buffer::new().format(*number).as_bytes());
        places.push(PLACE);
        places.extend_from_slice(itoa::Buffer::new().format(*argument).as_bytes());
    }
    reply::bulk(out, &places);
}

fn parse_places(text: &[u8], arguments: usize) -> Result<SmallVec<[(u64, usize); 1]>, ParseError> {
    let place = |text: &[u8]| {
        let between = text.iter().position(|&byte| byte == PLACE)?;
        let argument = usize::try_from(parse_number(&text[between + 1..])?).ok()?;
        Some((parse_number(&text[..between])?, argument)).filter(|_| argument < arguments)
    };
    let places: Option<_> = text.split(|&byte| byte == SEPARATOR).map(place).collect();
    places.ok_or_else(|| wrong_argument("list of values and places", text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::decode_requests;

    #[test]
    fn requests_survive_a_round_trip() {
        let request: [&[u8]; 4] = [b"RSET", b"k", b"", b"v"];
        let uses = |values: &[(u64, usize)]| ValueRequest::Use { values: values.into(), request: request.to_vec() };
        let put = ValueRequest::Put { number: 7, bytes: 300, chunk: b"\r\npart" };
        let get = ValueRequest::Get { number: 9, bytes: 5 };
        let (dropped, declined) = (ValueRequest::Drop { number: 7 }, ValueRequest::Decline { number: 9 });
        for sent in [put, uses(&[(7, 2)]), uses(&[(7, 2), (8, 3)]), get, dropped, declined] {
            let mut bytes = Vec::new();
            sent.encode(&mut bytes);
            let decoded = decode_requests(&bytes);
            let args: Vec<&[u8]> = decoded.first().args().collect();
            assert_eq!(args[0], NAME);
            assert_eq!(ValueRequest::parse(&args[1..]), Ok(sent));
        }
    }

    #[test]
    fn errors_name_what_is_malformed() {
        for (line, words) in [
            ("", "'' is not a request about a value"),
            ("TAKE 7", "'TAKE' is not a request about a value"),
            ("PUT x 3 abc", "'x' is not a number of a value"),
            ("GET 7 -1", "'-1' is not a number of bytes"),
            ("USE 7 RSET k v", "'7' is not a list of values and places"),
            ("USE 7:3 RSET k v", "'7:3' is not a list of values and places"),
            ("USE 7:1", "'USE' is not a request about a value"),
        ] {
            let args: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
            assert_eq!(ValueRequest::parse(&args).unwrap_err().to_string(), words, "{line}");
        }
    }
}

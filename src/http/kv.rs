//! The JSON interface: turns the body of a request into GET, SET or DEL, and the reply into JSON.

use std::num::NonZeroU64;

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::StatusCode;
use ringkv_base::codec::ReplyFrame;
use ringkv_base::util::byte_order_mark;
use serde::Deserialize;
use serde_json::{Value, json};

use super::response::HttpError;

/// The longest time to live, a thousand years.
const TTL_MS_MAX: u64 = 1000 * 365 * 24 * 3600 * 1000;

/// What a request does with its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    Get,
    Set,
    Delete,
}

/// How bytes are written as a JSON string.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    #[default]
    Text,
    Base64,
}

impl Encoding {
    fn decode(self, field: &str, text: String) -> Result<Vec<u8>, HttpError> {
        match self {
            Self::Text => Ok(text.into_bytes()),
            Self::Base64 => BASE64_STANDARD
                .decode(text)
                .map_err(|error| HttpError::bad_request(format_args!("{field} is not base64: {error}"))),
        }
    }
}

/// The body of a request. Unknown fields are refused, so that a misspelt expiry does not make a key permanent.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Body {
    key: Option<String>,
    value: Option<String>,
    encoding: Encoding,
    key_encoding: Encoding,
    ttl: Option<NonZeroU64>,
    ttl_ms: Option<NonZeroU64>,
    db: u8,
}

/// A valid request.
#[derive(Debug)]
pub(super) struct KeyRequest {
    pub(super) database: u8,
    pub(super) command: Vec<Vec<u8>>,
    encoding: Encoding,
}

impl KeyRequest {
    pub(super) fn parse(operation: Operation, body: &[u8]) -> Result<Self, HttpError> {
        let body = byte_order_mark::strip(body);
        let body: Body = match body.trim_ascii_start().first() {
            None => Body::default(),
            Some(b'{') => serde_json::from_slice(body)
                .map_err(|error| HttpError::bad_request(format_args!("invalid JSON: {error}")))?,
            Some(_) if let Some(complaint) = byte_order_mark::complaint(body) => {
                return Err(HttpError::bad_request(format_args!("invalid JSON: the body {complaint}")));
            }
            Some(_) => return Err(HttpError::bad_request(r#"invalid JSON: send an object such as {"key": "name"}"#)),
        };
        let key = body.key.filter(|key| !key.is_empty()).ok_or_else(|| HttpError::bad_request("key required"))?;
        let key = body.key_encoding.decode("key", key)?;
        let command = match (operation, ttl_ms(body.ttl, body.ttl_ms)?) {
            (Operation::Get, None) => vec!["GET".into(), key],
            (Operation::Delete, None) => vec!["DEL".into(), key],
            (Operation::Set, ttl_ms) => {
                let value = body.value.ok_or_else(|| HttpError::bad_request("value required"))?;
                let mut command = vec!["SET".into(), key, body.encoding.decode("value", value)?];
                command.extend(ttl_ms.into_iter().flat_map(|ms| ["PX".into(), ms.to_string().into()]));
                command
            }
            (_, Some(_)) => return Err(HttpError::bad_request("only /kv/set takes ttl and ttl_ms")),
        };
        Ok(Self { database: body.db, command, encoding: body.encoding })
    }

    /// The response to the command's reply. A value that is no text is sent as base64 even unasked.
    pub(super) fn response(&self, reply: ReplyFrame) -> Result<Value, HttpError> {
        match reply {
            ReplyFrame::Null => Err(HttpError::new(StatusCode::NOT_FOUND, "not found")),
            ReplyFrame::Bulk(value) => Ok(match (self.encoding, str::from_utf8(&value)) {
                (Encoding::Text, Ok(text)) => json!({ "value": text }),
                _ => json!({ "value": BASE64_STANDARD.encode(&value), "encoding": "base64" }),
            }),
            _ => Ok(json!({ "ok": true })),
        }
    }
}

fn ttl_ms(seconds: Option<NonZeroU64>, ms: Option<NonZeroU64>) -> Result<Option<u64>, HttpError> {
    match (seconds.map(|seconds| seconds.get().saturating_mul(1000)), ms.map(NonZeroU64::get)) {
        (Some(_), Some(_)) => Err(HttpError::bad_request("send either ttl or ttl_ms")),
        (one, other) if one.or(other) > Some(TTL_MS_MAX) => {
            Err(HttpError::bad_request("the time to live is above 1000 years"))
        }
        (one, other) => Ok(one.or(other)),
    }
}

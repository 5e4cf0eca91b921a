//! Responses and errors, with the headers that keep browsers from doing anything else with them.

use std::fmt::Display;

use bytes::Bytes;
use http_body_util::Full;
use hyper::StatusCode;
use hyper::header::{self, HeaderValue};
use serde_json::{Value, json};

/// The page may use its own script, style, icon and data and nothing else, and no other page may embed it.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                              connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

pub(super) type Response = hyper::Response<Full<Bytes>>;

/// A successful response.
pub(super) fn with_body(content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

/// A successful response with one line of JSON.
pub(super) fn with_json(value: &Value) -> Response {
    with_body("application/json", format!("{value}\n"))
}

/// Why a request was not served.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct HttpError {
    pub(super) status: StatusCode,
    pub(super) message: String,
}

impl HttpError {
    pub(super) fn new(status: StatusCode, message: impl Display) -> Self {
        Self { status, message: message.to_string() }
    }

    pub(super) fn bad_request(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(super) fn internal(message: impl Display) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    pub(super) fn unavailable(message: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// The error for a command's error reply, whose text it keeps.
    pub(super) fn from_reply(reply: &[u8]) -> Self {
        let message = String::from_utf8_lossy(reply);
        match message.split(' ').next() {
            Some("NOAUTH" | "WRONGPASS") => Self::new(StatusCode::UNAUTHORIZED, message),
            Some("NOPERM") => Self::new(StatusCode::FORBIDDEN, message),
            Some("NOQUORUM" | "INDETERMINATE" | "LOADING" | "TRYAGAIN") => Self::unavailable(message),
            _ => Self::internal(message),
        }
    }

    pub(super) fn into_response(self) -> Response {
        let mut response = with_json(&json!({ "error": self.message }));
        *response.status_mut() = self.status;
        if self.status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Basic realm=\"ringkv\", charset=\"UTF-8\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

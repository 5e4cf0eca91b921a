//! Which path does what, and who may ask for it.

use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::{ALLOW, AUTHORIZATION, HeaderValue};
use hyper::{HeaderMap, Request, StatusCode};
use ringkv_base::config::TlsAuthClients;
use ringkv_base::util::url::percent_decode;
use ringkv_command::{Server, is_restored, not_preferred_reason, not_ready_reason};
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::credentials::{Credentials, DEFAULT_USER};
use super::kv::{KeyRequest, Operation};
use super::local_client::LocalClient;
use super::response::{HttpError, Response, with_body, with_json};
use super::{BODY_BYTES_MAX, Endpoints, READ_TIMEOUT, Service, guards, metrics, overview};

/// Up to this size a body that is too large is still received, because many clients read no response before they have
/// sent everything.
const DISCARDED_BYTES_MAX: usize = 64 << 20;
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";
const PROTECTED: &str = "DENIED this node is in protected mode and serves only its own machine; set a password, or \
                         switch protected mode off";
const NOT_RESTORED: &str = "LOADING this cluster waits for `ringkv restore`";
const NEEDS_CERTIFICATE: &str = "this node serves only clients with a certificate; use https:// and present one, or log in as a user with a password";
const NEEDS_LOGIN: &str =
    "the JSON interface needs a login as a user with a password, or the setting `http_anonymous_kv`";

/// What a path stands for.
#[derive(Clone, Copy)]
enum Route {
    Live,
    Ready,
    /// Ready, and filled from a backup.
    Restored,
    /// A file of the dashboard, with its content type. It holds no data.
    File(&'static str, &'static str),
    Overview,
    History,
    Metrics,
    Key(Operation),
}

impl Route {
    fn of(path: &str) -> Option<Self> {
        Some(match path {
            "/health/live" => Self::Live,
            "/health/ready" => Self::Ready,
            "/health/restored" => Self::Restored,
            "/" => Self::File("text/html; charset=utf-8", include_str!("page/index.html")),
            "/dashboard.css" => Self::File("text/css; charset=utf-8", include_str!("page/dashboard.css")),
            "/dashboard.js" => Self::File(JAVASCRIPT, include_str!("page/dashboard.js")),
            "/activity.js" => Self::File(JAVASCRIPT, include_str!("page/activity.js")),
            "/charts.js" => Self::File(JAVASCRIPT, include_str!("page/charts.js")),
            "/elements.js" => Self::File(JAVASCRIPT, include_str!("page/elements.js")),
            "/icon.svg" => Self::File("image/svg+xml", include_str!("page/icon.svg")),
            "/overview" => Self::Overview,
            "/history" => Self::History,
            "/metrics" => Self::Metrics,
            "/kv/get" => Self::Key(Operation::Get),
            "/kv/set" => Self::Key(Operation::Set),
            "/kv/delete" => Self::Key(Operation::Delete),
            _ => return None,
        })
    }

    /// The methods that it takes, as the header `Allow` lists them.
    fn methods(self) -> &'static str {
        if matches!(self, Self::Key(_)) { "POST" } else { "GET, HEAD" }
    }
}

/// Answers one request.
pub(super) async fn respond(
    service: &Service,
    endpoints: Endpoints,
    request: Request<Incoming>,
) -> Result<Response, HttpError> {
    let (server, (head, body)) = (&*service.server, request.into_parts());
    let route = Route::of(head.uri.path()).ok_or_else(|| HttpError::new(StatusCode::NOT_FOUND, "no such path"))?;
    // Other sites may link to the dashboard.
    if !matches!(route, Route::File(..)) {
        guards::check_origin(&head.headers)?;
    }
    let methods = route.methods();
    if !methods.split(", ").any(|method| head.method == method) {
        let mut response = HttpError::new(StatusCode::METHOD_NOT_ALLOWED, format!("use {methods}")).into_response();
        response.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
        return Ok(response);
    }
    let client = log_in(service, endpoints, &head.headers);
    match route {
        Route::Ready | Route::Restored if let Some(reason) = not_ready_reason(server) => {
            Err(HttpError::unavailable(reason))
        }
        Route::Restored if !is_restored(server) => Err(HttpError::unavailable(NOT_RESTORED.to_owned())),
        Route::Ready | Route::Restored
            if let Some(reason) =
                tag_in(head.uri.query())?.and_then(|tag| not_preferred_reason(server, tag.as_bytes())) =>
        {
            Err(HttpError::unavailable(reason))
        }
        Route::Live | Route::Ready | Route::Restored => Ok(with_json(&json!({ "ok": true }))),
        Route::File(content_type, content) => client.await.map(|_| with_body(content_type, content)),
        Route::Overview => Ok(with_json(&overview::get(service, client.await?).await?)),
        Route::History => Ok(with_body("application/json", overview::history(service, client.await?).await?)),
        Route::Metrics => {
            let info = client.await?.info(&["everything"]).await?;
            Ok(with_body(metrics::CONTENT_TYPE, metrics::render(server, &info)))
        }
        Route::Key(operation) => {
            let client = client.await?;
            check_key_access(server, &head.headers)?;
            serve_key(server, client, operation, body).await
        }
    }
}

/// The hash tag in the parameter `tag` of a query, with or without its braces.
fn tag_in(query: Option<&str>) -> Result<Option<String>, HttpError> {
    let decode = |tag| {
        percent_decode(tag)
            .filter(|tag| !tag.is_empty())
            .ok_or_else(|| HttpError::bad_request("name a hash tag, as in ?tag=mail"))
    };
    query.and_then(|query| query.split('&').find_map(|pair| pair.strip_prefix("tag="))).map(decode).transpose()
}

/// A session of the user that the request names, or of the default user if that needs no password.
async fn log_in(service: &Service, endpoints: Endpoints, headers: &HeaderMap) -> Result<LocalClient, HttpError> {
    let server = &service.server;
    server.users().loaded().await;
    if server.runtime_config.is_protected() && !endpoints.is_local() {
        return Err(HttpError::new(StatusCode::FORBIDDEN, PROTECTED));
    }
    // Plain HTTP must not be a way around the encryption and the client certificates of a node without a plain port.
    let avoids_tls = server.settings.tls_port == Some(server.port) && !endpoints.is_encrypted;
    if avoids_tls && !endpoints.is_local() {
        return Err(HttpError::new(StatusCode::FORBIDDEN, "this node requires TLS; use https://"));
    }
    let credentials = headers.get(AUTHORIZATION).map(|header| Credentials::parse(header.as_bytes())).transpose()?;
    if avoids_tls && is_certificate_the_only_guard(server, credentials.as_ref()) {
        return Err(HttpError::new(StatusCode::FORBIDDEN, NEEDS_CERTIFICATE));
    }
    if !server.runtime_config.has_password() {
        let node = &server.node_config;
        guards::check_host(
            headers,
            &[&node.addr, node.announced(), server.settings.http.as_deref().unwrap_or_default()],
        )?;
    } else if credentials.is_none() {
        return Err(Credentials::required());
    }
    let mut client = LocalClient::connect(service, endpoints).await?;
    if let Some(Credentials { user, password }) = credentials {
        client.call(&["AUTH".into(), user, password]).await?;
    }
    Ok(client)
}

/// Whether the node demands certificates, and would check no password of a request with these credentials.
fn is_certificate_the_only_guard(server: &Server, credentials: Option<&Credentials>) -> bool {
    server.tls.as_ref().is_some_and(|tls| tls.config().auth_clients == TlsAuthClients::Yes)
        && server.users().is_open(credentials.map_or(DEFAULT_USER, |credentials| &credentials.user))
}

/// Refuses a request for keys that has shown no password. A port that was opened for metrics must not expose the keys
/// to whatever can be made to send a POST.
fn check_key_access(server: &Server, headers: &HeaderMap) -> Result<(), HttpError> {
    let credentials = headers.get(AUTHORIZATION).map(|header| Credentials::parse(header.as_bytes())).transpose()?;
    let has_shown_password = credentials.is_some_and(|credentials| !server.users().is_open(&credentials.user));
    let is_allowed = has_shown_password || server.settings.http_anonymous_kv;
    is_allowed.then_some(()).ok_or_else(|| HttpError::new(StatusCode::FORBIDDEN, NEEDS_LOGIN))
}

async fn serve_key(
    server: &Server,
    mut client: LocalClient,
    operation: Operation,
    body: Incoming,
) -> Result<Response, HttpError> {
    let request = KeyRequest::parse(operation, &read_body(body).await?)?;
    let (databases, bytes_max) = (server.replica.limits.databases(), server.runtime_config.max_value_bytes());
    if request.command.iter().any(|word| word.len() > bytes_max) {
        return Err(too_large("a key or value", bytes_max));
    }
    if u16::from(request.database) >= databases {
        return Err(HttpError::bad_request(format!("db must be below {databases}")));
    }
    if request.database > 0 {
        client.call(&["SELECT", &request.database.to_string()]).await?;
    }
    let reply = client.call(&request.command).await?;
    Ok(with_json(&request.response(reply)?))
}

async fn read_body(mut body: Incoming) -> Result<Vec<u8>, HttpError> {
    if body.size_hint().lower() > DISCARDED_BYTES_MAX as u64 {
        return Err(too_large("the body", BODY_BYTES_MAX));
    }
    let (mut bytes, mut received, deadline) = (Vec::new(), 0, Instant::now() + READ_TIMEOUT);
    let late = |_| HttpError::new(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time");
    while received <= DISCARDED_BYTES_MAX
        && let Some(frame) = timeout_at(deadline, body.frame()).await.map_err(late)?
    {
        let Ok(data) = frame.map_err(HttpError::bad_request)?.into_data() else { continue };
        received += data.len();
        if received <= BODY_BYTES_MAX {
            bytes.extend_from_slice(&data);
        }
    }
    if received > BODY_BYTES_MAX { Err(too_large("the body", BODY_BYTES_MAX)) } else { Ok(bytes) }
}

fn too_large(what: &str, bytes_max: usize) -> HttpError {
    HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, format!("{what} may have at most {bytes_max} bytes"))
}

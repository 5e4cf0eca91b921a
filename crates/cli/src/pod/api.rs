//! The few things that a pod reads from the API server of Kubernetes. It never writes there.
//!
//! Each request is one GET in HTTP/1.0, whose response has no chunks and ends with the connection, so it needs no library.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use ringkv_base::tls::{ClientOptions, Connector};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// No more of a response is read. Kubernetes stores no object above 1.5 MiB.
const RESPONSE_BYTES_MAX: u64 = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum ApiError {
    /// The object or the permission is gone, as after an uninstall.
    #[error("the Kubernetes API refuses the request with status {0}; check the pod's service account and its role")]
    Refused(u16),
    #[error("cannot ask the Kubernetes API: {0}")]
    Unavailable(#[from] io::Error),
    #[error("the pod {pod} is on no Kubernetes node with the label {label}")]
    NoZone { pod: String, label: String },
}

/// The API server, and the service account that asks it.
#[derive(Clone)]
pub(super) struct Api {
    address: String,
    /// Its files are read for each request, because Kubernetes renews them.
    account: PathBuf,
}

impl Api {
    pub(super) fn new(host: &str, port: u16, account: PathBuf) -> Self {
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Self { address, account }
    }

    /// How many pods the stateful set `name` is to have.
    pub(super) async fn replicas(&self, name: &str) -> Result<usize, ApiError> {
        let namespace = self.account_file("namespace")?;
        let set = self.get(&format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}")).await?;
        let replicas = set["spec"]["replicas"].as_u64().and_then(|count| count.try_into().ok());
        Ok(replicas.ok_or_else(|| io::Error::other("the response has no number of replicas"))?)
    }

    /// The value of `label` at the Kubernetes node on which `pod` runs.
    pub(super) async fn zone(&self, pod: &str, label: &str) -> Result<String, ApiError> {
        let no_zone = || ApiError::NoZone { pod: pod.to_owned(), label: label.to_owned() };
        let namespace = self.account_file("namespace")?;
        let object = self.get(&format!("/api/v1/namespaces/{namespace}/pods/{pod}")).await?;
        let machine = object["spec"]["nodeName"].as_str().ok_or_else(no_zone)?;
        let machine = self.get(&format!("/api/v1/nodes/{machine}")).await?;
        let zone = machine["metadata"]["labels"][label].as_str().filter(|zone| !zone.is_empty());
        zone.map(str::to_owned).ok_or_else(no_zone)
    }

    async fn get(&self, path: &str) -> Result<Value, ApiError> {
        parse_response(&timeout(REQUEST_TIMEOUT, self.exchange(path)).await.map_err(io::Error::from)??)
    }

    async fn exchange(&self, path: &str) -> io::Result<String> {
        let Self { address, account } = self;
        let token = self.account_file("token")?;
        let options = ClientOptions { ca_cert_file: Some(account.join("ca.crt")), ..ClientOptions::default() };
        let connector = Connector::new(&options).map_err(io::Error::other)?;
        let mut stream = connector.connect(address, TcpStream::connect(address).await?).await?;
        let request = format!(
            "GET {path} HTTP/1.0\r\nHost: {address}\r\nUser-Agent: ringkv\r\nAccept: application/json\r\n\
             Authorization: Bearer {token}\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut response = Vec::new();
        match stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await {
            // A server may close without ending TLS in order. A response that was cut short is no JSON.
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
            _ => String::from_utf8(response).map_err(io::Error::other),
        }
    }

    fn account_file(&self, name: &str) -> io::Result<String> {
        let path = self.account.join(name);
        let text =
            fs::read_to_string(&path).map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
        Ok(text.trim().to_owned())
    }
}

fn parse_response(response: &str) -> Result<Value, ApiError> {
    let malformed = || io::Error::other("the response is malformed");
    let (head, body) = response.split_once("\r\n\r\n").ok_or_else(malformed)?;
    match head.split_whitespace().nth(1).and_then(|status| status.parse().ok()).ok_or_else(malformed)? {
        200 => Ok(serde_json::from_str(body).map_err(|_| malformed())?),
        status @ (401 | 403 | 404) => Err(ApiError::Refused(status)),
        status => Err(io::Error::other(format!("the response has status {status}")).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_told_from_a_failure_that_may_pass() {
        assert_eq!(parse_response("HTTP/1.0 200 OK\r\nA: b\r\n\r\n{\"a\":3}").unwrap()["a"], 3);
        assert!(matches!(parse_response("HTTP/1.0 403 Forbidden\r\n\r\n{}"), Err(ApiError::Refused(403))));
        for response in ["", "\r\n\r\n", "HTTP/1.0 200 OK\r\n\r\n{\"a\":3", "HTTP/1.0 429 Busy\r\n\r\n{}"] {
            assert!(matches!(parse_response(response), Err(ApiError::Unavailable(_))), "{response:?}");
        }
    }
}

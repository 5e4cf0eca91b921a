//! Where a server is and how to log in to it, and the URLs that say so.

use std::io;

use ringkv_base::util::url::percent_decode;
use tokio_rustls::rustls;

use crate::connection::{Access, Connection, Login, Request};

const DEFAULT_PORT: u16 = 6379;

/// All that is needed to connect to a server.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) address: String,
    pub(super) access: Access,
    pub(super) role: Role,
}

/// What a server is to the transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    /// A node of the cluster that is written or saved.
    Node,
    /// A server of --from.
    Source,
    /// The same if it is a replica in a Redis Cluster, which serves keys only after READONLY.
    ShardReplica,
    /// The server of --follow.
    Destination,
}

impl Role {
    /// The option that names such a server. The options for its password and certificates begin with the same word.
    pub(super) fn option(self) -> &'static str {
        match self {
            Self::Node => "--addr",
            Self::Source | Self::ShardReplica => "--from",
            Self::Destination => "--follow",
        }
    }
}

impl Endpoint {
    /// A connection on which the server serves this client.
    pub(super) fn connect(&self) -> io::Result<Connection> {
        self.open_and_log_in().map_err(|error| with_certificate_advice(error, self.role))
    }

    fn open_and_log_in(&self) -> io::Result<Connection> {
        let mut connection = Connection::open(&self.address, self.access.tls.as_ref())?;
        let login = connection.log_in(&self.access)?;
        if login != Login::Accepted {
            let ping = connection.first_call(login, &Request::new(&[b"PING"]))?;
            // A Redis that cannot save refuses PING and writes, but serves reads.
            if ping.error_code() != Some("MISCONF") {
                ping.check()?;
            }
        }
        if self.role == Role::ShardReplica {
            connection.require(&[b"READONLY"])?;
        }
        if self.role == Role::Node {
            override_client_settings(&mut connection)?;
        }
        Ok(connection)
    }
}

/// Has a node of ringkv list and count the keys of the whole cluster, whatever its `client_view`, and reply with its
/// errors, whatever its `quorum_errors`. A server that refuses a command has no such setting. If the user may not run
/// QUORUM, the node may close the connection, and the requests are repeated all the same.
pub(super) fn override_client_settings(connection: &mut Connection) -> io::Result<()> {
    connection.call(&[b"CLIENT", b"VIEW", b"mixed"])?;
    connection.call(&[b"QUORUM", b"ERRORS", b"reply"]).map(drop)
}

/// Adds the options that help if the certificate of another server is not trusted, or if that server wants one.
fn with_certificate_advice(error: io::Error, role: Role) -> io::Error {
    let option = role.option();
    let advice = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        _ if role == Role::Node => return error,
        Some(rustls::Error::InvalidCertificate(_)) => format!(
            "Name its authority with {option}-cacert. If the certificate is for another name, add {option}-sni NAME; \
             if it has no subjectAltName, add {option}-any-name to trust the authority alone."
        ),
        Some(rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired)) => {
            format!("It wants a certificate of its clients: add {option}-cert and {option}-key.")
        }
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{error}\n{advice}"))
}

/// Checks the form of an address.
pub(super) fn address(text: &str) -> Result<String, &'static str> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.to_owned()),
        _ => Err("write the address as host:port"),
    }
}

/// The parts of a Redis URL.
pub(super) struct Url {
    pub(super) uses_tls: bool,
    pub(super) address: String,
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
}

impl Url {
    /// The error does not repeat the text, which may hold a password.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let Some((scheme @ ("redis" | "rediss"), rest)) = text.split_once("://") else {
            return Err("write redis://HOST:PORT, or rediss://HOST:PORT for TLS");
        };
        let (login, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let host = host.trim_end_matches('/');
        if host.contains(['/', '?']) {
            return Err("all databases are copied, so the URL has to end after the port");
        }
        let has_port = host.contains(':') && !host.ends_with(']');
        let address = if has_port { address(host) } else { address(&format!("{host}:{DEFAULT_PORT}")) }?;
        let decode = |text: &str| {
            (!text.is_empty()).then(|| percent_decode(text).ok_or("write a percent sign in a URL as %25")).transpose()
        };
        Ok(Self { uses_tls: scheme == "rediss", address, user: decode(user)?, password: decode(password)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_wants_a_certificate_gets_the_options_of_its_role() {
        let alert = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired);
        let error = with_certificate_advice(io::Error::other(alert), Role::Destination);
        assert!(error.to_string().ends_with("add --follow-cert and --follow-key."), "{error}");
    }

    #[test]
    fn urls_are_taken_apart() {
        for (text, expected) in [
            ("redis://cache", (false, "cache:6379", None, None)),
            ("rediss://[::1]/", (true, "[::1]:6379", None, None)),
            ("redis://:p@ss@[::1]:7", (false, "[::1]:7", None, Some("p@ss"))),
            ("redis://ann:a%2Fb:c@cache:7", (false, "cache:7", Some("ann"), Some("a/b:c"))),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!((url.uses_tls, &*url.address, url.user.as_deref(), url.password.as_deref()), expected);
        }
    }

    #[test]
    fn malformed_urls_are_refused() {
        for text in ["cache:6379", "http://cache", "redis://", "redis://a:b", "redis://a/3", "redis://:5%@a"] {
            assert!(Url::parse(text).is_err(), "{text}");
        }
    }
}

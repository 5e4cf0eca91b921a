//! The client's side of TLS: for links to other nodes, and for the commands of the command line.

mod any_name;

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::files::{self, TlsError};
use super::trust::{HostName, ServerVerifier};
use super::{NODE_PROTOCOL, provider};
use crate::config::TlsConfig;

/// Where Debian, Red Hat, SUSE, and Alpine and macOS keep the authorities that the system trusts.
const SYSTEM_CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// A connection to a server. What is written must be flushed.
pub type ClientStream = tokio_rustls::client::TlsStream<TcpStream>;
/// A connection to a server that blocks its thread.
pub type BlockingStream<Socket = std::net::TcpStream> = StreamOwned<ClientConnection, Socket>;

/// The authorities that a client trusts, and its own certificate.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientOptions {
    /// The authorities that may have signed the server's certificate; those of the system by default.
    pub ca_cert_file: Option<PathBuf>,
    /// The client's certificate, for servers that ask for one.
    pub cert_file: Option<PathBuf>,
    /// Its private key.
    pub key_file: Option<PathBuf>,
    /// The name that the server's certificate must have; the host of its address by default.
    pub server_name: Option<String>,
}

/// Begins TLS on connections to servers.
#[derive(Clone, Debug)]
pub struct Connector {
    config: Arc<ClientConfig>,
    server_name: Option<String>,
}

impl Connector {
    /// A client that verifies the server's certificate and name.
    ///
    /// # Errors
    /// A file is missing or cannot be used.
    pub fn new(options: &ClientOptions) -> Result<Self, TlsError> {
        let config = client_config(options, HostName::Checked)?;
        Ok(Self { config: Arc::new(config), server_name: options.server_name.clone() })
    }

    /// A client that trusts every certificate of its authorities, whatever name it has, and also one without any.
    ///
    /// # Errors
    /// No authorities are named, or a file is missing or cannot be used.
    pub fn for_any_name(options: &ClientOptions) -> Result<Self, TlsError> {
        // Anybody can get a certificate from the authorities of the system.
        let Some(ca_cert_file) = &options.ca_cert_file else {
            return Err(TlsError::Settings("name the authority whose certificates are trusted".into()));
        };
        let anonymous = ClientOptions { cert_file: None, key_file: None, ..options.clone() };
        let mut config = client_config(&anonymous, HostName::Ignored)?;
        any_name::configure(&mut config, ca_cert_file, options.cert_file.as_deref().zip(options.key_file.as_deref()))?;
        Ok(Self { config: Arc::new(config), server_name: options.server_name.clone() })
    }

    /// A client with the certificate of a node, which trusts every certificate of the node's authorities.
    ///
    /// # Errors
    /// A file is missing or cannot be used.
    pub fn of_node(settings: &TlsConfig) -> Result<Self, TlsError> {
        let TlsConfig { ca_cert_file, cert_file, key_file, .. } = settings.clone();
        if ca_cert_file.is_none() {
            return Err(TlsError::Settings(
                "set tls-ca-cert-file, by which the certificates of nodes are verified".into(),
            ));
        }
        let options =
            ClientOptions { ca_cert_file, cert_file: Some(cert_file), key_file: Some(key_file), server_name: None };
        let mut config = client_config(&options, HostName::Ignored)?;
        config.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
        Ok(Self { config: Arc::new(config), server_name: None })
    }

    /// Does the TLS handshake on `socket`, which is connected to `address`, `host:port`.
    ///
    /// # Errors
    /// The connection breaks, or the server is not trusted.
    pub async fn connect(&self, address: &str, socket: TcpStream) -> io::Result<ClientStream> {
        TlsConnector::from(Arc::clone(&self.config)).connect(self.server_name(address)?, socket).await
    }

    /// As [`Self::connect`], within the timeouts of `socket`.
    ///
    /// # Errors
    /// The connection breaks, or the server is not trusted.
    pub fn connect_blocking<Socket: io::Read + io::Write>(
        &self,
        address: &str,
        mut socket: Socket,
    ) -> io::Result<BlockingStream<Socket>> {
        let mut connection =
            ClientConnection::new(Arc::clone(&self.config), self.server_name(address)?).map_err(io::Error::other)?;
        while connection.is_handshaking() {
            connection.complete_io(&mut socket)?;
        }
        Ok(StreamOwned::new(connection, socket))
    }

    fn server_name(&self, address: &str) -> io::Result<ServerName<'static>> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = self.server_name.as_deref().unwrap_or(host);
        ServerName::try_from(name.to_owned())
            .map_err(|_| io::Error::new(ErrorKind::InvalidInput, format!("'{name}' is no host name or IP address")))
    }
}

fn client_config(options: &ClientOptions, host_name: HostName) -> Result<ClientConfig, TlsError> {
    let of_system = || SYSTEM_CA_FILES.into_iter().map(Path::new).find(|path| path.exists());
    let Some(ca_cert_file) = options.ca_cert_file.as_deref().or_else(of_system) else {
        return Err(TlsError::Settings("this system has no CA certificates; name a file with --cacert".into()));
    };
    let verifier = Arc::new(ServerVerifier::new(ca_cert_file, host_name)?);
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match (&options.cert_file, &options.key_file) {
        (Some(cert_file), Some(key_file)) => builder.with_client_cert_resolver(files::identity(cert_file, key_file)?),
        (None, None) => builder.with_no_client_auth(),
        _ => return Err(TlsError::Settings("name both a certificate and its key, or neither".into())),
    };
    // These connections are few and last long, so each one verifies the certificate anew.
    config.resumption = Resumption::disabled();
    Ok(config)
}

//! TLS for clients and between nodes, with certificates that are renewed while the node runs.
//!
//! A connection takes the certificates that are current when it begins, and keeps them. New ones replace them only if
//! all files can be used, so a renewal that is half done or wrong leaves the node as it was.

mod algorithms;
mod connector;
mod expiry;
mod files;
mod trust;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::{self, CryptoProvider};
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::rustls::{ConnectionCommon, ServerConfig};

use crate::config::{TlsAuthClients, TlsConfig};
use crate::health::warnings::certificate_warning;
use crate::time::WallClock;
use crate::util::task;
use expiry::Expiry;
use trust::ClientVerifier;

pub use connector::{BlockingStream, ClientOptions, ClientStream, Connector};
pub use files::TlsError;

/// How often the files are checked for changes.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// The least time between two warnings about failed handshakes.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// The same for a certificate that expires soon.
const EXPIRY_WARNING_INTERVAL: Duration = Duration::from_hours(6);

/// The application protocol (ALPN) that nodes offer, which tells them from clients before the handshake.
const NODE_PROTOCOL: &[u8] = b"ringkv-node";

/// A connection of a client. What is written must be flushed.
pub type ServerStream = tokio_rustls::server::TlsStream<TcpStream>;
/// A value that both ends of one TLS connection have, and no other connection (RFC 9266).
pub type ChannelBinding = [u8; 32];

/// The TLS settings and certificates of a node.
#[derive(Debug)]
pub struct Tls {
    current: Mutex<Loaded>,
    /// The checksum of the files that were tried last. Locked while files are loaded, so that loads do not overlap.
    tried: Mutex<u64>,
    warned_at: Mutex<Option<Instant>>,
}

/// Settings, and what was made of their files.
#[derive(Debug)]
struct Loaded {
    config: TlsConfig,
    server: Arc<ServerConfig>,
    connector: Option<Connector>,
    expiry: Expiry,
}

impl Tls {
    /// Loads the files that `config` names.
    ///
    /// # Errors
    /// A setting is missing, or a file cannot be used.
    pub fn new(config: TlsConfig) -> Result<Self, TlsError> {
        let tried = Mutex::new(checksum(&config));
        Ok(Self { current: Mutex::new(Loaded::new(config)?), tried, warned_at: Mutex::new(None) })
    }

    /// Whether a failed handshake is to be logged as a warning now. Anybody can cause them, so few are.
    pub fn is_warning_due(&self) -> bool {
        let mut warned_at = self.warned_at.lock();
        let is_due = warned_at.is_none_or(|time| time.elapsed() >= WARNING_INTERVAL);
        if is_due {
            *warned_at = Some(Instant::now());
        }
        is_due
    }

    /// The current settings.
    #[must_use]
    pub fn config(&self) -> TlsConfig {
        self.current.lock().config.clone()
    }

    /// When the current certificates expire.
    pub fn expiry(&self) -> Expiry {
        self.current.lock().expiry
    }

    /// Uses these settings for new connections.
    ///
    /// # Errors
    /// A setting is missing, or a file cannot be used. Nothing has changed then.
    pub fn reconfigure(&self, config: TlsConfig) -> Result<(), TlsError> {
        let mut tried = self.tried.lock();
        let (checksum, loaded) = (checksum(&config), Loaded::new(config)?);
        *tried = checksum;
        *self.current.lock() = loaded;
        Ok(())
    }

    /// Does the TLS handshake with a client. The caller limits the time.
    ///
    /// # Errors
    /// The connection breaks, or the client is not trusted.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<ServerStream> {
        let server = Arc::clone(&self.current.lock().server);
        TlsAcceptor::from(server).accept(socket).await
    }

    /// What connects to other nodes; `None` without `tls-replication`.
    #[must_use]
    pub fn connector(&self) -> Option<Connector> {
        self.current.lock().connector.clone()
    }

    /// Loads the files again whenever they change, until it is dropped.
    pub async fn watch_files(self: Arc<Self>) {
        let mut warn_at = Instant::now();
        loop {
            if let Some(seconds) = self.expiry().soon(WallClock::System.now()).filter(|_| Instant::now() >= warn_at) {
                tracing::warn!("{}", certificate_warning("this node", seconds));
                warn_at = Instant::now() + EXPIRY_WARNING_INTERVAL;
            }
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            let tls = Arc::clone(&self);
            if let Err(error) = task::spawn_blocking(move || tls.renew()).await {
                tracing::error!(%error, "cannot check the TLS files for changes");
            }
        }
    }

    fn renew(&self) {
        let mut tried = self.tried.lock();
        let config = self.config();
        let checksum = checksum(&config);
        if std::mem::replace(&mut *tried, checksum) == checksum {
            return;
        }
        match Loaded::new(config) {
            Ok(loaded) => {
                *self.current.lock() = loaded;
                tracing::info!("loaded the changed TLS files");
            }
            Err(error) => tracing::warn!(%error, "the TLS files have changed, but the previous ones stay in use"),
        }
    }
}

impl Loaded {
    fn new(config: TlsConfig) -> Result<Self, TlsError> {
        let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
        let builder = match (config.auth_clients, &config.ca_cert_file) {
            (TlsAuthClients::No, _) => builder.with_no_client_auth(),
            (wanted, Some(ca_cert_file)) => {
                let verifier = ClientVerifier::new(ca_cert_file, wanted == TlsAuthClients::Yes)?;
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
            (_, None) => {
                let advice = "set tls-ca-cert-file to verify the certificates of clients, or tls-auth-clients to no";
                return Err(TlsError::Settings(advice.into()));
            }
        };
        let server = Arc::new(builder.with_cert_resolver(files::identity(&config.cert_file, &config.key_file)?));
        if let Some(ca_cert_file) = &config.ca_cert_file
            && (config.replication || config.auth_clients != TlsAuthClients::No)
        {
            trust::check_algorithms(ca_cert_file, &config.cert_file)?;
        }
        let connector = config.replication.then(|| Connector::of_node(&config)).transpose()?;
        // A node that verifies nobody starts without a usable file of authorities.
        let trusted =
            config.ca_cert_file.as_deref().and_then(|file| files::certificates(file).ok()).unwrap_or_default();
        Ok(Self { expiry: Expiry::of(&files::certificates(&config.cert_file)?, &trusted), config, server, connector })
    }
}

/// The algorithms of all connections.
#[allow(deprecated, reason = "ring lacks post-quantum key exchange, but needs only a C compiler to build")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(crypto::ring::default_provider())
}

/// Changes with the contents of the files. Their times would not do: tools that copy or link files preserve them.
fn checksum(config: &TlsConfig) -> u64 {
    let mut hasher = DefaultHasher::new();
    for path in [&config.cert_file, &config.key_file].into_iter().chain(&config.ca_cert_file) {
        files::read(path).ok().hash(&mut hasher);
    }
    hasher.finish()
}

/// The channel binding of a connection.
///
/// # Errors
/// Its handshake is not complete.
pub fn channel_binding<Side>(connection: &ConnectionCommon<Side>) -> io::Result<ChannelBinding> {
    connection.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(&[])).map_err(io::Error::other)
}

/// Whether `head` is the whole first message of a node that begins TLS. This proves nothing.
#[must_use]
pub fn is_node_hello(mut head: &[u8]) -> bool {
    let mut acceptor = Acceptor::default();
    let (Ok(_), Ok(Some(accepted))) = (acceptor.read_tls(&mut head), acceptor.accept()) else { return false };
    accepted.client_hello().alpn().is_some_and(|mut offered| offered.any(|protocol| protocol == NODE_PROTOCOL))
}

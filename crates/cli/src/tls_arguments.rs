//! The arguments with which a subcommand connects to nodes by TLS. They have the names that redis-cli has.

use std::path::PathBuf;

use clap::Args;
use ringkv_base::tls::ClientOptions;

/// Whether and how to connect with TLS.
#[derive(Args, Debug, Default)]
pub(super) struct TlsArguments {
    /// Connect with TLS
    #[arg(id = "tls", long = "tls")]
    pub(super) is_on: bool,
    /// The certificates to trust [default: those of the system, unless the nodes are taken from --config]
    #[arg(long, value_name = "FILE", requires = "tls")]
    cacert: Option<PathBuf>,
    /// The client certificate to present
    #[arg(long, value_name = "FILE", requires_all = ["tls", "key"])]
    cert: Option<PathBuf>,
    /// The private key of --cert
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// The name that the nodes' certificates must have [default: the host of each address]
    #[arg(long, value_name = "NAME", requires = "tls")]
    sni: Option<String>,
}

impl TlsArguments {
    pub(super) fn options(&self) -> ClientOptions {
        ClientOptions {
            ca_cert_file: self.cacert.clone(),
            cert_file: self.cert.clone(),
            key_file: self.key.clone(),
            server_name: self.sni.clone(),
        }
    }
}

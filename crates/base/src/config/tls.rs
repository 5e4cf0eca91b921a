//! The settings of TLS, and which of them need each other.

use std::path::PathBuf;

use super::{ClusterConfig, LoadedConfig, NodeConfig, ServerConfig, TlsAuthClients};
use crate::ring::NodeNumber;

/// The settings of TLS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsConfig {
    /// The port for TLS. If it is the port of the node's address, the node has no plain port.
    pub port: u16,
    /// The node's certificate chain, in PEM.
    pub cert_file: PathBuf,
    /// The node's private key, in PEM.
    pub key_file: PathBuf,
    /// The authorities that sign the certificates of clients and nodes, in PEM.
    pub ca_cert_file: Option<PathBuf>,
    /// Whether clients must present a certificate.
    pub auth_clients: TlsAuthClients,
    /// Whether the node connects to the TLS ports of the others.
    pub replication: bool,
}

impl ServerConfig {
    /// How the node uses TLS; `None` if it does not.
    #[must_use]
    pub fn tls(&self) -> Option<TlsConfig> {
        Some(TlsConfig {
            port: self.tls_port?,
            cert_file: self.tls_cert_file.clone()?,
            key_file: self.tls_key_file.clone()?,
            ca_cert_file: self.tls_ca_cert_file.clone(),
            auth_clients: self.tls_auth_clients,
            replication: self.tls_replication,
        })
    }

    /// The paths of the certificate, the key and the authorities, as far as they are set.
    pub fn tls_files_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [&mut self.tls_cert_file, &mut self.tls_key_file, &mut self.tls_ca_cert_file].into_iter().flatten()
    }
}

impl ClusterConfig {
    /// Where others reach the TLS port of `node`, if it has one.
    #[must_use]
    pub fn tls_address(&self, node: NodeNumber) -> Option<String> {
        let node = &self.nodes[node.as_usize()];
        let port = self.ports.get(&node.id)?.tls_port?;
        let (host, _) = node.announced().rsplit_once(':')?;
        Some(if port == node.port() { node.announced().to_owned() } else { format!("{host}:{port}") })
    }
}

impl LoadedConfig {
    /// Refuses settings with which `node` would not encrypt what it seems to, or could not reach its peers.
    pub(super) fn check_tls(&self, node: &NodeConfig) -> Result<(), String> {
        let Self { cluster, server } = self;
        let needs = |key: &str, other: &str| {
            Err(format!("`{key}` needs `{other}`; set it in the file or with --{}", other.replace('_', "-")))
        };
        match server {
            ServerConfig { tls_port: None, tls_replication: true, .. } => needs("tls_replication", "tls_port"),
            ServerConfig { tls_port: None, tls_cert_file: Some(_), .. } => needs("tls_cert_file", "tls_port"),
            ServerConfig { tls_port: None, tls_key_file: Some(_), .. } => needs("tls_key_file", "tls_port"),
            ServerConfig { tls_port: None, tls_ca_cert_file: Some(_), .. } => needs("tls_ca_cert_file", "tls_port"),
            ServerConfig { tls_port: None, .. } => Ok(()),
            ServerConfig { tls_cert_file: None, .. } => needs("tls_port", "tls_cert_file"),
            ServerConfig { tls_key_file: None, .. } => needs("tls_port", "tls_key_file"),
            ServerConfig { tls_ca_cert_file: None, tls_replication: true, .. } => {
                needs("tls_replication", "tls_ca_cert_file")
            }
            ServerConfig { tls_ca_cert_file: None, .. } if server.tls_auth_clients != TlsAuthClients::No => {
                Err("the certificates of clients cannot be checked without `tls_ca_cert_file`; set it, or set \
                     `tls_auth_clients` to \"no\""
                    .to_owned())
            }
            ServerConfig { tls_replication: true, .. } => cluster.check_tls_addresses(),
            _ if cluster.nodes.len() > 1 && server.tls_port == Some(node.port()) => {
                Err("`tls_port` is the node's only port, so other nodes must use TLS; set `tls_replication`".to_owned())
            }
            _ => Ok(()),
        }
    }
}

impl ClusterConfig {
    /// Checks that each node has a TLS address of its own.
    fn check_tls_addresses(&self) -> Result<(), String> {
        const ADVICE: &str = "write a `tls_port` into each `[[nodes]]` table";
        let mut owners = std::collections::HashMap::new();
        for (number, NodeConfig { id, .. }) in self.node_numbers().zip(&self.nodes) {
            let address = self.tls_address(number);
            let address = address.ok_or_else(|| format!("`tls_replication` needs the TLS port of `{id}`; {ADVICE}"))?;
            if let Some(other) = owners.insert(address.clone(), id) {
                return Err(format!("{address} is the TLS address of both `{other}` and `{id}`; {ADVICE}"));
            }
        }
        Ok(())
    }
}

//! How `ringkv status` gets into the nodes: as which user, and whether with TLS.

use std::path::Path;

use clap::Args;

use super::Failure;
use crate::cli::tls_arguments::TlsArguments;
use crate::config::{ClusterConfig, Secret, TlsConfig};
use crate::ring::NodeNumber;
use crate::tls::{ClientOptions, Connector};

/// The arguments for users and TLS, with the names that redis-cli has.
#[derive(Args, Debug, Default)]
pub struct AccessArguments {
    /// The user to log in as, who needs INFO, or READY for --ready
    #[arg(long, value_name = "NAME", requires = "password")]
    user: Option<String>,
    #[command(flatten)]
    tls: TlsArguments,
}

/// The credentials and TLS settings of a connection to a node.
#[derive(Clone, Debug, Default)]
pub(in crate::cli) struct Access {
    pub(in crate::cli) user: Option<String>,
    pub(in crate::cli) password: Option<Secret>,
    pub(in crate::cli) tls: Option<Connector>,
}

impl AccessArguments {
    /// Combines these arguments with the file at `config`, if there is one.
    pub(in crate::cli) fn resolve(&self, password: Option<Secret>, config: Option<&Path>) -> Result<Access, Failure> {
        let mut options = self.tls.options();
        let tls = match config.map(|file| self.tls_of_nodes(file)).transpose()?.flatten() {
            Some(of_nodes) if options == ClientOptions::default() && of_nodes.ca_cert_file.is_some() => {
                Some(Connector::of_node(&of_nodes))
            }
            Some(of_nodes) => {
                options.ca_cert_file = options.ca_cert_file.or(of_nodes.ca_cert_file);
                Some(Connector::new(&options))
            }
            None => self.tls.is_on.then(|| Connector::new(&options)),
        };
        let tls = tls.transpose().map_err(|error| Failure::usage_error(error.to_string()))?;
        Ok(Access { user: self.user.clone(), password, tls })
    }

    /// The TLS settings in `file`, if TLS is asked for or is the only way in.
    fn tls_of_nodes(&self, file: &Path) -> Result<Option<TlsConfig>, Failure> {
        let mut config = ClusterConfig::load(file)?;
        config.select_node(NodeNumber(0));
        Ok(config.server.tls().filter(|tls| self.tls.is_on || tls.port == config.cluster.nodes[0].port()))
    }

    /// The cluster in `file`, with the TLS ports in its nodes' addresses if TLS is asked for.
    pub(in crate::cli) fn cluster(&self, file: &Path) -> Result<ClusterConfig, Failure> {
        let mut config = ClusterConfig::load(file)?;
        config.select_node(NodeNumber(0));
        let mut cluster = config.cluster;
        for number in cluster.node_numbers().filter(|_| self.tls.is_on) {
            let (announce, node) = (cluster.tls_address(number), &mut cluster.nodes[number.as_usize()]);
            if let Some(port) = cluster.ports.get(&node.id).and_then(|ports| ports.tls_port) {
                (node.addr, node.announce) = (node.bind_address(port), announce);
            }
        }
        Ok(cluster)
    }
}

//! How a subcommand gets into the nodes: at which addresses, as which user, with which password, and whether with TLS.

use std::path::Path;

use clap::Args;
use ringkv_base::config::{ClusterConfig, Secret, TlsConfig};
use ringkv_base::ring::NodeNumber;
use ringkv_base::tls::{ClientOptions, Connector};

use super::Failure;
use crate::connection::Access;
use crate::output::warn;
use crate::secrets::{mark_warnings, password};
use crate::tls_arguments::TlsArguments;

/// The password, the user and TLS, which every subcommand that asks a cluster takes in the same way.
#[derive(Args, Debug, Default)]
pub(crate) struct LoginArguments {
    /// The password of the nodes' clients [default: `requirepass` of --config, else `RINGKV_REQUIREPASS`]. Other users of
    /// this machine can read arguments, so the environment variable is better
    #[arg(long, value_name = "PASSWORD", env = "RINGKV_PASSWORD", hide_env_values = true, value_parser = password)]
    password: Option<Secret>,
    /// The password that the node of this machine was started with.
    #[arg(long, env = "RINGKV_REQUIREPASS", hide = true, hide_env_values = true, value_parser = password)]
    requirepass: Option<Secret>,
    #[command(flatten)]
    pub(super) access: AccessArguments,
}

/// The arguments for users and TLS, with the names that redis-cli has.
#[derive(Args, Debug, Default)]
pub(crate) struct AccessArguments {
    /// The user to log in as [default: the user `default`]
    #[arg(long, value_name = "NAME", requires = "password")]
    user: Option<String>,
    #[command(flatten)]
    tls: TlsArguments,
}

impl LoginArguments {
    /// The access to any node. The password is the given one, else that of the file at `config`, else `RINGKV_REQUIREPASS`.
    pub(crate) fn resolve(&self, config: Option<&Path>) -> Result<Access, Failure> {
        let password = match (&self.password, config) {
            (None, Some(file)) => ClusterConfig::load(file)?.server.requirepass,
            (given, _) => given.clone(),
        };
        self.access.resolve(password.or_else(|| self.requirepass.clone()), config)
    }

    /// The access to the node of this machine. `RINGKV_REQUIREPASS` outranks the file, as it does for that node.
    pub(super) fn resolve_for_own_node(&self, config: Option<&Path>) -> Result<Access, Failure> {
        match self.password.as_ref().or(self.requirepass.as_ref()) {
            Some(password) => self.access.resolve(Some(password.clone()), config),
            None => self.resolve(config),
        }
    }

    /// The addresses to ask first: the `named` ones, else those of the nodes in the file at `config`. Empty without both.
    pub(crate) fn seeds(&self, named: &[String], config: Option<&Path>) -> Result<Vec<String>, Failure> {
        if let Some(wrong) = named.iter().find(|address| !is_address(address)) {
            return Err(Failure::usage_error(format!("'{wrong}' is no address; write --addr host:port")));
        }
        match config {
            Some(file) if named.is_empty() => {
                Ok(self.access.cluster(file)?.nodes.iter().map(|node| node.announced().to_owned()).collect())
            }
            _ => Ok(named.to_vec()),
        }
    }
}

impl AccessArguments {
    /// Combines these arguments with the file at `config`, if there is one.
    pub(crate) fn resolve(&self, password: Option<Secret>, config: Option<&Path>) -> Result<Access, Failure> {
        warn(mark_warnings(&[("the password", password.as_ref())]));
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
    pub(crate) fn cluster(&self, file: &Path) -> Result<ClusterConfig, Failure> {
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

fn is_address(text: &str) -> bool {
    let is_host = |host: &str| match host.strip_prefix('[') {
        Some(rest) => rest.ends_with(']'),
        None => {
            !host.is_empty() && !host.contains(|character: char| character.is_whitespace() || ":/@".contains(character))
        }
    };
    text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_of_a_node_outranks_its_file_for_that_node_alone() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("cluster.toml");
        std::fs::write(&file, "[server]\nrequirepass = \"file\"\n[[nodes]]\nid = \"a\"\naddr = \"a:1\"\n").unwrap();
        let secret = |text: &str| Some(Secret::new(text.to_owned()));
        let login = LoginArguments { requirepass: secret("environment"), ..LoginArguments::default() };
        assert_eq!(login.resolve_for_own_node(Some(&file)).unwrap().password, secret("environment"));
        assert_eq!(login.resolve(Some(&file)).unwrap().password, secret("file"));
        assert_eq!(login.resolve(None).unwrap().password, secret("environment"));
        let login = LoginArguments { password: secret("said"), ..login };
        assert_eq!(login.resolve_for_own_node(Some(&file)).unwrap().password, secret("said"));
        assert_eq!(login.resolve(Some(&file)).unwrap().password, secret("said"));
    }
}

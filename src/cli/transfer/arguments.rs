//! The arguments of import, export and backup.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};

use crate::cli::Failure;
use crate::cli::secrets::password;
use crate::cli::tls_arguments::TlsArguments;
use crate::config::Secret;
use crate::rdb::RdbVersion;
use crate::tls::{ClientOptions, Connector};

use super::client::Client;
use super::endpoint::{Endpoint, Url, address};

/// How to reach the cluster. There is no default address, since port 6379 is usually Redis' during a migration.
#[derive(Args, Debug)]
#[command(next_help_heading = "Cluster")]
pub(super) struct ClusterArguments {
    /// Any node of the cluster; if repeated, the next one takes over when one fails
    #[arg(long = "addr", value_name = "HOST:PORT", required = true, value_parser = address)]
    addresses: Vec<String>,
    /// The user to log in as
    #[arg(long, value_name = "NAME", requires = "password")]
    user: Option<String>,
    /// The password. Other users of this machine can read arguments, so the environment variable is better
    #[arg(long, value_name = "PASSWORD", env = "RINGKV_PASSWORD", hide_env_values = true, value_parser = password)]
    password: Option<Secret>,
    #[command(flatten)]
    tls: TlsArguments,
    /// How long to repeat requests after a lost connection or a missing quorum
    #[arg(long, value_name = "SECONDS", default_value = "60")]
    retry_for: u32,
}

impl ClusterArguments {
    pub(super) fn connect(&self) -> Result<Client, Failure> {
        let tls = self.tls.is_on.then(|| connector(&self.tls.options())).transpose()?;
        let endpoints = self.addresses.iter().map(|address| Endpoint {
            address: address.clone(),
            user: self.user.clone(),
            password: self.password.clone(),
            tls: tls.clone(),
        });
        Client::connect(endpoints.collect(), self.retry_period())
    }

    pub(super) fn retry_period(&self) -> Duration {
        Duration::from_secs(self.retry_for.into())
    }
}

/// Arguments of `ringkv import`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("source").required(true).args(["path", "from"]))]
pub struct ImportArguments {
    /// An RDB file, or a directory of them such as a backup
    #[arg(value_name = "FILE|DIR")]
    pub(super) path: Option<PathBuf>,
    /// Overwrite keys that the cluster already has
    #[arg(long)]
    pub(super) replace: bool,
    /// Leave out and report what ringkv cannot keep (modules' data, functions, expiries of fields) instead of stopping
    #[arg(long)]
    pub(super) skip_unsupported: bool,
    /// Pass over so many keys of the files: the number that an interrupted import has shown last
    #[arg(long, value_name = "KEYS", default_value = "0", conflicts_with = "from")]
    pub(super) resume_after: u64,
    // Parsed later, because clap would repeat a malformed URL with its password.
    #[arg(
        long,
        value_name = "URL",
        help = "A running server to copy and then follow: redis[s]://[USER[:PASSWORD]@]HOST[:PORT]"
    )]
    from: Option<String>,
    /// Copy the keys of --from once with SCAN, and do not follow its writes
    #[arg(long, conflicts_with = "path")]
    pub(super) scan: bool,
    /// The password of --from, if the URL has none
    #[arg(long, value_name = "PASSWORD", env = "RINGKV_FROM_PASSWORD", hide_env_values = true, value_parser = password)]
    from_password: Option<Secret>,
    /// The certificates to trust for --from [default: those of the system]
    #[arg(long, value_name = "FILE", conflicts_with = "path")]
    from_cacert: Option<PathBuf>,
    /// The client certificate to present to --from
    #[arg(long, value_name = "FILE", conflicts_with = "path", requires = "from_key")]
    from_cert: Option<PathBuf>,
    /// The private key of --from-cert
    #[arg(long, value_name = "FILE", requires = "from_cert")]
    from_key: Option<PathBuf>,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

impl ImportArguments {
    /// The server that --from names.
    pub(super) fn source(&self) -> Result<Endpoint, Failure> {
        let mistake = |reason: &str| Failure::usage_error(format!("ringkv: --from: {reason}"));
        let url = Url::parse(self.from.as_deref().unwrap_or_default()).map_err(mistake)?;
        if !url.uses_tls && (self.from_cacert.is_some() || self.from_cert.is_some()) {
            return Err(mistake("certificates need a URL that begins with rediss://"));
        }
        let password = url.password.map(Secret::new).or_else(|| self.from_password.clone());
        if url.user.is_some() && password.is_none() {
            return Err(mistake("a user needs a password; a password alone is written redis://:PASSWORD@HOST"));
        }
        let [ca_cert_file, cert_file, key_file] =
            [&self.from_cacert, &self.from_cert, &self.from_key].map(Clone::clone);
        let tls =
            url.uses_tls.then(|| connector(&ClientOptions { ca_cert_file, cert_file, key_file, server_name: None }));
        Ok(Endpoint { address: url.address, user: url.user, password, tls: tls.transpose()? })
    }
}

/// Arguments of `ringkv export`.
#[derive(Args, Debug)]
pub struct ExportArguments {
    /// 10 is for Redis 7.0 and later and for Valkey. Redis 5 and 6 need 9, in which streams lose the counters behind a group's lag
    #[arg(long, value_name = "9|10", default_value = "10", value_parser = rdb_version)]
    pub(super) rdb_version: RdbVersion,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

fn rdb_version(text: &str) -> Result<RdbVersion, &'static str> {
    match text {
        "9" => Ok(RdbVersion::Redis5),
        "10" => Ok(RdbVersion::Redis7),
        _ => Err("write 9 or 10"),
    }
}

/// Arguments of `ringkv backup`.
#[derive(Args, Debug)]
pub struct BackupArguments {
    /// The directory for the backup; it is created, and must not hold a backup already
    #[arg(long, value_name = "DIR")]
    pub(super) to: PathBuf,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

fn connector(options: &ClientOptions) -> Result<Connector, Failure> {
    Connector::new(options).map_err(|error| Failure::usage_error(format!("ringkv: {error}")))
}

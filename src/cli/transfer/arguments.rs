//! The arguments of import, export and backup.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args};

use crate::cli::Failure;
use crate::cli::secrets::password;
use crate::cli::status::{DEFAULT_ADDRESS, LoginArguments};
use crate::config::Secret;
use crate::rdb::RdbVersion;
use crate::tls::{ClientOptions, Connector};

use super::client::Target;
use super::endpoint::{Endpoint, Role, Url, address};
use super::loader::Mode;
use crate::cli::connection::Access;

/// How to reach the cluster.
#[derive(Args, Debug)]
#[command(next_help_heading = "Cluster")]
pub(super) struct ClusterArguments {
    /// Any node of the cluster; if repeated, the next one takes over when one fails [default: the nodes of --config, else
    /// 127.0.0.1:6379]
    #[arg(long = "addr", value_name = "HOST:PORT", value_parser = address)]
    addresses: Vec<String>,
    #[command(flatten)]
    login: LoginArguments,
    /// How long to repeat requests after a lost connection or a missing quorum
    #[arg(long, value_name = "SECONDS", default_value = "60")]
    retry_for: u32,
}

impl ClusterArguments {
    /// Combines these arguments with the file at `config`, if there is one.
    pub(super) fn target(&self, config: Option<&Path>) -> Result<Target, Failure> {
        let mut addresses = self.login.seeds(&self.addresses, config)?;
        let is_named = !addresses.is_empty();
        if !is_named {
            addresses.push(DEFAULT_ADDRESS.to_owned());
        }
        let retry_period = Duration::from_secs(self.retry_for.into());
        Ok(Target { addresses, is_named, access: self.login.resolve(config)?, retry_period })
    }
}

/// Arguments of `ringkv import`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("source").required(true).args(["path", "from"]))]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub struct ImportArguments {
    /// An RDB file, or a directory of them such as a backup
    #[arg(value_name = "FILE|DIR")]
    pub(super) path: Option<PathBuf>,
    /// Overwrite keys that the cluster already has
    #[arg(long)]
    replace: bool,
    /// Leave out and report what ringkv cannot keep (such as modules' data) instead of stopping
    #[arg(long)]
    pub(super) skip_unsupported: bool,
    /// Write nothing, and name all that ringkv cannot keep. Without --addr and --config, the default limits apply
    #[arg(long, conflicts_with = "resume_after")]
    pub(super) dry_run: bool,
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
    /// If --from is a node of a Redis Cluster, take the keys of all its masters, and not only those of its own shard
    #[arg(long, conflicts_with = "path")]
    pub(super) all_shards: bool,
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
    /// The name that the certificate of --from must have [default: the host of its address]
    #[arg(long, value_name = "NAME", conflicts_with = "path")]
    from_sni: Option<String>,
    /// Trust every certificate that --from-cacert has signed, whatever name it has, and also one without subjectAltName
    #[arg(long, requires = "from_cacert")]
    from_any_name: bool,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

impl ImportArguments {
    pub(super) fn mode(&self) -> Mode {
        if self.replace { Mode::Replace } else { Mode::Keep }
    }

    /// The server that --from names.
    pub(super) fn source(&self) -> Result<Endpoint, Failure> {
        let mistake = |reason: &str| Failure::usage_error(format!("ringkv: --from: {reason}"));
        let url = Url::parse(self.from.as_deref().unwrap_or_default()).map_err(mistake)?;
        if !url.uses_tls && (self.from_cacert.is_some() || self.from_cert.is_some() || self.from_sni.is_some()) {
            return Err(mistake("certificates need a URL that begins with rediss://"));
        }
        let password = url.password.map(Secret::new).or_else(|| self.from_password.clone());
        if url.user.is_some() && password.is_none() {
            return Err(mistake("a user needs a password; a password alone is written redis://:PASSWORD@HOST"));
        }
        let tls = url.uses_tls.then(|| self.source_connector()).transpose()?;
        Ok(Endpoint { address: url.address, access: Access { user: url.user, password, tls }, role: Role::Source })
    }

    fn source_connector(&self) -> Result<Connector, Failure> {
        let options = ClientOptions {
            ca_cert_file: self.from_cacert.clone(),
            cert_file: self.from_cert.clone(),
            key_file: self.from_key.clone(),
            server_name: self.from_sni.clone(),
        };
        let connector = if self.from_any_name { Connector::for_any_name(&options) } else { Connector::new(&options) };
        connector.map_err(|error| Failure::usage_error(format!("ringkv: {error}")))
    }
}

/// Arguments of `ringkv export`.
#[derive(Args, Debug)]
pub struct ExportArguments {
    /// 10 is for Redis 7.0 and later and for Valkey. Expiring hash fields need 12 (Redis 7.4 and later) or 80 (Valkey 9).
    /// Redis 5 and 6 need 9, which also lacks functions and the counters behind a group's lag [default: 10]
    #[arg(long, value_name = "9|10|12|80", value_parser = rdb_version)]
    pub(super) rdb_version: Option<RdbVersion>,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

fn rdb_version(text: &str) -> Result<RdbVersion, &'static str> {
    match text {
        "9" => Ok(RdbVersion::Redis5),
        "10" => Ok(RdbVersion::Redis7),
        "12" => Ok(RdbVersion::Redis74),
        "80" => Ok(RdbVersion::Valkey9),
        _ => Err("write 9, 10, 12 or 80"),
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

//! The arguments of import, verify and export, and those for the cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{ArgAction, ArgGroup, Args};
use ringkv_base::config::Secret;
use ringkv_base::rdb::{RdbVersion, StreamFormat};
use ringkv_base::tls::{ClientOptions, Connector};

use crate::Failure;
use crate::secrets::password;
use crate::status::{DEFAULT_ADDRESS, LoginArguments};

use super::client::Target;
use super::endpoint::{Endpoint, Role, Url, address};
use super::failure;
use super::loader::Mode;
use super::progress::Warnings;
use crate::connection::Access;

/// With this pause, a write that meets it still ends within 0.2 s.
pub(super) const DEFAULT_PAUSE_MS: &str = "150";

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
        Ok(Target { addresses, is_named, access: self.login.resolve(config)?, retry_period, is_importing: false })
    }
}

/// Arguments of `ringkv import`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("source").required(true).args(["path", "from"]))]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct ImportArguments {
    /// An RDB file, or a directory of them such as a backup
    #[arg(value_name = "FILE|DIR", conflicts_with_all = OF_SERVER)]
    pub(super) path: Option<PathBuf>,
    /// Overwrite keys that the cluster already has
    #[arg(long)]
    replace: bool,
    /// Leave out and report what ringkv cannot keep (such as modules' data) instead of stopping
    #[arg(long)]
    pub(super) skip_unsupported: bool,
    /// Write nothing, and name all data, commands, settings and users that the cluster lacks. Without --addr and
    /// --config, the default limits apply
    #[arg(long, conflicts_with = "resume_after")]
    pub(super) dry_run: bool,
    /// Pass over so many keys of the files: the number that an interrupted import has shown last
    #[arg(long, value_name = "KEYS", default_value = "0", conflicts_with = "from")]
    pub(super) resume_after: u64,
    /// Copy the keys of --from once with SCAN, and do not follow its writes
    #[arg(long, conflicts_with = "path")]
    pub(super) scan: bool,
    /// Go on and exit with 0 although a warning says that data may be missing
    #[arg(long)]
    allow_incomplete: bool,
    #[command(flatten)]
    pub(super) source: SourceArguments,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

impl ImportArguments {
    pub(super) fn mode(&self) -> Mode {
        if self.replace { Mode::Replace } else { Mode::Keep }
    }

    /// Fails if one of the `warnings` says that data may be missing, and the user has not accepted that.
    pub(super) fn require_complete(&self, warnings: &Warnings) -> Result<(), Failure> {
        if warnings.is_incomplete() && !self.allow_incomplete {
            return Err(failure("data may be missing, as the warnings say. To accept that, add --allow-incomplete."));
        }
        Ok(())
    }
}

/// Arguments of `ringkv verify`.
#[derive(Args, Debug)]
#[command(mut_arg("from", |from| from.required(true)))]
pub(crate) struct VerifyArguments {
    /// The file for the names of the keys that differ
    #[arg(long, value_name = "FILE", default_value = "ringkv-differences.txt")]
    pub(super) differences: PathBuf,
    #[command(flatten)]
    pub(super) source: SourceArguments,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

/// The arguments for a running server, which a file excludes.
const OF_SERVER: [&str; 6] = ["all_shards", "from_cacert", "from_cert", "from_key", "from_sni", "from_any_name"];

/// How to reach the running server that is imported or verified.
#[derive(Args, Debug)]
#[command(next_help_heading = "Source")]
pub(super) struct SourceArguments {
    // Parsed later, because clap would repeat a malformed URL with its password.
    #[arg(long, value_name = "URL", help = "A running server: redis[s]://[USER[:PASSWORD]@]HOST[:PORT]")]
    from: Option<String>,
    /// Whether a node of a Redis Cluster stands for all its masters, or only for its own shard
    #[arg(
        long,
        value_name = "yes|no",
        num_args = 0..=1,
        require_equals = true,
        default_value = "yes",
        default_missing_value = "yes",
        action = ArgAction::Set,
        value_parser = BoolishValueParser::new(),
        hide_possible_values = true
    )]
    pub(super) all_shards: bool,
    /// The password of --from, if the URL has none
    #[arg(long, value_name = "PASSWORD", env = "RINGKV_FROM_PASSWORD", hide_env_values = true, value_parser = password)]
    from_password: Option<Secret>,
    /// The certificates to trust for --from [default: those of the system]
    #[arg(long, value_name = "FILE")]
    from_cacert: Option<PathBuf>,
    /// The client certificate to present to --from
    #[arg(long, value_name = "FILE", requires = "from_key")]
    from_cert: Option<PathBuf>,
    /// The private key of --from-cert
    #[arg(long, value_name = "FILE", requires = "from_cert")]
    from_key: Option<PathBuf>,
    /// The name that the certificate of --from must have [default: the host of its address]
    #[arg(long, value_name = "NAME")]
    from_sni: Option<String>,
    /// Trust every certificate that --from-cacert has signed, whatever name it has, and also one without subjectAltName
    #[arg(long, requires = "from_cacert")]
    from_any_name: bool,
}

impl SourceArguments {
    /// The server that --from names.
    pub(super) fn endpoint(&self) -> Result<Endpoint, Failure> {
        let tls = ClientOptions {
            ca_cert_file: self.from_cacert.clone(),
            cert_file: self.from_cert.clone(),
            key_file: self.from_key.clone(),
            server_name: self.from_sni.clone(),
        };
        let login = ServerLogin { password: self.from_password.clone(), tls, trusts_any_name: self.from_any_name };
        login.endpoint(self.from.as_deref().unwrap_or_default(), Role::Source)
    }
}

/// The options beside the URL of a server that is no node of the cluster.
struct ServerLogin {
    password: Option<Secret>,
    tls: ClientOptions,
    trusts_any_name: bool,
}

impl ServerLogin {
    fn endpoint(self, url: &str, role: Role) -> Result<Endpoint, Failure> {
        let mistake = |reason: &str| Failure::usage_error(format!("ringkv: {}: {reason}", role.option()));
        let url = Url::parse(url).map_err(mistake)?;
        let tls = &self.tls;
        if !url.uses_tls && (tls.ca_cert_file.is_some() || tls.cert_file.is_some() || tls.server_name.is_some()) {
            return Err(mistake("certificates need a URL that begins with rediss://"));
        }
        let password = url.password.map(Secret::new).or(self.password);
        if url.user.is_some() && password.is_none() {
            return Err(mistake("a user needs a password; a password alone is written redis://:PASSWORD@HOST"));
        }
        let connector = || if self.trusts_any_name { Connector::for_any_name(tls) } else { Connector::new(tls) };
        let tls = url.uses_tls.then(connector).transpose();
        let tls = tls.map_err(|error| Failure::usage_error(format!("ringkv: {error}")))?;
        Ok(Endpoint { address: url.address, access: Access { user: url.user, password, tls }, role })
    }
}

/// The arguments of an export to a running server, which those for a file exclude.
const FOLLOWING: [&str; 8] =
    ["follow", "flush_target", "yes", "follow_cacert", "follow_cert", "follow_key", "follow_sni", "follow_any_name"];

/// Arguments of `ringkv export`.
#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct ExportArguments {
    /// 10 is for Redis 7.0 and later and for Valkey. Expiring hash fields need 12 (Redis 7.4 and later) or 80 (Valkey 9).
    /// Redis 5 and 6 need 9, which also lacks functions and the counters behind a group's lag [default: 10, or the newest
    /// that the server of --follow reads]
    #[arg(long, value_name = "9|10|12|80", value_parser = rdb_version)]
    pub(super) rdb_version: Option<RdbVersion>,
    /// A stream with a field or value of 16,378, 2,097,146 or 268,435,450 bytes needs `new` for Redis 8.8, Valkey 9.1 and
    /// later, and `old` for earlier servers [default: that of the server of --follow, or old with a warning]
    #[arg(long, value_name = "old|new", value_parser = stream_format)]
    pub(super) stream_format: Option<StreamFormat>,
    /// How long writers may wait while the snapshot begins. With 0, the keys are read at different moments
    #[arg(long, value_name = "MILLISECONDS", default_value = DEFAULT_PAUSE_MS, conflicts_with_all = FOLLOWING)]
    pub(super) max_pause: u32,
    /// Exit with 0 also if the keys could not be read at one moment, so that the file may have parts of transactions
    #[arg(long, conflicts_with_all = FOLLOWING)]
    pub(super) allow_inconsistent: bool,
    #[arg(
        long,
        value_name = "URL",
        help = "Write no file, but keep a running Redis or Valkey equal to the cluster: redis[s]://[USER[:PASSWORD]@]HOST[:PORT]"
    )]
    follow: Option<String>,
    /// Delete all keys and functions of that server first, and again whenever the copy has to begin anew
    #[arg(long, requires = "follow")]
    pub(super) flush_target: bool,
    /// Do not ask on a terminal before --flush-target deletes keys
    #[arg(long, requires = "flush_target")]
    pub(super) yes: bool,
    /// The password of --follow, if the URL has none
    #[arg(long, value_name = "PASSWORD", env = "RINGKV_FOLLOW_PASSWORD", hide_env_values = true, value_parser = password)]
    follow_password: Option<Secret>,
    /// The certificates to trust for --follow [default: those of the system]
    #[arg(long, value_name = "FILE", requires = "follow")]
    follow_cacert: Option<PathBuf>,
    /// The client certificate to present to --follow
    #[arg(long, value_name = "FILE", requires_all = ["follow", "follow_key"])]
    follow_cert: Option<PathBuf>,
    /// The private key of --follow-cert
    #[arg(long, value_name = "FILE", requires = "follow_cert")]
    follow_key: Option<PathBuf>,
    /// The name that the certificate of --follow must have [default: the host of its address]
    #[arg(long, value_name = "NAME", requires = "follow")]
    follow_sni: Option<String>,
    /// Trust every certificate that --follow-cacert has signed, whatever name it has, and also one without subjectAltName
    #[arg(long, requires = "follow_cacert")]
    follow_any_name: bool,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

impl ExportArguments {
    /// The server that --follow names.
    pub(super) fn destination(&self) -> Result<Option<Endpoint>, Failure> {
        let tls = ClientOptions {
            ca_cert_file: self.follow_cacert.clone(),
            cert_file: self.follow_cert.clone(),
            key_file: self.follow_key.clone(),
            server_name: self.follow_sni.clone(),
        };
        let login = ServerLogin { password: self.follow_password.clone(), tls, trusts_any_name: self.follow_any_name };
        self.follow.as_deref().map(|url| login.endpoint(url, Role::Destination)).transpose()
    }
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

fn stream_format(text: &str) -> Result<StreamFormat, &'static str> {
    match text {
        "old" => Ok(StreamFormat::Old),
        "new" => Ok(StreamFormat::New),
        _ => Err("write old or new"),
    }
}

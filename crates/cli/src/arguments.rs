//! The arguments and their environment variables, declared once for parsing and for `--help`.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::{Args, CommandFactory, Parser, Subcommand};
use ringkv_base::config::{Secret, check_announced};

use super::init::InitArguments;
use super::join::JoinArguments;
use super::membership::{ChangeArguments, LeaveArguments, RecoverArguments};
use super::pod::PodArguments;
use super::redis_conf::STANDARD_INPUT;
use super::ring::RingSource;
use super::secrets::{password, secret_file};
use super::set::SetArguments;
use super::setting_flags::SettingFlags;
use super::simulate::SimulateArguments;
use super::status::{LoginArguments, StatusArguments};
use super::tags::TagsArguments;
use super::top::TopArguments;
use super::transfer::{
    BackupArguments, ExportArguments, ImportArguments, RestoreArguments, TakeoverArguments, UndoArguments,
    VerifyArguments,
};

const EXAMPLES: &str = "\
Examples:
  ringkv                                         One node on 127.0.0.1:6379, without a file
  RINGKV_REQUIREPASS=s3cret ringkv --bind 0.0.0.0 The same, for other machines that know a password
  ringkv --in-memory --http 127.0.0.1:8001       One node that keeps nothing on disk, with a dashboard
  ringkv redis.conf                              One node with the settings of a Redis
  ringkv --save 60 1 --timeout 300               The same by flags, as for redis-server
  ringkv init 10.0.0.1 10.0.0.2 10.0.0.3         Write the files of an encrypted cluster
  ringkv --config cluster.toml --node node-1     One of the nodes of a cluster
  ringkv check --config cluster.toml             What is wrong with the file, or what it promises
  ringkv ring --config cluster.toml --key foo    Which nodes keep how much, and who keeps `foo`
  ringkv ring --simulate --nodes 3..1000         How even rings of other sizes would be
  ringkv status --addr 127.0.0.1:7001 --watch    Keep showing the state of the running cluster
  ringkv status --config cluster.toml --wait ready Wait until another node may be restarted
  ringkv top --addr 127.0.0.1:7001               Find out why requests are slow
  ringkv join --seed 10.0.0.1:7001 --node node-4 Add a node to a running cluster
  ringkv set maxmemory=4gb --addr 10.0.0.1:7001  Change a setting of all nodes
  ringkv import dump.rdb --addr 127.0.0.1:7001   Import the keys of a Redis snapshot

Exit codes: 0 done, 1 failed, 2 a mistake in the arguments or the file";

const STATUS_EXIT_CODES: &str = "\
Any node will do: the others are learnt from it. A node's state is what most of those that answer say of it.

States: alive; suspect, slow to answer; syncing, it has not caught up and does not count yet; noquorum, it answers but reaches too few others; loading, it reads its directory; down.
In brackets: it does not answer here, and others say so.

Columns:
  keys       how many keys the node holds
  share      the part of all slots that it keeps a copy of
  caught up  how far it has caught up since its start; during a change, how much of its next slots it has copied
  clock      how far its clock is ahead of those of the others
  owed       writes that it missed and that others keep for it
  lag        the time since each of its slots was seen to be equal to the others', or being written

Exit codes:
  0  converged: all nodes are alive, and nothing is known to differ
  1  repairing, changing or degraded: every key still has the replicas for its writes and reads
  2  UNAVAILABLE: some keys have too few replicas, or no node answers this client
  2  a mistake in the arguments or the file
With --watch: 0 after Ctrl-C
With --wait and --ready: 0 ready, 1 not ready";

/// A Redis-protocol server made of equal nodes on a consistent-hash ring: no leader, no failover.
///
/// Without a subcommand it serves: as the node --node of the cluster that --config describes, or, without a file, as a
/// single node that any Redis client can use. Each directive of a redis.conf may be given as a flag.
#[derive(Parser, Debug)]
#[command(name = "ringkv", version, after_help = EXAMPLES)]
pub(crate) struct Cli {
    /// The subcommand; without one the node serves.
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    /// The file that describes the cluster, the same for all of its nodes.
    #[arg(long, value_name = "FILE", env = "RINGKV_CONFIG", global = true)]
    pub(crate) config: Option<PathBuf>,
    /// Run a single node with the settings of this redis.conf, or of standard input for `-`; arguments override them
    #[arg(value_name = "FILE.conf", conflicts_with = "config", value_parser = redis_conf)]
    pub(crate) redis_conf: Option<PathBuf>,
    /// A `-` behind that file adds the settings on standard input.
    #[arg(value_name = STANDARD_INPUT, hide = true, value_parser = [STANDARD_INPUT])]
    pub(crate) standard_input: Option<String>,
    /// Arguments for serving.
    #[command(flatten)]
    pub(crate) serve: ServeArguments,
}

/// The subcommands.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Write the files of a cluster for production: secrets, certificates, and configurations of nodes, balancer and monitoring
    Init(InitArguments),
    /// Say what is wrong with a configuration, by line, and what it or a running cluster lacks for production
    Check(CheckArguments),
    /// Show how the ring shares out the slots, and which nodes keep a key: in the cluster at --addr, or in the one that began
    /// as the file says (cluster.toml unless --config names another)
    // Here --key is a key of the cluster, so the private key needs another name.
    #[command(mut_arg("key", |key| key.long("tls-key")))]
    Ring {
        /// A key whose nodes to show; may be repeated.
        #[arg(long = "key", value_name = "KEY")]
        keys: Vec<String>,
        /// Where the ring is taken from.
        #[command(flatten)]
        source: RingSource,
        /// Rings of other sizes.
        #[command(flatten)]
        simulation: SimulateArguments,
    },
    /// Show running nodes at a glance: who is up, holds how much, and lags how far behind; exits by what it finds
    #[command(after_help = STATUS_EXIT_CODES)]
    Status(StatusArguments),
    /// Show what clients do and what holds them up: slow requests, busy and contended keys, and the causes of trouble
    #[command(after_help = "Exit codes: 0 no trouble was found, 1 some was, 2 no node answers")]
    Top(TopArguments),
    /// Serve as a new member of a running cluster, which gives it a share of the keys; the same command restarts it
    Join(JoinArguments),
    /// As `join`, but take exactly the slots of another member, which may be dead and is removed
    Replace {
        /// The name of that member
        member: String,
        /// The new node.
        #[command(flatten)]
        arguments: JoinArguments,
    },
    /// Run or stop a node in a Kubernetes pod of the Helm chart, whose members follow the number of pods
    Pod {
        /// The pod.
        #[command(flatten)]
        pod: PodArguments,
        /// The settings of its node.
        #[command(flatten)]
        settings: ServeArguments,
    },
    /// Move the keys of members to the others and remove them; their processes end
    Leave(LeaveArguments),
    /// Change settings of all nodes of a running cluster, also of absent and future ones
    Set(SetArguments),
    /// Keep the keys of a job queue or another application on the same nodes, by rules for their prefixes
    Tags(TagsArguments),
    /// Go on without members that are lost for good, even the majority; writes that they alone had are lost
    Recover(RecoverArguments),
    /// Give up the join, leave, replacement or change of settings that is under way
    Cancel(ChangeArguments),
    /// Copy keys into a cluster from an RDB file, a backup or a running Redis
    Import(ImportArguments),
    /// Compare all keys of a running Redis with those of a cluster: their types, values and expiries
    #[command(after_help = "Exit codes: 0 all keys are equal, 1 some differ or could not be compared")]
    Verify(VerifyArguments),
    /// Write all keys of a cluster to standard output, as an RDB file that Redis loads, or keep a running Redis equal to it
    Export(ExportArguments),
    /// Save a running cluster, once or continuously, in a directory or at a remote of rclone
    Backup(BackupArguments),
    /// Fill an empty cluster from a backup, as it was at any saved time, list those times, or keep a standby up to date
    Restore(RestoreArguments),
    /// Let a standby serve, with the last moment of the backup that it follows
    Takeover(TakeoverArguments),
    /// Undo one mistake in some keys from a backup, while the cluster keeps serving
    #[command(
        after_help = "Exit codes: 0 all of it is undone, 1 some keys, indexes or libraries are left, or it has failed"
    )]
    Undo(UndoArguments),
    /// Print the script that completes these arguments in a shell
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Print the man page, in roff
    Man,
}

/// Arguments of `ringkv check`.
#[derive(Args, Debug)]
pub(crate) struct CheckArguments {
    /// A cluster's file if its name ends in .toml, otherwise a redis.conf [default: that of --config, else cluster.toml]
    pub(super) file: Option<PathBuf>,
    /// Exit with 1 if there is a warning, or anything is missing for production
    #[arg(long)]
    pub(super) strict: bool,
    /// Check the running nodes of that file in its place
    #[arg(long)]
    pub(super) running: bool,
    /// Check the running cluster of this node
    #[arg(long = "addr", value_name = "HOST:PORT")]
    pub(super) addresses: Vec<String>,
    #[command(flatten)]
    pub(super) login: LoginArguments,
}

/// Arguments for serving.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Serving")]
pub(crate) struct ServeArguments {
    /// Which node of the file this process is; may be omitted if only one has an address of this machine.
    /// With `join`, or with --dir and
    /// no file, its name
    #[arg(long, value_name = "ID", env = "RINGKV_NODE")]
    pub(crate) node: Option<String>,
    /// The IP address to bind without a file [default: 127.0.0.1]
    #[arg(long, value_name = "ADDR", env = "RINGKV_BIND")]
    pub(crate) bind: Option<IpAddr>,
    /// The IP address to bind if no argument, variable or file names one: for container images
    #[arg(long, value_name = "ADDR", env = "RINGKV_DEFAULT_BIND")]
    pub(crate) default_bind: Option<IpAddr>,
    /// The port to bind without a file; 0 takes a free one [default: 6379]
    #[arg(long, short, value_name = "PORT", env = "RINGKV_PORT")]
    pub(crate) port: Option<u16>,
    /// Where nodes and clients reach this node, instead of the file's `announce` [default: as at its last start, or what
    /// it binds, or its address on the way to the seed, which it then also binds unless --bind says otherwise]
    #[arg(long, value_name = "HOST:PORT", env = "RINGKV_ANNOUNCE", value_parser = |text: &str| check_announced(text).map(|()| text.to_owned()))]
    pub(crate) announce: Option<String>,
    /// Any member, at its TLS port with --tls-replication: for `join`, and to find members that have all moved; may be
    /// repeated
    #[arg(long = "seed", value_name = "HOST:PORT", env = "RINGKV_SEED", value_delimiter = ',')]
    pub(crate) seeds: Vec<String>,
    /// A file with the secret that nodes prove to each other, instead of the file's `secret`
    #[arg(long, value_name = "FILE", env = "RINGKV_SECRET_FILE", value_parser = secret_file)]
    pub(super) secret_file: Option<Secret>,
    /// The secret that nodes prove to each other, unless there is a --secret-file
    #[arg(long, value_name = "SECRET", env = "RINGKV_SECRET", hide_env_values = true, value_parser = password)]
    pub(super) secret: Option<Secret>,
    /// The settings that outrank those of a file.
    #[command(flatten)]
    pub(super) settings: SettingFlags,
    /// The flags that are further directives of a redis.conf, each as its name and its values.
    #[arg(skip)]
    pub(crate) directives: Directives,
}

impl ServeArguments {
    /// The secret of the nodes, if an argument or a variable gives one.
    pub(crate) fn secret(&self) -> Option<Secret> {
        self.secret_file.clone().or_else(|| self.secret.clone())
    }
}

/// Directives on the command line, and what reading it has found to differ from Redis.
#[derive(Clone, Default)]
pub(crate) struct Directives {
    pub(super) lines: Vec<Vec<String>>,
    pub(super) warnings: Vec<String>,
    /// The `aclfile`s of a redis.conf, whose place depends on --dir.
    pub(super) acl_files: Vec<PathBuf>,
}

impl fmt::Debug for Directives {
    /// Only their names: a value may be a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.lines.iter().filter_map(|words| words.first())).finish()
    }
}

/// Parses the path of a redis.conf. A plain word that names no file is more likely a mistyped subcommand.
pub(super) fn redis_conf(text: &str) -> Result<PathBuf, String> {
    if text.contains(['.', '/']) || text == STANDARD_INPUT || Path::new(text).is_file() {
        return Ok(text.into());
    }
    let command = Cli::command();
    let names: Vec<&str> = command.get_subcommands().map(clap::Command::get_name).collect();
    Err(format!("unrecognized subcommand; write one of {}, or the path of a file", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;

    fn parse(arguments: &[&str]) -> Result<Cli, clap::Error> {
        Cli::try_parse_from([&["ringkv"], arguments].concat())
    }

    #[test]
    fn declaration_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_argument_has_its_environment_variable() {
        for argument in
            Cli::command().get_arguments().filter(|argument| !argument.is_global_set() && !argument.is_positional())
        {
            let name = argument.get_long().unwrap().to_uppercase().replace('-', "_");
            let variable = argument.get_env().and_then(|variable| variable.to_str());
            assert_eq!(variable, Some(format!("RINGKV_{name}").as_str()));
        }
    }

    #[test]
    fn file_may_be_named_before_or_after_the_subcommand() {
        for arguments in [["--config", "a.toml", "check"], ["check", "--config", "a.toml"]] {
            let cli = parse(&arguments).unwrap();
            assert!(matches!(cli.command, Some(Command::Check(CheckArguments { file: None, .. }))));
            assert_eq!(cli.config, Some(PathBuf::from("a.toml")));
        }
    }

    #[test]
    fn keys_may_be_repeated() {
        let cli = parse(&["ring", "--key", "foo", "--key", "bar"]).unwrap();
        assert!(matches!(cli.command, Some(Command::Ring { keys, .. }) if keys == ["foo", "bar"]));
    }

    #[test]
    fn values_outside_of_their_range_are_refused() {
        for arguments in [["--threads", "0"], ["--threads", "1025"], ["--max-value-bytes", "1"], ["--max-clients", "0"]]
        {
            assert_eq!(parse(&arguments).unwrap_err().kind(), ErrorKind::ValueValidation, "{arguments:?}");
        }
        for arguments in [["--port", "65536"], ["--bind", "everywhere"]] {
            assert_eq!(parse(&arguments).unwrap_err().kind(), ErrorKind::ValueValidation, "{arguments:?}");
        }
        assert_eq!(parse(&["--replicas", "1"]).unwrap_err().kind(), ErrorKind::UnknownArgument);
    }

    #[test]
    fn help_shows_examples_and_exit_codes() {
        let help = Cli::command().render_long_help().to_string();
        for part in ["ringkv check --config cluster.toml", "Exit codes", "RINGKV_NODE", "no leader"] {
            assert!(help.contains(part), "no {part:?} in\n{help}");
        }
    }
}

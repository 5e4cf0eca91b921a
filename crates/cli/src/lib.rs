//! The command line: what to run, from arguments, environment variables and cluster.toml.
//!
//! `ringkv` alone serves; `ringkv check` explains a configuration and starts nothing; `ringkv status` and `ringkv ring`
//! ask running nodes.
//!
//! # Boundaries
//!
//! This crate knows arguments, configuration files and backups. It uses the server's own parsers to check users,
//! scripts and indexes beforehand. It must not know how a node is started or serves a connection: the binary passes in
//! the function that serves.
//!
//! # Invariants
//!
//! * No request of a client passes through this crate, so it is optimised for a short build.
//! * The tools work on the keys of a running cluster only as its clients.
//! * An error message shows no password from the arguments.

mod arguments;
mod check;
mod connection;
mod environment;
#[cfg(any(fuzzing, debug_assertions))]
pub mod fuzzing;
mod ignored_flags;
mod init;
mod join;
mod manual;
mod membership;
pub mod network;
mod original;
mod output;
mod pod;
mod process_title;
mod redis_conf;
mod redis_flags;
mod restart;
mod ring;
mod saving_nothing;
mod secrets;
mod serve;
mod set;
mod setting_flags;
mod simulate;
mod spelling;
mod status;
mod tags;
mod tls_arguments;
mod top;
mod transfer;

use std::error::Error;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use clap::error::ErrorKind;
use ringkv_base::config::ClusterConfig;
use ringkv_base::redis_version::RedisVersion;

use output::{FAILURE, Failure, USAGE_ERROR, print, warn, write_final};

pub(crate) use arguments::{CheckArguments, Cli, Command, ServeArguments};
pub(crate) use join::JoinedNode;
pub use serve::ServeOptions;
pub use transfer::{chain, command_to_restore_rules};

/// The file that `check` and `ring` read where none is named.
const DEFAULT_FILE: &str = "cluster.toml";

/// Runs what the process' arguments ask for; `serve` runs a node until it is told to stop.
///
/// The exit code is 0 if that went well, 1 if it failed, 2 for a mistake in the arguments or the configuration; that of
/// `ringkv status` tells the state of the cluster.
pub fn run(serve: impl FnOnce(ServeOptions) -> Result<(), Box<dyn Error>>) -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    if let Err(error) = process_title::hide_secrets(&arguments) {
        warn(vec![format!(
            "other accounts can read the passwords among the arguments, which cannot be overwritten: {error}"
        )]);
    }
    let outcome = match environment::parse(&arguments) {
        Ok(cli) => execute(cli, serve),
        Err(error) if error.kind() == ErrorKind::DisplayVersion && is_named_as_redis(&arguments) => {
            let version = RedisVersion::default().full_text();
            print(&format!("Redis server v={version} {}", error.render())).map(|()| 0)
        }
        Err(error) => {
            // Help and version are "errors" that belong on standard output.
            let exit_code = if error.use_stderr() { ExitCode::from(USAGE_ERROR) } else { ExitCode::SUCCESS };
            let text = error.render().to_string();
            let shown = secrets::without_logins(text.clone(), arguments.iter().cloned());
            write_final(move || if shown == text { error.print() } else { write!(io::stderr(), "{shown}") });
            return exit_code;
        }
    };
    let report = |mut failure: Failure| {
        failure.message = secrets::without_logins(failure.message, arguments.iter().cloned());
        failure.report()
    };
    outcome.map_or_else(report, ExitCode::from)
}

/// Whether the program was started by a link that stands in for Redis. Tools such as pytest-redis check its version.
fn is_named_as_redis(arguments: &[OsString]) -> bool {
    arguments.first().is_some_and(|program| Path::new(program).ends_with("redis-server"))
}

fn execute(cli: Cli, serve: impl FnOnce(ServeOptions) -> Result<(), Box<dyn Error>>) -> Result<u8, Failure> {
    let config = cli.config.as_deref();
    let serve = |options: ServeOptions| {
        warn(secrets::node_warnings(&options.cluster, &options.server));
        warn(config.map(ClusterConfig::named_file_warnings).transpose()?.unwrap_or_default());
        original::check_has_stopped(&options)?;
        serve(options).map_err(|error| Failure::from_error(error.as_ref()))
    };
    match cli.command {
        None => {
            let files: Vec<&Path> =
                cli.redis_conf.as_deref().into_iter().chain(cli.standard_input.as_deref().map(Path::new)).collect();
            let (options, warnings) = cli.serve.resolve(&files, config)?;
            warn(warnings);
            saving_nothing::mark(&options.server)
                .map_err(|error| output::failure(format!("cannot write to `dir`: {error}")))?;
            serve(options)?;
        }
        Some(_) if cli.redis_conf.is_some() => {
            return Err(Failure::usage_error("a redis.conf is for serving; leave it or the subcommand out".to_owned()));
        }
        Some(Command::Completions { shell }) => print(&manual::completions(shell))?,
        Some(Command::Man) => print(&manual::man_page().map_err(|error| Failure::from_error(&error))?)?,
        Some(Command::Init(arguments)) => arguments.run()?,
        Some(Command::Check(arguments)) => return arguments.run(config, Path::new(DEFAULT_FILE), cli.serve),
        Some(Command::Ring { simulation, .. }) if simulation.simulate => print(&simulate::report(&simulation))?,
        Some(Command::Ring { keys, source, .. }) => source.run(&keys, config, Path::new(DEFAULT_FILE))?,
        Some(Command::Join(arguments)) => serve(arguments.options(None, config)?)?,
        Some(Command::Replace { member, arguments }) => serve(arguments.options(Some(member), config)?)?,
        Some(Command::Pod { pod, settings }) => return pod::run(pod, settings, config, serve),
        Some(Command::Leave(arguments)) => arguments.run(config)?,
        Some(Command::Set(arguments)) => arguments.run(config)?,
        Some(Command::Tags(arguments)) => arguments.run(config)?,
        Some(Command::Recover(arguments)) => arguments.run(config)?,
        Some(Command::Cancel(arguments)) => arguments.run("CANCEL", &[], config)?,
        Some(Command::Import(arguments)) => transfer::import(&arguments, config)?,
        Some(Command::Verify(arguments)) => transfer::verify(&arguments, config)?,
        Some(Command::Export(arguments)) => transfer::export(&arguments, config)?,
        Some(Command::Backup(arguments)) => transfer::backup(&arguments, config)?,
        Some(Command::Restore(arguments)) => transfer::restore(&arguments, config)?,
        Some(Command::Takeover(arguments)) => transfer::takeover(&arguments, config)?,
        Some(Command::Undo(arguments)) => transfer::undo(&arguments, config)?,
        Some(Command::Top(arguments)) => return arguments.run(config),
        Some(Command::Status(arguments)) => return status::run(&arguments, cli.config.as_deref()),
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::Parser;

    use super::*;

    /// The result of `ringkv` with `arguments`. Serving fails with the node's address as the error.
    fn outcome(arguments: &[&str]) -> Result<u8, Failure> {
        let cli = Cli::try_parse_from([&["ringkv"], arguments].concat()).unwrap();
        execute(cli, |options| Err(format!("serving {}", options.cluster.nodes[0].addr).into()))
    }

    #[test]
    fn a_failure_to_serve_exits_with_one() {
        let failure = outcome(&["--port", "7000"]).unwrap_err();
        assert_eq!((failure.exit_code, failure.message.as_str()), (1, "ringkv: serving 127.0.0.1:7000"));
    }

    #[test]
    fn the_address_of_the_container_image_holds_with_any_argument_that_names_no_other() {
        let image = include_str!("../../../Dockerfile");
        assert!(image.contains(" RINGKV_DEFAULT_BIND=0.0.0.0") && !image.contains("\nCMD"));
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = directory.path().join(name);
            fs::write(&path, text).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let cluster = file("cluster.toml", "[[nodes]]\nid = 'a'\naddr = 'a:1'");
        for (arguments, address) in [
            (&["--maxmemory", "1gb"][..], "0.0.0.0:6379"),
            (&["--bind", "::1"], "[::1]:6379"),
            (&[&file("open.conf", "port 1")], "0.0.0.0:1"),
            (&[&file("bound.conf", "bind ::1")], "[::1]:6379"),
            (&["--config", &cluster], "a:1"),
        ] {
            let failure = outcome(&[&["--default-bind", "0.0.0.0"], arguments].concat()).unwrap_err();
            assert_eq!(failure.message, format!("ringkv: serving {address}"));
        }
    }

    #[test]
    fn a_mistake_in_the_file_exits_with_two_and_its_line() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cluster.toml");
        fs::write(&path, "[cluster]\nwrite_quorum = 2").unwrap();
        let path = path.to_str().unwrap();
        for arguments in [&["check", "--config", path][..], &["ring", "--config", path], &["--config", path]] {
            let failure = outcome(arguments).unwrap_err();
            assert_eq!(failure.exit_code, 2);
            assert!(failure.message.starts_with(&format!("{path}:2: there are no nodes")), "{}", failure.message);
        }
    }

    #[test]
    fn a_missing_file_exits_with_two() {
        let failure = outcome(&["--config", "/nonexistent/cluster.toml", "check"]).unwrap_err();
        assert_eq!(failure.exit_code, 2);
        assert!(failure.message.starts_with("/nonexistent/cluster.toml: cannot be read"), "{}", failure.message);
    }
}

//! Refuses flags that `clap` accepts, although the subcommand would pass over them.
//!
//! `ringkv --port 7001 restore --flush-target` would empty the cluster at port 6379. These flags have environment
//! variables, which a container sets for its node and which all subcommands have to tolerate. So only a flag on the
//! command line is a mistake, and no declaration for `clap` can say that.
//!
//! The tests guard a second gap: `clap` drops a `requires` if the required flag conflicts with one that is given. So a
//! flag has to declare the conflicts of the flags that it requires.

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, CommandFactory};

use super::{Cli, Command};

/// Fails if a flag on the command line has no effect on `cli`, which was made from `matches`.
pub(super) fn refuse(cli: &Cli, matches: &ArgMatches) -> Result<(), clap::Error> {
    match mistake(cli, matches) {
        Some(message) => Err(clap::Error::raw(ErrorKind::ArgumentConflict, message + "\n")),
        None => Ok(()),
    }
}

fn mistake(cli: &Cli, matches: &ArgMatches) -> Option<String> {
    let (name, own_matches) = matches.subcommand()?;
    match (cli.command.as_ref()?, first_serving_flag(matches)) {
        (Command::Check(check), _) if !check.is_about_running_nodes() => None,
        (Command::Join(_) | Command::Replace { .. } | Command::Pod { .. }, Some(flag)) => {
            Some(format!("write --{flag} after `{name}`"))
        }
        (_, Some(flag)) => Some(format!("--{flag} is for serving; leave it or the subcommand out")),
        (Command::Status(status), None) if !status.is_about_own_node() => {
            let flag = ["node", "port"].into_iter().find(|id| is_written(own_matches, id))?;
            Some(format!("--{flag} is for --ready and --wait stoppable; name a node with --addr HOST:PORT"))
        }
        (_, None) => None,
    }
}

/// The name of the first flag for serving that stands before the subcommand.
fn first_serving_flag(matches: &ArgMatches) -> Option<String> {
    let command = Cli::command();
    let serving = command.get_arguments().filter(|argument| !argument.is_global_set());
    let mut written = serving.filter(|argument| is_written(matches, argument.get_id().as_str()));
    written.find_map(Arg::get_long).map(str::to_owned)
}

fn is_written(matches: &ArgMatches, id: &str) -> bool {
    matches.value_source(id) == Some(ValueSource::CommandLine)
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;
    use clap::error::{ContextKind, ContextValue};

    use super::*;

    /// The shortest command lines of the subcommands whose flags depend on each other.
    const BEGINNINGS: [&str; 14] = [
        "backup --to=a",
        "backup --remote=a",
        "check",
        "export",
        "import a",
        "import --from=a",
        "init --renew",
        "recover --dead=a",
        "ring",
        "status",
        "tags",
        "top",
        "restore --from=a",
        "verify --from=a",
    ];

    fn mistake_in(line: &str) -> Option<String> {
        let matches = Cli::command().try_get_matches_from(["ringkv"].into_iter().chain(line.split(' '))).unwrap();
        mistake(&Cli::from_arg_matches(&matches).unwrap(), &matches)
    }

    #[test]
    fn a_flag_that_the_subcommand_would_pass_over_is_refused() {
        for (line, beginning) in [
            ("--port 7001 restore --from a --flush-target", "--port is for serving"),
            ("--maxmemory 1gb set timeout=1", "--maxmemory is for serving"),
            ("--maxmemory 1gb check --running", "--maxmemory is for serving"),
            ("--dir data join --seed a:1", "write --dir after `join`"),
            ("status --port 7001", "--port is for --ready"),
            ("status --wait ready --node a", "--node is for --ready"),
        ] {
            assert!(mistake_in(line).is_some_and(|message| message.starts_with(beginning)), "{line}");
        }
        for line in ["--port 1", "--config a status", "--port 1 check", "join --dir data", "status --ready --port 1"] {
            assert_eq!(mistake_in(line), None, "{line}");
        }
    }

    /// The arguments that `clap` misses in these words; `None` if it finds another mistake.
    fn missing_in(command: &mut clap::Command, words: &[&str]) -> Option<Vec<String>> {
        let Err(error) = command.try_get_matches_from_mut(words) else { return Some(Vec::new()) };
        match (error.kind(), error.get(ContextKind::InvalidArg)) {
            (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(usages))) => Some(usages.clone()),
            _ => None,
        }
    }

    /// Each flag of a subcommand, with a value if it takes one.
    fn flags_of(command: &clap::Command) -> Vec<String> {
        let flag = |argument: &Arg| {
            let value = match argument.get_id().as_str() {
                _ if !argument.get_action().takes_values() => "",
                "addresses" => "=a:1",
                _ => "=10",
            };
            Some(format!("--{}{value}", argument.get_long()?))
        };
        command.get_arguments().filter_map(flag).collect()
    }

    #[test]
    fn no_flag_excuses_another_from_what_that_requires() {
        let mut excused = Vec::new();
        for beginning in BEGINNINGS {
            let words: Vec<&str> = beginning.split(' ').collect();
            let mut command = Cli::command().find_subcommand(words[0]).unwrap().clone();
            let flags = flags_of(&command);
            for first in &flags {
                let required = missing_in(&mut command, &[&words[..], &[first]].concat()).unwrap_or_default();
                for second in &flags {
                    let Some(missing) = missing_in(&mut command, &[&words[..], &[first, second]].concat()) else {
                        continue;
                    };
                    let is_second = |usage: &str| usage.split(' ').next() == second.split('=').next();
                    if required.iter().any(|usage| !missing.contains(usage) && !is_second(usage)) {
                        excused.push(format!("{beginning} {first} {second}"));
                    }
                }
            }
        }
        assert_eq!(excused, Vec::<String>::new());
    }

    #[test]
    fn flags_of_another_mode_are_refused() {
        for line in [
            "backup --to a --without-quorum --allow-inconsistent",
            "import a --from-any-name",
            "import a --from-key b",
            "ring --simulate --key a",
            "ring --simulate --addr a:1",
            "ring --simulate --from-file",
            "tags --anyway",
            "tags --max-pause 1",
        ] {
            assert!(
                Cli::command().try_get_matches_from(["ringkv"].into_iter().chain(line.split(' '))).is_err(),
                "{line}"
            );
        }
    }
}

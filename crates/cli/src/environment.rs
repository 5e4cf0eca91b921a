//! Environment variables in place of arguments.
//!
//! An invalid value stops a node and `ringkv check`, with the name of its variable. So does a misspelt variable for the
//! password or TLS, since the node would serve without them. Other tools do not need the settings for serving, so a
//! wrong value there does not stop them. `status --ready` does: it looks for the node that they configure.
//!
//! Not every variable called `RINGKV_...` is meant for the node: Kubernetes and `docker --link` describe a service
//! called `ringkv` by `RINGKV_PORT=tcp://10.96.0.10:6379`, and compose files set empty variables. Both are ignored.

use std::env;
use std::ffi::{OsStr, OsString};

use clap::builder::Resettable;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, CommandFactory, FromArgMatches};
use ringkv_base::config::Setting;

use super::Cli;
use super::redis_flags::CommandLine;
use super::spelling::{distance, is_near};

/// How the address of a service begins, which Kubernetes and Docker put into the variable `NAME_PORT`.
const SERVICE_SCHEMES: [&str; 3] = ["tcp://", "udp://", "sctp://"];
/// How the names of all variables begin.
const PREFIX: &str = "RINGKV_";
/// The variables that decide who is served, without [`PREFIX`]. Without `BIND` a node serves only its own machine.
const GUARDS: [&str; 11] = [
    "REQUIREPASS",
    "SENTINEL_REQUIREPASS",
    "SECRET",
    "SECRET_FILE",
    "PROTECTED_MODE",
    "TLS_PORT",
    "TLS_CERT_FILE",
    "TLS_KEY_FILE",
    "TLS_CA_CERT_FILE",
    "TLS_AUTH_CLIENTS",
    "TLS_REPLICATION",
];

/// Parses the arguments `words`, the program's name first, and the environment.
pub(super) fn parse(words: &[OsString]) -> Result<Cli, clap::Error> {
    let CommandLine { words, directives } = CommandLine::of(words);
    let mut cli = parse_own(&words)?;
    if let (Some(words), Some(command)) = (directives.lines.first(), &cli.command)
        && !matches!(command, super::Command::Check { .. })
    {
        let message = format!("--{} is for serving; leave it or the subcommand out\n", words[0]);
        return Err(clap::Error::raw(ErrorKind::ArgumentConflict, message));
    }
    // A flag outranks the variable of its setting, also if it is read as a directive.
    for setting in directives.lines.iter().filter_map(|words| Setting::of_directive(&words[0])) {
        cli.serve.settings.remove(setting);
    }
    cli.serve.directives = directives;
    Ok(cli)
}

/// The same for words that are all ringkv's own.
fn parse_own(words: &[OsString]) -> Result<Cli, clap::Error> {
    let mut command = ignore_foreign_variables(Cli::command());
    let mut serve_error = misspelt_guard();
    loop {
        let error = match parse_by(command.clone(), words) {
            Ok(cli) => return if needs_serve_arguments(&cli) { serve_error.map_or(Ok(cli), Err) } else { Ok(cli) },
            Err(error) => error,
        };
        // A mistake in an argument is reported at once, whatever the variables contain.
        let Some(variable) = variable_of(&error, &command, words) else { return Err(error) };
        let is_serve_variable =
            command.get_arguments().any(|arg| arg.get_env() == Some(&variable) && !arg.is_global_set());
        let error = with_variable_name(error, &variable, &command);
        if !is_serve_variable {
            return Err(error);
        }
        serve_error.get_or_insert(error);
        let ignore_variable = |arg: Arg| if arg.get_env() == Some(&variable) { without_variable(arg) } else { arg };
        command = command.mut_args(ignore_variable).mut_subcommands(|subcommand| subcommand.mut_args(ignore_variable));
    }
}

/// The error for a variable that is none of ringkv's, but nearly one of the [`GUARDS`] that is not set.
fn misspelt_guard() -> Option<clap::Error> {
    let command = Cli::command();
    let is_known = |name: &OsString| all_arguments(&command).any(|arg| arg.get_env() == Some(name));
    let unknown = env::vars_os().filter(|(name, value)| !is_known(name) && !is_foreign(name, value));
    unknown.filter_map(|(name, _)| name.into_string().ok()).find_map(|name| {
        let word = name.strip_prefix(PREFIX)?;
        let is_unset = |guard: &str| env::var_os(format!("{PREFIX}{guard}")).is_none_or(|value| value.is_empty());
        let guard = GUARDS.into_iter().filter(|guard| is_near(word, guard)).min_by_key(|guard| distance(word, guard));
        let guard = guard.filter(|guard| is_unset(guard))?;
        let message = format!("ringkv has no variable {name}; write {PREFIX}{guard} if that is meant, or unset it\n");
        Some(clap::Error::raw(ErrorKind::UnknownArgument, message))
    })
}

/// Whether the command needs the settings for serving.
fn needs_serve_arguments(cli: &Cli) -> bool {
    use super::Command::{Check, Join, Pod, Replace, Status};
    match &cli.command {
        Some(Status(arguments)) => arguments.is_about_own_node(),
        command => matches!(command, None | Some(Check { .. } | Join(_) | Replace { .. } | Pod { .. })),
    }
}

fn parse_by(command: Command, words: &[OsString]) -> Result<Cli, clap::Error> {
    let matches = command.try_get_matches_from(words)?;
    let cli = Cli::from_arg_matches(&matches)?;
    super::ignored_flags::refuse(&cli, &matches)?;
    Ok(cli)
}

/// `command`, changed to ignore the variables that are not meant for ringkv.
fn ignore_foreign_variables(command: Command) -> Command {
    let ignore_foreign = |arg: Arg| match arg.get_env() {
        Some(name) if env::var_os(name).is_some_and(|value| is_foreign(name, &value)) => without_variable(arg),
        _ => arg,
    };
    command.mut_args(ignore_foreign).mut_subcommands(|subcommand| subcommand.mut_args(ignore_foreign))
}

/// Whether a variable is empty, or has the address of a service such as `ringkv`, `ringkv-tls` or `ringkv-sentinel`.
fn is_foreign(name: &OsStr, value: &OsStr) -> bool {
    let value = value.to_string_lossy();
    let is_address = SERVICE_SCHEMES.iter().any(|scheme| value.starts_with(scheme));
    value.is_empty() || is_address && name.to_string_lossy().ends_with("_PORT")
}

fn without_variable(arg: Arg) -> Arg {
    arg.env(Resettable::Reset)
}

/// The variable that set the argument which `error` is about, unless the user has written that argument.
fn variable_of(error: &clap::Error, command: &Command, words: &[OsString]) -> Option<OsString> {
    // Such as `--port <PORT>`.
    let usage = error.get(ContextKind::InvalidArg)?.to_string();
    let named = usage.split(' ').next()?.strip_prefix("--")?;
    let is_written = words.iter().any(|word| word.to_string_lossy().starts_with(&format!("--{named}")));
    let arg = all_arguments(command).find(|arg| arg.get_long() == Some(named) && !is_written)?;
    arg.get_env().map(ToOwned::to_owned)
}

/// `error`, with this variable in place of the argument, and no secret value.
fn with_variable_name(mut error: clap::Error, variable: &OsString, command: &Command) -> clap::Error {
    error.insert(ContextKind::InvalidArg, ContextValue::String(variable.to_string_lossy().into_owned()));
    if all_arguments(command).any(|arg| arg.get_env() == Some(variable) && arg.is_hide_env_values_set()) {
        error.insert(ContextKind::InvalidValue, ContextValue::String("***".to_owned()));
    }
    error
}

fn all_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().chain(command.get_subcommands().flat_map(Command::get_arguments))
}

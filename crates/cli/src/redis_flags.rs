//! The command line of redis-server, where each directive of a redis.conf may be a flag with any number of values.
//!
//! No declaration for `clap` can say that. So the words are rewritten before it sees them: a directive whose flag is in the short
//! help becomes that flag, in its own spelling and with one value, and the other directives are set aside. What is neither stays
//! as it is, and `clap` reports it.

use std::ffi::{OsStr, OsString};
use std::iter::Peekable;
use std::path::Path;

use clap::{Command, CommandFactory};
use ringkv_base::config::Setting;
use ringkv_base::util::sort;

use super::Cli;
use super::arguments::{self, Directives};
use super::redis_conf::{self, STANDARD_INPUT, bind_address};

/// The programs whose name a compose file may have before the arguments.
const PROGRAMS: [&str; 2] = ["redis-server", "valkey-server"];

/// A command line in ringkv's own form.
#[derive(Default, Debug)]
pub(super) struct CommandLine {
    /// The words for `clap`, the program's name first.
    pub(super) words: Vec<OsString>,
    /// The directives that were set aside.
    pub(super) directives: Directives,
}

type Words<'a> = Peekable<std::slice::Iter<'a, OsString>>;

impl CommandLine {
    /// Rewrites the arguments up to the subcommand, if there is one.
    pub(super) fn of(arguments: &[OsString]) -> Self {
        let (command, mut rest) = (Cli::command(), arguments.iter().peekable());
        let mut line = Self { words: rest.next().into_iter().cloned().collect(), ..Self::default() };
        rest.next_if(|word| PROGRAMS.iter().any(|program| Path::new(word).file_name() == Some(OsStr::new(program))));
        // The flags of ringkv with their values. Of one that is repeated the last counts.
        let mut flags: Vec<(String, Option<OsString>)> = Vec::new();
        while let Some(word) = rest.next_if(|word| !is_subcommand(&command, word) && *word != "--") {
            match split_flag(word) {
                Some((name, values)) if has_flag(&command, &name) => {
                    let earlier = flags.extract_if(.., |(other, _)| *other == name && name != "seed").next();
                    let value = line.value_of(&name, values, &mut rest, earlier.and_then(|(_, value)| value));
                    flags.push((name, value));
                }
                Some((name, mut values)) if redis_conf::is_directive(&name) => {
                    // The first value may be any word, as in `--rename-command set ""`.
                    let is_value = |text: &str| text != STANDARD_INPUT && !is_subcommand(&command, text.as_ref());
                    while let Some(value) = next_text(&mut rest, |text| values.is_empty() || is_value(text)) {
                        values.push(value);
                    }
                    line.directives.lines.push(std::iter::once(name).chain(values).collect());
                }
                _ if word == "-v" => line.words.push("--version".into()),
                _ if word == "-p" => line.words.extend(std::iter::once(word).chain(rest.next()).cloned()),
                _ => line.words.push(word.clone()),
            }
        }
        // A flag that lacks its value comes last, where it takes no other word for one.
        sort::by_key(&mut flags, |(_, value)| value.is_none());
        line.words.extend(flags.into_iter().filter_map(|(name, value)| flag_word(&name, value)));
        line.words.extend(rest.cloned());
        line
    }

    /// The value of ringkv's flag `name`, from the `values` in the flag's own word or else from the words behind it.
    fn value_of(
        &mut self,
        name: &str,
        mut values: Vec<String>,
        rest: &mut Words<'_>,
        earlier: Option<OsString>,
    ) -> Option<OsString> {
        // Any other word than a file or a subcommand is taken, so that the error names the flag.
        let is_value =
            |text: &str| arguments::redis_conf(text).is_err() && !is_subcommand(&Cli::command(), text.as_ref());
        match name {
            "save" => {
                values.extend(std::iter::from_fn(|| next_text(rest, is_value)));
                // Rules add up, and an empty one clears them.
                let rules = values.join(" ");
                let earlier = earlier.filter(|_| !rules.trim().is_empty()).unwrap_or_default();
                return Some(format!("{} {rules}", earlier.display()).trim().into());
            }
            "bind" => {
                let is_addresses = |text: &str| text.split_whitespace().all(|word| bind_address(word).is_ok());
                values.extend(std::iter::from_fn(|| next_text(rest, is_addresses)));
                if let [first, others @ ..] = &values.join(" ").split_whitespace().collect::<Vec<_>>()[..] {
                    self.directives.warnings.extend(redis_conf::unused_addresses(others));
                    return Some(bind_address(first).map_or((*first).into(), |address| address.to_string().into()));
                }
            }
            "in-memory" if values.is_empty() => {
                return Some(next_text(rest, is_value).unwrap_or_else(|| "yes".to_owned()).into());
            }
            _ => {}
        }
        let value = match values.is_empty() {
            true => rest.next_if(|word| !is_flag(word))?.clone(),
            false => values.join(" ").into(),
        };
        let setting = Setting::all().find(|setting| setting.flag == name);
        let clamped = setting.and_then(|setting| {
            setting.kind.clamped(setting.names.first()?, value.to_str()?, &mut self.directives.warnings)
        });
        Some(clamped.map_or(value, OsString::from))
    }
}

/// The name of a flag in ringkv's spelling, and the values in the same word: `--port=1`, or `"--save 60 1"` from a list in a
/// compose file.
fn split_flag(word: &OsStr) -> Option<(String, Vec<String>)> {
    let text = word.to_str()?.strip_prefix("--")?;
    let (name, values) = match text.split_once('=').filter(|(name, _)| !name.contains(' ')) {
        Some((name, value)) => (name.to_ascii_lowercase(), vec![value.to_owned()]),
        None => {
            let mut words = redis_conf::split(text.as_bytes()).ok()?.into_iter();
            (words.next()?.to_ascii_lowercase(), words.collect())
        }
    };
    let flag = match Setting::of_directive(&name) {
        Some(setting) if setting.heading.is_some() => setting.flag.clone(),
        _ => name,
    };
    Some((flag, values))
}

/// The word for a flag of ringkv; none for an empty password or socket, by which Redis is told that there is none.
fn flag_word(name: &str, value: Option<OsString>) -> Option<OsString> {
    let mut word = OsString::from(format!("--{name}"));
    match value {
        Some(value) if value.is_empty() && matches!(name, "requirepass" | "unixsocket") => return None,
        Some(value) => word.extend(["=".as_ref(), value.as_os_str()]),
        None => {}
    }
    Some(word)
}

/// Takes the next word if it is no flag, and `is_wanted`.
fn next_text(rest: &mut Words<'_>, is_wanted: impl Fn(&str) -> bool) -> Option<String> {
    let word = rest.next_if(|word| !is_flag(word) && word.to_str().is_some_and(&is_wanted))?;
    word.to_str().map(str::to_owned)
}

/// Values may begin with one dash, as in `--user app -@all`.
fn is_flag(word: &OsStr) -> bool {
    word.as_encoded_bytes().starts_with(b"--") || word == "-p"
}

fn has_flag(command: &Command, name: &str) -> bool {
    command.get_arguments().any(|argument| argument.get_long() == Some(name) && !argument.is_hide_short_help_set())
}

fn is_subcommand(command: &Command, word: &OsStr) -> bool {
    word == "help" || command.find_subcommand(word).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The words for `clap` and the directives of a command line whose words have bars between them.
    fn rewritten(line: &str) -> (String, String) {
        let line = CommandLine::of(&format!("ringkv|{line}").split('|').map(OsString::from).collect::<Vec<_>>());
        let directives: Vec<String> = line.directives.lines.iter().map(|words| words.join(" ")).collect();
        (line.words[1..].join("|".as_ref()).into_string().unwrap(), directives.join("|"))
    }

    #[test]
    fn directives_become_the_flags_of_ringkv() {
        for (line, flags) in [
            ("redis-server|--save|60|1|--loglevel|warning", "--save=60 1|--log=warning"),
            ("/usr/bin/valkey-server|--SAVE|60 1|--save 300 10|r.conf", "r.conf|--save=60 1 300 10"),
            ("--save|60|1|--save||--Port|1|--port 2", "--save=|--port=2"),
            ("--save|--appendonly|YES", "--save=|--appendonly=YES"),
            ("--bind|localhost|-::1|--maxclients|5|--io-threads=2", "--bind=127.0.0.1|--max-clients=5|--threads=2"),
            ("--bind|* -::*|--proto-max-bulk-len|1mb", "--bind=0.0.0.0|--max-value-bytes=1mb"),
            ("--requirepass|-a b|--dir|check", "--requirepass=-a b|--dir=check"),
            ("--requirepass 'a b'|--unixsocket|", "--requirepass=a b"),
            ("--requirepass=a b=c|-p|1", "-p|1|--requirepass=a b=c"),
        ] {
            assert_eq!(rewritten(line), (flags.to_owned(), String::new()), "{line}");
        }
    }

    #[test]
    fn other_directives_are_set_aside_with_all_their_values() {
        let line = "--timeout|5|--user|app|on|-@all|--Daemonize no|--rename-command|set||--port|1|--hz|10|check";
        let directives = "timeout 5|user app on -@all|daemonize no|rename-command set |hz 10";
        assert_eq!(rewritten(line), ("--port=1|check".to_owned(), directives.to_owned()));
    }

    #[test]
    fn mistakes_and_the_arguments_of_subcommands_stay() {
        for (line, words) in [
            ("--requirepas|sesame|--help", "--requirepas|sesame|--help"),
            ("--requirepass|--port|1|r.conf", "r.conf|--port=1|--requirepass"),
            ("--seed|a:1|--seed|b:1", "--seed=a:1|--seed=b:1"),
            ("--config|c.toml|status|--user|app|--timeout|5", "--config=c.toml|status|--user|app|--timeout|5"),
        ] {
            assert_eq!(rewritten(line), (words.to_owned(), String::new()), "{line}");
        }
    }
}

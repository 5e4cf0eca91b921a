//! Parses log filters, with the levels of `tracing` and those of Redis' `loglevel`.
//!
//! `tracing` takes an unknown word for the name of a module, and then logs only that module: a mistyped level would
//! silence the node without a warning. So a filter must let something of ringkv through, or turn logging off.

use std::fmt;
use std::str::FromStr;

use tracing_subscriber::filter::{LevelFilter, Targets};

/// Redis' levels that `tracing` does not have, and the closest ones that it has.
const LEVELS_OF_REDIS: [(&str, &str); 4] =
    [("warning", "warn"), ("notice", "info"), ("verbose", "debug"), ("nothing", "off")];
/// How all module paths begin.
const OWN_MODULES: &str = "ringkv";
const ADVICE: &str = "write error, warn (or warning), info (notice), debug (verbose), trace or off (nothing), or a filter by module \
                     such as info,ringkv::peer=debug";

/// A legal value of `loglevel`: a level, in the word that Redis has for it, or a filter by module.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogLevel(String);

impl LogLevel {
    /// The events that it lets through.
    ///
    /// # Panics
    /// Only on a bug: the filter was checked when it was parsed.
    #[must_use]
    pub fn targets(&self) -> Targets {
        log_filter(&self.0).and_then(|filter| log_targets(&filter)).expect("it was checked when it was parsed")
    }
}

impl Default for LogLevel {
    fn default() -> Self {
        Self("notice".to_owned())
    }
}

impl FromStr for LogLevel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let filter = log_filter(text)?;
        let word = text.trim().to_ascii_lowercase();
        match LEVELS_OF_REDIS.iter().find(|(_, level)| level.eq_ignore_ascii_case(&filter)) {
            _ if filter.is_empty() => Err(ADVICE.to_owned()),
            // Redis has this word beside `verbose`.
            _ if word == "debug" => Ok(Self(word)),
            Some((name, _)) => Ok(Self((*name).to_owned())),
            None => Ok(Self(filter)),
        }
    }
}

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Converts `text` to a filter of `tracing`: levels, or modules with their levels, separated by commas. May be empty.
///
/// # Errors
/// What is wrong, and what to write instead.
pub fn log_filter(text: &str) -> Result<String, String> {
    let parts: Vec<&str> = text.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
    if !parts.is_empty() && !parts.iter().any(|part| concerns_ringkv(part)) {
        return Err(format!("there is no level '{}'; {ADVICE}", parts.join(",")));
    }
    let plain = parts.into_iter().map(directive).collect::<Result<Vec<String>, String>>()?.join(",");
    log_targets(&plain).map(|_| plain)
}

/// The events that a result of [`log_filter`] lets through.
///
/// The syntax is that of `EnvFilter`. That type needs a regular expression engine, which is slow to build, only to select
/// spans, and ringkv has none.
fn log_targets(filter: &str) -> Result<Targets, String> {
    let mut directives = vec!["off".to_owned()];
    for part in filter.split(',').filter(|part| !part.is_empty()) {
        let invalid = || format!("invalid filter directive '{part}'; {ADVICE}");
        let Some((module, rest)) = part.split_once('[') else {
            directives.push(part.strip_suffix('=').unwrap_or(part).to_owned());
            continue;
        };
        let (selector, level) = rest.rsplit_once(']').ok_or_else(invalid)?;
        let level = match level {
            "" | "=" => "trace",
            _ => level.strip_prefix('=').ok_or_else(invalid)?,
        };
        // The name of a field selects events. The name of a span or the value of a field selects only spans.
        if selector.starts_with('{') && !selector.contains('=') {
            directives.push(format!("{module}[{selector}]={level}"));
        }
    }
    // An operator need not know which parts are crates: `ringkv::peer` also selects the modules of `ringkv_peer`.
    let of_crates: Vec<String> = directives
        .iter()
        .filter_map(|part| part.strip_prefix("ringkv::"))
        .map(|rest| format!("ringkv_{rest}"))
        .collect();
    directives.extend(of_crates);
    directives.join(",").parse().map_err(|error| format!("{error}; {ADVICE}"))
}

/// Whether `text` sets levels only for modules of other programs: all programs in Rust may read `RUST_LOG`.
#[must_use]
pub fn is_foreign_log_filter(text: &str) -> bool {
    text.split(',').map(str::trim).all(|part| part.contains('=') && !concerns_ringkv(part))
}

/// Whether `part` sets what ringkv logs. A module's name stands for all modules that begin with it.
fn concerns_ringkv(part: &str) -> bool {
    let module = part.split(['=', '[']).next().unwrap_or_default();
    level(part).is_some() || module.starts_with(OWN_MODULES) || OWN_MODULES.starts_with(module)
}

/// `part`, with a level of Redis replaced by that of `tracing`.
fn directive(part: &str) -> Result<String, String> {
    match part.rsplit_once('=') {
        // A word in braces is a field of a span, not a level.
        Some((module, word)) if !word.contains('}') && !word.is_empty() => {
            let level = level(word).ok_or_else(|| format!("there is no level '{word}'; {ADVICE}"))?;
            Ok(format!("{module}={level}"))
        }
        _ => Ok(level(part).unwrap_or(part).to_owned()),
    }
}

/// The level of `tracing` that `word` stands for, in any case.
fn level(word: &str) -> Option<&str> {
    let of_redis = LEVELS_OF_REDIS.iter().find(|(name, _)| name.eq_ignore_ascii_case(word));
    of_redis.map(|(_, level)| *level).or_else(|| LevelFilter::from_str(word).is_ok().then_some(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_those_of_tracing_and_of_redis_in_any_case() {
        for (text, plain) in [
            ("warn", "warn"),
            ("WARNING", "warn"),
            ("Notice", "info"),
            ("verbose", "debug"),
            ("debug", "debug"),
            ("nothing", "off"),
            ("Trace", "Trace"),
            ("3", "3"),
            (" info , ringkv::peer=verbose,", "info,ringkv::peer=debug"),
            (" ", ""),
        ] {
            assert_eq!(log_filter(text).as_deref(), Ok(plain), "{text:?}");
        }
    }

    #[test]
    fn a_level_is_shown_in_the_word_of_redis() {
        for (text, shown) in [
            ("INFO", "notice"),
            ("warning", "warning"),
            ("verbose", "verbose"),
            ("Debug", "debug"),
            ("notice,ringkv::peer=verbose", "info,ringkv::peer=debug"),
        ] {
            assert_eq!(text.parse::<LogLevel>().unwrap().to_string(), shown);
        }
        assert!(" ".parse::<LogLevel>().is_err());
    }

    #[test]
    fn filters_that_let_something_through_stay_as_they_are() {
        for text in [
            "info,ringkv::peer=debug",
            "ringkv::peer",
            "ringkv=trace",
            "ring",
            "warn,tokio=trace",
            "info,mio",
            "off,ringkv::session=debug",
            "ringkv[span{field=1}]=debug",
            "info,[{field}]",
        ] {
            assert_eq!(log_filter(text).as_deref(), Ok(text));
        }
    }

    #[test]
    fn directives_select_events_by_module_and_field() {
        for (filter, expected) in [
            ("info,ringkv::peer=debug", "info,ringkv::peer=debug,ringkv_peer=debug"),
            ("ringkv::peer", "off,ringkv::peer=trace,ringkv_peer=trace"),
            ("ringkv::peer=", "off,ringkv::peer=trace,ringkv_peer=trace"),
            ("warn,[{peer}]", "warn,[{peer}]=trace"),
            ("warn,ringkv[{peer}]=debug", "warn,ringkv[{peer}]=debug"),
            ("warn,ringkv[span]=debug,[span{field=1}],[{field=[a-z]}]=info", "warn"),
        ] {
            assert_eq!(log_targets(filter), Ok(expected.parse().unwrap()), "{filter}");
        }
        for invalid in ["ringkv[span", "ringkv[span]debug", "ringkv[{peer]", "ringkv=info=debug"] {
            assert!(log_filter(invalid).unwrap_err().contains(ADVICE), "{invalid}");
        }
    }

    #[test]
    fn filters_of_other_programs_are_known_by_their_modules() {
        assert!(is_foreign_log_filter("hyper=debug, my_app::http=info"));
        for ours in ["", "notcie", "info", "hyper=debug,info", "ringkv=debug", "hyper=debug,ringkv::peer=info"] {
            assert!(!is_foreign_log_filter(ours), "{ours}");
        }
    }

    #[test]
    fn filters_that_would_silence_ringkv_by_mistake_are_refused() {
        for (text, named) in [
            ("notcie", "'notcie'"),
            ("warn!", "'warn!'"),
            ("everything,please", "'everything,please'"),
            ("hyper=debug", "'hyper=debug'"),
            ("info,ringkv::peer=loud", "'loud'"),
        ] {
            let error = log_filter(text).unwrap_err();
            assert!(
                error.contains(named) && error.contains("warning") && error.contains("ringkv::peer=debug"),
                "{error}"
            );
        }
    }
}

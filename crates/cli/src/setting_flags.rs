//! The flags and environment variables of the settings, declared for `clap` from their rows.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use ringkv_base::config::{Kind, LoadedConfig, ServerConfig, Setting, Source};

const DIR: &str = "dir";
const IN_MEMORY: &str = "in_memory";
const MAXMEMORY: &str = "maxmemory";
pub(super) const TLS_PORT: &str = "tls_port";

/// The values that flags and variables have given to settings, by their keys. All of them are legal.
#[derive(Clone, Default)]
pub(super) struct SettingFlags(BTreeMap<&'static str, OsString>);

impl SettingFlags {
    /// Lets these values outrank those in `config`.
    pub(super) fn apply(&self, config: &mut LoadedConfig) {
        if self.0.contains_key(DIR) {
            config.server.in_memory = false;
        }
        for setting in Setting::all() {
            if let Some(value) = self.0.get(setting.key) {
                setting.set(config, value.as_encoded_bytes(), Source::Flag).expect("it was checked when it was parsed");
            }
        }
    }

    /// The settings of a node that has no other source.
    pub(super) fn alone(&self) -> ServerConfig {
        let mut config = LoadedConfig::default();
        self.apply(&mut config);
        config.server
    }

    /// The TLS port, if one was given; 0 closes that of a file.
    pub(super) fn tls_port(&self) -> Option<u16> {
        self.0.contains_key(TLS_PORT).then(|| self.alone().tls_port.unwrap_or(0))
    }

    /// Sets the TLS port, unless one was given.
    pub(super) fn default_tls_port(&mut self, port: u16) {
        self.0.entry(TLS_PORT).or_insert_with(|| port.to_string().into());
    }

    pub(super) fn set_dir(&mut self, dir: PathBuf) {
        self.0.insert(DIR, dir.into());
    }

    pub(super) fn set_maxmemory(&mut self, bytes: u64) {
        self.0.insert(MAXMEMORY, bytes.to_string().into());
    }

    pub(super) fn remove(&mut self, setting: &Setting) {
        self.0.remove(setting.key);
    }
}

impl fmt::Debug for SettingFlags {
    /// Only their keys: a value may be a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

impl Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        let defaults = LoadedConfig::default();
        command.args(settings().map(|setting| argument(setting, &defaults)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |setting: &Setting| Some((setting.key, matches.get_one::<OsString>(setting.key)?.clone()));
        let mut values: BTreeMap<_, _> = settings().filter_map(given).collect();
        // A flag outranks a variable, also if one names a directory and the other says that there is none.
        let is_flag = |key| matches.value_source(key) == Some(ValueSource::CommandLine);
        if is_flag(DIR) && !is_flag(IN_MEMORY) {
            values.remove(IN_MEMORY);
        }
        Ok(Self(values))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

fn settings() -> impl Iterator<Item = &'static Setting> {
    Setting::all().filter(|setting| setting.is_of_node())
}

fn argument(setting: &'static Setting, defaults: &LoadedConfig) -> Arg {
    let check = |value: OsString| {
        setting.set(&mut LoadedConfig::default(), value.as_encoded_bytes(), Source::Flag).map(|()| value)
    };
    let argument = Arg::new(setting.key)
        .long(setting.flag.as_str())
        .env(setting.variable.as_str())
        .hide_env_values(matches!(setting.kind, Kind::Password))
        .value_name(setting.kind.placeholder())
        .value_parser(OsStringValueParser::new().try_map(check))
        .allow_negative_numbers(true)
        .help(format!("{} [{}] [default: {}]", setting.meaning, setting.legal_values(), setting.default_in(defaults)))
        .help_heading(setting.heading.unwrap_or("Further settings"))
        .hide_short_help(setting.heading.is_none());
    if setting.key == IN_MEMORY { argument.num_args(0..=1).default_missing_value("yes") } else { argument }
}

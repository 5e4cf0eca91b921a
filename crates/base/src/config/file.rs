//! Parses cluster.toml into a configuration, or reports the first mistake in it.

mod users;
mod warnings;

use std::borrow::Cow;
use std::fs;
use std::path::Path;

use toml::{Spanned, Value};

use super::disk::directory_name;
use super::named_files::{find_file, is_hidden};
use super::nodes::NodeTables;
use super::numeric_setting::{NAME_BYTES_MAX, NumericSetting, SECRET_BYTES_MAX};
use super::raw::{Document, Entry, RawFile, decode, line_number_at};
use super::{ClusterConfig, ConfigError, Kind, LoadedConfig, NodeConfig, Section, Setting, Source, defaults};
use crate::hash_tags::{HashTags, RuleChange};
use crate::ring::NodeNumber;

const OUTPUT_LIMITS_EXAMPLE: &str = "normal 256mb 64mb 60";

impl LoadedConfig {
    /// Makes the settings of a file those of `node`: it has a directory of its own, and its `[[nodes]]` table outranks
    /// `[server]`.
    pub fn select_node(&mut self, node: NodeNumber) {
        self.apply_default_tls_port();
        let (id, server) = (&self.cluster.nodes[node.as_usize()].id, &mut self.server);
        if let Some(dir) = &mut server.dir {
            dir.push(directory_name(id.as_str()));
        }
        if let Some(ports) = self.cluster.ports.get(id) {
            server.tls_port = ports.tls_port;
            server.http = ports.http.clone().or(server.http.take());
            server.sentinel_port = ports.sentinel_port.or(server.sentinel_port);
        }
    }

    /// Gives `node` the TLS port `port`, 0 for none, and assumes the same for the nodes whose port is unknown.
    pub fn set_tls_port(&mut self, node: NodeNumber, port: u16) {
        self.server.tls_port = (port > 0).then_some(port);
        let id = self.cluster.nodes[node.as_usize()].id.clone();
        self.cluster.ports.get_or_insert_default(id).tls_port = self.server.tls_port;
        self.apply_default_tls_port();
    }

    /// Takes each TLS file from beside the configuration at `path`, if it is there. So the working directory does not decide whom
    /// a node or a tool trusts. Returns a warning for each different file of that name there, or in the directory of a node.
    fn take_files_beside(&mut self, path: &Path) -> Vec<String> {
        let of_node = |node: &NodeConfig| Some(self.server.dir.as_ref()?.join(directory_name(node.id.as_str())));
        let directories: Vec<_> = self.cluster.nodes.iter().filter_map(of_node).collect();
        let mut warnings = Vec::new();
        for file in self.server.tls_files_mut() {
            let beside = path.with_file_name(&*file);
            if beside.exists() {
                let mut candidates = vec![beside, file.clone()];
                candidates.extend(directories.iter().map(|directory| directory.join(&*file)));
                *file = find_file(file, &candidates, &mut warnings);
            } else if is_hidden(&beside) {
                *file = beside;
            }
        }
        warnings
    }

    fn apply_default_tls_port(&mut self) {
        let Some(port) = self.server.tls_port else { return };
        for node in &self.cluster.nodes {
            self.cluster.ports.get_or_insert_default(node.id.clone()).tls_port.get_or_insert(port);
        }
    }

    /// Checks the final settings of `node`, which may come from several sources, against each other.
    ///
    /// # Errors
    /// If a setting needs another one that is missing.
    pub fn check(&self, node: NodeNumber) -> Result<(), ConfigError> {
        let node = &self.cluster.nodes[node.as_usize()];
        let checked = self.server.check_disk().and_then(|()| self.check_tls(node));
        checked.and_then(|()| self.server.check_clients(node)).map_err(ConfigError::without_file)
    }

    /// Makes the clients' password the cluster's secret, if the cluster has none: nodes need no password, so any client
    /// could connect as a node. Call this once the password is final.
    pub fn apply_default_secret(&mut self) {
        if self.cluster.secret.is_none() {
            self.cluster.secret.clone_from(&self.server.requirepass);
        }
    }
}

impl ClusterConfig {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// If it cannot be read, and for the first mistake in it.
    pub fn load(path: impl AsRef<Path>) -> Result<LoadedConfig, ConfigError> {
        let file = path.as_ref().to_string_lossy();
        let mut config = Self::parse(&read(path.as_ref(), &file)?, &file)?;
        config.take_files_beside(path.as_ref());
        Ok(config)
    }

    /// The warnings about the files that the file at `path` names. A pipe has none, since no file is beside it.
    ///
    /// # Errors
    /// The file cannot be read or is not a valid configuration.
    pub fn named_file_warnings(path: &Path) -> Result<Vec<String>, ConfigError> {
        if !path.is_file() {
            return Ok(Vec::new());
        }
        let file = path.to_string_lossy();
        Ok(Self::parse(&read(path, &file)?, &file)?.take_files_beside(path))
    }

    /// Reads `text`, naming it `file_name` in errors.
    ///
    /// # Errors
    /// For the first mistake in it.
    pub fn parse(text: &str, file_name: &str) -> Result<LoadedConfig, ConfigError> {
        let document = Document { file: file_name, text };
        let mut raw = document.read()?;
        let mut config = LoadedConfig::default();
        document.settings(&raw, Section::Server, &mut config)?;
        let NodeTables { nodes, ports, zones } = document.nodes(raw.nodes.take())?;
        let users = document.users(raw.users.take().unwrap_or_default())?;
        let hash_tags = document.hash_tags(&raw)?;
        // No file can set a write quorum of 0, so that stands for the default until the replication factor is known.
        config.cluster = Self { nodes, ports, zones, users, hash_tags, write_quorum: 0, ..config.cluster };
        config.cluster.replication_factor = defaults::REPLICATION_FACTOR.min(node_count(&config.cluster));
        document.settings(&raw, Section::Cluster, &mut config)?;
        if config.cluster.write_quorum == 0 {
            config.cluster.write_quorum = defaults::write_quorum(config.cluster.replication_factor);
        }
        config.apply_default_secret();
        Ok(config)
    }
}

/// The text of the file at `path`, whose name in errors is `file`.
fn read(path: &Path, file: &str) -> Result<String, ConfigError> {
    let bytes = fs::read(path).map_err(|error| {
        ConfigError::of_file(file, format!("cannot be read: {error}; write the path of a readable file instead"))
    })?;
    decode(&bytes).map(Cow::into_owned).ok_or_else(|| {
        let valid = str::from_utf8(&bytes).map_or_else(|error| error.valid_up_to(), |_| 0);
        let message = "the text is in another encoding than UTF-8; write (save) the file as UTF-8 instead";
        ConfigError::at(file, line_number_at(&bytes, valid), message.to_owned())
    })
}

impl Document<'_> {
    /// The rules of `[hash_tags]`.
    fn hash_tags(self, raw: &RawFile) -> Result<HashTags, ConfigError> {
        let mut rules = HashTags::default();
        for (tag, entry) in raw.hash_tags.iter().flat_map(|table| &table.0) {
            let advice = "write a list of prefixes or libraries instead, such as `[\"mail:\"]` or `[\"@celery\"]`";
            let texts = entry
                .get_ref()
                .as_array()
                .and_then(|list| list.iter().map(|text| text.as_str().map(String::from)).collect());
            let rule = RuleChange::Add(
                tag.get_ref().clone(),
                texts.ok_or_else(|| self.wrong_type(tag.get_ref(), entry, advice))?,
            );
            rules = rules.after(&[rule]).map_err(|mistake| self.error_at(entry.span(), mistake))?;
        }
        Ok(rules)
    }

    /// Puts the values of one table into `config`.
    fn settings(self, raw: &RawFile, section: Section, config: &mut LoadedConfig) -> Result<(), ConfigError> {
        for setting in Setting::all().filter(|setting| setting.section == section) {
            let Some(entry) = raw.value_of(setting) else { continue };
            let text = self.setting_text(setting, entry, config)?;
            setting.set(config, text.as_bytes(), Source::File).map_err(|why| match setting.kind {
                Kind::OutputLimits => self.wrong_output_limits(setting.key, entry, &why),
                _ => self.wrong_value(setting.key, entry, &why),
            })?;
        }
        Ok(())
    }

    /// The value of a setting as a flag would have it, if its type in TOML is right. `config` has the settings before it.
    fn setting_text(
        self,
        setting: &Setting,
        entry: &Spanned<Value>,
        config: &LoadedConfig,
    ) -> Result<String, ConfigError> {
        let key = setting.key;
        let quoted = |example| Ok(self.text(key, entry.clone(), example)?.into_inner());
        let up_to = |max, meaning| Ok(self.number(entry, &NumericSetting::node_count(key, max, meaning))?.to_string());
        match (setting.kind, entry.get_ref()) {
            (Kind::Share, Value::Float(share)) => Ok(share.to_string()),
            // Tools that write the file, such as Helm, often have only text.
            (Kind::Number(_) | Kind::Share, Value::Integer(_) | Value::String(_))
            | (Kind::Memory | Kind::Switch | Kind::Choice(_) | Kind::SaveRules | Kind::Text(_), _) => {
                self.word(key, entry)
            }
            (Kind::Number(number), _) => Err(self.wrong_type(key, entry, &number.range_error(Source::File))),
            (Kind::Share, _) => Err(self.wrong_type(key, entry, Kind::SHARE_ADVICE)),
            (Kind::Replicas, _) => up_to(node_count(&config.cluster), "the number of nodes"),
            (Kind::Quorum, _) => up_to(config.cluster.replication_factor, "the replication factor"),
            (Kind::Path, _) => quoted("/path"),
            (Kind::Permissions, _) => quoted("770"),
            (Kind::OutputLimits, _) => quoted(OUTPUT_LIMITS_EXAMPLE),
            (Kind::Name, _) => self.name(key, entry.clone(), &setting.show(config)),
            (Kind::Password, _) => self.secret(key, entry.clone()),
        }
    }

    /// The whole number in `entry`.
    fn number(self, entry: &Spanned<Value>, range: &NumericSetting) -> Result<u16, ConfigError> {
        let number = entry.get_ref().as_integer().ok_or_else(|| self.wrong_type(range.key, entry, &range.advice()))?;
        let legal = u16::try_from(number).ok().filter(|&number| range.range().contains(&number.into()));
        legal.ok_or_else(|| self.wrong_value(range.key, entry, &range.advice()))
    }

    /// The port in `entry`, unless it is 0.
    pub(super) fn port(self, entry: Entry, range: &NumericSetting) -> Result<Option<u16>, ConfigError> {
        Ok(entry.map(|entry| self.number(&entry, range)).transpose()?.filter(|&port| port > 0))
    }

    /// The value in `entry`, parsed as on the command line.
    pub(super) fn parsed<T>(
        self,
        key: &str,
        entry: Entry,
        parse: fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(entry) = entry else { return Ok(None) };
        parse(&self.word(key, &entry)?).map(Some).map_err(|advice| self.wrong_value(key, &entry, &advice))
    }

    /// The value in `entry` as it is written on the command line, where true and false are `yes` and `no`.
    fn word(self, key: &str, entry: &Spanned<Value>) -> Result<String, ConfigError> {
        match entry.get_ref() {
            Value::String(text) => Ok(text.clone()),
            Value::Integer(number) => Ok(number.to_string()),
            Value::Boolean(on) => Ok(if *on { "yes" } else { "no" }.to_owned()),
            _ => Err(self.wrong_type(key, entry, "write text in quotes instead")),
        }
    }

    fn wrong_type(self, key: &str, entry: &Spanned<Value>, advice: &str) -> ConfigError {
        self.error_at(entry.span(), format!("`{key}` is {}; {advice}", kind(entry.get_ref())))
    }

    fn wrong_value(self, key: &str, entry: &Spanned<Value>, advice: &str) -> ConfigError {
        self.error_at(entry.span(), format!("`{key}` is {}; {advice}", written(entry.get_ref())))
    }

    /// Adds advice to `why`, which is in the words of Redis.
    fn wrong_output_limits(self, key: &str, entry: &Spanned<Value>, why: &str) -> ConfigError {
        let why = why.trim_end_matches('.');
        let advice =
            format!("write a class, a hard limit, a soft limit and seconds instead, such as `{OUTPUT_LIMITS_EXAMPLE}`");
        self.error_at(entry.span(), format!("`{key}` is {}: {why}; {advice}", written(entry.get_ref())))
    }

    /// The text in `entry`; `example` shows how to write one.
    pub(super) fn text(self, key: &str, entry: Spanned<Value>, example: &str) -> Result<Spanned<String>, ConfigError> {
        let span = entry.span();
        match entry.into_inner() {
            Value::String(text) => Ok(Spanned::new(span, text)),
            other => {
                let message = format!(
                    "`{key}` is {}; write text in quotes instead, such as `{key} = \"{example}\"`",
                    kind(&other)
                );
                Err(self.error_at(span, message))
            }
        }
    }

    /// The name in `entry`, one that can stand in messages.
    pub(super) fn name(self, key: &str, entry: Spanned<Value>, example: &str) -> Result<String, ConfigError> {
        let name = self.text(key, entry, example)?;
        if super::check_name(name.get_ref()).is_err() {
            let message = format!(
                "`{key}` is {:?}; write 1 to {NAME_BYTES_MAX} bytes without spaces, commas and control characters instead, \
                 such as `{key} = \"{example}\"`",
                name.get_ref()
            );
            return Err(self.error_at(name.span(), message));
        }
        Ok(name.into_inner())
    }

    /// A secret, which no error repeats.
    fn secret(self, key: &str, entry: Spanned<Value>) -> Result<String, ConfigError> {
        let secret = self.text(key, entry, "32 random characters")?;
        if !(1..=SECRET_BYTES_MAX).contains(&secret.get_ref().len()) {
            let bytes = secret.get_ref().len();
            let advice = format!("write 1 to {SECRET_BYTES_MAX} bytes, or leave the line out, instead");
            return Err(self.error_at(secret.span(), format!("`{key}` has {bytes} bytes; {advice}")));
        }
        Ok(secret.into_inner())
    }
}

fn node_count(cluster: &ClusterConfig) -> u16 {
    u16::try_from(cluster.nodes.len()).expect("at most NODES_MAX nodes")
}

/// A value as an error repeats it.
fn written(value: &Value) -> String {
    match value {
        Value::String(text) => format!("{text:?}"),
        Value::Integer(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Boolean(on) => on.to_string(),
        Value::Datetime(_) | Value::Array(_) | Value::Table(_) => kind(value).to_owned(),
    }
}

/// A value's kind, in the operator's words.
fn kind(value: &Value) -> &'static str {
    match value {
        Value::String(_) => "text in quotes",
        Value::Integer(_) => "a number",
        Value::Float(_) => "a number with a fraction",
        Value::Boolean(_) => "true or false",
        Value::Datetime(_) => "a date",
        Value::Array(_) => "a list",
        Value::Table(_) => "a table",
    }
}

//! The description of one setting, which every source reads: cluster.toml, flags, the environment, a redis.conf and CONFIG.
//!
//! A value arrives as text. Its [`Kind`] checks it and words any mistake in the style of the source, and then the field takes it.
//! The rows themselves are in `settings.rs`.

mod field;
mod kind;

pub(super) use field::Field;
pub use kind::{Kind, Source};
pub(super) use kind::{Number, Text};

/// The table of cluster.toml in which a setting stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Section {
    /// `[cluster]`.
    Cluster,
    /// `[server]`.
    Server,
}

impl Section {
    /// The line that begins it.
    #[must_use]
    pub fn header(self) -> &'static str {
        match self {
            Self::Cluster => "[cluster]",
            Self::Server => "[server]",
        }
    }
}

/// How a new value takes effect on a running node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// It does not: the setting is read when the node starts.
    AtStart,
    /// It does not: all nodes have to agree on the setting, so no flag or directive sets it either.
    Shared,
    /// It does not: a node that joins takes the value of the cluster, so no flag or directive sets it either.
    Inherited,
    /// At once, and without conditions.
    Live,
    /// If the system grants the open files for so many clients.
    OpenFiles,
    /// If `client_view` is `mixed`; the other views decide for themselves.
    MixedView,
    /// If the node has a directory.
    Disk,
    /// If the node has a TLS port, which loads its files again.
    Tls,
    /// It replaces the passwords of the default user.
    Password,
    /// It is sent to all nodes.
    Events,
    /// The node may have to count the memory of its keys.
    MemoryLimit,
    /// The node may have to prepare its keys for another policy. It is sent to all nodes.
    MemoryPolicy,
}

/// One setting of a configuration of type `C`.
pub struct Row<C> {
    /// Its key in cluster.toml, which is also the name of its field.
    pub key: &'static str,
    /// The table of that key.
    pub section: Section,
    /// What it does, for `--help` and the documentation.
    pub meaning: &'static str,
    /// The page of the documentation that says more.
    pub page: Option<&'static str>,
    /// Its names in CONFIG GET and CONFIG SET.
    pub names: Vec<String>,
    /// Its names in a redis.conf, each of which is a flag as well.
    pub directives: Vec<String>,
    /// The flag that `--help` shows, without its dashes.
    pub flag: String,
    /// Its environment variable.
    pub variable: String,
    /// Its heading in the short help. The flags of the other settings are read as directives, in their order.
    pub heading: Option<&'static str>,
    /// Which values are legal.
    pub kind: Kind,
    /// Whether and how a new value takes effect on a running node.
    pub effect: Effect,
    /// Whether it names something of the machine, such as a path or a port, in which nodes differ as a rule.
    pub is_of_machine: bool,
    /// Another spelling of the key.
    pub(super) other_key: Option<String>,
    /// The default in words, if it depends on something else.
    default_note: Option<&'static str>,
    field: fn(&C) -> &dyn Field,
    field_mut: fn(&mut C) -> &mut dyn Field,
    copy: fn(&C, &mut C),
}

impl<C> Row<C> {
    /// Whether a node may have a value of its own. Only then does the setting have a flag, a variable and directives.
    #[must_use]
    pub fn is_of_node(&self) -> bool {
        !matches!(self.effect, Effect::Shared | Effect::Inherited)
    }

    /// Whether CONFIG SET can change it.
    #[must_use]
    pub fn is_mutable(&self) -> bool {
        self.is_of_node() && self.effect != Effect::AtStart
    }

    /// Its legal values, in words.
    #[must_use]
    pub fn legal_values(&self) -> String {
        self.kind.legal_values()
    }

    /// Its default, in words, where `defaults` is a configuration in which nothing was set.
    pub fn default_in(&self, defaults: &C) -> String {
        let value = self.default_note.map_or_else(|| self.show(defaults), str::to_owned);
        if value.is_empty() { "none".to_owned() } else { value }
    }

    /// Its value as CONFIG GET shows it. Of a password it only says that there is one.
    pub fn show(&self, config: &C) -> String {
        self.kind.shown((self.field)(config).show())
    }

    /// Checks a value from `source` and puts it into `config`. The error does not repeat the value.
    ///
    /// # Errors
    /// The value is not legal for this setting.
    pub fn set(&self, config: &mut C, value: &[u8], source: Source) -> Result<(), String> {
        (self.field_mut)(config).set(&self.kind.check(value, source)?, source)
    }

    /// Gives `to` the value that `from` has.
    pub fn copy(&self, from: &C, to: &mut C) {
        (self.copy)(from, to);
    }

    /// A setting that is read at the start, and whose names all follow from its key.
    pub(super) fn new(
        section: Section,
        key: &'static str,
        meaning: &'static str,
        kind: Kind,
        field: fn(&C) -> &dyn Field,
        field_mut: fn(&mut C) -> &mut dyn Field,
        copy: fn(&C, &mut C),
    ) -> Self {
        let name = key.replace('_', "-");
        Self {
            key,
            section,
            meaning: meaning.trim(),
            page: None,
            names: vec![name.clone()],
            directives: vec![name.clone()],
            variable: variable_of(&name),
            flag: name,
            heading: None,
            kind,
            effect: Effect::AtStart,
            is_of_machine: matches!(kind, Kind::Path | Kind::Permissions),
            other_key: None,
            default_note: None,
            field,
            field_mut,
            copy,
        }
    }

    pub(super) fn effect(self, effect: Effect) -> Self {
        Self { effect, ..self }
    }

    pub(super) fn of_machine(self) -> Self {
        Self { is_of_machine: true, ..self }
    }

    pub(super) fn heading(self, heading: &'static str) -> Self {
        Self { heading: Some(heading), ..self }
    }

    pub(super) fn page(self, page: &'static str) -> Self {
        Self { page: Some(page), ..self }
    }

    pub(super) fn by_default(self, note: &'static str) -> Self {
        Self { default_note: Some(note), ..self }
    }

    pub(super) fn flag(self, flag: &str) -> Self {
        Self { flag: flag.to_owned(), variable: variable_of(flag), ..self }
    }

    /// Adds a name for CONFIG and a redis.conf.
    pub(super) fn alias(mut self, name: &str) -> Self {
        self.names.push(name.to_owned());
        self.directives.push(name.to_owned());
        self
    }

    /// As [`Self::alias`], but CONFIG knows no other name.
    pub(super) fn in_redis(self, name: &str) -> Self {
        self.not_in_config().alias(name)
    }

    pub(super) fn not_in_config(self) -> Self {
        Self { names: Vec::new(), ..self }
    }

    /// Makes the key its only directive, because the one with dashes means something else to Redis.
    pub(super) fn unlike_redis(self) -> Self {
        Self { directives: vec![self.key.to_owned()], ..self }
    }

    /// Lets cluster.toml spell the key with dashes, too.
    pub(super) fn dashed_key(self) -> Self {
        Self { other_key: Some(self.key.replace('_', "-")), ..self }
    }

    pub(super) fn has_key(&self, key: &str) -> bool {
        self.key == key || self.other_key.as_deref() == Some(key)
    }
}

fn variable_of(flag: &str) -> String {
    format!("RINGKV_{}", flag.replace('-', "_").to_uppercase())
}

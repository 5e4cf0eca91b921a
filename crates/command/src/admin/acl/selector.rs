//! A selector: commands, keys and channels that may be used together.

use ringkv_base::config::AclPubsubDefault;
use ringkv_base::health::stop::STOPPING_CHANNEL_PREFIX;
use ringkv_base::util::glob::{self, Case};

use crate::catalog::spec::{Access, CommandId, CommandSpec, Flags, KeySearch};

use super::command_rules::CommandRules;
use super::permissions::Denial;
use super::rule::{RuleError, RuleSource, is_word};

/// A glob pattern. Nearly all are a prefix and a star, which needs no matcher.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Pattern {
    text: Vec<u8>,
    is_prefix: bool,
}

impl Pattern {
    fn new(text: &[u8]) -> Result<Self, RuleError> {
        let is_prefix = text.strip_suffix(b"*").is_some_and(|head| !head.iter().any(|byte| b"*?[\\".contains(byte)));
        is_word(text).then(|| Self { text: text.to_vec(), is_prefix }).ok_or(RuleError::Syntax)
    }

    fn prefix(&self) -> Option<&[u8]> {
        self.is_prefix.then(|| &self.text[..self.text.len() - 1])
    }

    fn matches(&self, name: &[u8]) -> bool {
        match self.prefix() {
            Some(prefix) => name.starts_with(prefix),
            None => glob::matches(&self.text, name, Case::Sensitive),
        }
    }
}

/// Commands, keys and channels; none by default.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Selector {
    pub(super) commands: CommandRules,
    pub(super) all_keys: bool,
    keys: Vec<(Pattern, Access)>,
    all_channels: bool,
    channels: Vec<Pattern>,
}

impl Selector {
    /// A selector before the first rule from `source`.
    pub(super) fn new(source: RuleSource) -> Self {
        Self { all_channels: source == RuleSource::Operator(AclPubsubDefault::AllChannels), ..Self::default() }
    }

    pub(super) fn unlimited() -> Self {
        Self { commands: CommandRules::all(true), all_keys: true, all_channels: true, ..Self::default() }
    }

    pub(super) fn is_unlimited(&self) -> bool {
        self.all_keys && self.all_channels && self.commands.allows_all()
    }

    pub(super) fn apply(&mut self, rule: &[u8], source: RuleSource) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_slice() {
            // Of Valkey 9.1. Every user may use all databases.
            b"" | b"alldbs" => {}
            b"resetdbs" | [b'd', b'b', b'=', ..] => return Err(RuleError::Databases),
            b"allkeys" | b"~*" => (self.all_keys, self.keys) = (true, Vec::new()),
            b"resetkeys" => (self.all_keys, self.keys) = (false, Vec::new()),
            b"allchannels" | b"&*" => (self.all_channels, self.channels) = (true, Vec::new()),
            b"resetchannels" => (self.all_channels, self.channels) = (false, Vec::new()),
            b"allcommands" | b"+@all" => self.commands = CommandRules::all(true),
            b"nocommands" | b"-@all" => self.commands = CommandRules::all(false),
            [sign @ (b'+' | b'-'), name @ ..] => self.commands.apply(*sign == b'+', name, source)?,
            [b'~' | b'%', ..] if self.all_keys => return Err(RuleError::AfterAllKeys),
            [b'~', ..] => self.add_keys(Pattern::new(&rule[1..])?, Access::FULL),
            [b'%', rest @ ..] => {
                let letters = &rest[..memchr::memchr(b'~', rest).unwrap_or(rest.len())];
                if letters.is_empty() || !letters.iter().all(|letter| b"rw".contains(letter)) {
                    return Err(RuleError::Syntax);
                }
                let access = Access { read: letters.contains(&b'r'), write: letters.contains(&b'w') };
                self.add_keys(Pattern::new(rule.get(letters.len() + 2..).unwrap_or_default())?, access);
            }
            [b'&', ..] if self.all_channels => return Err(RuleError::AfterAllChannels),
            [b'&', ..] => {
                let pattern = Pattern::new(&rule[1..])?;
                if !self.channels.contains(&pattern) {
                    self.channels.push(pattern);
                }
            }
            _ => return Err(RuleError::Syntax),
        }
        Ok(())
    }

    fn add_keys(&mut self, pattern: Pattern, added: Access) {
        match self.keys.iter_mut().find(|(known, _)| *known == pattern) {
            Some((_, access)) => *access = Access { read: access.read | added.read, write: access.write | added.write },
            None => self.keys.push((pattern, added)),
        }
    }

    /// Checks a request that has the right number of arguments. `name_of` makes a key's name of its argument.
    pub(super) fn check(
        &self,
        spec: &CommandSpec,
        args: &[&[u8]],
        name_of: impl Fn(&[u8]) -> &[u8],
    ) -> Result<(), Denial> {
        if !self.commands.allows(spec.id, args.get(1).copied()) && !spec.flags.contains(Flags::NO_AUTH) {
            return Err(Denial::Command);
        }
        if spec.flags.contains(Flags::PUBSUB) {
            return self.check_channels(spec.id, args);
        }
        if self.all_keys {
            return Ok(());
        }
        spec.keys_with_access(args).try_for_each(|(position, flags)| {
            let name = name_of(args[position]);
            let needed = spec.key_access.map_or_else(|| Access::at_most(flags), |needed| needed(args));
            let is_allowed = self.keys.iter().any(|(pattern, access)| access.covers(needed) && pattern.matches(name));
            if is_allowed { Ok(()) } else { Err(Denial::Key(position)) }
        })?;
        let has_patterns = spec.key_specs().any(|keys| keys.search == KeySearch::SortPatterns);
        if has_patterns { self.check_sort(&args[2..]) } else { Ok(()) }
    }

    /// The first prefix among the patterns of keys, or the empty one.
    pub(super) fn first_prefix(&self) -> &[u8] {
        self.keys.iter().find_map(|(pattern, _)| pattern.prefix()).unwrap_or_default()
    }

    /// Whether a command may use all keys with a prefix as `flags` say, whatever its other arguments are.
    pub(super) fn allows_prefix(&self, prefix: &[u8], flags: &[&str]) -> bool {
        self.keys
            .iter()
            .any(|(pattern, access)| pattern.prefix() == Some(prefix) && access.covers(Access::at_most(flags)))
    }

    /// Whether every key with this prefix may be used as `needed`.
    pub(super) fn covers_prefix(&self, prefix: &[u8], needed: Access) -> bool {
        let covers = |(pattern, access): &(Pattern, Access)| {
            access.covers(needed) && pattern.prefix().is_some_and(|allowed| prefix.starts_with(allowed))
        };
        self.all_keys || self.keys.iter().any(covers)
    }

    fn check_channels(&self, id: CommandId, args: &[&[u8]]) -> Result<(), Denial> {
        let end = match id {
            CommandId::Publish | CommandId::SPublish => 2,
            CommandId::Subscribe | CommandId::SSubscribe | CommandId::PSubscribe => args.len(),
            _ => return Ok(()),
        };
        let denied = (1..end).find(|&position| !self.allows_channel(args[position], id == CommandId::PSubscribe));
        denied.map_or(Ok(()), |position| Err(Denial::Channel(position)))
    }

    /// Which keys the patterns of SORT lead to depends on the data, so they need the permission to read all keys.
    fn check_sort(&self, options: &[&[u8]]) -> Result<(), Denial> {
        if self.keys.iter().any(|(pattern, access)| access.read && pattern.text == b"*") {
            return Ok(());
        }
        let mut options = options.iter();
        while let Some(option) = options.next() {
            let option = option.to_ascii_lowercase();
            if matches!(&*option, b"by" | b"get" | b"store")
                && let Some(value) = options.next()
            {
                match &*option {
                    b"by" if value.contains(&b'*') => return Err(Denial::SortOption("BY")),
                    b"get" => return Err(Denial::SortOption("GET")),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// A pattern of PSUBSCRIBE has to be one of the allowed patterns, letter for letter.
    pub(super) fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        let announces_stop = !is_pattern && name.starts_with(STOPPING_CHANNEL_PREFIX.as_bytes());
        if announces_stop && !self.commands.allows(CommandId::Shutdown, None) {
            return false;
        }
        self.all_channels
            || self.channels.iter().any(|allowed| if is_pattern { allowed.text == name } else { allowed.matches(name) })
    }

    pub(super) fn key_rules(&self) -> Vec<Vec<u8>> {
        let rule = |(pattern, access): &(Pattern, Access)| {
            let prefix = match *access {
                // No further pattern could follow `~*`.
                Access::FULL if pattern.text == b"*" => "%RW~",
                Access::FULL => "~",
                Access { read: true, .. } => "%R~",
                Access { .. } => "%W~",
            };
            [prefix.as_bytes(), &pattern.text].concat()
        };
        if self.all_keys { vec![b"~*".to_vec()] } else { self.keys.iter().map(rule).collect() }
    }

    pub(super) fn channel_rules(&self) -> Vec<Vec<u8>> {
        let rule = |pattern: &Pattern| [b"&", &*pattern.text].concat();
        if self.all_channels { vec![b"&*".to_vec()] } else { self.channels.iter().map(rule).collect() }
    }

    /// The rules that make this selector from an empty one.
    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        let mut rules = self.key_rules();
        rules.extend((!self.all_channels).then(|| b"resetchannels".to_vec()));
        rules.extend(self.channel_rules());
        rules.extend(self.commands.rules());
        rules
    }
}

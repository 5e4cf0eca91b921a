//! Which commands a selector allows: the rules `+command`, `-command`, `+@category` and `-@category`.
//!
//! The rules are kept beside their result, and only they are shown and stored. So `+@read` also covers the commands that a
//! later release adds to the category.

use crate::catalog::spec::{Categories, CommandId, CommandSpec};
use crate::catalog::table;
use crate::catalog::unsupported::Reason;

use super::rule::{RuleError, RuleSource, is_word};

/// The categories of Redis 8 and of the modules of Valkey, none of whose commands ringkv has.
const MISSING_CATEGORIES: [&str; 7] = ["array", "bloom", "cms", "cuckoo", "tdigest", "timeseries", "topk"];

/// A set of commands, and the rules that have made it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct CommandRules {
    /// Whether the rules begin with `+@all` instead of `-@all`.
    begins_with_all: bool,
    /// The rules behind that, in lower case, without those that a later one of the same name has overruled.
    rules: Vec<Vec<u8>>,
    /// By [`CommandId`]. Commands beyond its end are as `begins_with_all` says.
    allowed: Vec<bool>,
    /// Commands that are allowed with a certain first argument, as by `+select|0`.
    first_arguments: Vec<(CommandId, Vec<u8>)>,
}

impl CommandRules {
    /// All commands, or none.
    pub(super) fn all(are_allowed: bool) -> Self {
        Self { begins_with_all: are_allowed, ..Self::default() }
    }

    pub(super) fn allows_all(&self) -> bool {
        self.begins_with_all && self.rules.is_empty()
    }

    pub(super) fn allows(&self, id: CommandId, first_argument: Option<&[u8]>) -> bool {
        self.allowed.get(id as usize).copied().unwrap_or(self.begins_with_all)
            || first_argument.is_some_and(|given| {
                self.first_arguments.iter().any(|(command, word)| *command == id && word.eq_ignore_ascii_case(given))
            })
    }

    /// Allows or forbids what `name`, in lower case, stands for.
    pub(super) fn apply(&mut self, allow: bool, name: &[u8], source: RuleSource) -> Result<(), RuleError> {
        if let Some(category) = name.strip_prefix(b"@") {
            // Such a rule allows and forbids nothing, so it is not kept.
            if MISSING_CATEGORIES.iter().any(|missing| missing.as_bytes() == category) {
                return Ok(());
            }
            commands_in(category).ok_or(RuleError::UnknownName)?.for_each(|spec| self.set(spec.id, allow));
        } else if let Some(command) = table::find_visible(name) {
            std::iter::once(command).chain(command.subcommands).for_each(|spec| self.set(spec.id, allow));
        } else if !is_missing_command(name) {
            let applied = if allow { self.allow_first_argument(name) } else { Err(RuleError::UnknownName) };
            if source != RuleSource::Node {
                applied?;
            }
        }
        self.rules.retain(|rule| !matches!(rule[1..].strip_prefix(name), Some([] | [b'|', ..])));
        self.rules.push([if allow { b"+" } else { b"-" }, name].concat());
        Ok(())
    }

    fn set(&mut self, id: CommandId, allow: bool) {
        self.allowed.resize(self.allowed.len().max(id as usize + 1), self.begins_with_all);
        self.allowed[id as usize] = allow;
        self.first_arguments.retain(|(command, _)| *command != id);
    }

    fn allow_first_argument(&mut self, name: &[u8]) -> Result<(), RuleError> {
        let bar = memchr::memrchr(b'|', name).ok_or(RuleError::UnknownName)?;
        let (command, argument) = (table::find_visible(&name[..bar]).ok_or(RuleError::UnknownName)?, &name[bar + 1..]);
        if command.name.contains('|') {
            return Err(RuleError::ArgumentOfSubcommand);
        }
        if argument.is_empty() || !is_word(argument) {
            return Err(RuleError::Syntax);
        }
        if !command.subcommands.is_empty() {
            return Err(RuleError::UnknownName);
        }
        if !self.allows(command.id, Some(argument)) {
            self.first_arguments.push((command.id, argument.to_vec()));
        }
        Ok(())
    }

    /// The rules that make this set from any other.
    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        let first = if self.begins_with_all { b"+@all" } else { b"-@all" };
        std::iter::once(first.to_vec()).chain(self.rules.iter().cloned()).collect()
    }
}

/// Whether only Redis has this command or subcommand. Rules that were written for Redis may name it.
fn is_missing_command(name: &[u8]) -> bool {
    let container = &name[..memchr::memchr(b'|', name).unwrap_or(name.len())];
    is_word(name) && (Reason::of(name).is_redis_command() || Reason::of(container).is_redis_command())
}

/// The commands and subcommands of a category, named without `@` in any case; `None` if there is no such category.
pub(super) fn commands_in(category: &[u8]) -> Option<impl Iterator<Item = &'static CommandSpec>> {
    let category = Categories::ALL.names().find(|name| name.as_bytes()[1..].eq_ignore_ascii_case(category))?;
    Some(
        table::everything()
            .filter(move |spec| !spec.is_internal() && spec.categories().names().any(|name| name == category)),
    )
}

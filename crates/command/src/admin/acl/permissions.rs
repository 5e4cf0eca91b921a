//! All that a user may do, and what a client is told when it tries something else.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;

use crate::catalog::spec::{Access, CommandId, CommandSpec};
use crate::errors::{CommandError, sanitize};

use super::rule::{RuleError, RuleSource, SEPARATOR};
use super::selector::Selector;

/// The reason why a request is not allowed. Of several selectors, the one that gets furthest in this order gives the
/// reason.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Denial {
    Command,
    /// The key at this position among the arguments.
    Key(usize),
    /// The channel at this position among the arguments.
    Channel(usize),
    /// BY or GET.
    SortOption(&'static str),
}

impl Denial {
    /// The error for a client's own request.
    pub(super) fn error(self, spec: &CommandSpec, user: &[u8]) -> CommandError {
        CommandError::text(match self {
            Self::Command => format!("NOPERM User {} {}", sanitize(user), self.reason(spec)),
            Self::Key(_) | Self::Channel(_) => format!("NOPERM {}", self.reason(spec)),
            Self::SortOption(_) => format!("ERR {}", self.reason(spec)),
        })
    }

    /// The error for a request of a script.
    pub(crate) fn script_error(self, spec: &CommandSpec) -> String {
        const FAILURE: &str = "ERR ACL failure in script";
        match self {
            // Only the user's permissions travel with a script, and not its name.
            Self::Command => format!("{FAILURE}: This user {}", self.reason(spec)),
            Self::Key(_) | Self::Channel(_) => format!("{FAILURE}: {}", self.reason(spec)),
            Self::SortOption(_) => format!("ERR {}", self.reason(spec)),
        }
    }

    /// How both errors end.
    fn reason(self, spec: &CommandSpec) -> String {
        match self {
            Self::Command => format!("has no permissions to run the '{}' command", spec.name),
            Self::Key(_) => "No permissions to access a key".to_owned(),
            Self::Channel(_) => "No permissions to access a channel".to_owned(),
            Self::SortOption(option) => format!("{option} option of SORT denied due to insufficient ACL permissions."),
        }
    }
}

/// The selectors of a user. A request is allowed if one of them allows all of it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Permissions {
    /// What rules outside of parentheses change.
    pub(super) root: Selector,
    pub(super) others: Vec<Selector>,
}

impl Permissions {
    pub(super) fn apply(&mut self, rule: &[u8], source: RuleSource) -> Result<(), RuleError> {
        match rule {
            [b'(', inner @ .., b')'] => {
                let mut selector = Selector::new(source);
                inner.split(u8::is_ascii_whitespace).try_for_each(|rule| selector.apply(rule, source))?;
                self.others.push(selector);
            }
            _ if rule.eq_ignore_ascii_case(b"clearselectors") => self.others.clear(),
            _ => self.root.apply(rule, source)?,
        }
        Ok(())
    }

    /// Checks a request that has the right number of arguments. `name_of` makes a key's name of its argument.
    pub(crate) fn check(
        &self,
        spec: &CommandSpec,
        args: &[&[u8]],
        name_of: impl Fn(&[u8]) -> &[u8] + Copy,
    ) -> Result<(), Denial> {
        let Err(mut denial) = self.root.check(spec, args, name_of) else { return Ok(()) };
        for selector in &self.others {
            let Err(other) = selector.check(spec, args, name_of) else { return Ok(()) };
            denial = denial.max(other);
        }
        Err(denial)
    }

    pub(super) fn allows_command(&self, id: CommandId) -> bool {
        std::iter::once(&self.root).chain(&self.others).any(|selector| selector.commands.allows(id, None))
    }

    /// Whether one selector allows this command, and every key with these prefixes.
    pub(super) fn allows_prefixes(&self, id: CommandId, index: &[u8], prefixes: &[Bytes], needed: Access) -> bool {
        std::iter::once(&self.root).chain(&self.others).any(|selector| {
            selector.commands.allows(id, Some(index))
                && prefixes.iter().all(|prefix| selector.covers_prefix(prefix, needed))
        })
    }

    pub(super) fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        std::iter::once(&self.root).chain(&self.others).any(|selector| selector.allows_channel(name, is_pattern))
    }

    /// The rules that make these permissions from none.
    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        let mut rules = self.root.rules();
        rules.extend(self.others.iter().map(|selector| [b"(", &*selector.rules().join(&b' '), b")"].concat()));
        rules
    }

    /// The form in which they are sent with a script.
    pub(crate) fn encode(&self) -> Vec<u8> {
        self.rules().join(&SEPARATOR)
    }

    /// Reads what [`Self::encode`] has written. A thread keeps its latest results, because expanding a category takes
    /// longer than most scripts run.
    pub(crate) fn decode(text: &[u8]) -> Option<Rc<Self>> {
        const KEPT_MAX: usize = 16;
        thread_local! {
            static LATEST: RefCell<Vec<(Vec<u8>, Rc<Permissions>)>> = const { RefCell::new(Vec::new()) };
        }
        LATEST.with_borrow_mut(|latest| {
            if let Some((_, permissions)) = latest.iter().find(|(known, _)| known == text) {
                return Some(Rc::clone(permissions));
            }
            let mut permissions = Self::default();
            text.split(|&byte| byte == SEPARATOR)
                .try_for_each(|rule| permissions.apply(rule, RuleSource::Node))
                .ok()?;
            latest.truncate(KEPT_MAX - 1);
            latest.insert(0, (text.to_vec(), Rc::new(permissions)));
            Some(Rc::clone(&latest[0].1))
        })
    }
}

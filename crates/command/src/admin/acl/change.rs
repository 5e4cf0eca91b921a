//! A change of one user, as it is stored and sent to other nodes: a line of its version, the user's name and all of the
//! user's rules, with tabs between them. A line without rules deletes the user.

use ringkv_base::version::Version;

use super::DEFAULT_USER;
use super::rule::{RuleSource, SEPARATOR};
use super::user::User;

/// The whole state of a user after ACL SETUSER or DELUSER. Of two changes, the one with the higher version wins.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct UserChange {
    pub(super) version: Version,
    pub(super) name: Vec<u8>,
    /// `None` if it is deleted.
    pub(super) user: Option<User>,
}

/// A text of changes is damaged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {0} does not describe a user")]
pub(super) struct InvalidLine(usize);

impl UserChange {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut fields = vec![self.version.to_text().to_vec(), self.name.clone()];
        fields.extend(self.user.iter().flat_map(User::stored_rules));
        let mut line = fields.join(&SEPARATOR);
        line.push(b'\n');
        line
    }

    /// Reads lines. Those that are not `is_wanted` by name and version are skipped without a look at their rules.
    pub(super) fn decode_all(
        text: &[u8],
        is_wanted: impl Fn(&[u8], Version) -> bool,
    ) -> Result<Vec<Self>, InvalidLine> {
        let mut changes = Vec::new();
        for (line, number) in text.split_inclusive(|&byte| byte == b'\n').zip(1..) {
            let invalid = InvalidLine(number);
            let mut fields = line.strip_suffix(b"\n").ok_or(invalid)?.split(|&byte| byte == SEPARATOR);
            let (version, name) = fields.next().and_then(Version::parse).zip(fields.next()).ok_or(invalid)?;
            if !is_wanted(name, version) {
                continue;
            }
            let mut user = None;
            for rule in fields {
                user.get_or_insert_with(|| User::blank(name, RuleSource::Node))
                    .apply(rule, RuleSource::Node)
                    .map_err(|_| invalid)?;
            }
            if user.is_none() && name == DEFAULT_USER {
                return Err(invalid);
            }
            changes.push(Self { version, name: name.to_vec(), user });
        }
        Ok(changes)
    }
}

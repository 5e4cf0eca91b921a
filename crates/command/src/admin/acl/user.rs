//! A user: whether it can log in, with which passwords, and what it may do then.

use std::fmt;

use ring::digest::{SHA256, digest};
use ringkv_base::config::Secret;
use subtle::ConstantTimeEq;

use super::permissions::Permissions;
use super::rule::{RuleError, RuleSource, hex};
use super::selector::Selector;

/// The passwords of a user; by default none is right.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct Passwords {
    /// `nopass`: every password is right.
    pub(super) accepts_any: bool,
    /// SHA-256 in hexadecimal digits. The passwords themselves are not kept.
    hashes: Vec<Vec<u8>>,
}

impl Passwords {
    pub(super) fn of_requirepass(password: Option<&Secret>) -> Self {
        let hashes = password.iter().map(|password| hash(password.reveal().as_bytes())).collect();
        Self { accepts_any: password.is_none(), hashes }
    }

    /// Applies a rule; false if it is not about passwords.
    fn apply(&mut self, rule: &[u8]) -> Result<bool, RuleError> {
        match rule {
            [b'>', password @ ..] => self.add(hash(password)),
            [b'<', password @ ..] => self.remove(&hash(password))?,
            [b'#', hash @ ..] => self.add(valid_hash(hash)?.to_vec()),
            [b'!', hash @ ..] => self.remove(valid_hash(hash)?)?,
            _ if rule.eq_ignore_ascii_case(b"nopass") => *self = Self { accepts_any: true, hashes: Vec::new() },
            _ if rule.eq_ignore_ascii_case(b"resetpass") => *self = Self::default(),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn add(&mut self, hash: Vec<u8>) {
        self.accepts_any = false;
        if !self.hashes.contains(&hash) {
            self.hashes.push(hash);
        }
    }

    fn remove(&mut self, hash: &[u8]) -> Result<(), RuleError> {
        let position = self.hashes.iter().position(|known| known == hash).ok_or(RuleError::NoSuchPassword)?;
        self.hashes.remove(position);
        Ok(())
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

pub(super) fn hash(password: &[u8]) -> Vec<u8> {
    hex(digest(&SHA256, password).as_ref())
}

fn valid_hash(hash: &[u8]) -> Result<&[u8], RuleError> {
    let is_valid = hash.len() == 64 && hash.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    is_valid.then_some(hash).ok_or(RuleError::InvalidHash)
}

/// A user; by default one that is switched off and may do nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct User {
    is_enabled: bool,
    pub(super) passwords: Passwords,
    /// Whether the passwords are this node's `requirepass`. They are neither shown nor stored nor sent to other nodes
    /// then, so that the setting keeps working after a change of the user's permissions.
    pub(super) uses_requirepass: bool,
    /// Only shown: the payload of RESTORE is always checked.
    payload_flag: Option<&'static str>,
    pub(super) permissions: Permissions,
}

impl User {
    /// A user before the first rule from `source`.
    pub(super) fn new(source: RuleSource) -> Self {
        Self { permissions: Permissions { root: Selector::new(source), others: Vec::new() }, ..Self::default() }
    }

    /// The user `default` as it is without any rules.
    pub(super) fn unlimited() -> Self {
        let permissions = Permissions { root: Selector::unlimited(), others: Vec::new() };
        Self { is_enabled: true, uses_requirepass: true, permissions, ..Self::default() }
    }

    /// What the rules in a file or of another node are applied to.
    pub(super) fn blank(name: &[u8], source: RuleSource) -> Self {
        Self { uses_requirepass: name == super::DEFAULT_USER, ..Self::new(source) }
    }

    pub(super) fn apply(&mut self, rule: &[u8], source: RuleSource) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_slice() {
            b"on" => self.is_enabled = true,
            b"off" => self.is_enabled = false,
            b"sanitize-payload" => self.payload_flag = Some("sanitize-payload"),
            b"skip-sanitize-payload" => self.payload_flag = Some("skip-sanitize-payload"),
            b"reset" => *self = Self { payload_flag: Some("sanitize-payload"), ..Self::new(source) },
            _ if self.passwords.apply(rule)? => self.uses_requirepass = false,
            _ => self.permissions.apply(rule, source)?,
        }
        Ok(())
    }

    /// Whether the password with this [`hash`] logs the user in.
    pub(super) fn accepts(&self, hash: &[u8]) -> bool {
        let Passwords { accepts_any, hashes } = &self.passwords;
        self.is_enabled & hashes.iter().fold(*accepts_any, |found, known| found | bool::from(known.ct_eq(hash)))
    }

    /// Whether `password` is among its passwords, even if it is switched off.
    pub(super) fn has_password(&self, password: &Secret) -> bool {
        self.passwords.hashes.contains(&hash(password.reveal().as_bytes()))
    }

    /// Whether it logs in without a password.
    pub(super) fn is_open(&self) -> bool {
        self.is_enabled && self.passwords.accepts_any
    }

    /// Whether it is switched on, but no password is right.
    pub(super) fn lacks_password(&self) -> bool {
        self.is_enabled && !self.uses_requirepass && self.passwords == Passwords::default()
    }

    pub(super) fn flags(&self) -> Vec<&'static str> {
        let state = if self.is_enabled { "on" } else { "off" };
        [Some(state), self.passwords.accepts_any.then_some("nopass"), self.payload_flag].into_iter().flatten().collect()
    }

    /// The hashes for ACL LIST and GETUSER. That of `requirepass` is hidden, since it may also be the cluster's secret.
    pub(super) fn shown_hashes(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.passwords.hashes.iter().map(|hash| if self.uses_requirepass { b"(hidden)" } else { hash.as_slice() })
    }

    /// The rules that ACL LIST shows.
    pub(super) fn shown_rules(&self) -> Vec<Vec<u8>> {
        let hashes = self.shown_hashes().map(|hash| [b"#", hash].concat());
        self.flags().into_iter().map(Vec::from).chain(hashes).chain(self.permissions.rules()).collect()
    }

    /// The rules that make this user from a [blank](Self::blank) one.
    pub(super) fn stored_rules(&self) -> Vec<Vec<u8>> {
        match self.uses_requirepass {
            true => Self { passwords: Passwords::default(), ..self.clone() }.shown_rules(),
            false => std::iter::once(b"resetpass".to_vec()).chain(self.shown_rules()).collect(),
        }
    }
}

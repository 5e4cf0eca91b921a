//! The users that a redis.conf or an `aclfile` declares.
//!
//! To Redis, quotes in an `aclfile` are ordinary characters, whereas 0.2.0 read that file like a redis.conf. Both kinds of files
//! are in use. So quotes are removed if the file is wrong with them, and from a line whose name has some: a user called
//! `"default"` would leave the real one without its password.

use std::collections::BTreeSet;
use std::path::Path;

use ringkv_base::config::{Secret, UserConfig, decode};
use ringkv_command::Users;

use super::files::{lines, read_file, split};

const QUOTES_REMOVED: &str =
    "its quotes are read as in a redis.conf, which Redis does not do; write the line without them";
const QUOTES_KEPT: &str = "its quotes are part of its name, passwords or patterns, as in Redis, whereas 0.2.0 removed them; \
                           leave them out if they are not meant";

/// The name and the rules of a user.
#[derive(PartialEq, Eq)]
pub(super) struct Declaration {
    name: String,
    rules: String,
}

impl Declaration {
    /// Takes the words behind `user`.
    pub(super) fn of(words: &[String]) -> Result<Self, &'static str> {
        let (name, rules) = words.split_first().ok_or("write a name and rules")?;
        if rules.iter().any(|rule| rule.starts_with('>') && rule.contains(char::is_whitespace)) {
            return Err("a password has a space in it; write `#` and its SHA-256 instead");
        }
        Ok(Self { name: name.clone(), rules: rules.join(" ") })
    }

    pub(super) fn at(self, file: Option<&Path>, line: usize) -> UserConfig {
        let file = file.map(Path::to_owned);
        UserConfig { name: self.name, rules: Secret::new(self.rules), file, line, warning: None }
    }

    /// Reads a line as Redis reads an `aclfile`.
    fn literal(line: &[u8]) -> Result<Self, &'static str> {
        let text = str::from_utf8(line).map_err(|_| "write the line in UTF-8")?;
        match text.split_ascii_whitespace().collect::<Vec<_>>()[..] {
            [first, name, ref rules @ ..] if first.eq_ignore_ascii_case("user") => {
                Ok(Self { name: name.to_owned(), rules: rules.join(" ") })
            }
            _ => Err("write `user`, a name and rules"),
        }
    }

    /// The same `line` without its quotes, or else without those of its name; `None` if that changes nothing or is wrong.
    fn unquoted(&self, line: &[u8]) -> Option<Self> {
        let read = |line: &[u8]| Self::of(split(line).ok()?.get(1..)?).ok();
        let with_plain_name = || {
            let name = read(format!("user {}", self.name).as_bytes())?.name;
            Some(Self { name, rules: self.rules.clone() })
        };
        let is_alternative = |other: &Self| other != self && other.is_valid();
        read(line).filter(is_alternative).or_else(|| with_plain_name().filter(is_alternative))
    }

    fn is_valid(&self) -> bool {
        Users::can_declare(&self.name, &self.rules)
    }
}

/// Whether `file` has more than users. A pipe can be read only once, so it is not looked at.
pub(super) fn has_other_directives(file: &Path) -> Result<bool, String> {
    Ok(file.is_file() && numbered_lines(file)?.iter().any(|(_, line)| Declaration::literal(line).is_err()))
}

/// Adds the users of an `aclfile`. An error names the file and the line, but no word of it, which may be a password.
pub(crate) fn read_acl_file(file: &Path, users: &mut Vec<UserConfig>) -> Result<(), String> {
    let error = |number: usize, why: &str| format!("{}:{number}: {why}", file.display());
    let mut names: BTreeSet<String> = users.iter().map(|user| user.name.clone()).collect();
    let mut readings = Vec::new();
    for (number, line) in numbered_lines(file)? {
        let literal = Declaration::literal(&line).map_err(|why| error(number, why))?;
        let unquoted = literal.unquoted(&line);
        names.insert(literal.name.clone());
        readings.push((number, literal, unquoted));
    }
    let uses_quoting = readings.iter().any(|(_, literal, unquoted)| unquoted.is_some() && !literal.is_valid());
    for (number, literal, unquoted) in readings {
        let is_meant = unquoted.as_ref().is_some_and(|unquoted| match unquoted.name == literal.name {
            true => uses_quoting,
            false => names.insert(unquoted.name.clone()),
        });
        let (chosen, warning) = match unquoted {
            Some(unquoted) if is_meant => (unquoted, Some(QUOTES_REMOVED)),
            Some(_) => (literal, Some(QUOTES_KEPT)),
            None => (literal, None),
        };
        declare(UserConfig { warning, ..chosen.at(Some(file), number) }, users).map_err(|why| error(number, why))?;
    }
    Ok(())
}

/// The lines of `file` that are neither empty nor comments.
fn numbered_lines(file: &Path) -> Result<Vec<(usize, Vec<u8>)>, String> {
    let bytes = read_file(file)?;
    let text = decode(&bytes);
    let numbered = (1..).zip(lines(text.as_deref().map_or(&bytes, str::as_bytes)).map(<[u8]>::to_vec));
    Ok(numbered.filter(|(_, line)| !matches!(line[..], [] | [b'#', ..])).collect())
}

/// Adds `user`, unless its name is taken.
pub(super) fn declare(user: UserConfig, users: &mut Vec<UserConfig>) -> Result<(), &'static str> {
    if users.iter().any(|other| other.name == user.name) {
        return Err("another line declares this user too; write it once");
    }
    users.push(user);
    Ok(())
}

//! The users that a redis.conf or an `aclfile` declares.
//!
//! A `user` line of a redis.conf may quote its words. In an `aclfile`, quotes are ordinary characters, as they are to
//! Redis. A quoted name is refused there: a user called `"default"` would leave the real one without its password.

use std::path::Path;

use ringkv_base::config::{Secret, UserConfig, decode};

use super::files::{lines, read_file};

/// The name and the rules of a user.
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
        UserConfig { name: self.name, rules: Secret::new(self.rules), file, line }
    }

    /// Reads a line of an `aclfile`.
    fn of_acl_line(line: &[u8]) -> Result<Self, &'static str> {
        let text = str::from_utf8(line).map_err(|_| "write the line in UTF-8")?;
        match text.split_ascii_whitespace().collect::<Vec<_>>()[..] {
            [first, name, ref rules @ ..] if first.eq_ignore_ascii_case("user") => {
                if name.ends_with(['"', '\'']) {
                    return Err("in an `aclfile`, quotes would be a part of the name; write it without them");
                }
                Ok(Self { name: name.to_owned(), rules: rules.join(" ") })
            }
            _ => Err("write `user`, a name and rules"),
        }
    }
}

/// Adds the users of an `aclfile`. An error names the file and the line, but no word of it, which may be a password.
pub(crate) fn read_acl_file(file: &Path, users: &mut Vec<UserConfig>) -> Result<(), String> {
    let bytes = read_file(file)?;
    let text = decode(&bytes);
    for (number, line) in (1..).zip(lines(text.as_deref().map_or(&bytes, str::as_bytes))) {
        if matches!(line, [] | [b'#', ..]) {
            continue;
        }
        Declaration::of_acl_line(line)
            .and_then(|declaration| declare(declaration.at(Some(file), number), users))
            .map_err(|why| format!("{}:{number}: {why}", file.display()))?;
    }
    Ok(())
}

/// Adds `user`, unless its name is taken.
pub(super) fn declare(user: UserConfig, users: &mut Vec<UserConfig>) -> Result<(), &'static str> {
    if users.iter().any(|other| other.name == user.name) {
        return Err("another line declares this user too; write it once");
    }
    users.push(user);
    Ok(())
}

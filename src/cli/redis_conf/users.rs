//! The users that a redis.conf or an `aclfile` declares. The words of an `aclfile` have neither quotes nor escapes.

use std::path::Path;

use super::files::{lines, read_file};
use crate::config::{Secret, UserConfig, decode};

/// Adds the users of an `aclfile`. An error names the file and the line, but no word of it, which may be a password.
pub(in crate::cli) fn read_acl_file(file: &Path, users: &mut Vec<UserConfig>) -> Result<(), String> {
    let bytes = read_file(file)?;
    let text = decode(&bytes);
    let numbered = (1..).zip(lines(text.as_deref().map_or(&bytes, str::as_bytes)));
    for (number, line) in numbered.filter(|(_, line)| !matches!(line, [] | [b'#', ..])) {
        let declared = parse_line(line, file, number).and_then(|user| declare(user, users));
        declared.map_err(|why| format!("{}:{number}: {why}", file.display()))?;
    }
    Ok(())
}

fn parse_line(text: &[u8], file: &Path, line: usize) -> Result<UserConfig, &'static str> {
    let words: Vec<&str> =
        str::from_utf8(text).map_err(|_| "write the line in UTF-8")?.split_ascii_whitespace().collect();
    match words[..] {
        [first, name, ref rules @ ..] if first.eq_ignore_ascii_case("user") => Ok(UserConfig {
            name: name.to_owned(),
            rules: Secret::new(rules.join(" ")),
            file: Some(file.to_owned()),
            line,
        }),
        _ => Err("write `user`, a name and rules"),
    }
}

/// Adds `user`, unless its name is taken.
pub(super) fn declare(user: UserConfig, users: &mut Vec<UserConfig>) -> Result<(), &'static str> {
    if users.iter().any(|other| other.name == user.name) {
        return Err("another line declares this user too; write it once");
    }
    users.push(user);
    Ok(())
}

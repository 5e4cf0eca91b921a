//! Which keys of a backup a command is about, and patterns that a user can copy.

use std::ffi::OsString;
use std::fmt::{self, Write};

use clap::Args;
use ringkv_base::util::glob::{self, Case};

/// The flags that choose keys.
#[derive(Args, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Selection {
    /// Take the keys whose names match, such as 'user:*'; may be repeated
    #[arg(long = "match", value_name = "PATTERN", required = true)]
    patterns: Vec<OsString>,
    /// Leave out the keys whose names match this; may be repeated
    #[arg(long = "exclude", value_name = "PATTERN")]
    exclusions: Vec<OsString>,
    /// Take only the keys of this database; may be repeated [default: all]
    #[arg(long = "database", value_name = "NUMBER")]
    databases: Vec<u64>,
}

impl Selection {
    /// The keys of all databases that match a pattern.
    pub(super) fn of(pattern: OsString) -> Self {
        Self { patterns: vec![pattern], ..Self::default() }
    }

    /// Its patterns, as SCAN takes them.
    pub(super) fn patterns(&self) -> impl Iterator<Item = &[u8]> {
        self.patterns.iter().map(|pattern| pattern.as_encoded_bytes())
    }

    pub(super) fn has_database(&self, database: u64) -> bool {
        self.databases.is_empty() || self.databases.contains(&database)
    }

    pub(super) fn has(&self, database: u64, name: &[u8]) -> bool {
        let matches = |pattern: &OsString| glob::matches(pattern.as_encoded_bytes(), name, Case::Sensitive);
        self.has_database(database) && self.patterns.iter().any(matches) && !self.exclusions.iter().any(matches)
    }

    /// What to tell a user who has chosen no key.
    pub(super) fn advice(&self) -> &'static str {
        if self.patterns().any(|pattern| pattern.contains(&b'*')) {
            "Upper and lower case differ, and the shell needs quotes around a pattern."
        } else {
            "A pattern has to match the whole name, so end a prefix with *."
        }
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let either = |patterns: &[OsString]| {
            patterns.iter().map(|pattern| quoted(pattern.as_encoded_bytes())).collect::<Vec<_>>().join(" or ")
        };
        f.write_str(&either(&self.patterns))?;
        if !self.exclusions.is_empty() {
            write!(f, " but not {}", either(&self.exclusions))?;
        }
        if !self.databases.is_empty() {
            write!(f, " in database {}", self.databases.iter().map(u64::to_string).collect::<Vec<_>>().join(" or "))?;
        }
        Ok(())
    }
}

/// The argument of `--match` for the names with a prefix: escaped as a pattern, and then for the shell.
pub(super) fn pattern_for_prefix(prefix: &[u8]) -> String {
    let mut pattern = Vec::new();
    for &byte in prefix {
        match byte {
            b'*' | b'?' | b'[' | b']' | b'\\' => pattern.extend([b'\\', byte]),
            // No argument can have this byte.
            0 => pattern.push(b'?'),
            _ => pattern.push(byte),
        }
    }
    pattern.push(b'*');
    quoted(&pattern)
}

/// One word of a shell, on one line. Unlike the crate `shlex`, this writes no raw control character or broken text to
/// the terminal, from which they could not be copied.
pub(super) fn quoted(word: &[u8]) -> String {
    let mut text = String::from("'");
    let escape = |text: &mut String, bytes: &[u8]| {
        for byte in bytes {
            write!(text, "'$'\\x{byte:02x}''").expect("a string takes any text");
        }
    };
    for chunk in word.utf8_chunks() {
        for sign in chunk.valid().chars() {
            match sign {
                '\'' => text.push_str("'\\''"),
                _ if sign.is_control() => escape(&mut text, sign.to_string().as_bytes()),
                _ => text.push(sign),
            }
        }
        escape(&mut text, chunk.invalid());
    }
    text + "'"
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_printed_pattern_passes_a_shell_and_matches_only_its_prefix() {
        for prefix in
            [&b"user:"[..], b"a[1]:", b"App\\Models\\", b"it's $x?*", "gr\u{f6}\u{df}e:".as_bytes(), b"\n\xff"]
        {
            let line = format!("printf %s {}", pattern_for_prefix(prefix));
            let pattern = Command::new("bash").args(["-c", &line]).output().unwrap().stdout;
            let matches = |name: &[u8]| glob::matches(&pattern, name, Case::Sensitive);
            assert!(matches(&[prefix, b"17"].concat()), "{line}");
            assert!(!matches(&[&prefix[..prefix.len() - 1], b"_17"].concat()), "{line}");
        }
        assert_eq!(pattern_for_prefix("gr\u{f6}\u{df}e:".as_bytes()), "'gr\u{f6}\u{df}e:*'");
    }

    #[test]
    fn a_key_needs_a_pattern_its_database_and_no_exclusion() {
        let selection = Selection {
            patterns: vec!["a*".into(), "b*".into()],
            exclusions: vec!["*:lock".into()],
            databases: vec![1],
        };
        let chosen = [(1, "a"), (1, "b"), (1, "c"), (1, "a:lock"), (0, "a")];
        assert_eq!(
            chosen.map(|(database, name)| selection.has(database, name.as_bytes())),
            [true, true, false, false, false]
        );
        assert_eq!(selection.to_string(), "'a*' or 'b*' but not '*:lock' in database 1");
    }
}

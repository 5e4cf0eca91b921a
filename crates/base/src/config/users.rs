//! The users that a configuration declares.

use std::fmt;
use std::path::PathBuf;

use super::Secret;

/// A user that the configuration declares.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserConfig {
    /// The name with which clients authenticate.
    pub name: String,
    /// The rules as ACL SETUSER takes them, separated by spaces. They may hold passwords.
    pub rules: Secret,
    /// The file that holds the rules, for errors; `None` for the command line.
    pub file: Option<PathBuf>,
    /// Their line in that file.
    pub line: usize,
}

impl fmt::Display for UserConfig {
    /// Its name and its place, with which a message about it begins.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, line, .. } = self;
        match &self.file {
            Some(file) => write!(f, "{}: the user `{name}` on line {line}", file.display()),
            None => write!(f, "the user `{name}` on the command line"),
        }
    }
}

//! Parses the `[[users]]` tables of cluster.toml. The ACL interprets their rules.

use std::path::PathBuf;

use toml::Spanned;

use super::raw::{Document, RawUser, Table};
use super::{ConfigError, Secret};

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

impl Document<'_> {
    /// All users, in the order of the file.
    pub(super) fn users(self, tables: Vec<Spanned<Table<RawUser>>>) -> Result<Vec<UserConfig>, ConfigError> {
        const RULES: &str = "on >password ~app:* +@read";
        let mut users: Vec<UserConfig> = Vec::new();
        for table in tables {
            let header = table.span();
            let Table(raw) = table.into_inner();
            let missing = |key, example| {
                let message = format!("this user has no `{key}`; write a line `{key} = \"{example}\"` below instead");
                self.error_at(header.clone(), message)
            };
            let name = self.name("name", raw.name.ok_or_else(|| missing("name", "app"))?, "app")?;
            let rules = self.text("rules", raw.rules.ok_or_else(|| missing("rules", RULES))?, RULES)?;
            if users.iter().any(|user| user.name == name) {
                return Err(self.error_at(header, format!("another user is named `{name}` too; write it once instead")));
            }
            let line = self.line_number(rules.span().start);
            users.push(UserConfig { name, rules: Secret::new(rules.into_inner()), file: Some(self.file.into()), line });
        }
        Ok(users)
    }
}

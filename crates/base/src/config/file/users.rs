//! Parses the `[[users]]` tables of cluster.toml. The ACL interprets their rules.

use toml::Spanned;

use crate::config::raw::{Document, RawUser, Table};
use crate::config::{ConfigError, Secret, UserConfig};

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

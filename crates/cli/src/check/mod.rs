//! `ringkv check`: what is wrong with a configuration, and what it or a running cluster lacks for production.

mod checklist;
mod cluster;
mod file;

use std::path::Path;

use super::{CheckArguments, FAILURE, Failure, ServeArguments, print};

/// What a check has found.
#[derive(Debug)]
struct Checked {
    text: String,
    is_clean: bool,
}

impl CheckArguments {
    /// Whether nodes are checked, and not a file.
    pub(super) fn is_about_running_nodes(&self) -> bool {
        self.running || !self.addresses.is_empty()
    }

    /// Returns the exit code. `serve` outranks a file, as for a node.
    pub(super) fn run(&self, config: Option<&Path>, default: &Path, serve: ServeArguments) -> Result<u8, Failure> {
        let named = self.file.as_deref().or(config);
        let file = named.unwrap_or(default);
        let checked = if self.is_about_running_nodes() {
            let config = if self.addresses.is_empty() { Some(file) } else { named };
            cluster::check(&self.login.seeds(&self.addresses, config)?, &self.login.resolve(config)?)?
        } else if self.file.is_some() && file.extension() != Some("toml".as_ref()) {
            file::check_redis_conf(file, serve)?
        } else {
            file::check(file, &serve)?
        };
        print(&checked.text).map(|()| if self.strict && !checked.is_clean { FAILURE } else { 0 })
    }
}

//! `ringkv check`: what is wrong with a configuration, and what it or a running cluster lacks for production.

mod checklist;
mod cluster;
mod file;

use std::path::{Path, PathBuf};

use clap::Args;

use super::status::LoginArguments;
use super::{DEFAULT_FILE, FAILURE, Failure, ServeArguments, print};

/// Arguments of `ringkv check`.
#[derive(Args, Debug)]
pub struct CheckArguments {
    /// A cluster's file if its name ends in .toml, otherwise a redis.conf [default: that of --config, else cluster.toml]
    pub(super) file: Option<PathBuf>,
    /// Exit with 1 if there is a warning, or anything is missing for production
    #[arg(long)]
    strict: bool,
    /// Check the running nodes of that file in its place
    #[arg(long)]
    running: bool,
    /// Check the running cluster of this node
    #[arg(long = "addr", value_name = "HOST:PORT")]
    addresses: Vec<String>,
    #[command(flatten)]
    login: LoginArguments,
}

/// What a check has found.
#[derive(Debug)]
struct Checked {
    text: String,
    is_clean: bool,
}

impl CheckArguments {
    /// Returns the exit code. `serve` outranks a file, as for a node.
    pub(super) fn run(&self, config: Option<&Path>, serve: ServeArguments) -> Result<u8, Failure> {
        let named = self.file.as_deref().or(config);
        let file = named.unwrap_or(Path::new(DEFAULT_FILE));
        let checked = if self.running || !self.addresses.is_empty() {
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

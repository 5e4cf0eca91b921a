//! `ringkv top`: what the clients of the whole cluster do, and what holds them up.
//!
//! It finds the nodes as `ringkv status` does, and asks each for its [report](ringkv_base::activity::report).

mod screen;

use std::path::Path;
use std::time::Duration;

use clap::Args;
use ringkv_base::activity::View;
use ringkv_base::activity::report::{ACTIVITY, decode};
use ringkv_base::health::UNAVAILABLE;
use ringkv_base::health::verdict::{Row, assess};
use ringkv_base::util::task::{boxed, join_all};

use super::connection::Access;
use super::output::{FAILURE, Failure};
use super::status::{DEFAULT_ADDRESS, LoginArguments, info_at, no_reply_reason, show_once, survey, watch};

/// Arguments of `ringkv top`.
#[derive(Args, Debug)]
pub(crate) struct TopArguments {
    /// A node to ask first, as host:port; may be repeated [default: the nodes of --config, else 127.0.0.1:6379]
    #[arg(long = "addr", value_name = "HOST:PORT")]
    addresses: Vec<String>,
    /// Repeat every so many seconds until Ctrl-C [default: 2]
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2",
          value_parser = clap::value_parser!(u64).range(1..=3600))]
    watch: Option<u64>,
    /// How many rows each table has at most
    #[arg(long, value_name = "COUNT", default_value = "3", conflicts_with = "json",
          value_parser = clap::value_parser!(u8).range(1..=10))]
    rows: u8,
    /// Show one line of JSON instead, with ten rows of each table
    #[arg(long)]
    json: bool,
    /// How long to wait for each node, in milliseconds
    #[arg(long, value_name = "MS", default_value = "3000", value_parser = clap::value_parser!(u64).range(1..=60_000))]
    timeout: u64,
    #[command(flatten)]
    login: LoginArguments,
}

impl TopArguments {
    /// Shows the view once or repeatedly, and returns the exit code.
    pub(super) fn run(&self, config: Option<&Path>) -> Result<u8, Failure> {
        let (mut seeds, access) = (self.login.seeds(&self.addresses, config)?, self.login.resolve(config)?);
        if seeds.is_empty() {
            seeds.push(DEFAULT_ADDRESS.to_owned());
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(|error| Failure::from_error(&error))?.block_on(async {
            match self.watch {
                None => show_once(self.text(&seeds, &access).await),
                Some(seconds) => watch(async || self.text(&seeds, &access).await.0, Duration::from_secs(seconds)).await,
            }
        })
    }

    /// The text to show now, and the exit code that goes with it.
    async fn text(&self, seeds: &[String], access: &Access) -> (String, u8) {
        match fetch(seeds, access, Duration::from_millis(self.timeout)).await {
            Ok(view) => {
                let text = match self.json {
                    true => format!("{}\n", serde_json::json!(view)),
                    false => screen::text(&view, self.rows.into()),
                };
                (text, if view.findings.is_empty() { 0 } else { FAILURE })
            }
            Err(reason) if self.json => (format!("{}\n", serde_json::json!({ "error": reason })), UNAVAILABLE),
            Err(reason) => (format!("UNAVAILABLE: {reason}\n"), UNAVAILABLE),
        }
    }
}

/// The error says why no node has answered.
async fn fetch(seeds: &[String], access: &Access, timeout: Duration) -> Result<View, String> {
    let found = survey(seeds, access, timeout).await;
    let rows = assess(&found).ok_or_else(|| no_reply_reason(&found))?.rows;
    let ask = async |Row { id, error, .. }| {
        let info = match found.reports.iter().find(|(_, report)| report.id == id) {
            Some((address, _)) => info_at(address, access, ACTIVITY, timeout).await,
            None => Err(error.unwrap_or_else(|| "it does not answer".to_owned())),
        };
        (id, info.and_then(|info| decode(&info, ACTIVITY)))
    };
    Ok(View::of(&join_all(rows.into_iter().map(|row| boxed(ask(row))).collect()).await))
}

//! `ringkv leave`, `set`, `cancel` and `status --wait stable`: clients of the CLUSTER commands that change a cluster.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep, timeout};

use super::arguments::password;
use super::status::{Access, AccessArguments, DEFAULT_ADDRESS, send_request, survey};
use super::{FAILURE, Failure, print};
use crate::codec::{ReplyFrame, reply};
use crate::config::{ClusterConfig, Secret};

/// How long a node may take to have a change agreed on, and to say how far it has come.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may take to name the others.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Where a change is asked for.
#[derive(Args, Debug)]
pub struct ChangeArguments {
    /// Any member, as host:port [default: the nodes of --config, else 127.0.0.1:6379]
    #[arg(long = "addr", value_name = "HOST:PORT")]
    address: Option<String>,
    /// The password of the nodes' clients [default: `requirepass` of --config, if there is one]
    #[arg(long, value_name = "PASSWORD", env = "RINGKV_PASSWORD", hide_env_values = true, value_parser = password)]
    password: Option<Secret>,
    /// Return as soon as the members have agreed, and not when the change is done
    #[arg(long)]
    no_wait: bool,
    /// The user and TLS.
    #[command(flatten)]
    access: AccessArguments,
}

/// Parses `NAME=VALUE`.
pub(super) fn setting(text: &str) -> Result<[String; 2], String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as write_quorum=3")?;
    Ok([name, value].map(String::from))
}

impl ChangeArguments {
    /// Sends a subcommand of CLUSTER, and waits until it is carried out.
    pub(super) fn run(&self, subcommand: &str, words: &[String], config: Option<&Path>) -> Result<(), Failure> {
        let of_file = config.map(ClusterConfig::load).transpose()?.and_then(|file| file.server.requirepass);
        let access = self.access.resolve(self.password.clone().or(of_file), config)?;
        let seeds = match (&self.address, config) {
            (None, Some(file)) => {
                self.access.cluster(file)?.nodes.iter().map(|node| node.announced().to_owned()).collect()
            }
            (address, _) => vec![address.as_deref().unwrap_or(DEFAULT_ADDRESS).to_owned()],
        };
        block_on(async {
            let addresses = members(seeds, &access).await;
            ask(&addresses[0], &access, subcommand, words).await?;
            if self.no_wait { Ok(()) } else { wait_until_stable(addresses, &access, None).await }
        })
    }
}

pub(super) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::from_error(&error))?.block_on(work)
}

/// The addresses of the members that reply, the seeds first; the seeds if there are none.
pub(super) async fn members(seeds: Vec<String>, access: &Access) -> Vec<String> {
    let mut found: Vec<String> = survey(&seeds, access, SURVEY_TIMEOUT).await.reports.into_keys().collect();
    found.sort_by_key(|address| !seeds.contains(address));
    if found.is_empty() { seeds } else { found }
}

/// The reply to a subcommand of CLUSTER.
pub(super) async fn ask(address: &str, access: &Access, subcommand: &str, words: &[String]) -> Result<String, Failure> {
    let mut request = Vec::new();
    reply::array(&mut request, 2 + words.len());
    for word in ["CLUSTER", subcommand].into_iter().chain(words.iter().map(String::as_str)) {
        reply::bulk(&mut request, word.as_bytes());
    }
    let limit = if subcommand == "PROGRESS" { PROGRESS_TIMEOUT } else { REQUEST_TIMEOUT };
    let reason = match timeout(limit, send_request(address, access, &request)).await {
        Ok(Ok(ReplyFrame::Bulk(text) | ReplyFrame::Simple(text))) => {
            return Ok(String::from_utf8_lossy(&text).into_owned());
        }
        Ok(Ok(ReplyFrame::Error(text))) => String::from_utf8_lossy(&text).into_owned(),
        Ok(Ok(_)) => "the reply is not that of a ringkv node".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {} s", limit.as_secs()),
    };
    Err(Failure { exit_code: FAILURE, message: format!("ringkv: {address}: {reason}") })
}

/// Reports the progress on standard error until no change is under way. The node that is asked may be one that leaves,
/// so the next one takes over.
pub(super) async fn wait_until_stable(
    addresses: Vec<String>,
    access: &Access,
    limit: Option<Duration>,
) -> Result<(), Failure> {
    let (began, mut shown, mut asked, mut failures) = (Instant::now(), String::new(), 0, 0);
    loop {
        match ask(&addresses[asked % addresses.len()], access, "PROGRESS", &[]).await {
            Ok(line) if line.starts_with("stable") => return print(&format!("{line}\n")),
            Ok(line) => {
                if line != shown {
                    // If standard error is closed, the exit code still tells.
                    let _ = writeln!(io::stderr(), "{line}");
                }
                (shown, failures) = (line, 0);
            }
            Err(failure) if failures >= addresses.len() && limit.is_none() => return Err(failure),
            Err(failure) => (shown, asked, failures) = (failure.message, asked + 1, failures + 1),
        }
        if let Some(limit) = limit.filter(|&limit| began.elapsed() >= limit) {
            return Err(Failure {
                exit_code: FAILURE,
                message: format!("not stable after {} s: {shown}", limit.as_secs()),
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}

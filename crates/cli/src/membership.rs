//! `ringkv leave`, `recover`, `cancel` and `status --wait stable`: clients of the CLUSTER commands that change a cluster.

use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use ringkv_base::util::sort;
use ringkv_cluster::node::membership::CANCELLED;
use tokio::time::{Instant, sleep, timeout};

use super::connection::{Access, Reply, Request, send_request};
use super::status::{DEFAULT_ADDRESS, LoginArguments, survey};
use super::{FAILURE, Failure, print};

/// How long a node may take to have a change agreed on, and to say how far it has come.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may take to name the others.
pub(super) const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The progress is shown at most this often.
const SHOW_INTERVAL: Duration = Duration::from_secs(1);
/// How long the user at a terminal has to stop a recovery. A question would hold up scripts that run there.
const RECOVERY_DELAY: Duration = Duration::from_secs(10);

/// Where a change is asked for.
#[derive(Args, Debug)]
pub(crate) struct ChangeArguments {
    /// Any member, as host:port [default: the nodes of --config, else 127.0.0.1:6379]
    #[arg(long = "addr", value_name = "HOST:PORT")]
    address: Option<String>,
    /// Return as soon as the members have agreed, and not when the change is done
    #[arg(long)]
    pub(super) no_wait: bool,
    /// The password, the user and TLS.
    #[command(flatten)]
    login: LoginArguments,
}

/// Arguments of `ringkv leave`.
#[derive(Args, Debug)]
pub(crate) struct LeaveArguments {
    /// The names of the members
    #[arg(value_name = "MEMBER", required = true)]
    members: Vec<String>,
    /// How long they go on serving clients once their keys have moved, such as 60 or 60s [default: 10]
    #[arg(long, value_name = "SECONDS", value_parser = |text: &str| text.strip_suffix('s').unwrap_or(text).parse::<u32>())]
    drain: Option<u32>,
    /// Even if that takes a node above its maxmemory
    #[arg(long)]
    anyway: bool,
    #[command(flatten)]
    cluster: ChangeArguments,
}

/// Arguments of `ringkv recover`.
#[derive(Args, Debug)]
pub(crate) struct RecoverArguments {
    /// The members that will never run again. All others have to be up
    #[arg(long, value_name = "MEMBER,..", value_delimiter = ',', num_args = 1.., required = true)]
    dead: Vec<String>,
    /// Only say what would be lost
    #[arg(long)]
    dry_run: bool,
    /// At a terminal, do not wait 10 seconds for Ctrl-C after saying what will be lost
    #[arg(long, short, conflicts_with = "dry_run")]
    yes: bool,
    #[command(flatten)]
    cluster: ChangeArguments,
}

impl LeaveArguments {
    pub(super) fn run(self, config: Option<&Path>) -> Result<(), Failure> {
        let mut words = self.members;
        words.extend(self.drain.into_iter().flat_map(|seconds| ["DRAIN".to_owned(), seconds.to_string()]));
        words.extend(self.anyway.then(|| "ANYWAY".to_owned()));
        self.cluster.run("LEAVE", &words, config)
    }
}

impl RecoverArguments {
    pub(super) fn run(self, config: Option<&Path>) -> Result<(), Failure> {
        let (seeds, access) = self.cluster.target(config)?;
        let words = [&self.dead[..], &["DRYRUN".to_owned()]].concat();
        let preview = block_on(async { ask(&members(seeds, &access).await[0], &access, "RECOVER", &words).await });
        if self.dry_run {
            return print(&format!("{}\nnothing was changed, since this is a dry run\n", preview?));
        }
        // If the dry run fails, the request itself reports the reason.
        if let Ok(line) = preview {
            // Scripts must not fail because standard error is closed.
            let _ = writeln!(io::stderr(), "this cannot be undone: {line}");
            if !self.yes && io::stdin().is_terminal() && io::stderr().is_terminal() {
                let _ = writeln!(io::stderr(), "it begins in {} s; Ctrl-C stops it", RECOVERY_DELAY.as_secs());
                std::thread::sleep(RECOVERY_DELAY);
            }
        }
        self.cluster.run("RECOVER", &self.dead, config)
    }
}

impl ChangeArguments {
    /// The addresses that are asked first, and how to log in there.
    pub(super) fn target(&self, config: Option<&Path>) -> Result<(Vec<String>, Access), Failure> {
        let mut seeds = self.login.seeds(self.address.as_slice(), config)?;
        if seeds.is_empty() {
            seeds.push(DEFAULT_ADDRESS.to_owned());
        }
        Ok((seeds, self.login.resolve(config)?))
    }

    /// Sends a subcommand of CLUSTER, and waits until it is carried out.
    pub(super) fn run(&self, subcommand: &str, words: &[String], config: Option<&Path>) -> Result<(), Failure> {
        let (seeds, access) = self.target(config)?;
        block_on(async {
            let addresses = members(seeds, &access).await;
            let before = ask(&addresses[0], &access, "PROGRESS", &[]).await.unwrap_or_default();
            ask(&addresses[0], &access, subcommand, words).await?;
            if self.no_wait {
                return Ok(());
            }
            // An earlier cancel does not concern a request that changes nothing.
            let line = wait_until_stable(addresses, &access, None).await?;
            match line.contains(CANCELLED) && subcommand != "CANCEL" && line != before {
                true => {
                    Err(Failure { exit_code: FAILURE, message: format!("ringkv: the change was cancelled; {line}") })
                }
                false => print(&format!("{line}\n")),
            }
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
    sort::by_key(&mut found, |address| !seeds.contains(address));
    if found.is_empty() { seeds } else { found }
}

/// The reply to a subcommand of CLUSTER.
pub(super) async fn ask(address: &str, access: &Access, subcommand: &str, words: &[String]) -> Result<String, Failure> {
    let command = ["CLUSTER", subcommand].into_iter().chain(words.iter().map(String::as_str));
    let request = Request::new(&command.map(str::as_bytes).collect::<Vec<_>>());
    let limit = if subcommand == "PROGRESS" { PROGRESS_TIMEOUT } else { REQUEST_TIMEOUT };
    call(address, access, request, limit).await
}

/// The text with which a node replies to `request` within `limit`.
pub(super) async fn call(address: &str, access: &Access, request: Request, limit: Duration) -> Result<String, Failure> {
    let reason = match timeout(limit, send_request(address, access, request)).await {
        Ok(Ok(Reply::Bulk(text))) => return Ok(String::from_utf8_lossy(&text).into_owned()),
        Ok(Ok(Reply::Simple(text))) => return Ok(text),
        Ok(Ok(Reply::Error(text))) => text,
        Ok(Ok(_)) => "the reply is not that of a ringkv node".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {} s", limit.as_secs()),
    };
    Err(Failure { exit_code: FAILURE, message: format!("ringkv: {address}: {reason}") })
}

/// Reports the progress on standard error until no change is under way. The node that is asked may be one that leaves,
/// so the next one takes over. Returns the line about the stable cluster.
pub(super) async fn wait_until_stable(
    addresses: Vec<String>,
    access: &Access,
    limit: Option<Duration>,
) -> Result<String, Failure> {
    let mut next_show = Instant::now();
    let (began, mut shown, mut asked, mut failures) = (Instant::now(), String::new(), 0, 0);
    loop {
        match ask(&addresses[asked % addresses.len()], access, "PROGRESS", &[]).await {
            Ok(line) if line.starts_with("stable") => return Ok(line),
            Ok(line) if line == shown || Instant::now() < next_show => failures = 0,
            Ok(line) => {
                // If standard error is closed, the exit code still tells.
                let _ = writeln!(io::stderr(), "{line}");
                (shown, failures, next_show) = (line, 0, Instant::now() + SHOW_INTERVAL);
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

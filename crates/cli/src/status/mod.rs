//! `ringkv status`: the whole cluster at a glance, asked of any node, with an exit code for scripts.
//!
//! No node knows the state of the cluster: each has its own view, and a node that is cut off sees all others as down.
//! So the first node is only asked who the others are, then each is asked for its view, and a plain function combines
//! these ([`assess`]). Everything needed is in INFO, so this is an ordinary client.

mod access;
mod client;
mod json;
mod ready;
mod stop;
mod stopping;
mod table;
mod wait;

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use ringkv_base::health::UNAVAILABLE;
use ringkv_base::health::node_report::sanitize;
use ringkv_base::health::verdict::assess;
use tokio::time::MissedTickBehavior;

use super::connection::Access;
use super::{Failure, membership};
use wait::Goal;

pub(super) use access::LoginArguments;
pub(super) use client::{info_at, report_at, survey};
pub(super) use stop::{StopTimes, report, wait_stoppable};
pub(super) use table::no_reply_reason;

/// The address that is asked by default: that of a node without a file.
pub(super) const DEFAULT_ADDRESS: &str = "127.0.0.1:6379";

/// Arguments of `ringkv status`.
#[derive(Args, Debug)]
pub(crate) struct StatusArguments {
    /// A node to ask first, as host:port; may be repeated [default: the nodes of --config, else 127.0.0.1:6379]
    #[arg(long = "addr", value_name = "HOST:PORT")]
    pub(crate) addresses: Vec<String>,
    /// Repeat every so many seconds until Ctrl-C [default: 2]
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2",
          value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub(crate) watch: Option<u64>,
    /// Wait until every node has caught up and every key has its quorums, for so many seconds at most [default: 300],
    /// and exit with 0, or with 1 when the time is up: for use between the restarts of two nodes. With `stable` in place
    /// of `ready`: until no join, leave or change of settings is under way. With `stoppable`: until the node of this machine,
    /// found as for --ready, can stop without taking the quorum from a key
    #[arg(long, value_names = ["ready", "SECONDS"], num_args = 1..=2, conflicts_with_all = ["watch", "json"])]
    pub(crate) wait: Option<Vec<String>>,
    /// With --wait stoppable: wait so many seconds more, in which clients can move to other nodes
    #[arg(long, value_name = "SECONDS", requires = "wait", conflicts_with_all = ["watch", "json", "ready"],
          value_parser = clap::value_parser!(u64).range(0..=3600))]
    pub(crate) drain: Option<u64>,
    /// Ask the node of this machine alone whether clients should be sent to it, and exit with 0 if so, else with 1 and the
    /// reason: for probes such as those of Kubernetes. The node is found by --addr, or as it was started itself: by --config
    /// and --node, or at its --port
    #[arg(long, conflicts_with_all = ["watch", "json", "wait"])]
    pub(crate) ready: bool,
    /// With --ready and --config: which of the file's nodes to ask
    #[arg(long, value_name = "ID", env = "RINGKV_NODE")]
    pub(crate) node: Option<String>,
    /// With --ready, for a node that no file lists: the port to ask [default: 6379]
    #[arg(long, value_name = "PORT", env = "RINGKV_PORT")]
    pub(crate) port: Option<u16>,
    /// Show one line of JSON instead, for programs
    #[arg(long)]
    pub(crate) json: bool,
    /// How long to wait for each node, in milliseconds
    #[arg(long, value_name = "MS", default_value = "1000", value_parser = clap::value_parser!(u64).range(1..=60_000))]
    pub(crate) timeout: u64,
    /// The password, the user and TLS.
    #[command(flatten)]
    pub(crate) login: LoginArguments,
}

impl StatusArguments {
    /// Whether the question is about the node of this machine, which is found as it was started itself.
    pub(super) fn is_about_own_node(&self) -> bool {
        self.ready || self.goal() == Some(Goal::Stoppable)
    }

    fn goal(&self) -> Option<Goal> {
        Goal::parse(self.wait.as_ref()?.first()?)
    }
}

/// Shows the status once or repeatedly, and returns the exit code.
pub(super) fn run(arguments: &StatusArguments, config: Option<&Path>) -> Result<u8, Failure> {
    let (seeds, access) = match arguments.is_about_own_node() {
        true => (vec![ready::address(arguments, config)?], &arguments.login.resolve_for_own_node(config)?),
        false => (seeds(arguments, config)?, &arguments.login.resolve(config)?),
    };
    let timeout = Duration::from_millis(arguments.timeout);
    let limit = arguments.wait.as_deref().map(wait::parse_limit).transpose()?;
    if arguments.drain.is_some() && arguments.goal() != Some(Goal::Stoppable) {
        return Err(Failure::usage_error("--drain is for --wait stoppable; leave it out".to_owned()));
    }
    let form = if arguments.json { OutputFormat::Json } else { OutputFormat::Table };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::from_error(&error))?;
    runtime.block_on(async {
        if arguments.ready {
            return ready::check(&seeds[0], access, timeout).await;
        }
        match (arguments.goal().zip(limit), arguments.watch) {
            (Some((Goal::Ready, limit)), _) => wait::wait_ready(seeds, access, timeout, limit).await,
            (Some((Goal::Stable, limit)), _) => wait_stable(seeds, access, timeout, limit).await,
            (Some((Goal::Stoppable, limit)), _) => {
                let drain = Duration::from_secs(arguments.drain.unwrap_or(0));
                wait_stoppable(&seeds[0], access, StopTimes { timeout, limit, drain }).await
            }
            (None, None) => show_once(fetch_status(&seeds, access, timeout, form).await),
            (None, Some(seconds)) => {
                watch(async || fetch_status(&seeds, access, timeout, form).await.0, Duration::from_secs(seconds)).await
            }
        }
    })
}

/// Waits until no change is under way, unless the nodes refuse this client.
async fn wait_stable(seeds: Vec<String>, access: &Access, timeout: Duration, limit: Duration) -> Result<u8, Failure> {
    let found = survey(&seeds, access, timeout).await;
    if let Some(refusal) = found.first_refusal().filter(|_| found.reports.is_empty()) {
        return Err(Failure::usage_error(refusal));
    }
    let members = membership::members(seeds, access).await;
    show_once((membership::wait_until_stable(members, access, Some(limit)).await? + "\n", 0))
}

/// The addresses that are asked first.
fn seeds(arguments: &StatusArguments, config: Option<&Path>) -> Result<Vec<String>, Failure> {
    let seeds = arguments.login.seeds(&arguments.addresses, config)?;
    Ok(if seeds.is_empty() { vec![DEFAULT_ADDRESS.to_owned()] } else { seeds })
}

/// Prints the text, and returns the exit code.
pub(super) fn show_once((text, exit_code): (String, u8)) -> Result<u8, Failure> {
    match write(&text) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(Failure::from_error(&error)),
        _ => Ok(exit_code),
    }
}

/// Shows a text anew until Ctrl-C or until the output is closed. It goes on if no node replies: one may do so later.
pub(super) async fn watch(fetch: impl AsyncFn() -> String, period: Duration) -> Result<u8, Failure> {
    let frames = async {
        let is_terminal = io::stdout().is_terminal();
        let mut rounds = tokio::time::interval(period);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_first = true;
        loop {
            rounds.tick().await;
            let text = fetch().await;
            let shown = if is_terminal { redraw(&text, is_first) } else { text };
            is_first = false;
            match write(&shown) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(0),
                Err(error) => return Err(Failure::from_error(&error)),
            }
        }
    };
    tokio::select! {
        biased;
        stopped = tokio::signal::ctrl_c() => stopped.map(|()| 0).map_err(|error| Failure::from_error(&error)),
        ended = frames => ended,
    }
}

/// The text to show now, and the exit code that goes with it.
async fn fetch_status(seeds: &[String], access: &Access, timeout: Duration, form: OutputFormat) -> (String, u8) {
    let survey = survey(seeds, access, timeout).await;
    let change = match survey.reports.iter().find(|(_, report)| report.is_changing) {
        Some((address, _)) => {
            let line = membership::ask(address, access, "PROGRESS", &[]).await;
            Some(sanitize(&line.unwrap_or_else(|failure| format!("changing; {}", failure.message))))
        }
        None => None,
    };
    match (assess(&survey), form) {
        (Some(assessment), OutputFormat::Table) => {
            (table::text(&assessment, change.as_deref()), assessment.verdict.exit_code())
        }
        (Some(assessment), OutputFormat::Json) => {
            (json::text(&assessment, change.as_deref()), assessment.verdict.exit_code())
        }
        (None, OutputFormat::Table) => (table::no_reply(&survey), UNAVAILABLE),
        (None, OutputFormat::Json) => (json::no_reply(&survey), UNAVAILABLE),
    }
}

/// The format of the status.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum OutputFormat {
    Table,
    Json,
}

/// Replaces what the terminal shows by `text`, each line over the former one, so that nothing flickers.
fn redraw(text: &str, is_first: bool) -> String {
    let start = if is_first { "\x1b[2J\x1b[H" } else { "\x1b[H" };
    format!("{start}{}\x1b[J", text.replace('\n', "\x1b[K\n"))
}

fn write(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(super) fn arguments(addresses: &[&str]) -> StatusArguments {
        StatusArguments {
            addresses: addresses.iter().map(|&text| text.to_owned()).collect(),
            watch: None,
            wait: None,
            drain: None,
            ready: false,
            node: None,
            port: None,
            json: false,
            timeout: 100,
            login: LoginArguments::default(),
        }
    }

    /// An address at which nothing listens for as long as the socket lives.
    pub(super) fn closed_address() -> (tokio::net::TcpSocket, String) {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        (socket, address)
    }

    #[test]
    fn a_named_address_outranks_the_file_and_the_file_the_default() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cluster.toml");
        assert_eq!(seeds(&arguments(&["h:1"]), Some(&file)).unwrap(), ["h:1"]);
        assert_eq!(seeds(&arguments(&[]), Some(&file)).unwrap()[2], "127.0.0.1:7003");
        assert_eq!(seeds(&arguments(&[]), None).unwrap(), [DEFAULT_ADDRESS]);
    }

    #[test]
    fn invalid_addresses_are_refused_with_advice() {
        for wrong in ["localhost", "7001", ":7001", "h:port", "h:70000", "redis://h:7001", "::1:7001", "h :7001"] {
            let failure = seeds(&arguments(&[wrong]), None).unwrap_err();
            assert_eq!(failure.exit_code, 2);
            assert!(failure.message.contains(wrong) && failure.message.contains("--addr host:port"), "{failure:?}");
        }
        assert!(seeds(&arguments(&["[::1]:7001"]), None).is_ok());
    }

    #[test]
    fn a_terminal_is_written_over_line_by_line() {
        assert_eq!(redraw("a\nb\n", true), "\x1b[2J\x1b[Ha\x1b[K\nb\x1b[K\n\x1b[J");
        assert_eq!(redraw("a\n", false), "\x1b[Ha\x1b[K\n\x1b[J");
    }

    #[tokio::test]
    async fn without_a_listener_the_text_says_what_to_do() {
        let (_socket, address) = closed_address();
        let (text, exit_code) =
            fetch_status(&[address], &Access::default(), Duration::from_secs(5), OutputFormat::Table).await;
        assert_eq!(exit_code, 2);
        assert!(text.starts_with("UNAVAILABLE: no node answers") && text.contains("--addr"), "{text}");
    }
}

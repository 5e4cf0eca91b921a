//! `ringkv ring`: finds the ring that is in force.
//!
//! cluster.toml describes a cluster as it began. Once nodes have joined or left, or settings were changed, only the
//! nodes and their directories know the ring. So these are asked first.

mod text;

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use ringkv_base::config::{ClusterConfig, LoadedConfig};
use ringkv_base::health::Survey;
use ringkv_base::health::node_report::{NodeReport, sanitize};
use ringkv_base::health::ring::reported_ring;
use ringkv_base::ring::HashRing;
use ringkv_base::topology::TopologyFile;
use ringkv_base::util::vec_map::VecMap;

use super::status::{LoginArguments, no_reply_reason, survey};
use super::{FAILURE, Failure, print};
use text::NamedRing;

/// How long to wait for each node.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Where `ringkv ring` takes the ring from.
#[derive(Args, Debug)]
pub(crate) struct RingSource {
    /// A node whose ring to show; may be repeated [default: the nodes of the file]
    #[arg(long = "addr", value_name = "HOST:PORT")]
    addresses: Vec<String>,
    /// Show the ring that the file describes, and ask no node whether the cluster has changed since
    #[arg(long, conflicts_with = "addresses")]
    from_file: bool,
    #[command(flatten)]
    login: LoginArguments,
}

impl RingSource {
    /// Prints the ring and the nodes of `keys`. Standard error says where the ring is from, unless that is evident.
    pub(super) fn run(&self, keys: &[String], config: Option<&Path>, default_file: &Path) -> Result<(), Failure> {
        let (ring, note) = match self.addresses.is_empty() {
            true => self.ring_of_file(config.unwrap_or(default_file))?,
            false => (self.ring_of_named_nodes(config)?, None),
        };
        if let Some(note) = note {
            writeln!(io::stderr(), "note: {note}").map_err(|error| Failure::from_error(&error))?;
        }
        print(&text::ring(&ring, keys))
    }

    fn ring_of_named_nodes(&self, config: Option<&Path>) -> Result<NamedRing, Failure> {
        let found = self.ask(config)?;
        let newest = found.reports.values().max_by_key(|report| report.epoch);
        newest.map_or_else(|| Err(failure(&no_reply_reason(&found))), of_report)
    }

    /// The ring of the cluster that began as `file` says, and a note on its source.
    fn ring_of_file(&self, file: &Path) -> Result<(NamedRing, Option<String>), Failure> {
        let (config, shown) = (ClusterConfig::load(file)?, file.display());
        let of_file = NamedRing::of_config(&config.cluster);
        if self.from_file {
            return Ok((of_file, None));
        }
        let changed = |source: &str| format!("the cluster has changed since {shown}, so this is the ring of {source}");
        // The certificates that the file names may be on the nodes' machines alone.
        let found = self.ask(Some(file));
        let reports = found.iter().flat_map(|found| found.reports.values());
        let is_member = |report: &&NodeReport| report.cluster == config.cluster.name;
        match reports.filter(is_member).max_by_key(|report| report.epoch) {
            Some(report) if report.epoch > 0 => return Ok((of_report(report)?, Some(changed(&report.id)))),
            Some(_) => return Ok((of_file, None)),
            None => {}
        }
        if let Some((ring, directory)) = of_directories(&config) {
            return Ok((ring, Some(changed(&format!("the directory {directory}")))));
        }
        let reason = match found {
            Ok(found) => found.first_refusal().unwrap_or_else(|| "no node of this cluster answers".to_owned()),
            Err(failure) => failure.message,
        };
        Ok((of_file, Some(format!("this is the ring of {shown}, without any later join, leave or `set`: {reason}"))))
    }

    fn ask(&self, config: Option<&Path>) -> Result<Survey, Failure> {
        let (seeds, access) = (self.login.seeds(&self.addresses, config)?, self.login.resolve(config)?);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::from_error(&error))?;
        let found = runtime.block_on(survey(&seeds, &access, TIMEOUT));
        // A name may still be being resolved.
        runtime.shutdown_background();
        Ok(found)
    }
}

fn of_report(report: &NodeReport) -> Result<NamedRing, Failure> {
    let (ring, placement) = reported_ring(report, &report.names().collect()).ok_or_else(|| {
        failure(&format!("{} has a ring that this release cannot compute; use its binary", report.id))
    })?;
    let names = placement.numbers.iter().map(|(name, &number)| (number, sanitize(name))).collect();
    Ok(NamedRing { ring, virtual_nodes: placement.layout.virtual_nodes, names, hash_tags: placement.hash_tags })
}

/// The newest ring in the directories of the file's nodes, and that directory. Those that this user cannot read, or whose
/// node has left, tell nothing.
fn of_directories(config: &LoadedConfig) -> Option<(NamedRing, String)> {
    let saved = config.cluster.node_numbers().filter_map(|node| {
        let mut own = config.clone();
        own.select_node(node);
        let directory = own.server.directory(config.cluster.nodes[node.as_usize()].id.as_str())?;
        let saved = TopologyFile::load(&directory).ok()??;
        (saved.is_of(&config.cluster, node) && saved.state.epoch > 0).then_some((saved.state, directory))
    });
    let (state, directory) = saved.max_by_key(|(state, _)| state.epoch)?;
    let names: VecMap<_, _> = state.members.iter().map(|member| (member.number(), member.name.clone())).collect();
    let ring = NamedRing {
        ring: HashRing::of(&state.layout()),
        virtual_nodes: state.settings.virtual_nodes,
        names,
        hash_tags: state.settings.hash_tags,
    };
    Some((ring, directory.display().to_string()))
}

fn failure(reason: &str) -> Failure {
    Failure { exit_code: FAILURE, message: format!("ringkv: {reason}") }
}

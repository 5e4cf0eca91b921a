//! The pod in which this process runs, from its arguments and cluster.toml.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringkv_base::config::{ClusterConfig, ServerConfig};
use ringkv_base::health::node_report::NodeReport;
use ringkv_base::tls::Connector;

use super::api::Api;
use super::arguments::PodArguments;
use super::plan::StatefulSet;
use crate::ServeArguments;
use crate::connection::Access;
use crate::join::JoinArguments;
use crate::output::Failure;
use crate::output::failure;
use crate::serve::DEFAULT_PORT;
use crate::status::report_at;

/// How long the pod's own node may take to answer.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct Pod {
    /// With the other founders as seeds, and with the `maxmemory` that follows from the limit.
    pub(super) serve: ServeArguments,
    pub(super) arguments: PodArguments,
    pub(super) config: PathBuf,
    pub(super) dir: PathBuf,
    /// It is also the name of its node.
    pub(super) name: String,
    pub(super) set: StatefulSet,
    pub(super) api: Api,
    settings: ServerConfig,
}

impl Pod {
    pub(super) fn new(
        arguments: PodArguments,
        mut serve: ServeArguments,
        config: Option<&Path>,
    ) -> Result<Self, Failure> {
        let needs = |what: &str| Failure::usage_error(format!("ringkv: a pod needs {what}"));
        let config = config.ok_or_else(|| needs("--config, with its first pods as the nodes"))?;
        let name = serve.node.clone().ok_or_else(|| needs("its name as --node"))?;
        let dir = Some(serve.settings.alone()).filter(|given| !given.in_memory).and_then(|given| given.dir);
        let dir = dir.ok_or_else(|| needs("--dir, a directory within its volume, and no --in-memory"))?;
        serve.announce.as_ref().ok_or_else(|| needs("--announce, with its name in the DNS"))?;

        let founders = ClusterConfig::load(config)?.cluster.nodes;
        let (set_name, _) = name.rsplit_once('-').unwrap_or_default();
        let set = StatefulSet { name: set_name.to_owned(), founders: founders.len() };
        if set.ordinal(&name).is_none() || !founders.iter().all(|node| set.is_founder(node.id.as_str())) {
            return Err(needs("a name such as ringkv-3, and a file whose nodes are then ringkv-0, ringkv-1 and so on"));
        }
        let others = founders.iter().filter(|node| node.id.as_str() != name);
        serve.seeds.extend(others.map(|node| node.announced().to_owned()));

        let settings = JoinArguments::new(serve.clone(), None).own_config(Some(config))?.server;
        if let Some(limit) = arguments.memory_limit
            && settings.maxmemory == 0
        {
            serve.settings.set_maxmemory(limit / 100 * arguments.memory_percent);
        }
        let api = Api::new(&arguments.api_host, arguments.api_port, arguments.account.clone());
        Ok(Self { serve, arguments, config: config.to_owned(), dir, name, set, api, settings })
    }

    /// Where its node is reached without the DNS, from which an uninstall removes it at once.
    pub(super) fn local_address(&self) -> String {
        let serve @ ServeArguments { bind, default_bind, .. } = &self.serve;
        let ip = match bind.or(*default_bind) {
            Some(ip) if !ip.is_unspecified() => ip,
            Some(IpAddr::V6(_)) => Ipv6Addr::LOCALHOST.into(),
            Some(IpAddr::V4(_)) | None => Ipv4Addr::LOCALHOST.into(),
        };
        SocketAddr::new(ip, serve.port_or(DEFAULT_PORT)).to_string()
    }

    /// How it logs in at the nodes. The certificates are read anew, since they may have been renewed.
    pub(super) fn access(&self) -> Result<Access, Failure> {
        let tls = self.settings.tls().filter(|tls| tls.port == self.serve.port_or(DEFAULT_PORT));
        let tls = tls.map(|tls| Connector::of_node(&tls)).transpose().map_err(failure)?;
        Ok(Access { user: None, password: self.settings.requirepass.clone(), tls })
    }

    /// What its own node reports.
    pub(super) async fn report(&self) -> Result<NodeReport, Failure> {
        let report = report_at(self.local_address(), self.access()?, NODE_TIMEOUT).await;
        report.map_err(|reason| failure(format!("cannot ask the node of this pod: {reason}")))
    }
}

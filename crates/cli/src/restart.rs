//! The start of a member from its directory alone, which says who it is and where the others reach it.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{self, Path, PathBuf};

use ringkv_base::config::{ClusterConfig, LoadedConfig, NodeConfig};
use ringkv_base::ring::{NodeId, NodeNumber};
use ringkv_base::topology::{AddressFile, TopologyFile};

use super::network::{host_toward_any, local_ip};
use super::output::failure;
use super::{Failure, JoinedNode, ServeArguments, ServeOptions};

/// The node in a configuration that describes it alone.
pub(super) const ALONE: NodeNumber = NodeNumber(0);

/// What to make of a member's address if its directory, which an earlier release has written, does not say what it has bound.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Unsaved {
    /// It has bound that address.
    IsBound,
    /// If that is no address of this machine, it was given with `--announce`, and stays.
    MayBeAnnounced,
}

impl ServeArguments {
    /// The options of the member whose directory these arguments name. `None` if the directory names no member, or one
    /// that the arguments and the file at `config` describe themselves.
    pub(super) fn options_from_directory(&self, config: Option<&Path>) -> Result<Option<ServeOptions>, Failure> {
        let file = config.map(ClusterConfig::load).transpose()?;
        let is_listed = |name: &str| file.as_ref().is_some_and(|file| file.cluster.node(name).is_ok());
        if self.node.as_deref().is_some_and(is_listed) {
            return Ok(None);
        }
        let given = self.settings.alone();
        let dir = match &file {
            Some(file) if given.dir.is_none() && !given.in_memory => self.directory_below(file),
            _ => given.directory(&self.name_of_single_node(&given)),
        };
        let Some(dir) = dir else { return Ok(None) };
        let Some(topology) = TopologyFile::load(&dir).map_err(failure)? else { return Ok(None) };
        let member = topology.state.member(topology.node()).ok_or_else(|| failure("the directory names no member"))?;
        if let Some(name) = self.node.as_ref().filter(|name| **name != member.name) {
            return Err(failure(format!("the directory is that of {}, not of {name}; leave --node out", member.name)));
        }
        if file.as_ref().is_some_and(|file| is_listed(&member.name) && topology.is_of(&file.cluster, topology.node())) {
            return Ok(None);
        }
        self.options_of_restart(&dir, topology, config, Unsaved::MayBeAnnounced).map(Some)
    }

    /// The directory of a member that `file` does not list, at or below the file's `dir`: the one that is named after
    /// `--node`, or without that argument the only one. Among the default directories, only a name tells.
    fn directory_below(&self, file: &LoadedConfig) -> Option<PathBuf> {
        let Some(parent) = file.server.dir.as_ref().filter(|_| !file.server.in_memory) else {
            return file.server.directory(self.node.as_ref()?);
        };
        let of_node = |name: &str| {
            let mut own = file.clone();
            own.cluster.nodes = vec![NodeConfig { id: name.into(), addr: String::new(), announce: None }];
            own.select_node(ALONE);
            own.server.dir
        };
        if let Some(name) = &self.node {
            return of_node(name).filter(|dir| dir.exists()).or_else(|| Some(parent.clone()));
        }
        if file.cluster.nodes.iter().filter_map(|node| of_node(node.id.as_str())).any(|dir| dir.exists()) {
            return None;
        }
        let below = fs::read_dir(parent).ok()?.filter_map(|entry| Some(entry.ok()?.path()));
        let mut found = below.chain([parent.clone()]).filter(|dir| TopologyFile::is_in(dir));
        found.next().filter(|_| found.next().is_none())
    }

    /// The options of the member whose directory `dir` has `topology`. What the arguments do not say of its addresses
    /// stays as it was, as far as this machine allows.
    pub(super) fn options_of_restart(
        &self,
        dir: &Path,
        topology: TopologyFile,
        config: Option<&Path>,
        unsaved: Unsaved,
    ) -> Result<ServeOptions, Failure> {
        let saved = AddressFile::load(&dir.to_owned(), topology.node()).map_err(failure)?;
        let state = topology.state.with_moves(&saved.as_ref().map(|saved| saved.members.clone()).unwrap_or_default());
        let member = state.member(topology.node()).ok_or_else(|| failure("the directory names no member"))?;
        let (id, announced) = (NodeId::from(member.name.as_str()), &member.address);
        let is_own_ip = || announced.parse::<SocketAddr>().is_ok() && local_ip(announced).is_some();
        let (bound, is_announced) = match saved {
            Some(saved) => (saved.bound, saved.is_announced),
            None => (announced.clone(), unsaved == Unsaved::MayBeAnnounced && !is_own_ip()),
        };
        let others = state.members.iter().filter(|other| other.name != member.name).map(|other| other.address.clone());
        let others: Vec<String> = self.seeds.iter().cloned().chain(others).collect();
        let ip = self.bind.or(self.default_bind).or_else(|| local_ip(&bound)).or_else(|| host_toward_any(&others));
        let before = NodeConfig { id, addr: bound, announce: None };
        let addr = SocketAddr::new(ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), self.port_or(before.port()));
        // A name stays, and so does the address of a gateway. A name of this machine gets its new port.
        let kept = is_announced.then(|| match announced.strip_suffix(&format!(":{}", before.port())) {
            Some(host) if addr.port() > 0 && local_ip(announced).is_some() => format!("{host}:{}", addr.port()),
            _ => announced.clone(),
        });
        let node = NodeConfig { addr: addr.to_string(), announce: self.announce.clone().or(kept), ..before };
        let mut own = alone(config, node.clone())?;
        let mut arguments = self.clone();
        arguments.settings.set_dir(dir.to_owned());
        arguments.apply(&mut own, ALONE)?;
        self.options_of_member(own, JoinedNode { node, topology }, config)
    }

    /// The port to bind without a file. As in Redis, `--port 0` leaves the TLS port as the only one.
    pub(super) fn port_or(&self, default: u16) -> u16 {
        match (self.port, self.settings.tls_port()) {
            (Some(0), Some(tls_port)) => tls_port,
            (port, _) => port.unwrap_or(default),
        }
    }

    /// The options of a member with the settings `own`, which the file at `config` does not list.
    pub(super) fn options_of_member(
        &self,
        own: LoadedConfig,
        member: JoinedNode,
        config: Option<&Path>,
    ) -> Result<ServeOptions, Failure> {
        Ok(ServeOptions {
            cluster: member.topology.config(own.cluster),
            node: member.topology.node(),
            server: own.server,
            config_file: config.map(path::absolute).transpose().map_err(failure)?,
            joined: Some(member),
            seeds: self.seeds.clone(),
        })
    }
}

/// The settings of the file at `config`, if there is one, with `node` in place of its nodes.
pub(super) fn alone(config: Option<&Path>, node: NodeConfig) -> Result<LoadedConfig, Failure> {
    let mut own = match config {
        Some(file) => ClusterConfig::load(file)?,
        None => LoadedConfig::default(),
    };
    own.cluster.nodes = vec![node];
    own.select_node(ALONE);
    Ok(own)
}

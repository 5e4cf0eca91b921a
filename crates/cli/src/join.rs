//! `ringkv join` and `ringkv replace`: a node becomes a member of a running cluster, and serves.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use clap::Args;
use ringkv_base::config::{LoadedConfig, NodeConfig, Secret, check_announced, check_name};
use ringkv_base::tls::{Connector, Tls};
use ringkv_base::topology::{TopologyFile, join_proof};
use ringkv_cluster::disk::{Directory, LockedDirectory};
use ringkv_cluster::node::Limits;

use super::connection::Access;
use super::membership::{ask, block_on};
use super::network::{host_toward, host_toward_any};
use super::output::{failure, warn};
use super::restart::{ALONE, Unsaved, alone};
use super::secrets::{mark_warnings, node_warnings, password};
use super::serve::DEFAULT_PORT;
use super::{FAILURE, Failure, ServeArguments, ServeOptions};

/// Arguments of a node that joins.
#[derive(Args, Debug)]
pub(crate) struct JoinArguments {
    /// The zone of this node, if the members have zones [default: with `replace`, that of the replaced]
    #[arg(long, value_name = "NAME", env = "RINGKV_ZONE", value_parser = |name: &str| check_name(name).map(|()| name.to_owned()))]
    zone: Option<String>,
    /// Even if that takes this node or another one above its maxmemory
    #[arg(long)]
    anyway: bool,
    /// The user to log in as at the seed, who needs CLUSTER JOIN
    #[arg(long, value_name = "NAME", requires = "password")]
    user: Option<String>,
    /// The password at the seed [default: this node's `requirepass`]
    #[arg(long, value_name = "PASSWORD", env = "RINGKV_PASSWORD", hide_env_values = true, value_parser = password)]
    password: Option<Secret>,
    /// The settings of the node.
    #[command(flatten)]
    serve: ServeArguments,
}

/// The settings of a node that is not in cluster.toml.
#[derive(Clone, Debug)]
pub struct JoinedNode {
    /// Its name and addresses.
    pub node: NodeConfig,
    /// Its place in the cluster.
    pub topology: TopologyFile,
}

impl JoinArguments {
    /// Those of a node that logs in at the seed with its own password.
    pub(super) fn new(serve: ServeArguments, zone: Option<String>) -> Self {
        Self { zone, anyway: false, user: None, password: None, serve }
    }

    /// Has the cluster admit this node, unless its directory says that it is a member. Of the file at `config`, the
    /// settings of the server, the secret and the users count.
    pub(super) fn options(self, replaces: Option<String>, config: Option<&Path>) -> Result<ServeOptions, Failure> {
        let own = self.own_config(config)?;
        let node = own.cluster.nodes[0].clone();
        let dir = own.server.disk().map(|disk| disk.dir);
        if let Some(dir) = &dir
            && let Some(topology) = TopologyFile::load(dir).map_err(failure)?
        {
            check_name_in(&topology, &node)?;
            // As at its first start, a node that is told no other address is reached where it listens.
            return self.serve.options_of_restart(dir, topology, config, Unsaved::IsBound);
        }
        warn(mark_warnings(&[("the password", self.password.as_ref())]));
        // A node that is admitted warns when it begins to serve.
        let topology = self
            .ask_seeds(own.clone(), replaces, config.is_some())
            .inspect_err(|_| warn(node_warnings(&own.cluster, &own.server)))?;
        let address = check_name_in(&topology, &node)?;
        let node = NodeConfig { announce: (*address != node.addr).then(|| address.clone()), ..node };
        self.serve.options_of_member(own, JoinedNode { node, topology }, config)
    }

    /// The configuration of this node, as if it were alone.
    pub(super) fn own_config(&self, config: Option<&Path>) -> Result<LoadedConfig, Failure> {
        let ServeArguments { node, bind, default_bind, .. } = &self.serve;
        let name =
            node.as_deref().ok_or_else(|| Failure::usage_error("give the new node a name with --node".to_owned()))?;
        check_name(name).map_err(Failure::usage_error)?;
        let port = self.serve.port_or(DEFAULT_PORT);
        let toward = || host_toward_any(&self.serve.seeds).filter(|_| self.serve.announce.is_none());
        let bind = bind.or(*default_bind).or_else(toward);
        let addr = SocketAddr::new(bind.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)), port).to_string();
        let mut own = alone(config, NodeConfig { id: name.into(), addr, announce: self.serve.announce.clone() })?;
        self.serve.clone().apply(&mut own, ALONE)?;
        Ok(own)
    }

    fn ask_seeds(
        &self,
        mut own: LoadedConfig,
        replaces: Option<String>,
        has_file: bool,
    ) -> Result<TopologyFile, Failure> {
        if self.serve.seeds.is_empty() {
            return Err(Failure::usage_error("name a member of the cluster with --seed HOST:PORT".to_owned()));
        }
        let bound = check_can_start(&own)?;
        let node = &mut own.cluster.nodes[0];
        if node.announce.is_none() {
            let host = self.serve.seeds.iter().find_map(|seed| host_toward(seed, bound.ip()));
            let host = host.ok_or_else(|| {
                failure(format!("no seed can be reached from {}; check --seed and --bind", bound.ip()))
            })?;
            node.announce = Some(SocketAddr::new(host, node.port()).to_string());
        }
        check_announced(node.announced()).map_err(Failure::usage_error)?;
        let mut words = vec![node.id.to_string(), node.announced().to_owned()];
        for (option, value) in
            [("TLS", own.cluster.tls_address(ALONE)), ("REPLACE", replaces), ("ZONE", self.zone.clone())]
        {
            words.extend(value.into_iter().flat_map(|value| [option.to_owned(), value]));
        }
        let has_only_secret = !has_file && self.serve.secret().is_some();
        let flags = [("CONFIGURED", has_file), ("WITHSECRET", has_only_secret), ("ANYWAY", self.anyway)];
        words.extend(flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| (*flag).to_owned()));
        let limits = Limits::of(&own.server);
        words.extend(["MAXMEMORY".to_owned(), limits.maxmemory.to_string()]);
        words.extend(["COLDBYTESMAX".to_owned(), limits.cold_bytes_max.to_string()]);
        let proof = join_proof(own.cluster.secret.as_ref(), &words[0], &words[1]);
        words.extend(["SECRETPROOF".to_owned(), proof]);
        let tls = own.server.tls().filter(|tls| tls.replication).map(|tls| Connector::of_node(&tls));
        let password = self.password.clone().or(own.server.requirepass);
        let access = Access { user: self.user.clone(), password, tls: tls.transpose().map_err(failure)? };
        let mut errors = Vec::new();
        for seed in &self.serve.seeds {
            match block_on(ask(seed, &access, "JOIN", &words)) {
                Ok(json) => {
                    let topology = TopologyFile::parse(json.as_bytes()).map_err(failure)?;
                    // The user may lack the permission for the advice.
                    if topology.state.begins_to_divide_keys()
                        && let Ok(advice) = block_on(ask(seed, &access, "TAGS", &["ADVICE".to_owned()]))
                    {
                        warn(advice.lines().map(String::from).collect::<Vec<_>>());
                    }
                    return Ok(topology);
                }
                Err(error) => errors.push(error.message),
            }
        }
        Err(Failure { exit_code: FAILURE, message: errors.join("\n") })
    }
}

/// Checks that `topology` is that of `node`. Returns the address that it has there.
fn check_name_in<'a>(topology: &'a TopologyFile, node: &NodeConfig) -> Result<&'a String, Failure> {
    let member =
        topology.state.member(topology.node()).ok_or_else(|| failure("the seed has not admitted this node"))?;
    match member.name == node.id.as_str() {
        true => Ok(&member.address),
        false => Err(failure(format!("the directory is that of {}; choose an empty one", member.name))),
    }
}

/// What keeps the node from starting must show before it is a member. Returns the address that it binds.
fn check_can_start(LoadedConfig { cluster, server }: &LoadedConfig) -> Result<SocketAddr, Failure> {
    let node = &cluster.nodes[0];
    let listen = |address: &String| {
        TcpListener::bind(address).map_err(|error| failure(format!("cannot listen on {address}: {error}")))
    };
    let listener = listen(&node.addr)?;
    let tls_address = server.tls_port.filter(|&port| port != node.port()).map(|port| node.bind_address(port));
    let sentinel_address = server.sentinel_port.map(|port| node.bind_address(port));
    // All are open at once, so that one port for two purposes shows, too.
    let _others =
        tls_address.iter().chain(&server.http).chain(&sentinel_address).map(listen).collect::<Result<Vec<_>, _>>()?;
    server.tls().map(Tls::new).transpose().map_err(failure)?;
    server.disk().map(|disk| check_unused(&disk.dir)).transpose()?;
    listener.local_addr().map_err(failure)
}

fn check_unused(directory: &Path) -> Result<(), Failure> {
    match holds_data(directory)? {
        true => Err(unusable(directory, "it holds the data of another node; choose an empty one")),
        false => Ok(()),
    }
}

/// Whether a node has written a log or a snapshot into `directory`.
pub(super) fn holds_data(directory: &Path) -> Result<bool, Failure> {
    let locked = LockedDirectory::open(directory).map_err(|error| unusable(directory, error))?;
    let names = locked.list().map_err(|error| unusable(directory, error))?;
    Ok(names.iter().any(|name| name.starts_with("log-") || name.starts_with("snapshot-")))
}

fn unusable(directory: &Path, reason: impl std::fmt::Display) -> Failure {
    failure(format!("cannot use the directory {}: {reason}", directory.display()))
}

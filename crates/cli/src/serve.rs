//! Arguments and configuration file, combined into what a node needs to serve.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{self, Path, PathBuf};

use ringkv_base::config::{ClusterConfig, ConfigError, LoadedConfig, NodeConfig, ServerConfig, check_name};
use ringkv_base::ring::NodeNumber;
use ringkv_cluster::disk::LockedDirectory;

use super::network::local_ip;
use super::redis_conf::{Arguments, RedisConf, STANDARD_INPUT, asks_for_disk, locate, read_acl_file};
use super::{Failure, ServeArguments, saving_nothing};

/// The port of a node that runs without a file: the one that every Redis client tries.
pub(super) const DEFAULT_PORT: u16 = 6379;

/// The options with which a node serves.
#[derive(Clone, Debug)]
pub struct ServeOptions {
    /// The cluster.
    pub cluster: ClusterConfig,
    /// Which of its nodes this process is.
    pub node: NodeNumber,
    /// The settings of this node alone.
    pub server: ServerConfig,
    /// The file that describes the cluster, as an absolute path; `None` for a node without one.
    pub config_file: Option<PathBuf>,
    /// Set for a node that is not among those of `cluster`, because it has joined later.
    pub joined: Option<super::JoinedNode>,
    /// The addresses of any members, at which this node asks for those that it cannot reach.
    pub seeds: Vec<String>,
}

impl ServeArguments {
    /// Combines these arguments with a redis.conf or a cluster's file, if there is one. Also returns what differs from Redis.
    pub(super) fn resolve(
        mut self,
        redis_conf: &[&Path],
        config: Option<&Path>,
    ) -> Result<(ServeOptions, Vec<String>), Failure> {
        let mut warnings = self.read_directives()?;
        let mut options = match redis_conf {
            [] => self.options(config),
            files => self.options_with_redis_conf(files, &mut warnings),
        }?;
        let is_single = config.is_none() && options.joined.is_none();
        warnings.extend(saving_nothing::obey(&mut options.server, is_single));
        Ok((options, warnings))
    }

    /// Checks the directives among the flags, and takes the arguments from a file that they include. Returns their warnings.
    pub(super) fn read_directives(&mut self) -> Result<Vec<String>, Failure> {
        let conf =
            RedisConf::of_flags(LoadedConfig::default(), &self.directives.lines).map_err(Failure::usage_error)?;
        let conf = conf.with_files_located(self.settings.alone().dir);
        self.fill_in(conf.arguments);
        Ok([self.directives.warnings.clone(), conf.warnings].concat())
    }

    /// Takes from a redis.conf what no flag or variable has set.
    fn fill_in(&mut self, Arguments { bind, port, tls_port }: Arguments) {
        self.bind = self.bind.or(bind);
        self.port = self.port.or(port);
        if let Some(port) = tls_port {
            self.settings.default_tls_port(port);
        }
    }

    /// Gives the working directory to a single node that is told to keep its data, but not where, as Redis does. A node
    /// that has used only its default directory keeps that. `of_file` has the settings of its redis.conf.
    fn default_to_working_directory(&mut self, of_file: &ServerConfig) {
        let given = self.settings.alone();
        let is_asked_for =
            [&given, of_file].iter().any(|server| asks_for_disk(server.appendonly, server.save.as_ref()));
        if !is_asked_for || given.dir.is_some() || of_file.dir.is_some() {
            return;
        }
        let default = ServerConfig::default().directory(&self.name_of_single_node(of_file));
        let is_default_in_use = default.is_some_and(|default| LockedDirectory::was_used(&default));
        if !is_default_in_use || LockedDirectory::was_used(Path::new(".")) {
            self.settings.set_dir(".".into());
        }
    }

    /// Combines these arguments with the file at `config`, if there is one.
    pub(super) fn options(mut self, config: Option<&Path>) -> Result<ServeOptions, Failure> {
        if config.is_none() {
            self.default_to_working_directory(&ServerConfig::default());
        }
        if let Some(options) = self.options_from_directory(config)? {
            return Ok(options);
        }
        let (loaded, node) = match config {
            Some(file) => self.load_cluster(file)?,
            None => self.single_node()?,
        };
        let name = match config {
            Some(_) => loaded.cluster.nodes[node.as_usize()].id.to_string(),
            None => self.name_of_single_node(&loaded.server),
        };
        self.finish(loaded, (node, &name), config)
    }

    /// Combines these arguments with the `files` of a redis.conf, and adds what differs from Redis to `warnings`.
    fn options_with_redis_conf(mut self, files: &[&Path], warnings: &mut Vec<String>) -> Result<ServeOptions, Failure> {
        let RedisConf { mut config, arguments, acl_files, data_of_redis, warnings: own, .. } =
            RedisConf::load(files).map_err(Failure::usage_error)?.with_files_located(self.settings.alone().dir);
        let shown = files.iter().map(|file| file.to_string_lossy()).collect::<Vec<_>>().join(" and ");
        let closes_port = self.port.is_none() && arguments.port == Some(0);
        self.fill_in(arguments);
        self.directives.acl_files = acl_files;
        let has_socket = self.settings.alone().unixsocket.is_some() || config.server.unixsocket.is_some();
        if closes_port && matches!(self.settings.tls_port(), None | Some(0)) && !has_socket {
            let advice = "write a port, a `tls-port` or a `unixsocket`";
            return Err(Failure::usage_error(format!("{shown}: `port 0` leaves nothing to listen on; {advice}")));
        }
        let dir_of_redis =
            self.settings.alone().dir.or_else(|| config.server.dir.clone()).unwrap_or_else(|| ".".into());
        self.default_to_working_directory(&config.server);
        let (single, node) = self.single_node()?;
        config.cluster.nodes = single.cluster.nodes;
        warnings.extend(own.iter().map(|warning| format!("{shown}: {warning}")));
        let name = self.name_of_single_node(&config.server);
        let options = self.finish(config, (node, &name), files.iter().copied().find(|&file| file != STANDARD_INPUT))?;
        if !options.server.dir.as_deref().is_some_and(LockedDirectory::was_used) {
            let has_log = options.server.appendonly == Some(true);
            let outcome = data_of_redis.require_none(&dir_of_redis, has_log);
            outcome.map_err(|why| Failure::usage_error(format!("{shown}: {why}")))?;
        }
        Ok(options)
    }

    /// The name of the default directory of a node without a cluster.toml. Its port, or else its Unix socket, tells it from others
    /// on the machine. `of_file` has the settings of its redis.conf.
    pub(super) fn name_of_single_node(&self, of_file: &ServerConfig) -> String {
        let socket = self.settings.alone().unixsocket.or_else(|| of_file.unixsocket.clone());
        match (&self.node, self.port_or(DEFAULT_PORT), socket) {
            (Some(name), ..) => name.clone(),
            (None, 0, Some(socket)) => socket.display().to_string(),
            (None, port, _) => port.to_string(),
        }
    }

    fn finish(
        self,
        mut loaded: LoadedConfig,
        (node, name): (NodeNumber, &str),
        config: Option<&Path>,
    ) -> Result<ServeOptions, Failure> {
        let seeds = self.seeds.clone();
        self.apply_as(&mut loaded, node, name)?;
        let LoadedConfig { cluster, server } = loaded;
        let config_file = config.map(path::absolute).transpose().map_err(|error| Failure::from_error(&error))?;
        Ok(ServeOptions { cluster, node, server, config_file, joined: None, seeds })
    }

    /// Lets these arguments outrank the settings of `node`, and checks the result.
    pub(super) fn apply(self, loaded: &mut LoadedConfig, node: NodeNumber) -> Result<(), ConfigError> {
        let id = loaded.cluster.nodes[node.as_usize()].id.clone();
        self.apply_as(loaded, node, id.as_str())
    }

    /// Puts the arguments into the configuration of a node whose default directory has this `name`.
    fn apply_as(self, loaded: &mut LoadedConfig, node: NodeNumber, name: &str) -> Result<(), ConfigError> {
        let secret = self.secret();
        let mut acl_files = self.directives.acl_files;
        if !self.directives.lines.is_empty() {
            let conf =
                RedisConf::of_flags(loaded.clone(), &self.directives.lines).map_err(ConfigError::without_file)?;
            let conf = conf.with_files_located(self.settings.alone().dir);
            *loaded = conf.config;
            acl_files.extend(conf.acl_files);
        }
        let own = &mut loaded.cluster.nodes[node.as_usize()];
        own.announce = self.announce.or(own.announce.take());
        self.settings.apply(loaded);
        // The configurations have found their own files, and warned. What is left may be in the node's directory.
        let dir = loaded.server.dir.clone();
        for file in loaded.server.tls_files_mut().chain(&mut acl_files) {
            *file = locate(file, dir.as_deref(), &[], &mut Vec::new());
        }
        for file in &acl_files {
            read_acl_file(file, &mut loaded.cluster.users).map_err(ConfigError::without_file)?;
        }
        loaded.server.dir = loaded.server.directory(name);
        if let Some(port) = self.settings.tls_port() {
            loaded.set_tls_port(node, port);
        }
        loaded.cluster.secret = secret.or(loaded.cluster.secret.take());
        loaded.apply_default_secret();
        loaded.check(node)
    }

    /// The cluster in `file`, and the node that this process is.
    fn load_cluster(&self, file: &Path) -> Result<(LoadedConfig, NodeNumber), Failure> {
        let shown = file.display();
        if self.bind.is_some() || self.port.is_some() {
            let advice = format!("write the address into {shown} instead");
            return Err(Failure::usage_error(format!("--bind and --port are for a node without a file; {advice}")));
        }
        let mut config = ClusterConfig::load(file)?;
        let node = match &self.node {
            Some(id) => config.cluster.node(id).map_err(|error| Failure::usage_error(format!("{shown}: {error}")))?,
            None => own_node(&config.cluster).map_err(|why| Failure::usage_error(format!("{shown}: {why}")))?,
        };
        config.select_node(node);
        Ok((config, node))
    }

    /// The configuration of a single node without a file.
    fn single_node(&self) -> Result<(LoadedConfig, NodeNumber), Failure> {
        let mut cluster = ClusterConfig::single_node();
        if let Some(id) = &self.node {
            // Otherwise a node that was meant to be in a file would start as a cluster of its own.
            if self.settings.alone().dir.is_none() {
                let advice = "name it with --config as well, or give a single node a --dir";
                return Err(Failure::usage_error(format!("--node {id} is a node of a file; {advice}")));
            }
            check_name(id).map_err(Failure::usage_error)?;
            cluster.nodes[0].id = id.as_str().into();
        }
        let ip = self.bind.or(self.default_bind).unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        cluster.nodes[0].addr = SocketAddr::new(ip, self.port_or(DEFAULT_PORT)).to_string();
        Ok((LoadedConfig { cluster, server: ServerConfig::default() }, NodeNumber(0)))
    }
}

/// The only node of a cluster, or the only one with an address of this machine, or an error that asks for --node.
fn own_node(cluster: &ClusterConfig) -> Result<NodeNumber, String> {
    if let [_] = cluster.nodes.as_slice() {
        return Ok(NodeNumber(0));
    }
    let mut local = cluster.node_numbers().zip(&cluster.nodes).filter(|(_, node)| local_ip(node.announced()).is_some());
    if let (Some((number, _)), None) = (local.next(), local.next()) {
        return Ok(number);
    }
    let ids: Vec<&str> = cluster.nodes.iter().map(node_id).collect();
    Err(format!("there are {} nodes; say which one to be with --node: {}", ids.len(), ids.join(", ")))
}

fn node_id(node: &NodeConfig) -> &str {
    node.id.as_str()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::Parser;

    use super::*;

    #[test]
    fn a_node_is_the_only_one_with_an_address_of_this_machine() {
        let own = |first: &str| {
            let text = format!("[[nodes]]\nid = 'a'\naddr = '{first}:1'\n[[nodes]]\nid = 'b'\naddr = '127.0.0.1:2'");
            own_node(&ClusterConfig::parse(&text, "file").unwrap().cluster).ok()
        };
        assert_eq!([own("198.51.100.77"), own("127.0.0.1")], [Some(NodeNumber(1)), None]);
    }
    use crate::Cli;

    const THREE_NODES: &str = include_str!("../../../cluster.toml");
    const ONE_NODE: &str = "[server]\nworker_threads = 2\nmax_clients = 7\n[[nodes]]\nid = \"a\"\naddr = \"a:1\"";

    fn options(arguments: &[&str], file: Option<&str>) -> Result<ServeOptions, Failure> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cluster.toml");
        fs::write(&path, file.unwrap_or_default()).unwrap();
        let cli = Cli::try_parse_from([&["ringkv"], arguments].concat()).unwrap();
        cli.serve.options(file.map(|_| path.as_path()))
    }

    #[test]
    fn without_a_file_one_node_listens_where_redis_would() {
        let options = options(&[], None).unwrap();
        assert_eq!(options.cluster.nodes[0].addr, "127.0.0.1:6379");
        assert_eq!((options.node, options.cluster.replication_factor), (NodeNumber(0), 1));
        let defaults = ServerConfig { dir: Some("ringkv-data/6379".into()), ..ServerConfig::default() };
        assert_eq!((options.server, options.config_file), (defaults, None));
    }

    #[test]
    fn without_a_file_the_address_is_given_by_bind_and_port() {
        let addr = |arguments: &[&str]| options(arguments, None).unwrap().cluster.nodes[0].addr.clone();
        assert_eq!(addr(&["--bind", "0.0.0.0", "-p", "7000"]), "0.0.0.0:7000");
        assert_eq!(addr(&["--bind", "::1"]), "[::1]:6379");
        assert_eq!(addr(&["--default-bind", "0.0.0.0"]), "0.0.0.0:6379");
        assert_eq!(addr(&["--default-bind", "0.0.0.0", "--bind", "::1"]), "[::1]:6379");
        assert_eq!(addr(&["--port", "0"]), "127.0.0.1:0");
    }

    #[test]
    fn with_a_file_the_named_node_is_served() {
        let options = options(&["--node", "node-2", "--log", "debug"], Some(THREE_NODES)).unwrap();
        assert_eq!(options.cluster.nodes[options.node.as_usize()].addr, "127.0.0.1:7002");
        assert!(options.config_file.is_some_and(|file| file.ends_with("cluster.toml")));
        assert_eq!(options.server.loglevel.unwrap().to_string(), "debug");
    }

    #[test]
    fn a_file_with_one_node_needs_no_name() {
        let options = options(&[], Some(ONE_NODE)).unwrap();
        assert_eq!((options.node, options.server.worker_threads), (NodeNumber(0), 2));
    }

    #[test]
    fn the_file_is_known_by_its_absolute_path() {
        let cli = Cli::try_parse_from(["ringkv", "--node", "node-1"]).unwrap();
        let options = cli.serve.options(Some(Path::new("../../cluster.toml"))).unwrap();
        assert_eq!(options.config_file, Some(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cluster.toml")));
    }

    #[test]
    fn arguments_outrank_the_file() {
        let options = options(&["--threads", "5", "--max-value-bytes", "2048"], Some(ONE_NODE)).unwrap();
        let defaults = ServerConfig { dir: Some("ringkv-data/a".into()), ..ServerConfig::default() };
        assert_eq!(
            options.server,
            ServerConfig { worker_threads: 5, max_clients: 7, max_value_bytes: 2048, ..defaults }
        );
    }

    #[test]
    fn each_node_of_a_file_has_its_own_directory_and_ports() {
        let file = "[server]\ndir = 'data'\nhttp = 'a:80'\ntls_port = 2\ntls_cert_file = 'c'\ntls_key_file = 'k'\n\
                    tls_auth_clients = false\nmaxmemory = '1kb'\n[[nodes]]\nid = 'a'\naddr = 'a:1'\n\
                    [[nodes]]\nid = 'b/..'\naddr = 'b:1'\ntls_port = 3\nhttp = 'b:81'";
        let ServeOptions { cluster, server, .. } = options(&["--node", "b/.."], Some(file)).unwrap();
        let disk = server.disk().unwrap();
        assert_eq!((disk.dir, disk.appendonly, disk.appendfsync.name()), ("data/b%2F..".into(), true, "always"));
        assert_eq!((server.tls_port, server.http.as_deref(), server.maxmemory), (Some(3), Some("b:81"), 1024));
        assert_eq!([0, 1].map(|node| cluster.tls_address(NodeNumber(node)).unwrap()), ["a:2", "b:3"]);
        let server = options(&["--node", "a", "--dir", "own", "--appendonly", "no"], Some(file)).unwrap().server;
        let disk = server.disk().unwrap();
        assert_eq!((disk.save_rules().0.len(), disk.dir, server.tls_port), (3, "own".into(), Some(2)));
    }

    #[test]
    fn the_sentinel_port_of_a_node_outranks_that_of_the_file_and_is_no_data_port() {
        let file = "[server]\nsentinel_port = 5\n[[nodes]]\nid = 'a'\naddr = 'a:1'\n\
                    [[nodes]]\nid = 'b'\naddr = 'b:1'\nsentinel_port = 6";
        let port = |arguments: &str| {
            options(&arguments.split(' ').collect::<Vec<_>>(), Some(file)).map(|options| options.server.sentinel_port)
        };
        let lines = ["--node a", "--node b", "--node b --sentinel-port 7", "--node b --sentinel-port 0"];
        assert_eq!(lines.map(|line| port(line).unwrap()), [Some(5), Some(6), Some(7), None]);
        assert!(port("--node a --sentinel-port 1").unwrap_err().message.contains("a port of its own"));
    }

    #[test]
    fn the_view_of_a_single_redis_excludes_cluster_enabled() {
        let file = ONE_NODE.replace("[server]", "[server]\ncluster_enabled = true");
        assert!(options(&["--client-view", "cluster"], Some(&file)).is_ok());
        let failure = options(&["--client-view", "single"], Some(&file)).unwrap_err();
        assert!(failure.message.contains("leave one of them out"), "{failure:?}");
    }

    #[test]
    fn a_setting_that_would_have_no_effect_names_what_it_needs() {
        for (arguments, needed) in [
            ("--appendonly yes --in-memory", "`in_memory`"),
            ("--tls-cert-file c", "--tls-port"),
            ("--tls-replication yes", "--tls-port"),
            ("--tls-port 1 --tls-cert-file c", "--tls-key-file"),
            ("--tls-port 1 --tls-cert-file c --tls-key-file k", "tls_ca_cert_file"),
        ] {
            let failure = options(&arguments.split(' ').collect::<Vec<_>>(), None).unwrap_err();
            assert!(failure.exit_code == 2 && failure.message.contains(needed), "{failure:?}");
        }
        assert!(options(&["--appendonly", "no", "--save", ""], None).is_ok());
    }

    #[test]
    fn a_node_has_a_directory_unless_it_is_told_otherwise() {
        let with_dir = ONE_NODE.replace("[server]", "[server]\ndir = 'data'");
        let in_memory = ONE_NODE.replace("[server]", "[server]\nin_memory = true");
        for (arguments, file, dir) in [
            ("", None, Some("ringkv-data/6379")),
            ("--port 7000", None, Some("ringkv-data/7000")),
            ("--port 0 --unixsocket /run/a", None, Some("ringkv-data/%2Frun%2Fa")),
            ("--appendonly no", None, Some("ringkv-data/6379")),
            ("--in-memory no", None, Some("ringkv-data/6379")),
            ("--appendonly yes", None, Some(".")),
            ("--in-memory", None, None),
            ("--in-memory --dir data", None, None),
            ("--save=", None, None),
            ("--save= --appendonly no", None, None),
            ("", Some(ONE_NODE), Some("ringkv-data/a")),
            ("--appendonly yes", Some(ONE_NODE), Some("ringkv-data/a")),
            ("--node node-2", Some(THREE_NODES), Some("ringkv-data/node-2")),
            ("--in-memory", Some(&with_dir), None),
            ("", Some(&in_memory), None),
            ("--dir own", Some(&in_memory), Some("own")),
        ] {
            let server = options(&arguments.split_whitespace().collect::<Vec<_>>(), file).unwrap().server;
            assert_eq!(server.dir, dir.map(PathBuf::from), "{arguments} {file:?}");
        }
    }

    #[test]
    fn a_node_must_be_named_if_there_are_several() {
        for arguments in [&[][..], &["--node", "node-9"]] {
            let failure = options(arguments, Some(THREE_NODES)).unwrap_err();
            assert_eq!(failure.exit_code, 2);
            assert!(failure.message.contains("node-1, node-2, node-3"), "{}", failure.message);
            assert!(failure.message.contains("cluster.toml: "), "{}", failure.message);
        }
    }

    #[test]
    fn arguments_that_contradict_each_other_are_refused() {
        let with_file = options(&["--node", "node-1", "--port", "1"], Some(THREE_NODES)).unwrap_err();
        assert!(with_file.message.contains("write the address into"), "{}", with_file.message);
        let without = options(&["--node", "node-1"], None).unwrap_err();
        assert!(without.message.contains("--config"), "{}", without.message);
        assert_eq!((with_file.exit_code, without.exit_code), (2, 2));
    }
}

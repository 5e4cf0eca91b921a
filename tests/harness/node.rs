//! `ringkv` processes: a configuration on free ports, started, waited for, signalled, and killed in the end.

use std::cell::Cell;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use super::ringkv_binary;
use super::{LinkProxies, Ports, RawClient, TIMEOUT, command, poll};

/// The request timeout of nodes: so long that no node seems to hang on a busy machine. A restarted node also waits this long
/// before it counts.
const REQUEST_TIMEOUT_MS: u64 = 2000;
/// The unit of CPU times in Linux.
const MILLIS_PER_TICK: u64 = 10;
/// Lines of each node's log that a failing test shows.
const LOG_LINES_SHOWN: usize = 40;

#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) nodes: usize,
    pub(crate) replication_factor: usize,
    pub(crate) write_quorum: usize,
    /// With 0, the nodes have their default.
    pub(crate) read_quorum: usize,
    pub(crate) request_timeout_ms: u64,
    /// More lines for `[cluster]`.
    pub(crate) settings: String,
    /// More lines for `[server]`. Unless these or a flag name a directory, the nodes have none.
    pub(crate) server: String,
    /// The lines of `[hash_tags]`.
    pub(crate) hash_tags: String,
    /// Whether the nodes connect to each other through proxies, which a test can cut.
    pub(crate) has_proxies: bool,
    /// How many nodes, from the first on, have a Sentinel port.
    pub(crate) sentinels: usize,
    /// Whether each node soon uses four threads, as one in production does under load.
    pub(crate) uses_all_threads: bool,
    /// The limit of open files of each node; `None` for that of the test.
    pub(crate) open_files: Option<usize>,
}

impl Layout {
    /// `nodes` nodes, with the defaults of a small cluster.
    pub(crate) fn of(nodes: usize) -> Self {
        let replication_factor = nodes.min(3);
        Self {
            nodes,
            replication_factor,
            write_quorum: replication_factor / 2 + 1,
            read_quorum: 0,
            request_timeout_ms: REQUEST_TIMEOUT_MS,
            settings: String::new(),
            server: String::new(),
            hash_tags: if std::env::var_os("RINGKV_TEST_HASH_TAGS").is_some() {
                Self::rules_for_most_names()
            } else {
                String::new()
            },
            has_proxies: false,
            sentinels: 0,
            uses_all_threads: false,
            open_files: None,
        }
    }

    /// Rules that give each name with a small letter at its beginning one of several hash tags.
    pub(crate) fn rules_for_most_names() -> String {
        ('a'..='z').map(|letter| format!("tag-{letter} = ['{letter}']")).collect::<Vec<_>>().join("\n")
    }

    /// The text of cluster.toml with the nodes on these ports.
    pub(crate) fn text(&self, ports: &[u16]) -> String {
        self.text_with_proxies(ports, ports)
    }

    /// The same for a node that reaches the nodes at the ports `reached`.
    fn text_with_proxies(&self, ports: &[u16], reached: &[u16]) -> String {
        let Self { replication_factor, write_quorum, read_quorum, request_timeout_ms, settings, server, .. } = self;
        let read_quorum = if *read_quorum > 0 { format!("read_quorum = {read_quorum}") } else { String::new() };
        let in_memory = !server.lines().any(|line| line.trim_start().starts_with("dir"));
        let mut text = format!(
            "[cluster]\nreplication_factor = {replication_factor}\nwrite_quorum = {write_quorum}\n{read_quorum}\n\
             request_timeout_ms = {request_timeout_ms}\n{settings}\n[server]\nworker_threads = 2\nin_memory = {in_memory}\n{server}\n"
        );
        if !self.hash_tags.is_empty() {
            text = format!("{text}[hash_tags]\n{}\n", self.hash_tags);
        }
        for ((port, reached), number) in ports.iter().zip(reached).zip(1..) {
            let node = format!("[[nodes]]\nid = \"node-{number}\"\naddr = \"127.0.0.1:{port}\"\n");
            text.push_str(&node);
            if port != reached {
                let announce = format!("announce = \"127.0.0.1:{reached}\"\n");
                text.push_str(&announce);
            }
        }
        text
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Signal {
    Terminate,
    Interrupt,
    Stop,
    Continue,
    Hangup,
    Alarm,
    Pipe,
}

impl Signal {
    pub(crate) fn send_to(self, child: &Child) {
        use rustix::process::{Pid, Signal as Number, kill_process};
        let number = match self {
            Self::Terminate => Number::TERM,
            Self::Interrupt => Number::INT,
            Self::Stop => Number::STOP,
            Self::Continue => Number::CONT,
            Self::Hangup => Number::HUP,
            Self::Alarm => Number::ALARM,
            Self::Pipe => Number::PIPE,
        };
        kill_process(Pid::from_child(child), number).expect("it is our child");
    }
}

/// The binary under test, with this limit of open files. The arguments are to be added.
pub(crate) fn ringkv_command(open_files: Option<usize>) -> Command {
    let binary = ringkv_binary();
    let Some(files) = open_files else { return Command::new(binary) };
    let mut shell = Command::new("sh");
    shell.args(["-c", "ulimit -n \"$0\" && exec \"$@\"", &files.to_string(), binary]);
    shell
}

/// One process. Killed when dropped; its log is shown if the test fails.
pub(crate) struct NodeProcess {
    pub(crate) id: String,
    pub(crate) port: u16,
    child: Child,
    log: PathBuf,
    /// Whether the process was waited for: its pid may belong to another process now.
    is_gone: Cell<bool>,
}

impl NodeProcess {
    /// Starts the node `id` of the file `config`, without waiting for anything. Its log goes to `<id>.log` beside the file.
    pub(crate) fn spawn(config: &Path, id: &str, port: u16) -> Self {
        Self::spawn_with(ringkv_command(None), config, id, port)
    }

    /// The same with the command `ringkv`, which lacks the arguments and may have an environment.
    pub(crate) fn spawn_with(mut ringkv: Command, config: &Path, id: &str, port: u16) -> Self {
        let log = config.with_file_name(format!("{id}.log"));
        let file = OpenOptions::new().create(true).append(true).open(&log).expect("a log in the test's own directory");
        let child = ringkv
            .arg("--config")
            .arg(config)
            .args(["--node", id])
            .env_remove("RUST_LOG")
            .env("NO_COLOR", "1")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(file)
            .spawn()
            .expect("the binary under test starts");
        Self { id: id.to_owned(), port, child, log, is_gone: Cell::new(false) }
    }

    /// The exit status, if it ended on its own.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().expect("it is our child");
        self.is_gone.set(self.is_gone.get() || status.is_some());
        status
    }

    pub(crate) fn wait_for_exit(&mut self, timeout: Duration) -> ExitStatus {
        poll("the node's end", timeout, || self.exit_status())
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub(crate) fn client(&self) -> RawClient {
        RawClient::connect(self.port)
    }

    /// INFO, if it answers.
    pub(crate) fn try_info(&self) -> Option<String> {
        let mut client = RawClient::try_connect(self.port).ok()?;
        client.try_send(&command(&["INFO"])).ok()?;
        client.try_reply().ok().map(|reply| reply.text())
    }

    /// A field of INFO.
    pub(crate) fn info(&self, field: &str) -> Option<String> {
        let text = self.try_info()?;
        text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':').map(|value| value.trim().to_owned()))
    }

    pub(crate) fn resident_bytes(&self) -> usize {
        let status = self.status();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("it is alive");
        line.trim().trim_end_matches(" kB").parse::<usize>().expect("a number of kilobytes") * 1024
    }

    /// The CPU time that it has used. Other processes do not change it.
    pub(crate) fn processor_time(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.child.id())).expect("Linux tells of processes");
        // The name, in brackets, may hold spaces. After it `utime` and `stime` are the 12th and 13th field.
        let fields = stat.rsplit(')').next().expect("a name").split_whitespace();
        let ticks = fields.skip(11).take(2).map(|field| field.parse::<u64>().expect("a number of ticks")).sum::<u64>();
        Duration::from_millis(ticks * MILLIS_PER_TICK)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        assert!(!self.is_gone.get(), "{} has ended", self.id);
        signal.send_to(&self.child);
        if matches!(signal, Signal::Stop) {
            // Each of its threads may answer for a moment longer.
            poll("the node to stand still", TIMEOUT, || self.is_stopped().then_some(()));
        }
    }

    fn is_stopped(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.child.id())).expect("Linux tells of threads");
        let mut states = threads.map(|thread| fs::read_to_string(thread.expect("a thread").path().join("status")));
        // A thread that ends meanwhile has no state.
        states.all(|state| state.is_ok_and(|state| state.contains("State:\tT")))
    }

    fn status(&self) -> String {
        fs::read_to_string(format!("/proc/{}/status", self.child.id())).expect("Linux tells of processes")
    }

    /// Kills it, as a power failure would.
    pub(crate) fn kill(&mut self) {
        if !self.is_gone.replace(true) {
            self.child.kill().expect("it is our child");
            self.child.wait().expect("it is our child");
        }
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let shown = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
            show(&format!("--- the end of the log of {}:\n{}", self.id, shown.join("\n")));
        }
    }
}

#[allow(clippy::print_stderr, reason = "the test failed: whoever reads this wants the log")]
fn show(text: &str) {
    eprintln!("{text}");
}

pub(crate) struct Cluster {
    pub(crate) layout: Layout,
    pub(crate) config: PathBuf,
    pub(crate) ports: Vec<u16>,
    /// Of the nodes that have one.
    pub(crate) sentinel_ports: Vec<u16>,
    /// The proxies between the nodes, if the layout has any.
    pub(crate) links: Option<LinkProxies>,
    nodes: Vec<Option<NodeProcess>>,
    /// Dropped after the nodes, like the directory.
    _reserved: Ports,
    _directory: TempDir,
}

impl Cluster {
    /// Starts all nodes and waits until each is in sync and linked to all others.
    pub(crate) fn start(layout: &Layout) -> Self {
        let mut cluster = Self::configure(layout.clone());
        (0..layout.nodes).for_each(|index| cluster.spawn(index));
        cluster.wait_until_up();
        cluster
    }

    /// A configuration, with no node started.
    pub(crate) fn configure(layout: Layout) -> Self {
        let directory = tempfile::tempdir().expect("a directory for temporary files");
        let config = directory.path().join("cluster.toml");
        let reserved = Ports::reserve(layout.nodes + layout.sentinels);
        let mut ports = reserved.numbers.clone();
        let sentinel_ports = ports.split_off(layout.nodes);
        fs::write(&config, layout.text(&ports)).expect("the directory is ours");
        let nodes = ports.iter().map(|_| None).collect();
        let links = layout.has_proxies.then(|| LinkProxies::between(&ports));
        let cluster =
            Self { layout, config, ports, sentinel_ports, links, nodes, _reserved: reserved, _directory: directory };
        for (index, links) in cluster.links.iter().flat_map(|links| (0..cluster.ports.len()).map(move |i| (i, links))) {
            let text = cluster.layout.text_with_proxies(&cluster.ports, &links.ports_for(index));
            fs::write(cluster.config_of(index), text).expect("the directory is ours");
        }
        cluster
    }

    /// The file that node `index` reads.
    fn config_of(&self, index: usize) -> PathBuf {
        match self.links {
            Some(_) => self.config.with_file_name(format!("node-{}.toml", index + 1)),
            None => self.config.clone(),
        }
    }

    /// Starts node `index`, counted from 0, without waiting.
    pub(crate) fn spawn(&mut self, index: usize) {
        let id = format!("node-{}", index + 1);
        let mut ringkv = ringkv_command(self.layout.open_files);
        ringkv.args(self.sentinel_ports.get(index).map(|port| format!("--sentinel-port={port}")));
        if self.layout.uses_all_threads {
            ringkv.env("RINGKV_TEST_ALL_THREADS", "1").arg("--threads=4");
        }
        self.nodes[index] = Some(NodeProcess::spawn_with(ringkv, &self.config_of(index), &id, self.ports[index]));
    }

    pub(crate) fn node(&self, index: usize) -> &NodeProcess {
        self.nodes[index].as_ref().expect("it was started")
    }

    pub(crate) fn kill(&mut self, index: usize) {
        self.nodes[index].take().expect("it was started").kill();
    }

    /// Hands the process of node `index` over to the test, which may stop it with a signal.
    pub(crate) fn detach(&mut self, index: usize) -> NodeProcess {
        self.nodes[index].take().expect("it was started")
    }

    /// Waits until node `index` is linked to `peers` others and in sync.
    pub(crate) fn wait_ready(&self, index: usize, peers: usize) {
        let what = format!("node-{} caught up, with {peers} peers", index + 1);
        poll(&what, TIMEOUT, || self.is_ready(index, peers).then_some(()));
    }

    /// Waits until all running nodes are linked and in sync.
    pub(crate) fn wait_all_ready(&self) {
        let running: Vec<usize> = (0..self.nodes.len()).filter(|&index| self.nodes[index].is_some()).collect();
        for &index in &running {
            self.wait_ready(index, running.len() - 1);
        }
    }

    fn is_ready(&self, index: usize, peers: usize) -> bool {
        let Some(info) = self.node(index).try_info() else { return false };
        let holds = |line: String| info.lines().any(|other| other == line);
        let states = info.lines().filter(|line| line.starts_with("peer") && line.contains(",state=up,")).count();
        holds("slots_syncing:0".to_owned()) && holds(format!("peers_up:{peers}")) && states == peers
    }

    fn wait_until_up(&mut self) {
        let others = self.layout.nodes - 1;
        poll("a cluster that is up", TIMEOUT, || {
            for node in self.nodes.iter_mut().flatten() {
                if let Some(status) = node.exit_status() {
                    panic!("{} ended with {status}:\n{}", node.id, node.log());
                }
            }
            (0..self.layout.nodes).all(|index| self.is_ready(index, others)).then_some(())
        });
    }
}

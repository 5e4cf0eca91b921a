//! `ringkv pod` as real processes, with files that `openssl s_server` serves in place of the API server of Kubernetes.
//! `scripts/helm.sh` tries the whole chart with a real one.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::harness::members::run;
use crate::harness::{
    Layout, NodeProcess, Ports, Program, Reply, Requirement, Signal, TIMEOUT, require, ringkv_command, wait_until,
};

const FOUNDERS: usize = 3;
const PODS: usize = 4;
const SETS: &str = "apis/apps/v1/namespaces/apps/statefulsets";

/// The stateful set `node`.
struct StatefulSet {
    _api: Program,
    /// Those of the pods, and then that of the API server.
    ports: Ports,
    directory: TempDir,
}

impl StatefulSet {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let ports = Ports::reserve(PODS + 1);
        let config = Layout::of(FOUNDERS).text(&ports.numbers[..FOUNDERS]);
        let config = config.replace("node-1", "node-0").replace("node-2", "node-1").replace("node-3", "node-2");
        for (name, text) in [("cluster.toml", config.as_str()), ("namespace", "apps"), ("token", "token")] {
            fs::write(directory.path().join(name), text).unwrap();
        }
        fs::create_dir_all(directory.path().join(SETS)).unwrap();
        let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api -keyout key -out ca.crt \
                       -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";
        let made = Requirement::Openssl.command().args(request.split(' ')).current_dir(&directory).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        let line = format!("s_server -WWW -cert ca.crt -key key -accept 127.0.0.1:{}", ports.numbers[PODS]);
        let api = Program::start(Requirement::Openssl.command(), ports.numbers[PODS], |command, _| {
            command.args(line.split(' ')).current_dir(&directory);
        });
        Self { _api: api, ports, directory }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn scale(&self, replicas: usize) {
        fs::write(self.path("next"), format!(r#"{{"spec":{{"replicas":{replicas}}}}}"#)).unwrap();
        fs::rename(self.path("next"), self.path(SETS).join("node")).unwrap();
    }

    fn spawn(&self, action: &str, pod: usize) -> NodeProcess {
        let port = self.ports.numbers[pod];
        let line = format!(
            "pod {action} --port {port} --announce 127.0.0.1:{port} --dir volume-{pod} --drain 0 --memory-limit 1000000000 \
             --account . --api-host 127.0.0.1 --api-port {}",
            self.ports.numbers[PODS]
        );
        let mut command = ringkv_command(None);
        command.args(line.split(' ')).current_dir(&self.directory);
        NodeProcess::spawn_with(command, &self.path("cluster.toml"), &format!("node-{pod}"), port)
    }

    /// Waits until the first pods are the only members, and are all ready.
    fn wait_for_members(&self, count: usize) {
        for &port in &self.ports.numbers[..count] {
            let has_them = |line: String| line.contains(&format!("nodes = {count},"));
            wait_until("the pod is ready", || run(port, "status --ready").is_ok());
            wait_until("the members are the pods", || run(port, "status --wait stable 2").is_ok_and(has_them));
        }
    }
}

#[test]
fn the_members_follow_the_number_of_pods() {
    require!(Openssl);
    let set = StatefulSet::new();
    set.scale(4);
    let mut pods = [0, 1, 2, 3].map(|pod| set.spawn("run", pod));
    set.wait_for_members(4);
    assert_eq!(pods[3].info("maxmemory").as_deref(), Some("700000000"));
    assert!(!pods[0].log().contains("secret differs"));
    let mut client = pods[1].client();
    for key in 0..100 {
        assert_eq!(client.ask(&["SET", &key.to_string(), "v"]), Reply::ok());
    }

    pods[0].kill();
    fs::remove_dir_all(set.path("volume-0")).unwrap();
    pods[0] = set.spawn("run", 0);
    set.wait_for_members(4);

    // The hook ends only when the keys have moved.
    set.scale(3);
    assert!(set.spawn("stop", 3).wait_for_exit(TIMEOUT).success());
    assert_eq!(pods[0].info("keys_held").as_deref(), Some("100"));
    assert!(pods[3].wait_for_exit(TIMEOUT).success());
    set.wait_for_members(3);

    pods[3] = set.spawn("run", 3);
    wait_until("the pod waits", || pods[3].log().contains("so it does not join"));
    set.scale(4);
    set.wait_for_members(4);
    assert!(!set.path("volume-3.removed").exists());

    // A pod that is down runs no hook.
    pods[3].kill();
    set.scale(3);
    set.wait_for_members(3);
    set.scale(4);
    pods[3] = set.spawn("run", 3);
    set.wait_for_members(4);
    assert!(set.path("volume-3.removed").exists());
    assert_eq!(client.ask(&["DBSIZE"]), Reply::Integer(100));
}

#[test]
fn pods_with_empty_volumes_wait_for_the_one_with_the_data() {
    require!(Openssl);
    let set = StatefulSet::new();
    let mut pods = [0, 1, 2].map(|pod| set.spawn("run", pod));
    set.wait_for_members(3);
    assert_eq!(pods[2].client().ask(&["SET", "key", "kept"]), Reply::ok());
    wait_until("the last pod has the key", || pods[2].info("keys_held").as_deref() == Some("1"));
    pods.iter_mut().for_each(NodeProcess::kill);

    for pod in [0, 1] {
        fs::remove_dir_all(set.path(&format!("volume-{pod}"))).unwrap();
        pods[pod] = set.spawn("run", pod);
    }
    wait_until("the pods wait", || pods[..2].iter().all(|pod| pod.log().contains("this node waits for")));
    assert!(pods[0].client().ask(&["SET", "key", "lost"]).text().starts_with("NOQUORUM"));
    pods[2] = set.spawn("run", 2);
    set.wait_for_members(3);
    assert_eq!(pods[0].client().ask(&["GET", "key"]).text(), "kept");
}

#[test]
fn copies_of_the_volumes_make_a_cluster_of_their_own() {
    require!(Openssl);
    let [original, copy] = [StatefulSet::new(), StatefulSet::new()];
    original.scale(4);
    copy.scale(4);
    let pods = [0, 1, 2, 3].map(|pod| original.spawn("run", pod));
    original.wait_for_members(4);
    let keys: Vec<String> = (0..20).map(|key| key.to_string()).collect();
    assert!(keys.iter().all(|key| pods[0].client().ask(&["SET", key, "original"]) == Reply::ok()));
    for (number, pod) in pods.iter().enumerate() {
        let volume = format!("volume-{number}");
        wait_until("the addresses are saved", || original.path(&volume).join("addresses.json").exists());
        pod.signal(Signal::Stop);
        let copied = Command::new("cp").arg("-r").args([original.path(&volume), copy.path(&volume)]).status();
        pod.signal(Signal::Continue);
        assert!(copied.unwrap().success());
    }

    let mut alone = ringkv_command(None);
    alone.args(["--port", &copy.ports.numbers[3].to_string(), "--dir"]).arg(copy.path("volume-3"));
    let refused = alone.args(["--announce", &format!("127.0.0.1:{}", copy.ports.numbers[3])]).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("node-3 still runs at"), "{refused:?}");

    let copies = [0, 1, 2, 3].map(|pod| copy.spawn("run", pod));
    copy.wait_for_members(4);
    for key in &keys {
        assert_eq!(copies[3].client().ask(&["SET", key, "copy", "GET"]).text(), "original");
        assert_eq!(pods[3].client().ask(&["SET", key, "again", "GET"]).text(), "original");
    }
    assert!(pods.iter().all(|pod| !pod.log().contains("has moved")));
}

#[test]
fn a_pod_that_waits_for_the_founders_can_be_stopped() {
    require!(Openssl);
    let set = StatefulSet::new();
    let mut pod = set.spawn("run", 3);
    wait_until("the pod waits", || pod.log().contains("waits for the first pods"));
    assert!(set.spawn("stop", 3).wait_for_exit(TIMEOUT).success());
    pod.signal(Signal::Terminate);
    assert!(pod.wait_for_exit(TIMEOUT).success());
}

//! Secrets and passwords among the arguments, and from files that begin with a byte order mark.

use std::fs;
use std::process::Stdio;

use crate::harness::{Cluster, Layout, Ports, RawClient, Reply, TIMEOUT, poll_for, ringkv_command};

const MARKED: &str = "\u{feff}sesame";

#[test]
fn a_byte_order_mark_is_named_and_stays_a_part_of_the_secret() {
    let (cluster, directory) = (Cluster::start(&Layout::of(1)), tempfile::tempdir().unwrap());
    fs::write(directory.path().join("utf8"), format!("{MARKED}\r\n")).unwrap();
    fs::write(directory.path().join("utf16"), b"\xff\xfes\0").unwrap();
    let port = cluster.ports[0];
    // The nodes among these end at once, since their port is taken.
    for (arguments, variable, has_succeeded) in [
        (format!("--port {port} --secret-file utf8"), None, false),
        (format!("--port {port} --secret-file utf16"), None, false),
        (format!("--port {port}"), Some(("RINGKV_REQUIREPASS", MARKED)), false),
        (format!("join --node new --port {port} --seed 127.0.0.1:{port} --secret-file utf8"), None, false),
        (format!("check {}", cluster.config.display()), Some(("RINGKV_SECRET_FILE", "utf8")), true),
        (format!("set --addr 127.0.0.1:{port} --requirepass-file utf8"), None, true),
        (format!("status --addr 127.0.0.1:{port} --timeout 20000"), Some(("RINGKV_PASSWORD", MARKED)), true),
    ] {
        let output =
            ringkv_command(None).args(arguments.split(' ')).envs(variable).current_dir(&directory).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("byte order mark") && !text.contains("sesame"), "{arguments}: {text}");
        assert_eq!(output.status.success(), has_succeeded, "{arguments}: {text}");
    }
    assert_eq!(cluster.node(0).client().ask(&["AUTH", MARKED]), Reply::ok());
}

#[test]
fn the_list_of_processes_shows_no_password() {
    let ports = Ports::reserve(1);
    let arguments = format!("--port {} --in-memory --requirepass sesame --masterauth=sesame", ports.numbers[0]);
    let mut node = ringkv_command(None).args(arguments.split(' ')).stderr(Stdio::null()).spawn().unwrap();
    let client = poll_for(TIMEOUT, || RawClient::try_connect(ports.numbers[0]).ok());
    let login = client.map(|mut client| client.ask(&["AUTH", "sesame"]));
    let shown = fs::read_to_string(format!("/proc/{}/cmdline", node.id()));
    node.kill().unwrap();
    node.wait().unwrap();
    assert_eq!(login, Some(Reply::ok()));
    assert!(shown.unwrap().replace('\0', " ").contains(&arguments.replace("sesame", "******")));
}

//! A log that is not read or cannot be written: the node serves and stops as usual.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::harness::{Ports, RawClient, Reply, Signal, TIMEOUT, poll, ringkv_binary, ringkv_command};

/// What a pipe holds at most if it is not read.
const PIPE_BYTES: usize = 64 << 10;
/// The shortest line that a client causes by breaking the protocol.
const LINE_BYTES: usize = 80;

/// A single node that logs everything; its command decides where to.
struct LoggingNode {
    child: Child,
    ports: Ports,
}

impl LoggingNode {
    fn spawn(mut ringkv: Command) -> Self {
        let ports = Ports::reserve(1);
        let port = ports.numbers[0].to_string();
        let child = ringkv.args(["--port", &port, "--in-memory", "--threads", "1", "--log", "debug"]).spawn().unwrap();
        Self { child, ports }
    }

    fn client(&self) -> RawClient {
        poll("a node that serves", TIMEOUT, || RawClient::try_connect(self.ports.numbers[0]).ok())
    }

    /// Asserts that it serves clients while each of them causes a line in the log.
    fn assert_serves(&self, clients: usize) {
        for _ in 0..clients {
            let mut client = self.client();
            client.send(b"PING\r\n*x\r\n");
            assert_eq!(client.reply(), Reply::Simple("PONG".to_owned()));
            assert!(client.reply().is_error("ERR Protocol error"));
        }
    }

    /// Ends it by SIGTERM.
    fn stop(&mut self) {
        Signal::Terminate.send_to(&self.child);
        let status = poll("the node's end", TIMEOUT, || self.child.try_wait().unwrap());
        assert_eq!(status.code(), Some(0));
    }
}

impl Drop for LoggingNode {
    fn drop(&mut self) {
        // It has ended, unless the test failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_log_reader_that_goes_away_does_no_harm() {
    let mut command = ringkv_command(None);
    let mut node = LoggingNode::spawn({
        command.stderr(Stdio::piped());
        command
    });
    let mut first = String::new();
    BufReader::new(node.child.stderr.take().unwrap()).read_line(&mut first).unwrap();
    assert!(first.contains("ringkv started"), "{first}");
    node.assert_serves(20);
    node.stop();
}

#[test]
fn a_full_disk_and_a_closed_standard_error_do_no_harm() {
    let mut full = ringkv_command(None);
    full.stderr(File::options().write(true).open("/dev/full").unwrap());
    let mut closed = Command::new("sh");
    closed.args(["-c", "exec \"$0\" \"$@\" 2>&-", ringkv_binary()]);
    for command in [full, closed] {
        let mut node = LoggingNode::spawn(command);
        node.assert_serves(20);
        node.stop();
    }
}

#[test]
fn an_unread_pipe_delays_no_client_and_loses_no_line_that_fits() {
    let mut command = ringkv_command(None);
    command.stderr(Stdio::piped());
    let mut node = LoggingNode::spawn(command);
    let clients = PIPE_BYTES / LINE_BYTES + 100;
    node.assert_serves(clients);

    // Once the pipe is read, all lines arrive, including the last ones.
    let mut log = node.child.stderr.take().unwrap();
    let reader = std::thread::spawn(move || {
        let mut text = String::new();
        log.read_to_string(&mut text).map(|_| text)
    });
    node.stop();
    let text = reader.join().unwrap().unwrap();
    assert_eq!(text.matches("broken framing").count(), clients);
    assert!(text.lines().last().is_some_and(|line| line.ends_with("stopped")), "{:?}", text.lines().last());
}

#[test]
fn a_node_that_cannot_start_exits_though_its_log_is_not_read() {
    // Given a full pipe
    let script = "head -c 1000000 /dev/zero >&2 & sleep 1; kill $!; exec \"$0\" --in-memory --bind 192.0.2.1";
    let mut command = Command::new("sh");
    let mut child = command.args(["-c", script, ringkv_binary()]).stderr(Stdio::piped()).spawn().unwrap();
    let status = poll("its end", TIMEOUT + Duration::from_secs(1), || child.try_wait().unwrap());
    assert_eq!(status.code(), Some(1));
}

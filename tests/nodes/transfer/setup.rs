//! A redis-server with data of every type, runs of the commands under test, and the comparison of their results.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use tempfile::{NamedTempFile, TempDir};

use crate::harness::{Ports, RawClient, Reply, Requirement, TIMEOUT, command, poll, ringkv_command, wait_until};

/// The databases that tests use.
pub(crate) const DATABASES: [u8; 2] = [0, 15];

/// A process that is killed when dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

pub(crate) struct Redis {
    pub(crate) port: u16,
    pub(crate) second_port: u16,
    _process: Process,
    pub(crate) directory: TempDir,
    _reserved: Ports,
}

impl Redis {
    /// Starts a server, which loads `file`.
    pub(crate) fn start(file: Option<&[u8]>) -> Self {
        Self::start_with(file, "")
    }

    /// The same with further arguments, in which `PORT` stands for [`Self::second_port`].
    pub(crate) fn start_with(file: Option<&[u8]>, arguments: &str) -> Self {
        Self::start_program(Requirement::Redis7, file, arguments)
    }

    /// The same for any release of Redis or Valkey.
    pub(crate) fn start_program(program: Requirement, file: Option<&[u8]>, arguments: &str) -> Self {
        let (directory, reserved) = (tempfile::tempdir().unwrap(), Ports::reserve(2));
        let (port, second_port) = (reserved.numbers[0], reserved.numbers[1]);
        if let Some(file) = file {
            fs::write(directory.path().join("dump.rdb"), file).unwrap();
        }
        let mut server = program.command();
        server.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", "", "--logfile", "log"]);
        server.args(["--enable-debug-command", "yes", "--sanitize-dump-payload", "yes"]);
        server.args(["--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb"]);
        server.args(arguments.replace("PORT", &second_port.to_string()).split_whitespace());
        let mut process = Process(server.current_dir(&directory).spawn().expect("redis-server is installed"));
        wait_until("redis-server answers", || {
            assert!(process.0.try_wait().unwrap().is_none(), "{:?}", fs::read_to_string(directory.path().join("log")));
            RawClient::try_connect(port).is_ok_and(|mut client| client.ask(&["PING"]).text() == "PONG")
        });
        Self { port, second_port, _process: process, directory, _reserved: reserved }
    }

    /// A server with small and large values of every type, some with an expiry.
    pub(crate) fn with_all_types() -> Self {
        let redis = Self::start(None);
        let mut elements: Vec<String> =
            (0..63).flat_map(|bits| [1_i64 << bits, -1 << bits]).map(|n| n.to_string()).collect();
        let integers = elements.len();
        elements.extend([0, 63, 64, 125, 126, 4095, 4096, 16_377, 16_378, 16_379].map(|len| "x".repeat(len)));
        let mut lines = Vec::new();
        for database in DATABASES {
            lines.push(format!("SELECT {database}"));
            for (size, elements) in [("small", &elements[..integers]), ("large", &elements)] {
                for (n, element) in (1..).zip(elements) {
                    lines.extend([
                        format!("SET string:{size}:{n} {element}"),
                        format!("RPUSH list:{size} {element}"),
                        format!("SADD set:{size} {element}"),
                        format!("HSET hash:{size} {element} {database}"),
                        format!("ZADD zset:{size} {} {element}", 1.0 / f64::from(n - 9)),
                        format!("XADD stream:{size} {}-{} field{} {element}", n * n * n, 200 - n, n % 3),
                    ]);
                }
            }
        }
        run(redis.port, &lines);
        run(
            redis.port,
            &[
                "PEXPIREAT hash:small 9999999999999",
                "PEXPIREAT string:small:1 9999999999998",
                "PFADD visitors a b c",
                "XGROUP CREATE stream:empty idle $ MKSTREAM",
                "XGROUP CREATE stream:small workers 0",
                "XREADGROUP GROUP workers ann COUNT 3 STREAMS stream:small >",
                "XREADGROUP GROUP workers bob COUNT 2 STREAMS stream:small >",
                "XGROUP CREATECONSUMER stream:small workers carl",
                "XDEL stream:small 1-199 27-197",
                "XADD stream:large 18446744073709551615-5 a 1 a 2",
            ],
        );
        redis
    }

    pub(crate) fn save(&self) -> PathBuf {
        ask(self.port, "SAVE");
        self.directory.path().join("dump.rdb")
    }

    /// Exports the cluster of the node at `port` into a new server, which has to hold the same as this one.
    pub(crate) fn assert_equals(&self, port: u16) -> Self {
        let copy = Self::start(Some(&export("--stream-format old", port)));
        assert_eq!(ask(copy.port, "DEBUG DIGEST").text(), ask(self.port, "DEBUG DIGEST").text());
        copy
    }
}

/// The file of `ringkv export` with these options.
pub(crate) fn export(options: &str, port: u16) -> Vec<u8> {
    let mut export = Transfer::start(&format!("export {options}"), port);
    export.expect(0, "Exported");
    fs::read(&export.stdout).unwrap()
}

/// Runs commands whose words are separated by spaces. None may fail.
pub(crate) fn run(port: u16, lines: &[impl AsRef<str>]) -> Vec<Reply> {
    let mut client = RawClient::connect(port);
    client
        .send(lines.iter().flat_map(|line| command(&line.as_ref().split(' ').collect::<Vec<_>>())).collect::<Vec<_>>());
    let replies = lines.iter().map(|line| match client.reply() {
        Reply::Error(text) => panic!("{}: {text}", line.as_ref()),
        reply => reply,
    });
    replies.collect()
}

pub(crate) fn ask(port: u16, line: &str) -> Reply {
    run(port, &[line]).remove(0)
}

/// A run of `ringkv import`, `export` or `backup`.
pub(crate) struct Transfer {
    process: Process,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl Transfer {
    /// Starts it with the node at `port` as its last address.
    pub(crate) fn start(arguments: &str, port: u16) -> Self {
        Self::start_in(&[], &format!("{arguments} --addr 127.0.0.1:{port}"))
    }

    /// Starts it with these environment variables and no further arguments.
    pub(crate) fn start_in(variables: &[(&str, &str)], arguments: &str) -> Self {
        let (stdout, stderr) = (NamedTempFile::new().unwrap(), NamedTempFile::new().unwrap());
        let mut ringkv = ringkv_command(None);
        ringkv.args(arguments.split_whitespace()).envs(variables.iter().copied());
        ringkv.stdin(Stdio::null()).stdout(stdout.reopen().unwrap()).stderr(stderr.reopen().unwrap());
        Self { process: Process(ringkv.spawn().unwrap()), stdout, stderr }
    }

    /// What it has written, without an exported file.
    pub(crate) fn text(&self) -> String {
        [&self.stdout, &self.stderr].map(|file| String::from_utf8(fs::read(file).unwrap()).unwrap_or_default()).concat()
    }

    pub(crate) fn wait_for(&mut self, text: &str) {
        wait_until(text, || self.text().contains(text) || self.process.0.try_wait().unwrap().is_some());
        assert!(self.text().contains(text), "no {text:?} in\n{}", self.text());
    }

    /// Waits for its end.
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        poll("the transfer ends", TIMEOUT, || self.process.0.try_wait().unwrap()).code()
    }

    /// Waits for its end, which has to come with this exit code and text.
    pub(crate) fn expect(&mut self, exit_code: i32, text: &str) {
        assert_eq!(self.exit_code(), Some(exit_code), "{}", self.text());
        self.wait_for(text);
    }

    /// Waits for its success, which has to come with this warning at the start and at the end.
    pub(crate) fn expect_warning(&mut self, text: &str) {
        self.expect(0, text);
        assert_eq!(self.text().matches(text).count(), 2, "{}", self.text());
    }

    pub(crate) fn interrupt(&self) {
        use rustix::process::{Pid, Signal, kill_process};
        kill_process(Pid::from_child(&self.process.0), Signal::INT).unwrap();
    }
}

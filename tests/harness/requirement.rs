//! What some tests need besides the Rust toolchain.
//!
//! Such a test begins with [`require`]. If the machine lacks something, the test prints its own name and what it needs, and ends.
//! With `RINGKV_ALL_TESTS` set, as in the gate, it fails instead.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Write};
use std::net::{IpAddr, UdpSocket};
use std::process::{Command, Stdio};
use std::{env, thread};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Requirement {
    Redis7,
    Redis8,
    Valkey9,
    RedisCli,
    RedisCliWithTls,
    Openssl,
    Rclone,
    Haproxy,
    Helm,
    Network,
}

thread_local! {
    /// What the test of this thread has asked for.
    static DECLARED: RefCell<Vec<Requirement>> = const { RefCell::new(Vec::new()) };
}

/// Ends the test unless the machine meets each of these requirements.
macro_rules! require {
    ($($requirement:ident),+) => {
        if !$crate::harness::Requirement::declare(&[$($crate::harness::Requirement::$requirement),+]) {
            return;
        }
    };
}
pub(crate) use require;

impl Requirement {
    /// Returns whether all are met. If not, reports that the test is left out.
    pub(crate) fn declare(requirements: &[Self]) -> bool {
        DECLARED.with_borrow_mut(|declared| declared.extend(requirements));
        let unmet = requirements.iter().filter(|requirement| !requirement.is_met());
        let missing = unmet.map(|requirement| requirement.description()).collect::<Vec<_>>().join(" and ");
        if missing.is_empty() {
            return true;
        }
        assert!(env::var_os("RINGKV_ALL_TESTS").is_none(), "this test needs {missing}");
        let line = format!("{} needs {missing}\n", thread::current().name().unwrap_or("a test"));
        // The test runner would hide what `eprintln` prints.
        io::stderr().write_all(format!("left out: {line}").as_bytes()).unwrap();
        // scripts/test.sh prints this list at its end.
        if let Some(list) = env::var_os("RINGKV_LEFT_OUT") {
            File::options().create(true).append(true).open(list).unwrap().write_all(line.as_bytes()).unwrap();
        }
        false
    }

    /// The command that runs the program. A test that has not asked for it fails here, also on a machine that has it.
    pub(crate) fn command(self) -> Command {
        assert!(DECLARED.with_borrow(|declared| declared.contains(&self)), "begin this test with require!({self:?})");
        let variable = |name| env::var(name).ok();
        Command::new(match self {
            Self::Redis7 => "redis-server".to_owned(),
            Self::Redis8 => variable("RINGKV_REDIS_8").unwrap_or_default(),
            Self::Valkey9 => variable("RINGKV_VALKEY_9").unwrap_or_default(),
            Self::RedisCli | Self::RedisCliWithTls => "redis-cli".to_owned(),
            Self::Openssl => "openssl".to_owned(),
            Self::Rclone => "rclone".to_owned(),
            Self::Haproxy => "haproxy".to_owned(),
            Self::Helm => variable("RINGKV_HELM").unwrap_or_else(|| "helm".to_owned()),
            Self::Network => panic!("the network is no program"),
        })
    }

    fn description(self) -> &'static str {
        match self {
            Self::Redis7 => "redis-server 7.0",
            Self::Redis8 => "the path of a redis-server 8 in RINGKV_REDIS_8",
            Self::Valkey9 => "the path of a valkey-server 9 in RINGKV_VALKEY_9",
            Self::RedisCli => "redis-cli",
            Self::RedisCliWithTls => "a redis-cli with TLS",
            Self::Openssl => "openssl 3",
            Self::Rclone => "rclone",
            Self::Haproxy => "HAProxy",
            Self::Helm => "Helm, on the PATH or in RINGKV_HELM",
            Self::Network => "a network address other than loopback",
        }
    }

    fn is_met(self) -> bool {
        match self {
            Self::Redis7 => self.prints("--version", " v=7.0."),
            Self::Redis8 => self.prints("--version", " v=8."),
            Self::Valkey9 => self.prints("--version", " v=9."),
            Self::RedisCli => self.prints("--version", "-cli"),
            Self::RedisCliWithTls => self.prints("--help", "--tls"),
            Self::Openssl => self.prints("version", "OpenSSL 3."),
            Self::Rclone => self.prints("--version", "rclone"),
            Self::Haproxy => self.prints("-v", "HAProxy"),
            Self::Helm => self.prints("version", "Version:"),
            Self::Network => outer_address().is_some(),
        }
    }

    fn prints(self, argument: &str, text: &str) -> bool {
        let output = self.command().arg(argument).stdin(Stdio::null()).output();
        output.is_ok_and(|output| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains(text))
    }
}

/// An address of this machine that is not loopback, if it has one. This sends nothing.
pub(crate) fn outer_address() -> Option<IpAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    socket.connect("192.0.2.1:9").ok()?;
    let address = socket.local_addr().ok()?.ip();
    (!address.is_loopback() && !address.is_unspecified()).then_some(address)
}

//! The reference server: a real Redis or Valkey, whose replies are the expected ones.

use super::frame::RawConnection;
use crate::harness::{Ports, Program, Requirement, wait_until};

/// A server with its default configuration, except that its address is given and it writes no files. Killed when dropped.
pub(crate) struct ReferenceServer {
    pub(crate) port: u16,
    _program: Program,
    _reserved: Ports,
}

impl ReferenceServer {
    /// Starts one on a free port and waits until it answers.
    pub(crate) fn start(program: Requirement) -> Self {
        let reserved = Ports::reserve(1);
        let port = reserved.numbers[0];
        let program = Program::start(program.command(), port, |command, _| {
            command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", "", "--appendonly", "no"]);
            // SORT with ALPHA follows the locale.
            command.env("LC_ALL", "C");
        });
        wait_until("the reference server answers", || {
            let ping = RawConnection::connect(port, 2).and_then(|mut connection| connection.ask(&["PING"]));
            ping.is_ok_and(|reply| reply.bytes == b"+PONG\r\n")
        });
        Self { port, _program: program, _reserved: reserved }
    }
}

//! Ports that stay reserved for a test while its nodes stop and start.

use std::net::{Ipv4Addr, SocketAddr};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::TcpSocket;

/// Ports of this machine that are bound, but not listened on: connections are refused until a node listens. The system gives the
/// ports to no other process, even while a node is down. They are free again when this is dropped.
pub(crate) struct Ports {
    pub(crate) numbers: Vec<u16>,
    _sockets: Vec<TcpSocket>,
}

impl Ports {
    pub(crate) fn reserve(count: usize) -> Self {
        raise_limit_of_open_files();
        let sockets: Vec<_> = (0..count).map(|_| bound()).collect();
        let numbers = sockets.iter().map(|socket| socket.local_addr().expect("it is bound").port()).collect();
        Self { numbers, _sockets: sockets }
    }
}

fn bound() -> TcpSocket {
    let socket = TcpSocket::new_v4().expect("a socket");
    // Two sockets may have one port if both set this, as nodes and redis-server do, and only one of them listens.
    socket.set_reuseaddr(true).expect("an option that every system has");
    socket.bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))).expect("a free port");
    socket
}

/// Most systems allow 1024 open files until a process asks for more, and the tests together have more sockets than that.
fn raise_limit_of_open_files() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })
        .expect("any process may use its hard limit");
}

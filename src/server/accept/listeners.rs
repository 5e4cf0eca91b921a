//! The listening sockets of a node: one for each address of its host name, and its Unix socket.
//!
//! `localhost` is an IPv4 and an IPv6 address on most machines, and clients try either. As Redis does with several
//! addresses, a node listens on all that this machine has, and does not start if another process uses one of them.

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::task::Poll;

use ringkv_base::config::{NodeConfig, ServerConfig};
use rustix::io::Errno;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpStream, lookup_host};

use super::unix_socket::UnixSocket;
use super::while_loading::{self, Waiting};
use crate::server::ServeError;

/// How many new connections the system queues, as in Redis.
const BACKLOG: i32 = 511;

/// The sockets on which a node accepts connections.
pub(in crate::server) struct Listeners {
    sockets: Vec<TcpListener>,
    /// Which socket to check first next time, so that none delays the others.
    next: usize,
    /// The connections that have arrived while the node was loading.
    waiting: Waiting,
    /// Its connections have no addresses, so it is served apart from the others.
    pub(super) unix_socket: Option<UnixSocket>,
}

impl Listeners {
    /// Listens on the port of `node`, on the TLS port if that is another one, and on the Unix socket. As in Redis, a node with
    /// such a socket and the port 0 has no other.
    pub(in crate::server) async fn of_node(node: &NodeConfig, settings: &ServerConfig) -> Result<Self, ServeError> {
        let mut listeners = match (node.port(), &settings.unixsocket) {
            (0, Some(_)) => Self { sockets: Vec::new(), next: 0, waiting: Waiting::new(), unix_socket: None },
            _ => Self::bind(&node.addr).await?,
        };
        if let Some(port) = settings.tls_port.filter(|&port| port != node.port()) {
            listeners.sockets.extend(Self::bind(&node.bind_address(port)).await?.sockets);
        }
        let bind = |path| bind_unix_socket(path, settings);
        listeners.unix_socket = settings.unixsocket.as_deref().map(bind).transpose()?;
        Ok(listeners)
    }

    /// Listens on all of this machine's addresses that `address`, `host:port`, resolves to.
    pub(in crate::server) async fn bind(address: &str) -> Result<Self, ServeError> {
        let refused = |source: io::Error| ServeError::Bind {
            address: address.to_owned(),
            advice: match source.kind() {
                io::ErrorKind::AddrInUse => "another process has this port: stop it, or choose another one",
                io::ErrorKind::PermissionDenied => "this user may not use this port: choose one above 1023",
                _ => "it has to be an address of this machine",
            },
            source,
        };
        let resolved = lookup_host(address).await.map_err(refused)?;
        Self::listen(&distinct(resolved)).map_err(refused)
    }

    /// Listens on those of `addresses` that this machine has. Fails if it has none.
    fn listen(addresses: &[SocketAddr]) -> io::Result<Self> {
        let mut sockets = Vec::with_capacity(addresses.len());
        let mut missing = io::ErrorKind::AddrNotAvailable.into();
        for &address in addresses {
            match listen(address, addresses.len() > 1) {
                Ok(socket) => sockets.push(socket),
                Err(error) if is_unavailable(&error) => missing = error,
                Err(error) => return Err(error),
            }
        }
        if sockets.is_empty() {
            Err(missing)
        } else {
            Ok(Self { sockets, next: 0, waiting: Waiting::new(), unix_socket: None })
        }
    }

    /// The first of the addresses; one with the port 0 if there is only a Unix socket.
    pub(in crate::server) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.sockets.first().map_or(Ok((Ipv4Addr::LOCALHOST, 0).into()), TcpListener::local_addr)
    }

    /// Runs `load`, which blocks, and meanwhile tells those who ask that the node is loading.
    pub(in crate::server) fn while_loading<T>(&mut self, load: impl FnOnce() -> T) -> io::Result<T> {
        let copies = self.sockets.iter().map(|socket| socket2::SockRef::from(socket).try_clone().map(Into::into));
        let (loaded, waiting) = while_loading::run(&copies.collect::<io::Result<Vec<_>>>()?, load);
        self.waiting = waiting;
        Ok(loaded)
    }

    /// The next connection. No connection is lost if the future is dropped.
    pub(super) async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        if let Some((socket, address)) = self.waiting.pop_front() {
            return Ok((TcpStream::from_std(socket)?, address));
        }
        poll_fn(|context| {
            for offset in 0..self.sockets.len() {
                let index = (self.next + offset) % self.sockets.len();
                if let Poll::Ready(accepted) = self.sockets[index].poll_accept(context) {
                    self.next = index + 1;
                    return Poll::Ready(accepted);
                }
            }
            Poll::Pending
        })
        .await
    }
}

fn bind_unix_socket(path: &Path, settings: &ServerConfig) -> Result<UnixSocket, ServeError> {
    UnixSocket::bind(path, settings.socket_directory(), settings.unixsocketperm, BACKLOG).map_err(|source| {
        ServeError::Bind {
            address: path.display().to_string(),
            advice: match source.kind() {
                io::ErrorKind::AddrInUse => {
                    "another process listens there, or the file is no socket: choose another path"
                }
                _ => "give `unixsocket` a short path in a directory that this user may write to",
            },
            source,
        }
    })
}

/// Removes duplicates and keeps the order: /etc/hosts may have a name on several lines.
fn distinct(addresses: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let mut distinct = Vec::new();
    for address in addresses {
        if !distinct.contains(&address) {
            distinct.push(address);
        }
    }
    distinct
}

/// Opens a listening socket. If it `is_one_of_several`, an IPv6 socket leaves IPv4 to the others; alone it takes both
/// where the system does so.
fn listen(address: SocketAddr, is_one_of_several: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() && is_one_of_several {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Whether this machine lacks the address, or all of its kind, such as IPv6.
fn is_unavailable(error: &io::Error) -> bool {
    const MISSING: [Errno; 5] =
        [Errno::ADDRNOTAVAIL, Errno::AFNOSUPPORT, Errno::PFNOSUPPORT, Errno::PROTONOSUPPORT, Errno::SOCKTNOSUPPORT];
    Errno::from_io_error(error).is_some_and(|error| MISSING.contains(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    /// Two addresses of the loopback interface with the same free port.
    fn two_addresses() -> (Listeners, Vec<SocketAddr>) {
        for _ in 0..20 {
            let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
            let addresses = vec![address(&format!("127.0.0.1:{port}")), address(&format!("127.0.0.2:{port}"))];
            if let Ok(listeners) = Listeners::listen(&addresses) {
                return (listeners, addresses);
            }
        }
        panic!("no port is free");
    }

    #[tokio::test]
    async fn every_address_of_a_name_is_listened_on() {
        let (mut listeners, addresses) = two_addresses();
        assert_eq!(listeners.local_addr().unwrap(), addresses[0]);
        for wanted in [addresses[1], addresses[0], addresses[1], addresses[1]] {
            let client = TcpStream::connect(wanted).await.unwrap();
            let (socket, from) = listeners.accept().await.unwrap();
            assert_eq!((socket.local_addr().unwrap(), from), (wanted, client.local_addr().unwrap()));
        }
    }

    #[tokio::test]
    async fn missing_addresses_are_skipped_unless_none_is_left() {
        // 192.0.2.0/24 is for documentation: no machine has it.
        let (foreign, own) = (address("192.0.2.1:0"), address("127.0.0.1:0"));
        let listeners = Listeners::listen(&[foreign, own]).unwrap();
        assert_eq!(listeners.local_addr().unwrap().ip(), own.ip());
        let error = Listeners::listen(&[foreign]).err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::AddrNotAvailable);
    }

    #[tokio::test]
    async fn an_address_in_use_is_an_error() {
        let (listeners, addresses) = two_addresses();
        let port = listeners.local_addr().unwrap().port();
        let free = address(&format!("127.0.0.3:{port}"));
        let error = Listeners::listen(&[free, addresses[1]]).err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn a_name_on_two_lines_is_one_address() {
        let [one, other] = ["127.0.0.1:1", "[::1]:1"].map(address);
        assert_eq!(distinct([one, one, other, one].into_iter()), [one, other]);
    }
}

//! The connection of the command line to a server, with or without TLS.
//!
//! It blocks, since an import reads a snapshot straight from it. [`send_request`] lets async code ask many nodes at once.

mod refusal;
mod resp;
mod single_request;
mod spool;

use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::config::Secret;
use ringkv_base::tls::Connector;

pub(super) use refusal::Refusal;
pub(super) use resp::{Reply, Request, malformed, read_line};
pub(super) use single_request::send_request;
pub(crate) use spool::Spool;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server may neither send nor take a byte.
pub(super) const IO_TIMEOUT: Duration = Duration::from_mins(1);
const BUFFER_BYTES: usize = 64 << 10;

/// The credentials and TLS settings of a connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Access {
    pub(super) user: Option<String>,
    pub(super) password: Option<Secret>,
    pub(super) tls: Option<Connector>,
}

/// What has become of logging in.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Login {
    /// There is no password to send.
    Skipped,
    Accepted,
    /// AUTH got this reply with the code ERR. A server without a password says that, and serves all the same.
    Doubtful(Reply),
    Refused(Reply),
}

pub(super) struct Connection {
    stream: BufReader<Box<dyn Transport>>,
    /// The socket below `stream`, for its timeouts.
    socket: Arc<TcpStream>,
    reply_bytes_max: u64,
}

impl Connection {
    /// Connects to `address`, `host:port`. The caller has to log in.
    pub(super) fn open(address: &str, tls: Option<&Connector>) -> io::Result<Self> {
        let mut socket = Err(io::Error::other("the host has no address"));
        for address in address.to_socket_addrs()? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT));
        }
        let socket = socket?;
        socket.set_read_timeout(Some(IO_TIMEOUT))?;
        socket.set_write_timeout(Some(IO_TIMEOUT))?;
        Self::over(Arc::new(socket), address, tls)
    }

    /// The same on a socket that is connected to `address` already.
    fn over(socket: Arc<TcpStream>, address: &str, tls: Option<&Connector>) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        let shared = SharedSocket(Arc::clone(&socket));
        let transport: Box<dyn Transport> = match tls {
            Some(connector) => Box::new(connector.connect_blocking(address, shared)?),
            None => Box::new(shared),
        };
        Ok(Self { stream: BufReader::with_capacity(BUFFER_BYTES, transport), socket, reply_bytes_max: u64::MAX })
    }

    pub(super) fn log_in(&mut self, Access { user, password, .. }: &Access) -> io::Result<Login> {
        let Some(password) = password.as_ref().map(|password| password.reveal().as_bytes()) else {
            return Ok(Login::Skipped);
        };
        let reply = match user {
            Some(user) => self.call(&[b"AUTH", user.as_bytes(), password])?,
            None => self.call(&[b"AUTH", password])?,
        };
        Ok(match reply.error_code() {
            None => Login::Accepted,
            Some("ERR") if user.is_none() => Login::Doubtful(reply),
            Some(_) => Login::Refused(reply),
        })
    }

    /// The reply to the first command after `login`, or the reply to AUTH if that says why the server does not serve.
    pub(super) fn first_call(&mut self, login: Login, request: &Request) -> io::Result<Reply> {
        match login {
            Login::Skipped | Login::Accepted => self.exchange(request),
            Login::Doubtful(auth) => {
                Ok(self.exchange(request).ok().filter(|reply| reply.error_code() != Some("NOAUTH")).unwrap_or(auth))
            }
            Login::Refused(auth) => Ok(auth),
        }
    }

    pub(super) fn send<'a>(&mut self, requests: impl IntoIterator<Item = &'a Request>) -> io::Result<()> {
        let mut sink = BufWriter::with_capacity(BUFFER_BYTES, self.stream.get_mut());
        requests
            .into_iter()
            .try_for_each(|request| request.write_to(&mut sink))
            .and_then(|()| sink.flush())
            .map_err(name_timeout)
    }

    pub(super) fn receive(&mut self) -> io::Result<Reply> {
        self.receive_for(&Request::default())
    }

    /// The next reply to `request`.
    pub(super) fn receive_for(&mut self, request: &Request) -> io::Result<Reply> {
        let mut bounded = self.stream.by_ref().take(self.reply_bytes_max);
        let reply = if request.spools { Reply::read_spooling(&mut bounded) } else { Reply::read(&mut bounded) };
        reply.map_err(|error| match bounded.limit() {
            0 => io::Error::other(format!("the reply is longer than {} bytes", self.reply_bytes_max)),
            _ => name_timeout(error),
        })
    }

    pub(super) fn call(&mut self, words: &[&[u8]]) -> io::Result<Reply> {
        self.exchange(&Request::new(words))
    }

    fn exchange(&mut self, request: &Request) -> io::Result<Reply> {
        match self.send([request]) {
            // A server that has turned this client away already has said why, which is worth more than a broken pipe.
            Err(error) if !matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => Err(error),
            _ => self.receive(),
        }
    }

    /// Runs a command that the connection is useless without.
    pub(super) fn require(&mut self, words: &[&[u8]]) -> io::Result<()> {
        self.call(words)?.check()
    }

    /// The bytes that the server sends.
    pub(super) fn input(&mut self) -> &mut impl BufRead {
        &mut self.stream
    }

    /// Whether a byte, or the end of the connection, arrives within `timeout`.
    pub(super) fn has_input(&mut self, timeout: Duration) -> io::Result<bool> {
        if !self.stream.buffer().is_empty() {
            return Ok(true);
        }
        self.socket.set_read_timeout(Some(timeout))?;
        let filled = self.stream.fill_buf().map(|_| true);
        self.socket.set_read_timeout(Some(IO_TIMEOUT))?;
        match filled {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(false),
            other => other,
        }
    }
}

trait Transport: Read + Write + Send {}

impl<T: Read + Write + Send> Transport for T {}

/// A socket that others can set timeouts on, or shut down. A clone would take another file descriptor.
struct SharedSocket(Arc<TcpStream>);

impl Read for SharedSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.as_ref().read(buffer)
    }
}

impl Write for SharedSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.as_ref().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.as_ref().flush()
    }
}

/// The system reports the timeout of a socket as "Resource temporarily unavailable".
fn name_timeout(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock { ErrorKind::TimedOut.into() } else { error }
}

//! The Unix socket of a node: its file, and its connections.
//!
//! A connected stream socket is read, written and shut down by the same system calls, whatever its family. So a connection is
//! handed to its session as a `TcpStream`, and clients of the TCP port pay nothing for a second kind of socket.

use std::fs::{self, Permissions};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::task::Poll;

use ringkv_base::util::fsync::create_directories;
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::{TcpStream, UnixListener};

/// The socket of a node, at one path or two.
pub(super) struct UnixSocket(Vec<SocketFile>);

impl UnixSocket {
    /// Listens at `path`, with these permissions unless they are 0. Clients of Redis look for a relative path in `dir`, and those
    /// of earlier releases in the working directory. So it listens in both, and fails only if it can in neither.
    pub(super) fn bind(path: &Path, dir: Option<&Path>, permissions: u32, backlog: i32) -> io::Result<Self> {
        let bind = |path: PathBuf| listen(&path, permissions, backlog).map(|listener| SocketFile { listener, path });
        let here = bind(path.to_owned());
        let is_elsewhere = |dir: &&Path| path.is_relative() && dir.canonicalize().ok() != std::env::current_dir().ok();
        let Some(dir) = dir.filter(is_elsewhere) else { return Ok(Self(vec![here?])) };
        match (here, create_directories(dir).and_then(|()| bind(dir.join(path)))) {
            (Ok(here), Ok(in_dir)) => Ok(Self(vec![here, in_dir])),
            (Ok(only), Err(error)) | (Err(error), Ok(only)) => {
                tracing::warn!(path = %only.path.display(), %error, "the Unix socket is in only one of `dir` and the working directory");
                Ok(Self(vec![only]))
            }
            (Err(error), Err(_)) => Err(error),
        }
    }

    /// The next connection. No connection is lost if the future is dropped.
    pub(super) async fn accept(&self) -> io::Result<TcpStream> {
        let next = poll_fn(|context| {
            self.0.iter().map(|file| file.listener.poll_accept(context)).find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        let (stream, _) = next.await?;
        TcpStream::from_std(OwnedFd::from(stream.into_std()?).into())
    }
}

/// A listening socket. Its file is removed when it is dropped.
struct SocketFile {
    listener: UnixListener,
    path: PathBuf,
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the Unix socket");
        }
    }
}

fn listen(path: &Path, permissions: u32, backlog: i32) -> io::Result<UnixListener> {
    if is_abandoned(path) {
        fs::remove_file(path)?;
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.bind(&SockAddr::unix(path)?)?;
    // Nobody can connect before it listens.
    if permissions != 0 {
        fs::set_permissions(path, Permissions::from_mode(permissions))?;
    }
    socket.listen(backlog)?;
    UnixListener::from_std(OwnedFd::from(socket).into())
}

/// Whether `path` is the socket of a process that has died.
fn is_abandoned(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket())
        && UnixStream::connect(path).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

//! The Unix socket of a node: its file, and its connections.
//!
//! A connected stream socket is read, written and shut down by the same system calls, whatever its family. So a connection is
//! handed to its session as a `TcpStream`, and clients of the TCP port pay nothing for a second kind of socket.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use ringkv_base::util::fsync::create_directories;
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::{TcpStream, UnixListener};

/// A listening socket. Its file is removed when it is dropped.
pub(super) struct UnixSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl UnixSocket {
    /// Listens at `path`, with these permissions unless they are 0. As in Redis, a relative path is in `dir`.
    pub(super) fn bind(path: &Path, dir: Option<&Path>, permissions: u32, backlog: i32) -> io::Result<Self> {
        let path = match dir {
            Some(dir) if path.is_relative() => {
                create_directories(dir)?;
                dir.join(path)
            }
            _ => path.to_owned(),
        };
        Ok(Self { listener: listen(&path, permissions, backlog)?, path })
    }

    /// The next connection. No connection is lost if the future is dropped.
    pub(super) async fn accept(&self) -> io::Result<TcpStream> {
        let (stream, _) = self.listener.accept().await?;
        TcpStream::from_std(OwnedFd::from(stream.into_std()?).into())
    }
}

impl Drop for UnixSocket {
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

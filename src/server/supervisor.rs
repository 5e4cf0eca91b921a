//! Tells systemd how the node is, by datagrams to the socket that `NOTIFY_SOCKET` names (see `sd_notify(3)`).
//!
//! The service counts as started when the node has loaded its data and listens. Waiting for a quorum would block the
//! start of a cluster's first node, so readiness is reported as the status text instead.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use ringkv_base::config::Supervised;
use ringkv_command::{Server, not_ready_reason};

/// How often the status is sent, which also resets the watchdog.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// The socket to the service manager, if the node has one.
pub(super) struct Supervisor(Option<(UnixDatagram, SocketAddr)>);

impl Supervisor {
    /// Opens the socket if `mode` asks for it. As in Redis, a node that cannot do so logs it and serves all the same.
    pub(super) fn new(mode: Supervised) -> Self {
        let socket = match (mode, env::var_os("NOTIFY_SOCKET")) {
            (Supervised::No, _) | (Supervised::Auto, None) => return Self(None),
            (Supervised::Systemd, None) => Err(io::Error::other("NOTIFY_SOCKET is not set; use Type=notify")),
            (_, Some(name)) => open(&name),
        };
        Self(socket.inspect_err(|error| tracing::warn!(%error, "cannot notify systemd")).ok())
    }

    /// Reports that the node has started, and then its status. Never returns.
    pub(super) async fn report(&self, server: &Server) {
        if self.0.is_none() {
            return std::future::pending().await;
        }
        let mut has_started = false;
        loop {
            let status = not_ready_reason(server).unwrap_or_else(|| "Ready for clients".to_owned());
            let event = if has_started { "WATCHDOG" } else { "READY" };
            has_started |= self.send(&format!("{event}=1\nSTATUS={status}\n"));
            tokio::time::sleep(STATUS_INTERVAL).await;
        }
    }

    /// Reports that the node is stopping.
    pub(super) fn report_stop(&self) {
        self.send("STOPPING=1\nSTATUS=Stopping\n");
    }

    /// Returns whether the message was sent.
    fn send(&self, message: &str) -> bool {
        let Some((socket, address)) = &self.0 else { return false };
        socket
            .send_to_addr(message.as_bytes(), address)
            .inspect_err(|error| tracing::debug!(%error, "cannot notify systemd"))
            .is_ok()
    }
}

/// A socket, and the address for a path or for the abstract name behind an `@`. The socket is not connected, because
/// systemd may open its own anew when it is upgraded.
fn open(name: &OsStr) -> io::Result<(UnixDatagram, SocketAddr)> {
    let address = match name.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    Ok((socket, address))
}

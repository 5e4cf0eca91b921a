//! The TLS handshake before a session, and before the refusal of one.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::tls::{Tls, channel_binding};
use ringkv_command::{Client, KillToken, Server, Statistics};
use ringkv_peer::HandshakeResponder;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::connection::{Connection, LINGER};
use super::transport::Transport;
use super::{Admission, Session};

/// How long a client may take for its handshake. Meanwhile it counts toward `maxclients`.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// As [`serve`](super::serve), for a connection to the TLS port.
pub async fn serve_tls(
    server: Arc<Server>,
    client: Arc<Client>,
    socket: TcpStream,
    admission: Admission,
    tls: Arc<Tls>,
) {
    let handshake = async {
        let time = if admission == Admission::Open { HANDSHAKE_TIMEOUT } else { LINGER };
        let stream = Box::new(timeout(time, tls.accept(socket)).await??);
        io::Result::Ok((channel_binding(stream.get_ref().1)?, stream))
    };
    let accepted = tokio::select! {
        accepted = handshake => accepted,
        () = client.kill_token.killed() => Err(ErrorKind::ConnectionAborted.into()),
    };
    match accepted {
        Ok((binding, stream)) => {
            let mut session = Session::new(server, client, Transport::Tls(stream), admission);
            session.state.handshake = HandshakeResponder::over_tls(binding);
            session.serve().await;
        }
        Err(error) => {
            server.clients.disconnect(&client);
            let address = &client.address;
            // Health checks connect and leave, which is no mistake.
            let is_refused = error.kind() == ErrorKind::InvalidData;
            Statistics::add(&server.statistics.rejected_connections, usize::from(is_refused));
            if is_refused && tls.is_warning_due() {
                tracing::warn!(%address, %error, "a TLS handshake failed");
            } else {
                tracing::debug!(%address, %error, "a TLS handshake failed");
            }
        }
    }
}

/// Tells a client of the TLS port why it is not served, within a second.
pub async fn refuse_tls(tls: &Tls, socket: TcpStream, refusal: &[u8]) {
    let refuse = async {
        let mut connection = Connection::new(Transport::Tls(Box::new(tls.accept(socket).await?)));
        connection.send(&[refusal], None, None, &KillToken::default()).await?;
        connection.close().await
    };
    // Whether the client gets it does not matter.
    let _ = timeout(LINGER, refuse).await;
}

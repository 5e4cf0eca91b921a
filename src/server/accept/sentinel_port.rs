//! Accepts the connections of the Sentinel port. They have a limit of their own, so a node that has all the clients that
//! it takes still tells others where to go.

use std::sync::Arc;

use ringkv_base::util::task;
use ringkv_command::{KillToken, RuntimeConfig, Server};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::incident::Incident;
use super::{ACCEPT_PAUSE, Listeners, advice, is_connection_error, keep_alive, refuse};
use crate::sentinel::{self, Monitor};
use crate::server::ServeError;
use crate::session::MAX_CLIENTS_REPLY;

/// The Sentinel side of a node. One without the port has it too, since it may be the master.
pub(in crate::server) struct SentinelPort {
    server: Arc<Server>,
    pub(in crate::server) monitor: Arc<Monitor>,
    listeners: Option<Listeners>,
}

impl SentinelPort {
    /// Listens on the Sentinel port of `server`, if it has one.
    pub(in crate::server) async fn open(server: &Arc<Server>) -> Result<Self, ServeError> {
        let listeners = match server.settings.sentinel_port {
            Some(port) => Some(Listeners::bind(&server.node_config.bind_address(port)).await?),
            None => None,
        };
        Ok(Self { server: Arc::clone(server), monitor: Monitor::new(Arc::clone(server)), listeners })
    }

    /// Serves the port until `stop`, which also closes its connections.
    pub(in crate::server) async fn serve(mut self, stop: KillToken) {
        tokio::select! {
            () = stop.killed() => {}
            () = Arc::clone(&self.monitor).run() => {}
            () = self.accept(), if self.listeners.is_some() => {}
        }
    }

    async fn accept(&mut self) {
        let Some(mut listeners) = self.listeners.take() else { return };
        let (mut connections, mut shortage) = (JoinSet::new(), Incident::default());
        let connections_max = RuntimeConfig::sentinel_connections_max();
        for id in 1.. {
            let accepted = listeners.accept().await;
            while connections.try_join_next().is_some() {}
            if let Some(failures) = shortage.take_if_over(Instant::now()) {
                tracing::info!(failures, "connections to the Sentinel port are accepted again");
            }
            match accepted {
                Ok((socket, _)) if connections.len() >= connections_max => refuse(&socket, MAX_CLIENTS_REPLY),
                Ok((socket, _)) => drop(connections.spawn(task::boxed(self.connection(socket, id)))),
                Err(error) if is_connection_error(&error) => tracing::debug!(%error, "a Sentinel connection was lost"),
                Err(error) => {
                    if shortage.record(Instant::now()) {
                        tracing::warn!(%error, advice = advice(&error), "cannot accept connections to the Sentinel port");
                    }
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn connection(&self, socket: TcpStream, id: u64) -> impl Future<Output = ()> + use<> {
        let (monitor, silence) = (Arc::clone(&self.monitor), self.server.runtime_config.tcp_keepalive());
        async move {
            if let Err(error) = socket.set_nodelay(true).and(silence.map_or(Ok(()), |time| keep_alive(&socket, time))) {
                tracing::debug!(%error, "cannot set the options of a Sentinel connection");
            }
            if let Err(error) = sentinel::serve(monitor, socket, id).await {
                tracing::debug!(%error, "a Sentinel connection was lost");
            }
        }
    }
}

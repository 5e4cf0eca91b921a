//! What applications build of updates, run at every node while nodes fail: job queues, transfers between accounts, and a lock.
//!
//! Their clients stay at their nodes, so they meet every kind of failure. What counts is that no reply is wrong.

mod client;
mod lock;
mod queues;
mod transfers;

use std::sync::Arc;

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use client::NodeClient;

#[derive(Default)]
struct Models {
    queues: queues::Queues,
    transfers: transfers::Transfers,
    lock: lock::Lock,
}

/// The clients of all applications.
pub(crate) struct Applications {
    models: Arc<Models>,
    stop: CancellationToken,
    clients: JoinSet<()>,
}

impl Applications {
    pub(crate) fn start(ports: &[u16]) -> Self {
        let (models, stop, mut clients) = (Arc::<Models>::default(), CancellationToken::new(), JoinSet::new());
        for &port in ports {
            let (models, stop) = (Arc::clone(&models), stop.clone());
            clients.spawn(async move {
                let client = || NodeClient::new(port, stop.clone());
                tokio::join!(
                    models.queues.produce(client()),
                    models.queues.pop(client()),
                    models.queues.move_to_done(client()),
                    models.transfers.run(client()),
                    models.lock.compete(client()),
                );
            });
        }
        Self { models, stop, clients }
    }

    /// Stops the clients, checks what they have left at `port`, and tells what they have done.
    pub(crate) async fn end(self, port: u16) -> String {
        self.stop.cancel();
        self.clients.join_all().await;
        let (Models { queues, transfers, lock }, client) = (&*self.models, &mut NodeClient::new(port, self.stop));
        [queues.check(client).await, transfers.check(client).await, lock.check(client).await].join("; ")
    }
}

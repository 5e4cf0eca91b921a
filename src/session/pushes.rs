//! What a client gets without having asked for it: messages of the channels that it has subscribed to, and in MONITOR
//! mode the commands of others.
//!
//! It is sent behind the replies of a batch, or while the session waits for the next request, so never within a reply.
//! It may tell of writes, so it waits for the disk as a reply does.
//! A subscriber that does not take its output is closed by the limits of the class `pubsub`: its messages go on arriving
//! while it is waited for.

use std::future::{Future, pending};
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::Protocol;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::pubsub::{FeedClosed, Meter};
use ringkv_command::Purpose;
use ringkv_command::{KillToken, Server, Statistics, Subscriber};
use tokio::time::Instant;

use super::connection::Received;
use super::disconnect::ignore_disconnect;
use super::durability::disk_failure;
use super::login;
use super::read_ahead::InputLimits;
use super::{Session, output_limits};

impl Session {
    /// Whether the client may get something without a request. In RESP3, others may redirect their invalidations to it.
    pub(super) fn gets_pushes(&self) -> bool {
        self.state.subscriber.is_some() || self.state.monitor_feed.is_some() || self.state.protocol == Protocol::Resp3
    }

    /// Puts what the batch has caused behind its replies, unless the last of them is incomplete. So a client has the invalidation
    /// for its own write before it acts on the reply.
    pub(super) async fn append_pushes(&mut self) -> io::Result<()> {
        let reply_bytes = self.batch.out.len();
        ringkv_command::settle_own_writes(&self.server, &self.client, &mut self.batch);
        if self.resume_at.is_none_or(|argument| argument == 0) {
            ringkv_command::append_messages(&self.client, &self.state, &mut self.batch).await;
        }
        if self.batch.out.len() > reply_bytes {
            wait_for_disk(&self.server).await?;
        }
        Ok(())
    }

    /// Waits for bytes of the client, and meanwhile sends it what others cause.
    pub(super) async fn receive_with_pushes(
        &mut self,
        mut kill_signal: Pin<&mut impl Future<Output = ()>>,
        killed: &KillToken,
    ) -> io::Result<Received> {
        if self.state.subscriber.is_none() && self.state.monitor_feed.is_none() {
            tokio::select! {
                biased;
                feed = self.client.inbox.opened() => self.state.subscriber = Some(Box::new(Subscriber::new(feed))),
                received = self.connection.receive(kill_signal.as_mut(), killed) => return received,
            }
        }
        let mut charge = self.client.account.charge(Purpose::Output, 0, 0);
        // So many bytes of the next messages have shared the last wait for the disk. With a sync for each, a subscriber would fall behind.
        let mut durable_bytes = 0;
        loop {
            let (subscriber, monitor_feed) = (&self.state.subscriber, &self.state.monitor_feed);
            let messages = async {
                match subscriber {
                    Some(subscriber) => {
                        subscriber.feed.next_output(|| self.server.runtime_config.subscriber_output_limit()).await
                    }
                    None => pending().await,
                }
            };
            let lines = async {
                match monitor_feed {
                    Some(feed) => feed.next_lines().await,
                    None => pending().await,
                }
            };
            let (output, are_messages) = tokio::select! {
                biased;
                received = self.connection.receive(kill_signal.as_mut(), killed) => return received,
                messages = messages => (messages.map_err(closed)?, true),
                lines = lines => (charge.share(lines.into()), false),
                () = self.state.login.outdated(self.server.users()) => (Bytes::new(), false),
            };
            charge.resize(0, output.len());
            if are_messages && output.len() <= durable_bytes {
                durable_bytes -= output.len();
            } else if !output.is_empty() && self.server.node.persistence.disk().is_some() {
                durable_bytes = subscriber.as_ref().map_or(0, |subscriber| subscriber.feed.ready_bytes());
                wait_for_disk(&self.server).await?;
            }
            let users = self.server.users();
            if self.state.login.is_outdated(users) && !Box::pin(login::refresh(self, killed)).await {
                return Ok(Received::Killed);
            }
            Statistics::add(&self.server.statistics.output_bytes, output.len());
            self.send_within_limits(&[&output], killed).await.or_else(ignore_disconnect)?;
            charge.resize(0, 0);
        }
    }

    /// Sends `pieces` in order, as long as the client does not exceed the limits of its class.
    pub(super) async fn send_within_limits(&mut self, pieces: &[&[u8]], killed: &KillToken) -> io::Result<()> {
        // A peer reads its replies while it sends.
        let input = InputLimits { server: &self.server, client: &self.client, state: &self.state };
        let input = self.state.peer.is_none().then_some(input);
        let Some(subscriber) = &self.state.subscriber else {
            return self.connection.send(pieces, output_limits(&self.server, &self.state), input, killed).await;
        };
        let feed = Arc::clone(&subscriber.feed);
        let bytes = pieces.iter().map(|piece| piece.len()).sum();
        feed.begin_sending(bytes);
        let sent = tokio::select! {
            biased;
            sent = self.connection.send(pieces, None, input, killed) => sent,
            exceeded = feed.limit_exceeded(|| self.server.runtime_config.subscriber_output_limit()) => {
                Err(closed(exceeded))
            }
        };
        feed.end_sending(bytes);
        sent
    }
}

/// Waits until a client may be told of all changes so far.
async fn wait_for_disk(server: &Server) -> io::Result<()> {
    match server.node.persistence.hold_replies(Instant::now()).filter(|_| !is_on(Mutation::PushBeforeSync)) {
        Some(hold) => hold.await.then_some(()).ok_or_else(disk_failure),
        None => Ok(()),
    }
}

/// The error that ends the session of a client that gets no more messages, and is logged.
fn closed(reason: FeedClosed) -> io::Error {
    io::Error::new(ErrorKind::QuotaExceeded, reason)
}

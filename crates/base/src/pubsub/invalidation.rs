//! The messages that invalidate keys, and the client to which they are redirected.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::feed::MessageFeed;
use super::watchers::PendingChanges;
use crate::codec::{Protocol, reply};

/// The channel from which invalidations seem to come in RESP2.
pub(crate) const INVALIDATION_CHANNEL: &[u8] = b"__redis__:invalidate";

/// The client that is told in place of a tracking one.
#[derive(Debug)]
pub struct Redirect {
    pub(crate) id: u64,
    pub(crate) receiver: Receiver,
    /// Whether an invalidation has not reached it.
    pub(super) is_broken: AtomicBool,
}

/// The way to that client.
#[derive(Debug)]
pub enum Receiver {
    /// Its feed, which ends with its connection.
    Local(Weak<MessageFeed>),
    /// The names that a task sends to its node. The task ends with this sender.
    Remote(watch::Sender<Mutex<PendingChanges>>),
}

impl Redirect {
    /// A redirect to the client of this node that owns `feed`.
    pub fn local(feed: &Arc<MessageFeed>) -> Self {
        Self::new(feed.client, Receiver::Local(Arc::downgrade(feed)))
    }

    /// A redirect to the client with this `id`, which is reached through `receiver`.
    #[must_use]
    pub fn new(id: u64, receiver: Receiver) -> Self {
        Self { id, receiver, is_broken: AtomicBool::new(false) }
    }

    /// Invalidates a name, or all, for the tracking client that has the feed `own`.
    pub(super) fn invalidate(&self, name: Option<&[u8]>, own: &MessageFeed) {
        match &self.receiver {
            Receiver::Local(feed) => match feed.upgrade() {
                Some(feed) => invalidate_redirected(&feed, name),
                None => self.report_broken(own),
            },
            Receiver::Remote(names) => names.send_modify(|names| names.get_mut().add(name, None)),
        }
    }

    /// Tells the tracking client that an invalidation has not arrived. RESP2 has no way to do so.
    pub(super) fn report_broken(&self, own: &MessageFeed) {
        self.is_broken.store(true, Ordering::Relaxed);
        if own.protocol() == Protocol::Resp3 {
            let mut out = Vec::new();
            reply::push(&mut out, Protocol::Resp3, 2);
            reply::bulk(&mut out, b"tracking-redir-broken");
            reply::count(&mut out, self.id);
            own.push(out.into());
        }
    }
}

/// Gives a client the invalidation of another one. In RESP2 only a subscriber can be told.
pub fn invalidate_redirected(feed: &MessageFeed, name: Option<&[u8]>) {
    if feed.expects_messages() {
        feed.push_with(|protocol| invalidation(name, protocol));
    }
}

pub(super) fn invalidation(name: Option<&[u8]>, protocol: Protocol) -> Bytes {
    let mut out = Vec::new();
    let head: &[&[u8]] =
        if protocol == Protocol::Resp2 { &[b"message", INVALIDATION_CHANNEL] } else { &[b"invalidate"] };
    reply::push(&mut out, protocol, head.len() + 1);
    for word in head {
        reply::bulk(&mut out, word);
    }
    match name {
        Some(name) => {
            reply::array(&mut out, 1);
            reply::bulk(&mut out, name);
        }
        None => reply::null(&mut out, protocol),
    }
    out.into()
}

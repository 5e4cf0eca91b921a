//! The place of a connection's feed. Most connections never get a message, so the feed is made when it is first needed: by the
//! client itself, or by another one that redirects its invalidations to it.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::Mutex;

use super::feed::MessageFeed;
use super::meter::Meter;
use crate::codec::Protocol;
use crate::config::OutputLimit;

/// The feed of a connection, once it has one.
#[derive(Debug, Default)]
pub struct Inbox(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    feed: Option<Arc<MessageFeed>>,
    protocol: Protocol,
    /// The session, if it has waited for the feed.
    waker: Option<Waker>,
}

impl Inbox {
    /// The feed, which is made if there is none.
    pub fn open(&self, client: u64, limit: OutputLimit, meter: Box<dyn Meter>) -> Arc<MessageFeed> {
        let State { feed, protocol, waker } = &mut *self.0.lock();
        if let Some(waker) = waker.take() {
            waker.wake();
        }
        Arc::clone(feed.get_or_insert_with(|| Arc::new(MessageFeed::new(client, *protocol, limit, meter))))
    }

    /// The feed, if there is one.
    pub fn feed(&self) -> Option<Arc<MessageFeed>> {
        self.0.lock().feed.clone()
    }

    /// Waits for the feed. A session does so before each read, so its waker stays here between the calls.
    pub fn opened(&self) -> impl Future<Output = Arc<MessageFeed>> {
        poll_fn(|context| {
            let State { feed, waker, .. } = &mut *self.0.lock();
            waker.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
            feed.clone().map_or(Poll::Pending, Poll::Ready)
        })
    }

    /// Sets the protocol of later messages.
    pub fn set_protocol(&self, protocol: Protocol) {
        let mut state = self.0.lock();
        state.protocol = protocol;
        if let Some(feed) = &state.feed {
            feed.set_protocol(protocol);
        }
    }
}

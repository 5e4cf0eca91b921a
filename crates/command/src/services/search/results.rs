//! The orders that this node has given to other searchers, and those that it carries out for other nodes.

use std::collections::HashMap;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::version::Version;
use ringkv_cluster::replica::Charge;
use tokio::sync::oneshot;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct Results {
    awaited: Mutex<HashMap<Version, Arrived>>,
    /// Each with the time at which its node last asked for it.
    pub(super) running: Mutex<HashMap<Version, Instant>>,
}

/// The pieces of an outcome so far.
struct Arrived {
    bytes: Vec<u8>,
    charge: Charge,
    whole: oneshot::Sender<Bytes>,
}

/// Keeps an outcome awaited until it is dropped.
pub(super) struct Awaited<'a>(&'a Results, Version);

impl Results {
    /// Awaits the outcome of an order, whose pieces count as `charge`.
    pub(super) fn await_outcome(&self, id: Version, charge: Charge) -> (Awaited<'_>, oneshot::Receiver<Bytes>) {
        let (whole, receiver) = oneshot::channel();
        self.awaited.lock().insert(id, Arrived { bytes: Vec::new(), charge, whole });
        (Awaited(self, id), receiver)
    }

    /// Notes that the node of an order still waits for it. Returns whether it is being carried out.
    pub(super) fn note_poll(&self, id: Version) -> bool {
        self.running.lock().get_mut(&id).map(|polled_at| *polled_at = Instant::now()).is_some()
    }

    /// Takes a piece of an outcome. Returns whether it was awaited.
    pub(super) fn take_piece(&self, id: Version, piece: &[u8], is_last: bool) -> bool {
        let mut awaited = self.awaited.lock();
        let Some(arrived) = awaited.get_mut(&id) else { return false };
        arrived.bytes.extend_from_slice(piece);
        arrived.charge.resize(arrived.bytes.capacity());
        !is_last || awaited.remove(&id).is_some_and(|arrived| arrived.whole.send(arrived.bytes.into()).is_ok())
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        self.0.awaited.lock().remove(&self.1);
    }
}

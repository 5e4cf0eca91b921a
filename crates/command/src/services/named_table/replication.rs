//! How nodes make their tables equal.
//!
//! Entries may be large, so a node offers only its versions. The peer replies with its own, and with the entries that the
//! first node lacks. If it lacks some itself, a second request brings them. A node saves what it has learned before it replies.
//! So an offer also tells a node what it has missed.

use std::io;
use std::sync::Arc;

use ringkv_base::codec::reply;
use ringkv_base::util::task::{self, BoxedFuture};
use ringkv_base::version::Hlc;
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_cluster::node::shared_table::{CANNOT_SAVE, SharedTable, Sharing, Unconfirmed};
use ringkv_peer::{PeerMessage, PeerReply};
use tokio::sync::watch;

use super::entries::{Edit, Entries};
use super::offer::{Named, Offer};
use super::table::NamedTable;
use crate::errors::CommandError;
use crate::request::batch::quorum_errors::EncodedReply;
use crate::services::table_change::change_table;

impl<T: Named> SharedTable for NamedTable<T> {
    fn name(&self) -> &'static str {
        T::PLURAL
    }

    fn generations(&self) -> watch::Receiver<u64> {
        self.generation.subscribe()
    }

    fn request(&self, _since: u64) -> PeerMessage {
        T::request(&self.read().offer(None).encode()).into()
    }

    fn newest(&self) -> Hlc {
        self.read().newest().hlc()
    }

    fn take_reply(&self, reply: PeerReply) -> Result<Option<PeerMessage>, Unconfirmed> {
        let PeerReply::Text(bytes) = reply else { return Err(Unconfirmed::Malformed) };
        let theirs = Offer::decode(&bytes).ok_or(Unconfirmed::Malformed)?;
        self.merge(&theirs);
        let ours = self.read().offer(Some(&theirs));
        Ok(ours.has_entries().then(|| T::request(&ours.encode()).into()))
    }

    fn note_all_have(&self, generation: u64) {
        self.trim(generation);
    }

    fn persist(self: Arc<Self>) -> BoxedFuture<'static, io::Result<()>> {
        task::boxed(async move { self.save().await })
    }
}

/// A table with the links of its node.
pub(crate) fn sharing<'a, T: Named>(
    table: &'a Arc<NamedTable<T>>,
    coordinator: &'a ConsistentHashingKvStore,
) -> Sharing<'a> {
    Sharing { table: table.clone(), replica: &coordinator.replica, peers: &*coordinator.peers }
}

/// Carries out the edit that `decide` makes of the latest entries, and returns once all nodes that can be reached have it.
pub(crate) async fn change<T: Named>(
    table: &Arc<NamedTable<T>>,
    coordinator: &ConsistentHashingKvStore,
    decide: impl FnOnce(&Entries<T>) -> Result<Edit<T>, CommandError>,
) -> Result<(), EncodedReply> {
    change_table(coordinator, table.clone(), |version| table.edit(decide, version)).await
}

/// Merges the offer of a peer at once. The future returns the reply, which is this node's offer, when the result is saved.
pub(crate) fn serve_peer<T: Named>(
    table: &Arc<NamedTable<T>>,
    offer: &[u8],
) -> Result<impl Future<Output = Vec<u8>> + use<T>, CommandError> {
    let theirs = Offer::decode(offer).ok_or(CommandError::Syntax)?;
    table.merge(&theirs);
    let (ours, table) = (table.read().offer(Some(&theirs)), Arc::clone(table));
    Ok(async move {
        let mut out = Vec::new();
        match table.save().await {
            Ok(()) => reply::bulk(&mut out, &ours.encode()),
            Err(error) => reply::error(&mut out, &format!("{CANNOT_SAVE} the {}: {error}", T::PLURAL)),
        }
        out
    })
}

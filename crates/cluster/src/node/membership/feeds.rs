//! A present replica's part in copying: it keeps a feed of its store for each node that has to copy from it.

use std::collections::BTreeMap;

use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_peer::PeerReply;
use ringkv_store::Feed;
use serde::{Deserialize, Serialize};

use super::state::{OpenFeed, other_epoch};
use crate::node::Node;
use crate::node::repair::fetch::PAGES_MAX;
use crate::replica::listed;

/// Asks for a batch of a feed. The reply is [`PeerReply::Keys`], whose `next` is the number of slots that are not listed
/// yet, or `None` if nothing at all is left for now.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Pull {
    /// The epoch in which the change began.
    pub(super) change: u64,
    /// The epoch in which the reader began. A later one gets a new feed.
    pub(super) feed: u64,
    /// The number of the batch, from 1. The latest one may be asked for again.
    pub(super) batch: u64,
    /// Whether all members are drained.
    pub(super) is_final: bool,
    /// The batch ends with the page in which it exceeds so many bytes, so that a slow reader sees its progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) bytes: Option<usize>,
    /// A distant reader wants a batch of so many times the usual size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pages: Option<u32>,
    /// The digests of what the reader has of the next slots.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) digests: BTreeMap<u16, u64>,
}

/// Whether deciding a transaction may still change records. Without the dead, that may have to wait for the next replicas.
pub(super) fn awaits_transactions(local: &Node) -> bool {
    !local.membership.is_recovering() && !local.replica.store.undecided_transactions().is_empty()
}

pub(super) fn serve_pull(local: &Node, from: NodeNumber, pull: &Pull) -> PeerReply {
    let mut feeds = local.membership.feeds.lock();
    let (state, prepared_for) = (local.membership.state(), local.membership.view.lock().prepared_for);
    if prepared_for != Some(pull.change) || state.change_began() != prepared_for {
        return other_epoch();
    }
    if local.replica.syncing.has_forgotten_any() || pull.is_final && awaits_transactions(local) {
        return PeerReply::Syncing;
    }
    if feeds.get(&from).is_none_or(|open| open.began < pull.feed) {
        let (now, next) = (&*local.replica.topology, state.switched(0).topology(&local.replica.config));
        let is_wanted =
            |&slot: &Slot| now.replicas(slot).contains(local.replica.number) && now.must_copy(&next, from, slot);
        let feed = local.replica.store.open_feed(Slot::all().filter(is_wanted));
        if let Some(former) = feeds.insert(from, OpenFeed { feed, began: pull.feed, latest: (0, other_epoch()) }) {
            local.replica.store.close_feed(&former.feed);
        }
    }
    let Some(OpenFeed { feed, latest, .. }) = feeds.get_mut(&from).filter(|open| open.began == pull.feed) else {
        return other_epoch();
    };
    if pull.batch == latest.0 + 1 {
        *latest = (pull.batch, read_batch(local, feed, pull));
    }
    if pull.batch == latest.0 { latest.1.clone() } else { other_epoch() }
}

fn read_batch(local: &Node, feed: &mut Feed, pull: &Pull) -> PeerReply {
    let replica = &local.replica;
    let bytes = pull.bytes.unwrap_or(usize::MAX);
    let mut records = Vec::new();
    for _ in 0..pull.pages.unwrap_or(1).clamp(1, PAGES_MAX) {
        let page = replica.store.read_feed(feed, pull.is_final, bytes, &pull.digests, replica.wall.now());
        records.extend(listed(page.records));
        if !page.has_more {
            return PeerReply::Keys { records, next: None };
        }
    }
    PeerReply::Keys { records, next: Some(u32::try_from(feed.slots_left()).unwrap_or(u32::MAX)) }
}

pub(super) fn close_feeds(local: &Node) {
    let feeds = std::mem::take(&mut *local.membership.feeds.lock());
    for open in feeds.values() {
        local.replica.store.close_feed(&open.feed);
    }
}

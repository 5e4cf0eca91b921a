//! All machines lose their power. That is tried on copies of the disks, so that the clients and the operator go on.
//!
//! The rule is that of `../power_cuts`: what was on the disks, and has not been written since, is there afterwards.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use super::features::Feature;
use super::site::Site;
use crate::checker::Violation;
use crate::support::cluster::disks::DiskImages;

/// So many copies of the disks are tried.
const CUTS: usize = 3;
const LOOK_MS: u64 = 10;
/// A moment at which keys move is so many times as likely to be chosen as another one.
const WEIGHT_OF_MOVES: u64 = 50;
/// The same for the other moments of a change.
const WEIGHT_OF_CHANGES: u64 = 4;
/// In so many of a hundred cuts, one disk loses nothing.
const COMPLETE_DISK_PERCENT: u64 = 70;

/// The disks at some moments, each with the number of its event.
#[derive(Default)]
pub(super) struct PowerCuts(Mutex<[Option<(DiskImages, u64)>; CUTS]>);

impl PowerCuts {
    /// Chooses random moments by reservoir sampling, until it is dropped.
    pub(super) async fn choose(&self, site: &Site) {
        if !site.plan.has(Feature::PowerCutOfAll) {
            return std::future::pending().await;
        }
        let mut rng = site.plan.rng(Feature::PowerCutOfAll);
        // Without this start, most copies would be made of the first moments, and replaced.
        let mut total_weight = 50;
        loop {
            site.cluster.sleep_ms(LOOK_MS).await;
            let state = site.cluster.state();
            let weight = match (&state.former_tags, state.is_stable()) {
                (Some(_), _) => WEIGHT_OF_MOVES,
                (None, false) => WEIGHT_OF_CHANGES,
                (None, true) => 1,
            };
            total_weight += weight;
            // A further failure beside a lost disk or a node that has yet to catch up is beyond the promise.
            if site.cluster.indices().any(|node| site.cluster.is_running(node) && site.cluster.is_syncing(node)) {
                continue;
            }
            for cut in &mut *self.0.lock().unwrap() {
                if rng.within(0..total_weight) < weight {
                    let mut disks = site.cluster.disk_images();
                    // The latest writes are nearly always lost. The worst case is that only one disk has them.
                    disks.complete_disk = rng.happens(COMPLETE_DISK_PERCENT).then(|| site.any_member(&mut rng));
                    *cut = Some((disks, site.tick()));
                }
            }
        }
    }

    /// Starts a cluster from each copy, and reads all keys.
    pub(super) async fn check(&self, site: &Site) -> Result<(), Violation> {
        let plan = site.plan;
        let cuts = std::mem::take(&mut *self.0.lock().unwrap());
        let keys = site.writes().keys();
        for (disks, cut_at) in cuts.into_iter().flatten() {
            site.log(format!("a power cut {}", disks.describe()));
            let cluster = disks.after_power_cut(plan.setup(), plan.seed ^ cut_at);
            cluster.start_all();
            cluster.until_stable().await;
            cluster.until_in_sync().await;
            let restarted = Site::around(plan, cluster, Arc::clone(&site.history));
            let found = restarted.read_strictly(&keys).await;
            let found = found.map_err(|error| format!("a key cannot be read after a power cut:\n{error}"))?;
            let durable_at = if plan.has(Feature::SyncAlways) { cut_at } else { site.saved_at.load(Ordering::Relaxed) };
            let times = durable_at..=cut_at;
            if let Some((key, found)) = keys.iter().zip(found).find(|&(key, found)| !site.explains(key, found, &times))
            {
                let mismatch = site.describe_mismatch(key, found, &times);
                return Err(format!("a power cut has lost what was on the disks:\n{mismatch}"));
            }
        }
        Ok(())
    }
}

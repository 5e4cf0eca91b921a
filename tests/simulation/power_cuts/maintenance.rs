//! The work during which the power is cut.

use std::sync::Arc;

use ringkv::disk::SimulatedDirectory;
use ringkv::topology::ChangeRequest;

use super::values::{Expected, Values, require, run_scripts};
use crate::checker::Violation;
use crate::support::cluster::members::{join, leave, set_quorum, tags};
use crate::support::cluster::{Setup, TestCluster};
use crate::support::rng::SeededRng;

/// The node that leaves, is absent, or has missed the values. Node 0 has the clients.
const OTHER: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Maintenance {
    /// A rule for hash tags is added, replaced or dropped.
    Rules,
    /// Nodes join, or one replaces another.
    Join,
    /// Nodes leave, or keys get fewer replicas.
    Leave,
    /// Tombstones are dropped without a node, which then returns and discards its keys.
    Exclusion,
    /// A node returns that has missed the values, with its directory or with an empty one.
    Return,
    /// `ringkv restore --flush-target` replaces all values.
    Restore,
}

impl Maintenance {
    pub(super) const ALL: [Self; 6] =
        [Self::Rules, Self::Join, Self::Leave, Self::Exclusion, Self::Return, Self::Restore];

    pub(super) fn prepare(self, setup: &mut Setup, rng: &mut SeededRng) {
        if rng.happens(if self == Self::Rules { 40 } else { 15 }) {
            setup.config.hash_tags = "x=a:".parse().unwrap();
        }
        match self {
            Self::Exclusion => setup.tombstone_bytes_max = 0,
            Self::Return => setup.hint_bytes_max = 0,
            Self::Rules | Self::Join | Self::Leave | Self::Restore => {}
        }
    }

    /// Brings the values to the disks of a quorum.
    pub(super) async fn begin(self, cluster: &TestCluster, values: &Values) -> Result<(), Violation> {
        if self == Self::Return {
            cluster.stop(OTHER);
            cluster.until_unlinked(OTHER).await;
        }
        values.save_old(cluster).await
    }

    pub(super) async fn carry_out(
        self,
        cluster: &Arc<TestCluster>,
        values: &Values,
        rng: &mut SeededRng,
    ) -> Result<(), Violation> {
        let nodes = cluster.indices().len();
        match self {
            Self::Rules => {
                let has_rule = !cluster.config.hash_tags.is_empty();
                let request = tags(cluster, if has_rule && rng.happens(50) { "" } else { rng.pick(&["y=a:", "z=a:"]) });
                let (outcome, ()) = tokio::join!(biased; change(cluster, request), run_scripts(cluster));
                outcome?;
            }
            Self::Join => {
                for (new, old) in [(nodes, 1), (nodes + 1, OTHER)] {
                    change(cluster, join(new, rng.happens(50).then_some(old))).await?;
                }
            }
            Self::Leave if nodes == 3 => change(cluster, set_quorum(rng.pick(&[(1, 1, 1), (2, 2, 1)]))).await?,
            Self::Leave => {
                for node in OTHER..OTHER + nodes - 3 {
                    change(cluster, leave(node)).await?;
                }
            }
            Self::Exclusion => exclude(cluster, rng).await?,
            Self::Restore => restore(cluster, values).await?,
            Self::Return => {
                if rng.happens(50) {
                    cluster.replace_directory(OTHER, Some(SimulatedDirectory::default()));
                }
                cluster.start(OTHER);
                cluster.until_in_sync().await;
            }
        }
        Ok(())
    }
}

async fn change(cluster: &TestCluster, request: ChangeRequest) -> Result<(), Violation> {
    cluster.request(0, &request).await?;
    cluster.until_stable().await;
    cluster.until_in_sync().await;
    Ok(())
}

/// Sends what the tool sends.
async fn restore(cluster: &TestCluster, values: &Values) -> Result<(), Violation> {
    let mut client = cluster.connect(0);
    values.expect(Expected::OldOrRestored);
    let token = require(cluster, &mut client, "CAPTURE RESTORE LOCK").await?;
    let lease = format!("CAPTURE RESTORE USE {}", token.lines().last().unwrap());
    for command in [&lease, "CAPTURE REPORT RESTORING backup", "CAPTURE RESTORE NOTE begun", "FLUSHALL"] {
        require(cluster, &mut client, command).await?;
    }
    values.write(cluster, &mut client, "new").await?;
    for command in ["CAPTURE RESTORE NOTE whole 1", "CAPTURE REPORT RESTORED"] {
        require(cluster, &mut client, command).await?;
    }
    values.expect(Expected::Restored);
    Ok(())
}

async fn exclude(cluster: &TestCluster, rng: &mut SeededRng) -> Result<(), Violation> {
    let key = cluster.key_kept_by(&[0, 1, OTHER]);
    let mut client = cluster.connect(0);
    require(cluster, &mut client, &format!("SET {key} v")).await?;
    cluster.isolate(OTHER);
    cluster.until_unlinked(OTHER).await;
    require(cluster, &mut client, &format!("DEL {key}")).await?;
    cluster.wait_until("the tombstone has gone", |cluster| cluster.version_at(0, &key).is_none()).await;
    if rng.happens(50) {
        cluster.start(OTHER);
    }
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    Ok(())
}

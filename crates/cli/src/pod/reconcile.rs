//! Keeps the cluster as Kubernetes describes it: members that are scaled away leave, and each member has the zone of its machine.
//!
//! Several pods may ask for the same change, since a request that is being carried out already changes nothing. Those with
//! higher numbers ask later, so that their proposals seldom compete.

use std::time::Duration;

use ringkv_base::health::node_report::NodeReport;
use tokio::time::sleep;

use super::api::ApiError;
use super::this_pod::Pod;
use crate::membership::ask;
use crate::output::Failure;
use crate::output::failure;

const INTERVAL: Duration = Duration::from_secs(3);
/// A node that has left ends by itself so much later than its hook would have it stopped.
const DRAIN_MARGIN_SECONDS: u64 = 5;

/// A subcommand of CLUSTER and its arguments.
type Change = (&'static str, Vec<String>);

struct Reconciler<'a> {
    pod: &'a Pod,
    /// It is looked up once, since a pod stays on its machine.
    own_zone: Option<String>,
    /// In how many rounds in a row a change has been due.
    rounds_due: usize,
}

/// Runs for as long as the process does, if this pod has anything to look after.
pub(super) async fn run(pod: &Pod) {
    if !pod.set.is_founder(&pod.name) && pod.arguments.zone_label.is_none() {
        return;
    }
    let mut reconciler = Reconciler { pod, own_zone: None, rounds_due: 0 };
    let mut logged = None;
    loop {
        sleep(INTERVAL).await;
        let problem = reconciler.round().await.err().map(|failure| failure.message);
        match &problem {
            _ if problem == logged => {}
            Some(reason) => tracing::warn!(reason, "the members cannot follow the StatefulSet; trying again"),
            None => tracing::info!("the members follow the StatefulSet again"),
        }
        logged = problem;
    }
}

impl Reconciler<'_> {
    async fn round(&mut self) -> Result<(), Failure> {
        let pod = self.pod;
        // The members are read before the replicas, so a pod that has just joined is never taken for one that is scaled away.
        let report = pod.report().await?;
        let Some((subcommand, words)) = self.due_change(&report).await.map_err(failure)? else {
            self.rounds_due = 0;
            return Ok(());
        };
        self.rounds_due += 1;
        if pod.set.ordinal(&pod.name).is_some_and(|number| number.min(pod.set.founders) < self.rounds_due) {
            ask(&pod.local_address(), &pod.access()?, subcommand, &words).await?;
        }
        Ok(())
    }

    async fn due_change(&mut self, report: &NodeReport) -> Result<Option<Change>, ApiError> {
        match self.removal(report).await? {
            None if !report.is_changing => self.new_zones(report).await,
            removal => Ok(removal),
        }
    }

    async fn removal(&self, report: &NodeReport) -> Result<Option<Change>, ApiError> {
        let Pod { arguments, name, set, api, .. } = self.pod;
        if !set.is_founder(name) || report.names().all(|member| set.is_founder(member)) {
            return Ok(None);
        }
        let replicas = api.replicas(&set.name).await?;
        let surplus = report.names().filter(|member| set.must_leave(member, replicas, report.replication_factor));
        let mut words: Vec<String> = surplus.map(str::to_owned).collect();
        if words.is_empty() {
            return Ok(None);
        }
        words.extend(["DRAIN".to_owned(), (arguments.drain + DRAIN_MARGIN_SECONDS).to_string()]);
        Ok(Some(("LEAVE", words)))
    }

    /// The zones of all pods, if this one lacks its own: either all members have a zone or none has.
    async fn new_zones(&mut self, report: &NodeReport) -> Result<Option<Change>, ApiError> {
        let Pod { arguments, name, set, api, .. } = self.pod;
        let Some(label) = &arguments.zone_label else { return Ok(None) };
        if self.own_zone.is_none() {
            self.own_zone = Some(api.zone(name, label).await?);
        }
        if report.zone_of(name) == self.own_zone.as_deref() {
            return Ok(None);
        }
        let mut words = Vec::new();
        for member in report.names().filter(|member| set.ordinal(member).is_some()) {
            words.extend([format!("zone.{member}"), api.zone(member, label).await?]);
        }
        Ok(Some(("SET", words)))
    }
}

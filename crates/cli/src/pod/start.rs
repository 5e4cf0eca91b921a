//! `ringkv pod run` until its node serves: finds out what the pod is to the cluster, and joins if it has to.

use std::time::Duration;
use std::{io, process, thread};

use ringkv_base::health::node_report::NodeReport;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use super::plan::{Members, Step};
use super::this_pod::Pod;
use super::{copied_volume, reconcile, volume};
use crate::ServeArguments;
use crate::join::JoinArguments;
use crate::membership::{SURVEY_TIMEOUT, block_on};
use crate::output::failure;
use crate::output::{Failure, USAGE_ERROR};
use crate::serve::ServeOptions;
use crate::status::{no_reply_reason, report, survey};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The options with which the pod's node serves. It tries until the cluster admits it, since Kubernetes would wait for up
/// to five minutes before it starts a failed container again.
pub(super) fn prepare(pod: &Pod) -> Result<ServeOptions, Failure> {
    let _starting = spawn_companion(pod.clone()).map_err(failure)?;
    let mut shown = String::new();
    loop {
        let volume = volume::inspect(&pod.dir, &pod.name)?;
        if let Some(former) = copied_volume::adopt(pod)? {
            let note =
                format!("ringkv: the volume was that of {former}; its members are now the pods of this StatefulSet");
            report(note, &mut shown);
        }
        let access = pod.access()?;
        let found = block_on(async { Ok(survey(&pod.serve.seeds, &access, SURVEY_TIMEOUT).await) })?;
        let latest = found.reports.values().max_by_key(|report| report.epoch);
        let members =
            latest.map(|report| Members { epoch: report.epoch, has_this_pod: report.view_of(&pod.name).is_some() });
        let unusable = |error| failure(format!("cannot clear {}: {error}", pod.dir.display()));
        let options = match pod.set.next_step(&pod.name, volume, members) {
            Step::ServeAsFounder => return as_founder(pod),
            Step::ServeAsMember => as_member(pod, None),
            Step::Join => join(pod, latest),
            Step::Wait if found.refused.is_empty() => Err(failure("waits for the first pods, none of which answers")),
            Step::Wait => Err(failure(no_reply_reason(&found))),
            Step::Erase => {
                volume::erase(&pod.dir).map_err(unusable)?;
                report(
                    "ringkv: this node had left the cluster, so it begins with an empty directory".to_owned(),
                    &mut shown,
                );
                continue;
            }
            Step::SetAside => {
                let place = volume::set_aside(&pod.dir).map_err(unusable)?;
                report(
                    format!("ringkv: the directory is that of no member; it is kept as {}", place.display()),
                    &mut shown,
                );
                continue;
            }
        };
        match options {
            Err(failure) if failure.exit_code != USAGE_ERROR => report(failure.message, &mut shown),
            result => return result,
        }
        thread::sleep(RETRY_INTERVAL);
    }
}

/// Starts the thread that works beside the node. Until the result is dropped it ends the process on SIGTERM, which the first
/// process of a container would ignore. From then on the node handles signals, and the thread follows Kubernetes.
fn spawn_companion(pod: Pod) -> io::Result<oneshot::Sender<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut terminate = runtime.block_on(async { signal(SignalKind::terminate()) })?;
    let (starting, started) = oneshot::channel();
    thread::Builder::new().name("pod".to_owned()).spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                biased;
                _ = terminate.recv() => process::exit(0),
                _ = started => reconcile::run(&pod).await,
            }
        });
    })?;
    Ok(starting)
}

fn as_founder(pod: &Pod) -> Result<ServeOptions, Failure> {
    // The file has its address.
    ServeArguments { bind: None, port: None, ..pod.serve.clone() }.options(Some(&pod.config))
}

fn as_member(pod: &Pod, zone: Option<String>) -> Result<ServeOptions, Failure> {
    JoinArguments::new(pod.serve.clone(), zone).options(None, Some(&pod.config))
}

/// Joins the cluster of which `latest` is a report.
fn join(pod: &Pod, latest: Option<&NodeReport>) -> Result<ServeOptions, Failure> {
    let zone = block_on(async {
        // A container may be started again after its node has left, before Kubernetes deletes the pod.
        if pod.set.ordinal(&pod.name) >= Some(pod.api.replicas(&pod.set.name).await.map_err(failure)?) {
            return Err(failure("this pod is scaled away, so it does not join"));
        }
        let has_zones = latest.is_some_and(|report| report.names().any(|name| report.zone_of(name).is_some()));
        match &pod.arguments.zone_label {
            Some(label) if has_zones => pod.api.zone(&pod.name, label).await.map(Some).map_err(failure),
            _ => Ok(None),
        }
    })?;
    as_member(pod, zone)
}

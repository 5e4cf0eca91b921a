//! Workers at any nodes wait for jobs, which are pushed at any node. Each job has to reach one of them within a few round trips.
//! In between, the producer sends a command that asks all nodes.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::blocked_clients::{QUEUES, jobs_of};
use super::trial::{Connection, Trial};
use crate::support::rng::SeededRng;

const ROUNDS: usize = 4;
/// That is less than each timer by which a lost wake-up or a missed push is found in the end.
const SERVING_TIME_MAX: Duration = Duration::from_millis(200);
const CLUSTER_WIDE: [&str; 5] = ["DBSIZE", "SCAN 0", "RANDOMKEY", "ACL SETUSER worker on", "PUBSUB NUMSUB jobs"];

pub(super) async fn serve_jobs(trial: &Arc<Trial>, rng: &mut SeededRng) -> Option<()> {
    let queue = &QUEUES[rng.index(QUEUES.len())];
    let key = format!("{{{}}}", trial.name);
    let mut readers = Vec::new();
    if let Some(create) = queue.create {
        trial.connect_anywhere(rng).await?.prepare(&create.replace("$k", &key)).await?;
        let mut reader = trial.connect_anywhere(rng).await?;
        reader.send(&format!("XREAD BLOCK 0 STREAMS {key} 0"));
        readers.push(reader);
    }
    let mut jobs = 0..0;
    for _ in 0..ROUNDS {
        jobs = jobs.end..jobs.end + 1 + rng.index(3);
        let mut workers = Vec::new();
        for _ in jobs.clone() {
            let mut worker = trial.connect_anywhere(rng).await?;
            worker.send(&rng.pick(queue.blocking).replace("$k", &key).replace("$n", "1"));
            workers.push(worker);
        }
        sleep(rng.millis(0..80)).await;
        let mut producer = trial.connect_anywhere(rng).await?;
        for command in queue.pushes(jobs.clone()) {
            producer.prepare(&command.replace("$k", &key)).await?;
        }
        let deadline = Instant::now() + SERVING_TIME_MAX;
        for clients in [workers, std::mem::take(&mut readers)].into_iter().filter(|clients| !clients.is_empty()) {
            let served = served_jobs(trial, clients, deadline).await?;
            if !served.iter().copied().eq(jobs.clone()) {
                trial.fail("a job is lost or served twice", &format!("{served:?} in place of {jobs:?}"));
            }
        }
        producer.prepare(rng.pick(&CLUSTER_WIDE)).await?;
    }
    Some(())
}

/// The jobs that these clients get, in ascending order.
async fn served_jobs(trial: &Trial, clients: Vec<Connection>, deadline: Instant) -> Option<Vec<usize>> {
    let mut jobs = Vec::new();
    for mut client in clients {
        let Ok(Some(reply)) = timeout_at(deadline, client.reply()).await else {
            trial.fail("a blocked client waits although its job is there", &client.to_string());
            return None;
        };
        jobs.extend(jobs_of(&reply));
    }
    jobs.sort_unstable();
    Some(jobs)
}

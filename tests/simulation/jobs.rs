//! Clients that add jobs to the same few queues, alone and in pipelines, as job queues do with scripts: each job draws a
//! number, and is written to a key that is named after it. Their updates are committed in groups.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock};

use crate::simulation::Simulation;
use crate::support::cluster::ClientReply;
use crate::support::cluster::transfers::{ENQUEUE, read_and_write};
use crate::support::rng::SeededRng;

const QUEUES: [&str; 2] = ["mails", "reports"];

/// What clients were told of each job.
#[derive(Default)]
pub(crate) struct Jobs {
    told: Mutex<BTreeMap<String, (&'static str, ClientReply)>>,
    /// The first pipeline whose jobs have not kept their order.
    disorder: OnceLock<String>,
}

fn number_of(reply: &ClientReply) -> Option<usize> {
    let ClientReply::Value(Some(text)) = reply else { return None };
    text.strip_prefix(':')?.parse().ok()
}

impl Jobs {
    /// Adds one to three jobs at `node`, in one pipeline. No other request has the same `value`.
    pub(crate) async fn add(&self, simulation: &Simulation, rng: &mut SeededRng, node: usize, value: &str) {
        let jobs: Vec<_> = (0..=rng.index(3)).map(|job| (rng.pick(&QUEUES), format!("{value}j{job}"))).collect();
        let commands: Vec<String> =
            jobs.iter().map(|(queue, job)| format!("EVAL \"{ENQUEUE}\" 1 {queue} {job}")).collect();
        let invoked = simulation.history.log_event(format!("node {node} is asked: {commands:?}"));
        let replies = simulation.cluster.call_all(node, &commands).await;
        simulation.history.log(format!("node {node} replies to {invoked}: {replies:?}"));
        for queue in QUEUES {
            let own = jobs.iter().zip(&replies).filter(|((used, _), _)| *used == queue);
            if !own.filter_map(|(_, reply)| number_of(reply)).is_sorted() {
                self.disorder.get_or_init(|| format!("event {invoked}"));
            }
        }
        let told = jobs.into_iter().zip(replies).map(|((queue, job), reply)| (job, (queue, reply)));
        self.told.lock().unwrap().extend(told);
    }

    /// Reads the queues: no job is lost, none is there twice, and no number is without its job.
    pub(crate) async fn check(&self, simulation: &Simulation) -> Result<(), String> {
        if let Some(pipeline) = self.disorder.get() {
            return Err(format!("the jobs of a pipeline have changed their order:\n{pipeline}"));
        }
        let mut found = BTreeMap::new();
        for queue in QUEUES {
            let count = read(simulation, queue).await?.parse().unwrap_or(0);
            for number in 1..=count + 1 {
                let job = read(simulation, &format!("{queue}:{number}")).await?;
                if (job == "-") != (number > count)
                    || job != "-" && found.insert(job.clone(), (queue, number)).is_some()
                {
                    return Err(format!(
                        "a job has taken effect in part, or twice:\n{queue}:{number} of {count} holds {job}"
                    ));
                }
            }
        }
        for (job, (queue, reply)) in &*self.told.lock().unwrap() {
            let is_unknown = matches!(reply, ClientReply::Indeterminate(_) | ClientReply::Died);
            let promised = number_of(reply).map(|number| (*queue, number));
            if !is_unknown && found.get(job) != promised.as_ref() {
                return Err(format!(
                    "a job is not where its client was told:\n{job}, {reply:?}, is at {:?}",
                    found.get(job)
                ));
            }
        }
        Ok(())
    }
}

/// The value of a key, or `-`.
async fn read(simulation: &Simulation, key: &str) -> Result<String, String> {
    let cluster = &simulation.cluster;
    match cluster.call(cluster.running()[0], &read_and_write(1, "-", key)).await {
        ClientReply::Value(Some(value)) => Ok(value),
        reply => Err(format!("a key cannot be read after all faults have ended:\n{key}, {reply:?}")),
    }
}

//! Two job queues. No job is delivered twice. BLPOP may lose one if its outcome is unknown, and BLMOVE loses none.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::client::{Failure, NodeClient, SUCCESSES_MIN};

#[derive(Default)]
pub(super) struct Queues {
    popped: Mutex<Queue>,
    moved: Mutex<Queue>,
}

/// What the clients of a queue were told.
#[derive(Default)]
struct Queue {
    pushed: BTreeSet<String>,
    refused: BTreeSet<String>,
    delivered: Vec<String>,
    unknown_pops: usize,
}

impl Queues {
    pub(super) async fn produce(&self, mut client: NodeClient) {
        while let Some(step) = client.next_step().await {
            for (key, queue) in [("to-pop", &self.popped), ("to-move", &self.moved)] {
                // So long that the lists soon are trees, of which replicas get deltas.
                let job = format!("{step:_<100}");
                match client.ask::<usize>(&["RPUSH", key, &job]).await {
                    Ok(_) => queue.lock().pushed.extend([job]),
                    Err(Failure::Refused) => queue.lock().refused.extend([job]),
                    Err(Failure::Unknown) => {}
                }
            }
        }
    }

    pub(super) async fn pop(&self, mut client: NodeClient) {
        while client.next_step().await.is_some() {
            match client.ask::<Option<(String, String)>>(&["BLPOP", "to-pop", "0.2"]).await {
                Ok(popped) => self.popped.lock().delivered.extend(popped.map(|(_, job)| job)),
                Err(failure) => self.popped.lock().unknown_pops += usize::from(failure == Failure::Unknown),
            }
        }
    }

    pub(super) async fn move_to_done(&self, mut client: NodeClient) {
        while client.next_step().await.is_some() {
            if let Ok(Some(job)) = client.ask(&["BLMOVE", "to-move", "done", "LEFT", "RIGHT", "0.2"]).await {
                self.moved.lock().delivered.push(job);
            }
        }
    }

    pub(super) async fn check(&self, client: &mut NodeClient) -> String {
        let reads = ["to-pop", "to-move", "done"].map(|key| ["LRANGE", key, "0", "-1"]);
        let [to_pop, to_move, done]: [Vec<String>; 3] =
            client.transaction(&[&reads[0], &reads[1], &reads[2]]).await.unwrap();
        let (popped, moved) = (self.popped.lock(), self.moved.lock());
        let lost = popped.check(&distinct(popped.delivered.iter().chain(&to_pop)));
        moved.check(&distinct(done.iter().chain(&to_move)));
        assert!(distinct(&moved.delivered).is_subset(&distinct(&done)), "a job that was moved is back in its queue");
        let (pops, unknown, moves) = (popped.delivered.len(), popped.unknown_pops, moved.delivered.len());
        format!("{pops} jobs popped, {lost} lost by {unknown} pops of unknown outcome, {moves} moved")
    }
}

impl Queue {
    /// Checks the jobs that are accounted for, and returns how many are lost.
    fn check(&self, found: &BTreeSet<String>) -> usize {
        assert!(self.delivered.len() >= SUCCESSES_MIN, "only {} jobs were delivered", self.delivered.len());
        assert_eq!(found.intersection(&self.refused).next(), None, "its push was refused");
        let lost: Vec<_> = self.pushed.difference(found).collect();
        assert!(lost.len() <= self.unknown_pops, "{} pops of unknown outcome have lost {lost:?}", self.unknown_pops);
        lost.len()
    }
}

fn distinct<'j>(jobs: impl IntoIterator<Item = &'j String>) -> BTreeSet<String> {
    let mut seen = BTreeSet::new();
    for job in jobs {
        assert!(seen.insert(job.clone()), "{job} is there twice");
    }
    seen
}

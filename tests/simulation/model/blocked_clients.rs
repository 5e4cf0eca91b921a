//! Clients of all nodes wait for one queue, leave, and compete with commands that do not wait. Each gets the jobs that one Redis
//! would give it: Redis serves its blocked clients with the push, in the order in which they began to wait.
//!
//! A step begins as soon as the one before has its reply. Only a client that blocks or leaves has none, and is given some time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::trial::{Connection, Trial};
use crate::support::rng::SeededRng;

const STEPS: usize = 14;
/// After this time, all nodes know that a client has begun or ceased to wait.
const SETTLING_TIME: Duration = Duration::from_millis(250);
/// A client has its jobs long before this time.
const SERVING_TIME_MAX: Duration = Duration::from_secs(2);

/// The commands for one kind of queue. `$k` is its key, `$n` a number of jobs, and `$j` the number of a job.
pub(super) struct Queue {
    pub(super) create: Option<&'static str>,
    /// The command that adds jobs, and its words for each. Without those, it is repeated for each job in a transaction.
    push: (&'static str, Option<&'static str>),
    pub(super) blocking: &'static [&'static str],
    at_once: &'static [&'static str],
}

pub(super) const QUEUES: [Queue; 4] = [
    Queue {
        create: None,
        push: ("RPUSH $k", Some("job-$j")),
        blocking: &[
            "BLPOP $k 0",
            "BLMOVE $k $k:active LEFT RIGHT 0",
            "BLMPOP 0 1 $k LEFT COUNT $n",
            "BLPOP $k:none $k 0",
        ],
        at_once: &[
            "LPOP $k",
            "LPOP $k $n",
            "LMOVE $k $k:active LEFT RIGHT",
            "EVAL return(redis.call('LPOP',KEYS[1],$n)) 1 $k",
        ],
    },
    Queue {
        create: None,
        push: ("LPUSH $k", Some("job-$j")),
        blocking: &["BRPOP $k 0", "BRPOPLPUSH $k $k:active 0"],
        at_once: &["RPOP $k"],
    },
    Queue {
        create: None,
        push: ("ZADD $k", Some("$j job-$j")),
        blocking: &["BZPOPMIN $k 0", "BZMPOP 0 1 $k MIN COUNT $n"],
        at_once: &["ZPOPMIN $k $n", "EVAL return(redis.call('ZPOPMIN',ARGV[1],$n)) 0 $k"],
    },
    Queue {
        create: Some("XGROUP CREATE $k group 0 MKSTREAM"),
        push: ("XADD $k * name job-$j", None),
        blocking: &["XREADGROUP GROUP group consumer COUNT $n BLOCK 0 STREAMS $k >"],
        at_once: &["XREADGROUP GROUP group consumer COUNT $n STREAMS $k >"],
    },
];

/// What one Redis holds.
struct Redis<'a> {
    trial: &'a Trial,
    jobs: VecDeque<usize>,
    pushed: usize,
    /// In the order of waiting, each with the number of jobs that it takes at most.
    blocked: VecDeque<(Connection, usize)>,
    /// Those whose replies have not been read yet, each with its jobs.
    served: Vec<(Connection, Vec<usize>)>,
}

pub(super) async fn take_jobs(trial: &Arc<Trial>, rng: &mut SeededRng) -> Option<()> {
    let queue = &QUEUES[rng.index(QUEUES.len())];
    let key = format!("{{{}}}", trial.name);
    let mut redis = Redis { trial, jobs: VecDeque::new(), pushed: 0, blocked: VecDeque::new(), served: Vec::new() };
    if let Some(create) = queue.create {
        trial.connect_anywhere(rng).await?.prepare(&create.replace("$k", &key)).await?;
    }
    // They are connected beforehand, so that no time passes between two steps.
    let mut connections = Vec::new();
    for _ in 0..STEPS {
        connections.push(trial.connect_anywhere(rng).await?);
    }
    for mut connection in connections {
        let (step, count) = (rng.index(10), 1 + rng.index(3));
        if step < 6 {
            let blocks = step < 4;
            let template = rng.pick(if blocks { queue.blocking } else { queue.at_once });
            connection.send(&template.replace("$k", &key).replace("$n", &count.to_string()));
            redis.take(connection, if template.contains("$n") { count } else { 1 }, blocks).await?;
        } else if step < 9 {
            redis.read_replies().await?;
            for command in queue.pushes(redis.pushed..redis.pushed + count) {
                connection.prepare(&command.replace("$k", &key)).await?;
            }
            redis.push(count);
        } else if !redis.blocked.is_empty() {
            redis.blocked.remove(rng.index(redis.blocked.len()));
            sleep(SETTLING_TIME).await;
        }
    }
    redis.read_replies().await?;
    for (mut connection, _) in redis.blocked {
        if let Ok(reply) = timeout(Duration::from_millis(20), connection.reply()).await {
            trial.fail("a blocked client gets what Redis would not give it", &format!("{reply:?}"));
        }
    }
    Some(())
}

impl Queue {
    pub(super) fn pushes(&self, jobs: std::ops::Range<usize>) -> Vec<String> {
        let for_each = |words: &'static str| jobs.map(move |job| words.replace("$j", &job.to_string()));
        match self.push {
            (command, Some(words)) => vec![format!("{command} {}", for_each(words).collect::<Vec<_>>().join(" "))],
            (command, None) => ["MULTI".into()].into_iter().chain(for_each(command)).chain(["EXEC".into()]).collect(),
        }
    }
}

impl Redis<'_> {
    fn pop(&mut self, count: usize) -> Vec<usize> {
        self.jobs.drain(..count.min(self.jobs.len())).collect()
    }

    fn push(&mut self, count: usize) {
        self.jobs.extend(self.pushed..self.pushed + count);
        self.pushed += count;
        while !self.jobs.is_empty()
            && let Some((connection, count)) = self.blocked.pop_front()
        {
            let jobs = self.pop(count);
            self.served.push((connection, jobs));
        }
    }

    /// Follows a connection that has asked for so many jobs.
    async fn take(&mut self, connection: Connection, count: usize, blocks: bool) -> Option<()> {
        let jobs = self.pop(count);
        if jobs.is_empty() && blocks {
            self.blocked.push_back((connection, count));
            sleep(SETTLING_TIME).await;
            return Some(());
        }
        self.expect(connection, &jobs).await
    }

    async fn read_replies(&mut self) -> Option<()> {
        for (connection, jobs) in std::mem::take(&mut self.served) {
            self.expect(connection, &jobs).await?;
        }
        Some(())
    }

    async fn expect(&self, mut connection: Connection, expected: &[usize]) -> Option<()> {
        let reply = timeout(SERVING_TIME_MAX, connection.reply()).await.ok().flatten();
        if reply.as_ref().is_some_and(|reply| !reply.starts_with('-') && jobs_of(reply) == expected) {
            return Some(());
        }
        let detail = format!("{connection} gets {reply:?}, and Redis would give it the jobs {expected:?}");
        self.trial.fail("clients are not served in the order of Redis", &detail);
        None
    }
}

/// The numbers of the jobs in a reply.
pub(super) fn jobs_of(reply: &str) -> Vec<usize> {
    reply.lines().filter_map(|line| line.strip_prefix("job-")?.parse().ok()).collect()
}

//! Clients at any nodes wait for one list. Each element goes to one of them or stays. In a healthy cluster they are served
//! soon, and in the order in which they began.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::{Stop, Trial, require, unless_fault};
use crate::support::cluster::client::Client;

/// In a healthy cluster a client is in the wait queue after this time.
const INTERVAL: Duration = Duration::from_millis(80);
/// There it also gets its element this soon after the one before. No timeout of the wait queues is as short.
const DELAY_MAX: Duration = Duration::from_millis(150);
const ELEMENTS: [&str; 3] = ["e1", "e2", "e3"];

pub(super) async fn wait_in_line(trial: &mut Trial<'_>) -> Result<(), Stop> {
    let key = trial.name;
    let elements = &ELEMENTS[..=trial.rng.index(ELEMENTS.len())];
    let count = trial.rng.pick(&[1, 2, 3]);
    let pushed_at = Instant::now() + INTERVAL * count;
    // During a fault, what was popped for a client that has left may be lost.
    let does_first_leave = trial.is_healthy() && trial.rng.happens(30);
    let mut leaves_at = does_first_leave.then(|| pushed_at + trial.rng.millis(0..30));
    let mut consumers = Vec::new();
    for _ in 0..count {
        let client = trial.connect_anywhere();
        client.send(&[format!("BLPOP {key} 0.8")]);
        consumers.push(tokio::spawn(receive(client, leaves_at.take())));
        sleep(INTERVAL).await;
    }
    let mut producer = trial.connect(trial.node);
    trial
        .expect(&mut producer, &format!("RPUSH {key} {}", elements.join(" ")), &format!(":{}", elements.len()))
        .await?;

    let mut found = Vec::new();
    let mut served_at = pushed_at;
    for (place, consumer) in consumers.into_iter().enumerate() {
        let (reply, at) = consumer.await.expect("no client panics");
        trial.log(&format!("consumer {place} got {reply:?} after {:?}", at - pushed_at));
        let element = elements_in(&unless_fault(reply)?).pop();
        if trial.is_healthy() && !does_first_leave && place < elements.len() {
            require(element == Some(elements[place]), || {
                format!("a blocked client has lost its place:\nconsumer {place}")
            })?;
            require(at - served_at < DELAY_MAX, || format!("a blocked client is woken late:\nconsumer {place}"))?;
            served_at = at;
        }
        found.extend(element);
    }
    found.extend(elements_in(&trial.call(&mut producer, &format!("LPOP {key} 9")).await?));
    found.sort_unstable();
    require(found == elements, || format!("an element is lost, or there twice:\n{found:?} of {elements:?}"))
}

/// The reply to a pop, and when it came. It is empty if the client has left before.
async fn receive(mut client: Client, leaves_at: Option<Instant>) -> (Option<String>, Instant) {
    let reply = match leaves_at {
        None => client.reply().await,
        Some(deadline) => match timeout_at(deadline, client.reply()).await {
            Ok(reply) => reply,
            Err(_) => {
                client.leave().await;
                Some(client.reply().await.unwrap_or_default())
            }
        },
    };
    (reply, Instant::now())
}

fn elements_in(reply: &str) -> Vec<&'static str> {
    reply.lines().filter_map(|line| ELEMENTS.into_iter().find(|&element| element == line)).collect()
}

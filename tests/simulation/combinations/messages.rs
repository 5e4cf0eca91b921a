//! A subscriber and a publisher at each node. A subscriber gets each message once and in order, or it is closed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::excuses::{DISTURBED_WAIT_MAX, Excuse, Grievance, WAIT_MAX};
use super::site::{REPLY_TIMEOUT, Site};
use crate::support::cluster::client::Client;
use crate::support::rng::SeededRng;

const CHANNEL: &str = "news";
/// A publisher connects anew after so many messages.
const MESSAGES_PER_CONNECTION: usize = 30;
/// The ways of messages. The commonest are listed twice.
const WAYS: [Way; 6] = [Way::Alone, Way::Alone, Way::BehindWrite, Way::BehindWrite, Way::BehindRead, Way::WithoutKeys];

/// What surrounds a PUBLISH, and so decides the way of its message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Alone,
    /// It follows a write in a pipeline, and waits for the disk.
    BehindWrite,
    /// It is in a transaction that only reads a key, which all publishers share.
    BehindRead,
    /// It is in a transaction without keys.
    WithoutKeys,
}

impl Way {
    /// The pipeline in which the publisher at `place` sends `publish`.
    fn commands(self, publish: String, place: usize) -> Vec<String> {
        match self {
            Self::Alone => vec![publish],
            Self::BehindWrite => vec![format!("INCR bystander:publisher:{place}"), publish],
            Self::BehindRead => vec!["MULTI".into(), "EXISTS bystander:publishers".into(), publish, "EXEC".into()],
            Self::WithoutKeys => vec!["MULTI".into(), publish, "EXEC".into()],
        }
    }
}

/// A message whose PUBLISH has succeeded.
struct Published {
    /// The event at which its publisher has connected, or that of its sending if it has no order among others.
    connection: u64,
    /// Its place among the messages of that connection.
    number: usize,
    /// The event at which it was sent.
    sent: u64,
    /// The node that has taken it, if that node was cut off then.
    cut_off_node: Option<usize>,
}

/// What the clients of this workload share.
struct Messages {
    site: Arc<Site>,
    published: Mutex<Vec<Published>>,
}

/// What one connection of a subscriber has got.
struct Subscription {
    node: usize,
    /// The event at which SUBSCRIBE has replied.
    since: u64,
    /// The number and the time of each message, by the connection of its publisher.
    received: BTreeMap<u64, Vec<(usize, Instant)>>,
    closed_at: Option<Instant>,
}

/// Publishes until `stop`, and then judges all subscriptions.
pub(super) async fn run(site: Arc<Site>, mut rng: SeededRng, stop: CancellationToken) {
    let messages = Arc::new(Messages { site, published: Mutex::default() });
    let end = CancellationToken::new();
    let mut publishers = JoinSet::new();
    let mut subscribers = JoinSet::new();
    for place in 0..usize::from(messages.site.plan.nodes()) {
        subscribers.spawn(Arc::clone(&messages).keep_subscribing(place, rng.fork(), end.clone()));
        publishers.spawn(Arc::clone(&messages).keep_publishing(place, rng.fork(), stop.clone()));
    }
    publishers.join_all().await;
    sleep(DISTURBED_WAIT_MAX).await;
    end.cancel();
    let subscriptions = subscribers.join_all().await;
    // A node that leaves while it is cut off can tell nobody of its last messages.
    let members = messages.site.members();
    let mut published = messages.published.lock().unwrap();
    published.retain(|message| message.cut_off_node.is_none_or(|node| members.contains(&node)));
    for subscription in subscriptions.iter().flatten() {
        if let Err(flaw) = subscription.check(&published) {
            let Subscription { node, since, .. } = subscription;
            messages.site.fail(format!("{flaw}, at node {node} since event {since}"));
        }
    }
}

impl Messages {
    fn member(&self, place: usize) -> usize {
        let members = self.site.members();
        members[place % members.len()]
    }

    async fn keep_publishing(self: Arc<Self>, place: usize, mut rng: SeededRng, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let node = self.member(place);
            let connection = self.site.tick();
            let connected_at = Instant::now();
            let mut client = self.site.cluster.connect(node);
            self.site.log(format!("the publisher {connection} connects to {node}"));
            for number in 0..MESSAGES_PER_CONNECTION {
                sleep(rng.millis(10..120)).await;
                let way = rng.pick(&WAYS);
                let sent = self.site.tick();
                // A message that leaves from the proposer of a key has no place in the order of its connection.
                let connection = if way == Way::BehindRead { sent } else { connection };
                let commands = way.commands(format!("PUBLISH {CHANNEL} {connection}:{number}"), place);
                let sent_at = Instant::now();
                if stop.is_cancelled() || !self.succeeds(&mut client, node, connected_at, &commands).await {
                    break;
                }
                let excuses = self.site.excuses.at(&(sent_at..=Instant::now()));
                let cut_off_node = excuses.contains(&Excuse::NodeIsCutOff(node)).then_some(node);
                self.published.lock().unwrap().push(Published { connection, number, sent, cut_off_node });
            }
        }
    }

    async fn keep_subscribing(
        self: Arc<Self>,
        place: usize,
        mut rng: SeededRng,
        end: CancellationToken,
    ) -> Vec<Subscription> {
        let mut subscriptions = Vec::new();
        while end.run_until_cancelled(sleep(rng.millis(10..300))).await.is_some() {
            let node = self.member(place);
            let mut client = self.site.cluster.connect(node);
            if self.succeeds(&mut client, node, Instant::now(), &[format!("SUBSCRIBE {CHANNEL}")]).await {
                subscriptions.push(self.listen(client, node, &end).await);
            }
        }
        subscriptions
    }

    async fn listen(&self, mut client: Client, node: usize, end: &CancellationToken) -> Subscription {
        let began = Instant::now();
        let mut subscription =
            Subscription { node, since: self.site.tick(), received: BTreeMap::new(), closed_at: None };
        self.site.log(format!("a client has subscribed at {node}, at event {}", subscription.since));
        while let Some(frame) = end.run_until_cancelled(client.push()).await {
            let Some(frame) = frame else {
                subscription.closed_at = Some(Instant::now());
                // Only a recent fault can be the reason.
                let recently = Instant::now() - began.elapsed().min(DISTURBED_WAIT_MAX);
                self.site.complain(node, recently, format!("SUBSCRIBE {CHANNEL}"), Grievance::ClosedSubscriber);
                break;
            };
            let (connection, number) = frame.lines().next_back().and_then(|payload| payload.split_once(':')).unwrap();
            let arrivals = subscription.received.entry(connection.parse().unwrap()).or_default();
            arrivals.push((number.parse().unwrap(), Instant::now()));
        }
        subscription
    }

    /// Sends a pipeline. An error or the end of the connection needs an excuse.
    async fn succeeds(&self, client: &mut Client, node: usize, connected_at: Instant, commands: &[String]) -> bool {
        let request = commands.join(", ");
        let replies = timeout(REPLY_TIMEOUT, client.pipeline(commands)).await;
        let replies = replies.unwrap_or_else(|_| panic!("{request} at node {node} never gets a reply"));
        let Some(grievance) = Grievance::of_replies(&replies) else { return true };
        self.site.complain(node, connected_at, request, grievance);
        false
    }
}

impl Subscription {
    fn check(&self, published: &[Published]) -> Result<(), String> {
        for (&connection, arrivals) in &self.received {
            if !arrivals.is_sorted_by(|(earlier, _), (later, _)| earlier < later) {
                return Err(format!("messages come twice or out of order:\n{}", self.describe(connection)));
            }
        }
        let is_due = |message: &&Published| message.sent > self.since;
        match published.iter().filter(is_due).find(|message| self.misses_without_notice(message)) {
            Some(&Published { connection, number, .. }) => {
                Err(format!("a subscriber misses a message without notice:\n{number} in {}", self.describe(connection)))
            }
            None => Ok(()),
        }
    }

    fn misses_without_notice(&self, message: &Published) -> bool {
        match self.arrivals_of(message.connection).iter().find(|&&(number, _)| number >= message.number) {
            Some(&(number, _)) if number == message.number => false,
            // A later message in the other lane does not show the gap. The last number of this lane does.
            Some(&(_, arrived_at)) => self.closed_at.is_none_or(|closed_at| closed_at > arrived_at + WAIT_MAX),
            None => self.closed_at.is_none(),
        }
    }

    fn arrivals_of(&self, connection: u64) -> &[(usize, Instant)] {
        self.received.get(&connection).map_or(&[], Vec::as_slice)
    }

    fn describe(&self, connection: u64) -> String {
        let numbers: Vec<_> = self.arrivals_of(connection).iter().map(|&(number, _)| number).collect();
        format!("{numbers:?} of publisher {connection}")
    }
}

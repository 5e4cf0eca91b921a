//! Takes a sample of this node's delays about four times a second, so that no request has to be timed.
//! The same messages tell the nodes which of them are full.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::util::vec_map::VecMap;
use ringkv_peer::{
    DiskRequest, FollowRequest, LinkReport, LogState, NodeCommunicator, PaceReport, PeerMessage, PeerReply,
    PeerRequest, Release, ServerRequest,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::detector::{Activity, Baseline, Sample, nth_shortest};
use crate::node::Node;

/// The times between samples. They differ, so that the samples do not keep step with a periodic limit of processor time.
const PAUSES_MS: [u64; 5] = [211, 283, 229, 257, 271];
/// The shortest time between two reports of an overflow.
const OVERFLOW_PAUSE: Duration = Duration::from_millis(100);
/// A node is busy if it uses a processor for this fraction of the time.
const BUSY_DIVISOR: u32 = 3;

/// A peer's answer to a report.
struct Answer {
    round_trip: Duration,
    peak_delay: Duration,
}

type Answers = VecMap<NodeNumber, Answer>;

/// Runs until it is dropped.
pub fn run(local: Arc<Node>, peers: Arc<dyn NodeCommunicator>) -> BoxedFuture<'static> {
    Box::pin(async move {
        tokio::join!(take_samples(&local, &*peers), report_overflows(&local, &*peers));
    })
}

async fn take_samples(local: &Node, peers: &dyn NodeCommunicator) {
    let mut previous = Answers::new();
    for pause in PAUSES_MS.map(Duration::from_millis).into_iter().cycle() {
        let began = Instant::now();
        let cpu_time_before = *local.pace.cpu_time.lock();
        let (processor, disk, answers) =
            tokio::join!(timer_delay(began + pause), disk_delay(local), send_reports(local, peers, &previous));
        let cpu_time = local.pace.cpu_time.lock().saturating_sub(cpu_time_before);
        let activity = activity(local, cpu_time, began.elapsed());
        let disk = disk.max(local.replica.store.cold().reads().take_longest());
        let sample = Sample { processor, disk, link: link_delay(local, &answers), activity };
        local.pace.add_sample(sample, baseline(local, &answers));
        local.pace.add_round_trips(answers.iter().map(|(&peer, answer)| (peer, answer.round_trip)));
        local.pace.forget_old_reports();
        follow_slow_peers(local, peers);
        previous = answers;
    }
}

/// Tells the peers at once that this node is full. Those that have room could fill its margin before they next ask.
async fn report_overflows(local: &Node, peers: &dyn NodeCommunicator) {
    let replica = &local.replica;
    loop {
        local.memory.overflowed.notified().await;
        // The notification may be from the last pause, and room may have been made since.
        if !local.memory.is_full() {
            continue;
        }
        for peer in peers.linked(replica.topology.numbers(), replica.number) {
            if replica.peer_has(peer, Release::V0_7) {
                // If the report is lost, the peer learns the same when it asks.
                drop(peers.exchange(peer, ServerRequest::NoRoom.into()));
            }
        }
        sleep(OVERFLOW_PAUSE).await;
    }
}

/// How late a task runs that is due then.
async fn timer_delay(due_at: Instant) -> Duration {
    sleep_until(due_at).await;
    due_at.elapsed()
}

/// How long a reply has to wait for the log now, up to a severe delay.
async fn disk_delay(local: &Node) -> Duration {
    let began = Instant::now();
    let Some(hold) = local.persistence.hold_replies(began) else { return Duration::ZERO };
    let limit = local.pace.severe_delay();
    timeout(limit, hold).await.map_or(limit, |_| began.elapsed())
}

/// Reports to all peers, and returns their answers within `request_timeout`. The same message asks whether their logs work
/// and whether they are full. It also asks for their links, and for their room unless they have the same keys.
async fn send_reports(local: &Node, peers: &dyn NodeCommunicator, previous: &Answers) -> Answers {
    let replica = &local.replica;
    let cause = replica.slow_nodes.cause(replica.number);
    let sent_at = Instant::now();
    let mut exchanges = JoinSet::new();
    for peer in peers.linked(replica.topology.numbers(), replica.number) {
        let round_trip = previous.get(&peer).map_or(Duration::ZERO, |answer| answer.round_trip);
        let mut message = PeerMessage::from(ServerRequest::Pace(PaceReport { cause, round_trip }));
        message.push(&PeerRequest::Disk(DiskRequest::Report));
        message.push(&PeerRequest::Server(ServerRequest::Links));
        if !replica.topology.is_fully_replicated() {
            message.push(&PeerRequest::Server(ServerRequest::Room));
        }
        let exchange = peers.exchange(peer, message.repeatable());
        exchanges.spawn(async move { (peer, exchange.await) });
    }
    let mut answers = Answers::new();
    let mut links = vec![(replica.number, LinkReport::of(peers, replica.topology.numbers(), replica.number))];
    while let Some(Ok((peer, response))) = exchanges.join_next().await {
        links.extend(response.replies.get(2).and_then(LinkReport::from_reply).map(|report| (peer, report)));
        let room = if let Some(&PeerReply::Integer(bytes)) = response.replies.get(3) { Some(bytes) } else { None };
        local.memory.peer_rooms.set(peer, room);
        if let [_, PeerReply::Disk(report), ..] = &response.replies[..] {
            local.persistence.set_peer_unwell(peer, report.log == LogState::Unwell && replica.is_linked(peer));
            local.memory.set_peer_full(peer, report.is_full && replica.is_linked(peer));
        }
        if let [PeerReply::Integer(millis), ..] = response.replies[..] {
            answers.insert(peer, Answer { round_trip: sent_at.elapsed(), peak_delay: Duration::from_millis(millis) });
        }
    }
    if replica.fast_paths.avoids_broken_links
        && !is_on(Mutation::BrokenLinksAreIgnored)
        && replica.broken_links.take_reports(&links)
    {
        replica.cluster_changed.notify_waiters();
    }
    answers
}

/// The round trip within which this node reaches a majority, itself included; zero if it reaches none. Two nodes have two
/// links, and the slower one counts.
fn link_delay(local: &Node, answers: &Answers) -> Duration {
    let round_trips = answers.iter().map(|(&peer, answer)| answer.round_trip.max(local.pace.round_trip_from(peer)));
    let with_own = round_trips.chain([Duration::ZERO]).collect();
    nth_shortest(with_own, local.replica.topology.members().len() / 2).unwrap_or_default()
}

fn activity(local: &Node, cpu_time: Duration, elapsed: Duration) -> Activity {
    if local.replica.syncing.count() > 0 || local.membership.copied_percent().is_some_and(|percent| percent < 100) {
        Activity::Copying
    } else if cpu_time >= elapsed / BUSY_DIVISOR {
        Activity::Busy
    } else {
        Activity::Light
    }
}

fn baseline(local: &Node, answers: &Answers) -> Baseline {
    let replica = &local.replica;
    let others = answers.iter().filter(|&(&peer, _)| !replica.slow_nodes.contains(peer));
    Baseline {
        peak_delays: others.map(|(_, answer)| answer.peak_delay).collect(),
        members: replica.topology.members().len(),
        request_timeout: replica.config.request_timeout(),
    }
}

/// Has slow peers report their numbers of subscribers, so that PUBLISH can count these without waiting.
fn follow_slow_peers(local: &Node, peers: &dyn NodeCommunicator) {
    let replica = &local.replica;
    for peer in peers.linked(replica.slow_nodes.all().into_iter(), replica.number) {
        let followed = local.subscriptions.peer_counts.read().get(&peer).map(|counts| counts.incarnation);
        if followed != Some(peers.incarnation(peer)) {
            // If it is lost, it is sent again after the next sample.
            drop(peers.exchange(peer, ServerRequest::Follow(FollowRequest::Start).into()));
        }
    }
}

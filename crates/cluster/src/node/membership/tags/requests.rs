//! What operators are told of the rules, and the checks before these change.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringkv_base::database::name_of;
use ringkv_base::hash_tags::{HashTags, Library, RuleChange};
use ringkv_base::ring::{NodeNumber, Slot, has_hash_tag};
use ringkv_base::topology::{ChangeOptions, ChangeRequest, ClusterState, Topology};
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::util::vec_map::VecMap;
use ringkv_store::Footprint;
use tokio::time::{Instant, sleep};

use super::forecast::{self, MoveForecast};
use super::records::OwnRecords;
use crate::node::membership::capacity::{self, amount};
use crate::node::membership::messages::Step;
use crate::node::membership::proposer::Proposer;
use crate::replica::Replica;

/// The longest expected pause, unless the operator allows another one. Many libraries give up a request after 5 s.
pub const PAUSE_DEFAULT: Duration = Duration::from_secs(3);
/// How long the nodes may take to look at their keys.
const FORECAST_TIME_MAX: Duration = Duration::from_secs(45);
/// A value that moves is in memory so many further times for a moment: under its former key, in messages, in the commit record
/// and in the log.
const COPIES_IN_TRANSIT: u64 = 5;
/// So many pages of keys, about a million, are searched for those of libraries.
const ADVICE_PAGES_MAX: usize = 256;

/// A line for each rule, with the nodes that keep its keys.
pub fn describe_tags(rules: &HashTags, topology: &Topology) -> Vec<String> {
    let describe = |(tag, prefixes): (&str, String)| {
        let nodes: Vec<_> =
            topology.replicas(Slot::of_key(tag.as_bytes())).iter().map(|&node| topology.name(node)).collect();
        format!("{tag}={prefixes} on {}; Sentinel name tag-{tag}", nodes.join(", "))
    };
    if rules.is_empty() { vec!["no rules".to_owned()] } else { rules.iter().map(describe).collect() }
}

/// The command that would help the libraries whose keys this node has, if any lacks its rule.
pub async fn tag_advice(replica: &Replica) -> Option<String> {
    let rules = &replica.topology.tagging.rules;
    let library_of = |key: &[u8]| {
        let is_untagged = |name| !has_hash_tag(name) && rules.tag_of(name).is_none();
        Library::of(name_of(key)).filter(|library| is_untagged(name_of(key)) && is_untagged(library.typical_name()))
    };
    let (mut records, mut found) = (OwnRecords::of(replica, OwnRecords::slots(replica).collect()), BTreeSet::new());
    for _ in 0..ADVICE_PAGES_MAX {
        let Some(page) = records.next(|key| library_of(key).is_some()).await else { break };
        found.extend(page.iter().filter(|record| !record.is_gone).filter_map(|record| library_of(&record.key)));
    }
    Library::advice(&found)
}

/// A change of the rules that an operator asks for.
pub struct TagRequest {
    /// The rules for hash tags to add or to drop.
    pub changes: Vec<RuleChange>,
    /// The longest expected pause that the operator accepts (`MAXPAUSE`).
    pub pause_max: Duration,
    /// The options that apply to any change of the cluster, such as whether it is forced.
    pub options: ChangeOptions,
}

impl TagRequest {
    /// Lines that say what the change would do.
    ///
    /// # Errors
    /// The error for the client, if it has to be refused.
    #[must_use]
    pub fn check<'a>(&'a self, proposer: Proposer<'a>) -> BoxedFuture<'a, Result<Vec<String>, String>> {
        Box::pin(async move {
            let (replica, state) = (&proposer.node.replica, proposer.node.membership.state());
            let next = state.after(&ChangeRequest::Tags(self.changes.clone()), self.options, None);
            let Some(next) = next.map_err(|reason| format!("ERR {reason}"))? else {
                return Ok(vec!["the rules say so already".to_owned()]);
            };
            let (rules, topology) = (&next.next_settings().hash_tags, &*replica.topology);
            let forecasts = ask_all(proposer, &state, rules).await?;
            let round_trip = topology.numbers().filter_map(|node| Some(proposer.peers.status(node)?.round_trip)).max();
            let pause = forecast::pause(forecasts.iter(), topology.quorum.replicas, round_trip.unwrap_or_default());
            let (mut all, mut gains) = (MoveForecast::default(), VecMap::<NodeNumber, Footprint>::new());
            for forecast in forecasts {
                all.keys += forecast.keys;
                all.bytes += forecast.bytes;
                all.largest_value = all.largest_value.max(forecast.largest_value);
                for (node, bytes) in forecast.gains {
                    let unmovable = forecast.unmovable_gains.get(&node).copied().unwrap_or(0);
                    let gain = gains.get_or_insert_default(node);
                    *gain = *gain + capacity::footprint(bytes, unmovable);
                }
            }
            let summary = format!(
                "{} keys with {} move, and their clients wait for about {:.1} s",
                all.keys,
                amount(all.bytes),
                pause.as_secs_f64()
            );
            if all.largest_value > replica.limits.bytes_max.load(Ordering::Relaxed) as u64 {
                return Err(format!(
                    "ERR a key with {} would have to move; raise transaction_bytes_max, or except its prefix",
                    amount(all.largest_value)
                ));
            }
            if pause > self.pause_max {
                return Err(format!(
                    "ERR not done: {summary}; wait until there are fewer, or allow that with --max-pause {} (MAXPAUSE)",
                    pause.as_secs() + 1
                ));
            }
            if !self.options.is_forced {
                check_memory(proposer, &state, &gains, COPIES_IN_TRANSIT * all.largest_value).await?;
            }
            let gains = gains.iter().map(|(&node, gain)| {
                format!("{} needs up to {} more", topology.name(node), amount(gain.total() as u64))
            });
            Ok(describe_tags(rules, topology).into_iter().chain([summary]).chain(gains).collect())
        })
    }
}

/// What each member would move.
async fn ask_all(proposer: Proposer<'_>, state: &ClusterState, rules: &HashTags) -> Result<Vec<MoveForecast>, String> {
    let step = Step::ForecastMoves((proposer.node.replica.next_id().hash64(), rules.clone()));
    let deadline = Instant::now() + FORECAST_TIME_MAX;
    while Instant::now() < deadline {
        let statuses = proposer.ask(state, step.clone(), Instant::now() + proposer.timeout(), |_| false).await;
        if let Some(absent) = state.members.iter().find(|member| !statuses.contains_key(&member.number())) {
            return Err(format!(
                "ERR {} does not answer; the rules can change only while all nodes are up",
                absent.name
            ));
        }
        if let Some(forecasts) = statuses.into_iter().map(|(_, status)| status.moves).collect() {
            return Ok(forecasts);
        }
        sleep(proposer.tick()).await;
    }
    Err(format!(
        "ERR the nodes have not counted their keys within {} s; try again when they have less to do",
        FORECAST_TIME_MAX.as_secs()
    ))
}

/// Fails if these gains, with so many bytes on their way, would take a node above its `maxmemory`.
async fn check_memory(
    proposer: Proposer<'_>,
    state: &ClusterState,
    gains: &VecMap<NodeNumber, Footprint>,
    in_transit: u64,
) -> Result<(), String> {
    let statuses = proposer
        .ask(state, Step::Forecast(Box::new(state.clone())), Instant::now() + proposer.timeout(), |_| false)
        .await;
    let mut limits: VecMap<_, _> = statuses.iter().map(|(&node, status)| (node, status.limits())).collect();
    limits.retain(|_, limits| limits.maxmemory > 0);
    let further = |node| gains.get(&node).map(|&gain| gain + capacity::footprint(in_transit, 0)).unwrap_or_default();
    capacity::check(state, &limits, &statuses, further)
}

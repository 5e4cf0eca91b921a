//! PUBSUB: the subscriptions of all nodes, or in the client view `cluster` those of this one, as in Redis Cluster.
//!
//! Some cluster clients add up the replies of the master and of its replicas, as socket.io's adapter does with ioredis.
//! In the default view the master has counted all subscribers, so a replica shows such a client none.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::config::ClientView;
use ringkv_base::pubsub::{NameFilter, SubscriptionKind, SubscriptionQuery};
use ringkv_cluster::coordinator::{Incomplete, SlowNodes};

use crate::admin::client::state::SessionState;
use crate::admin::cluster::only_master;
use crate::errors::CommandError;
use crate::pattern::check_for_channels;
use crate::request::batch::joined::JoinedCommand;
use crate::request::batch::quorum_errors::EncodedReply;
use crate::request::context::{Context, Flow};
use crate::request::deferred::DeferredContext;
use crate::server::Server;

/// A query of PUBSUB.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PubSubQuery {
    /// CHANNELS and SHARDCHANNELS: the names that have subscribers, if there is a pattern only those that match.
    Names(SubscriptionKind, Option<Bytes>),
    /// NUMPAT: the number of patterns that have subscribers.
    PatternCount,
}

/// Where PUBSUB looks for subscriptions.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    AllNodes,
    ThisNode,
    Nowhere,
}

impl Scope {
    /// The scope for a connection.
    pub(crate) fn of(server: &Server, state: &SessionState) -> Self {
        let is_replica = || only_master(server, &server.replica.topology) != server.replica.number;
        match state.view {
            ClientView::Mixed if state.is_read_only && is_replica() => Self::Nowhere,
            ClientView::Mixed | ClientView::Single => Self::AllNodes,
            ClientView::Cluster => Self::ThisNode,
        }
    }
}

/// PUBSUB CHANNELS and SHARDCHANNELS.
pub(super) fn channels(
    context: &Context<'_>,
    kind: SubscriptionKind,
    name: &'static str,
) -> Result<Flow, CommandError> {
    let pattern = match context.request.len() {
        2 => None,
        3 => Some(context.request.bytes(2)),
        _ => return Err(CommandError::subcommand_syntax(name.as_bytes(), "PUBSUB")),
    };
    pattern.as_deref().map_or(Ok(()), check_for_channels)?;
    Ok(defer_query(PubSubQuery::Names(kind, pattern)))
}

/// PUBSUB NUMSUB and SHARDNUMSUB.
pub(super) fn subscriber_counts(context: &mut Context<'_>, kind: SubscriptionKind) -> Flow {
    let names = (2..context.request.len()).map(|index| context.request.bytes(index)).collect();
    context.batch.join(context.request, JoinedCommand::CountSubscribers(kind, names), context.state.protocol);
    Flow::Next
}

/// The replies to several of these, with one question for each kind of channel.
pub(crate) async fn count_subscribers(
    server: &Server,
    scope: Scope,
    commands: &[(SubscriptionKind, Vec<Bytes>)],
) -> Vec<EncodedReply> {
    let mut replies = vec![EncodedReply::from(Bytes::new()); commands.len()];
    for kind in [SubscriptionKind::Channel, SubscriptionKind::ShardChannel] {
        let of_kind: Vec<usize> = (0..commands.len()).filter(|&at| commands[at].0 == kind).collect();
        if of_kind.is_empty() {
            continue;
        }
        // A name may be given several times.
        let distinct: BTreeSet<&[u8]> = of_kind.iter().flat_map(|&at| &commands[at].1).map(|name| &**name).collect();
        let found =
            find(server, scope, SubscriptionQuery { kind, filter: NameFilter::Names(Vec::from_iter(distinct)) }).await;
        for at in of_kind {
            replies[at] = match &found {
                Ok(found) => reply_with_counts(&commands[at].1, found).into(),
                Err(error) => error.clone().into(),
            };
        }
    }
    replies
}

fn reply_with_counts(names: &[Bytes], found: &BTreeMap<Bytes, u64>) -> Bytes {
    let mut out = Vec::new();
    reply::array(&mut out, 2 * names.len());
    for name in names {
        reply::bulk(&mut out, name);
        reply::integer(&mut out, found.get(name).map_or(0, |count| count.cast_signed()));
    }
    out.into()
}

/// The names that are in this scope, with their numbers of subscribers.
async fn find(
    server: &Server,
    scope: Scope,
    wanted: SubscriptionQuery<'_>,
) -> Result<BTreeMap<Bytes, u64>, CommandError> {
    match scope {
        Scope::Nowhere => Ok(BTreeMap::new()),
        Scope::ThisNode => {
            let here = server.node.subscriptions.find(&wanted).map(BTreeMap::from_iter);
            here.ok_or_else(|| {
                CommandError::TooManyChannels(server.replica.topology.name(server.replica.number).to_owned())
            })
        }
        Scope::AllNodes => {
            server.coordinator.subscriptions_of_all(wanted, SlowNodes::Asked).await.map_err(|incomplete| {
                match incomplete {
                    Incomplete::TooMany(node) => CommandError::TooManyChannels(node),
                    Incomplete::NoAnswer(error) => CommandError::text(error.to_string()),
                }
            })
        }
    }
}

/// Serves PUBSUB.
///
/// # Errors
/// [`CommandError::TooManyChannels`] if a node has too many names that match, and `TRYAGAIN` if one runs and does not answer.
pub(crate) async fn serve_query(
    server: &Server,
    scope: Scope,
    query: &PubSubQuery,
    out: &mut Vec<u8>,
) -> Result<(), CommandError> {
    let (kind, filter) = match query {
        PubSubQuery::Names(kind, Some(pattern)) => (*kind, NameFilter::Matching(pattern)),
        PubSubQuery::Names(kind, None) => (*kind, NameFilter::Any),
        PubSubQuery::PatternCount => (SubscriptionKind::Pattern, NameFilter::Any),
    };
    let found = find(server, scope, SubscriptionQuery { kind, filter }).await?;
    match query {
        PubSubQuery::Names(..) => {
            reply::array(out, found.len());
            for name in found.keys() {
                reply::bulk(out, name);
            }
        }
        PubSubQuery::PatternCount => reply::count(out, found.len()),
    }
    Ok(())
}

pub(super) fn defer_query(query: PubSubQuery) -> Flow {
    Flow::defer(move |DeferredContext { server, state, batch, .. }| {
        Box::pin(async move {
            if let Err(error) = serve_query(server, Scope::of(server, state), &query, &mut batch.out).await {
                reply::error(&mut batch.out, &error.to_string());
            }
            Ok(())
        })
    })
}

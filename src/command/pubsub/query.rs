//! PUBSUB: the subscriptions of all nodes, or in the client view `cluster` those of this one, as in Redis Cluster.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::codec::reply;
use crate::command::context::{Context, Flow};
use crate::command::deferred::DeferredContext;
use crate::command::errors::CommandError;
use crate::command::pattern::check_for_channels;
use crate::command::server::Server;
use crate::config::ClientView;
use crate::pubsub::{NameFilter, SubscriptionKind, SubscriptionQuery};

/// A query of PUBSUB.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PubSubQuery {
    /// CHANNELS and SHARDCHANNELS: the names that have subscribers, if there is a pattern only those that match.
    Names(SubscriptionKind, Option<Bytes>),
    /// NUMSUB and SHARDNUMSUB: the numbers of subscribers of these.
    Counts(SubscriptionKind, Vec<Bytes>),
    /// NUMPAT: the number of patterns that have subscribers.
    PatternCount,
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
pub(super) fn subscriber_counts(context: &Context<'_>, kind: SubscriptionKind) -> Flow {
    let names = (2..context.request.len()).map(|index| context.request.bytes(index)).collect();
    defer_query(PubSubQuery::Counts(kind, names))
}

/// Serves PUBSUB.
///
/// # Errors
/// [`CommandError::TooManyChannels`] if a node has too many names that match.
pub(crate) async fn serve_query(
    server: &Server,
    view: ClientView,
    query: &PubSubQuery,
    out: &mut Vec<u8>,
) -> Result<(), CommandError> {
    let (kind, filter) = match query {
        PubSubQuery::Names(kind, Some(pattern)) => (*kind, NameFilter::Matching(pattern)),
        PubSubQuery::Names(kind, None) => (*kind, NameFilter::Any),
        PubSubQuery::Counts(kind, names) => {
            // A name may be given several times.
            let distinct: BTreeSet<&[u8]> = names.iter().map(|name| &**name).collect();
            (*kind, NameFilter::Names(distinct.into_iter().collect()))
        }
        PubSubQuery::PatternCount => (SubscriptionKind::Pattern, NameFilter::Any),
    };
    let wanted = SubscriptionQuery { kind, filter };
    let found = match view {
        ClientView::Cluster => {
            let here = server.node.subscriptions.find(&wanted).map(BTreeMap::from_iter);
            here.ok_or_else(|| server.replica.topology.name(server.replica.number).to_owned())
        }
        ClientView::Mixed | ClientView::Single => server.coordinator.find_subscriptions(wanted).await,
    };
    let found = found.map_err(CommandError::TooManyChannels)?;
    match query {
        PubSubQuery::Names(..) => {
            reply::array(out, found.len());
            for name in found.keys() {
                reply::bulk(out, name);
            }
        }
        PubSubQuery::Counts(_, names) => {
            reply::array(out, 2 * names.len());
            for name in names {
                reply::bulk(out, name);
                reply::integer(out, found.get(name).map_or(0, |count| count.cast_signed()));
            }
        }
        PubSubQuery::PatternCount => reply::count(out, found.len()),
    }
    Ok(())
}

pub(super) fn defer_query(query: PubSubQuery) -> Flow {
    Flow::defer(move |DeferredContext { server, state, batch, .. }| {
        Box::pin(async move {
            if let Err(error) = serve_query(server, state.view, &query, &mut batch.out).await {
                reply::error(&mut batch.out, &error.to_string());
            }
            Ok(())
        })
    })
}

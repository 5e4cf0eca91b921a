//! What the data port does for the Sentinel port: ROLE, and the reports of the peers.

use std::sync::Weak;

use ringkv_base::codec::reply;
use ringkv_base::ring::NodeNumber;

use crate::errors::CommandError;
use crate::request::context::{Context, Flow};

/// ROLE: a master without replicas, as in INFO. Every node takes writes, whichever one the Sentinel ports name.
pub(crate) fn role(context: &mut Context<'_>) -> Flow {
    let out = &mut context.batch.out;
    reply::array(out, 3);
    reply::bulk(out, b"master");
    reply::integer(out, 0);
    reply::array(out, 0);
    Flow::Next
}

/// RSENTINEL: replies to the report of a peer with this node's.
pub(crate) fn serve_peer(context: &mut Context<'_>, peer: NodeNumber, report: &[u8]) -> Result<Flow, CommandError> {
    let monitor = context.server.sentinel.get().and_then(Weak::upgrade);
    let monitor = monitor.ok_or_else(|| CommandError::text("ERR this node is stopping"))?;
    let report = monitor.exchange(peer, report);
    Ok(context.bulk(report.map_err(|error| CommandError::text(format!("ERR not a report: {error}")))?))
}

//! What each node of a cluster says of itself. A client of one node learns nothing of the memory and the disks of the others.

use std::io;
use std::str::FromStr;
use std::time::Duration;

use ringkv_base::config::MaxmemoryPolicy;
use ringkv_base::health::node_report::NodeReport;
use ringkv_base::util::sort;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::client::Target;
use super::failure;
use crate::Failure;
use crate::connection::{Reply, Request, send_request};
use crate::membership::block_on;

const INFO: &[&[u8]] = &[b"INFO", b"ring", b"memory", b"persistence", b"stats", b"settings"];
/// How long a node may take to reply to that.
const INFO_TIMEOUT: Duration = Duration::from_secs(2);

/// The INFO of one node.
pub(super) struct NodeInfo {
    pub(super) address: String,
    pub(super) report: NodeReport,
    reply: Reply,
}

impl NodeInfo {
    /// Those of the nodes that answer at the addresses of `target`, sorted by their names.
    pub(super) fn of_all(target: &Target) -> Result<Vec<Self>, Failure> {
        let replies = ask_each(target, &target.addresses, INFO, INFO_TIMEOUT)?;
        let parse = |(address, reply): (String, io::Result<Reply>)| Self::parse(address, reply.ok()?);
        let mut nodes: Vec<Self> = replies.into_iter().filter_map(parse).collect();
        sort::by(&mut nodes, |one, other| one.report.id.cmp(&other.report.id));
        nodes.dedup_by(|one, other| one.report.id == other.report.id);
        Ok(nodes)
    }

    fn parse(address: String, reply: Reply) -> Option<Self> {
        let report = NodeReport::parse(reply.text()?).ok()?;
        Some(Self { address, report, reply })
    }

    /// A field, unless the node leaves it out.
    pub(super) fn field<T: FromStr>(&self, name: &str) -> Option<T> {
        self.reply.info_field(name)?.parse().ok()
    }

    pub(super) fn has_directory(&self) -> bool {
        self.reply.info_field("disk_state").is_some_and(|state| state != "none")
    }

    /// Whether it evicts keys at a limit of memory.
    pub(super) fn evicts(&self) -> bool {
        let policy = self.reply.info_field("maxmemory_policy");
        self.field("maxmemory").is_some_and(|bytes: u64| bytes > 0)
            && policy != Some(&MaxmemoryPolicy::NoEviction.to_string())
    }

    /// Whether it has `save` rules. A user who may not see the settings takes them for granted.
    pub(super) fn takes_snapshots(&self) -> bool {
        self.has_directory() && self.report.settings.value("save") != Some("")
    }

    pub(super) fn has_log(&self) -> bool {
        self.field("aof_enabled") == Some(1_u8)
    }
}

/// Sends a command to all `addresses` at once. Returns each with its reply, or with the reason why none has come within `limit`.
pub(super) fn ask_each(
    target: &Target,
    addresses: &[String],
    words: &[&[u8]],
    limit: Duration,
) -> Result<Vec<(String, io::Result<Reply>)>, Failure> {
    block_on(async {
        let mut asked = JoinSet::new();
        for address in addresses.iter().cloned() {
            let (access, request) = (target.access.clone(), Request::new(words));
            asked.spawn(async move {
                let reply = timeout(limit, send_request(&address, &access, request)).await;
                (address, reply.unwrap_or_else(|elapsed| Err(elapsed.into())))
            });
        }
        let mut replies = Vec::new();
        while let Some(reply) = asked.join_next().await {
            replies.push(reply.map_err(failure)?);
        }
        Ok(replies)
    })
}

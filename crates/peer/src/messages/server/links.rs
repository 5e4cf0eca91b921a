//! The reply to `RLINKS`, from which a node learns of broken links: see `replica/peers/broken_links.rs`.

use ringkv_base::ring::NodeNumber;

use crate::{Health, NodeCommunicator, PeerReply};

/// The peers that a node finds suspect or down. On the wire it is a text such as `2:down,4:suspect`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LinkReport(pub Vec<(NodeNumber, Health)>);

impl LinkReport {
    /// The report of the node `local`, which has these links to these `members`.
    pub fn of(peers: &dyn NodeCommunicator, members: impl Iterator<Item = NodeNumber>, local: NodeNumber) -> Self {
        let all = members.filter(|&node| node != local).map(|node| (node, peers.health(node)));
        Self(all.filter(|&(_, health)| health != Health::Alive).collect())
    }

    /// Encodes it as the text that answers `RLINKS`.
    #[must_use]
    pub fn to_reply(&self) -> PeerReply {
        let entries: Vec<_> = self.0.iter().map(|(node, health)| format!("{}:{}", node.0, health.word())).collect();
        PeerReply::Text(entries.join(",").into())
    }

    /// Parses the reply to `RLINKS`; `None` if it is not a valid report.
    pub fn from_reply(reply: &PeerReply) -> Option<Self> {
        let PeerReply::Text(text) = reply else { return None };
        let parse = |entry: &str| {
            let (node, word) = entry.split_once(':')?;
            let health = [Health::Suspect, Health::Down].into_iter().find(|health| health.word() == word)?;
            Some((NodeNumber(node.parse().ok()?), health))
        };
        str::from_utf8(text).ok()?.split_terminator(',').map(parse).collect::<Option<_>>().map(Self)
    }
}

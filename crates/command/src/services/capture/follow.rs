//! Collects the keys that have changed from the live captures of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;

use super::cluster::{Answers, CaptureError, Cluster, nodes_with};
use super::messages::{Answer, Batch, Step};

/// Begins the text of the cursor of a chain.
const CHAIN: &str = "chain,";

/// How far the client has read the changes of each node. The client keeps it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Cursor {
    sources: BTreeMap<NodeNumber, Source>,
    /// In the chain of a continuous backup, a node that has ceased to count never counts again.
    is_of_chain: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Source {
    /// The number of the last batch that the client has got.
    batch: u64,
    /// Whether the client knows all changes from before this node began to note them.
    counts: bool,
}

pub(super) struct Changes {
    pub(super) cursor: Cursor,
    pub(super) keys: BTreeSet<Bytes>,
    /// Whether the client now knows all changes from before its request.
    pub(super) is_last: bool,
    pub(super) has_intents: bool,
}

/// Begins live captures. The client has to read all keys afterwards.
pub(super) async fn begin(cluster: Cluster<'_>, is_of_chain: bool) -> Result<Cursor, CaptureError> {
    let answers = cluster.ask_all(&cluster.nodes(), &Step::Follow).await;
    if let Err(error) = cluster.require(&answers, |_, answer| matches!(answer, Answer::Changes(_))) {
        cluster.close().await;
        return Err(error);
    }
    let sources = batches(&answers).map(|(node, batch)| (node, Source { batch: batch.number, counts: true })).collect();
    Ok(Cursor { sources, is_of_chain })
}

/// The changes after `cursor`. A node that it does not name, such as one that has restarted, begins a capture.
pub(super) async fn next(cluster: Cluster<'_>, cursor: &Cursor) -> Result<Changes, CaptureError> {
    let step = |node| (node, cursor.sources.get(&node).map_or(Step::Follow, |source| Step::Changes(source.batch)));
    let answers = cluster.ask_each(cluster.nodes().into_iter().map(step).collect()).await;
    cluster.require(&answers, |node, answer| cursor.counts(node) && matches!(answer, Answer::Changes(_)))?;
    let emptied = nodes_with(&answers, |node, answer| {
        cursor.counts(node) && matches!(answer, Answer::Changes(Batch { is_last: true, .. }))
    });
    let mut cursor = cursor.clone();
    if (!cursor.is_of_chain || is_on(Mutation::ReturnedNodeCounts)) && cluster.is_covered_by(&emptied) {
        cursor.count_all();
    }
    cursor.advance(&answers);
    Ok(Changes {
        cursor,
        keys: batches(&answers).flat_map(|(_, batch)| batch.keys.iter().cloned()).collect(),
        is_last: batches(&answers).all(|(_, batch)| batch.is_last),
        has_intents: batches(&answers).any(|(_, batch)| batch.has_intents),
    })
}

fn batches(answers: &Answers) -> impl Iterator<Item = (NodeNumber, &Batch)> {
    answers
        .iter()
        .filter_map(|(node, answer)| if let Answer::Changes(batch) = answer { Some((*node, batch)) } else { None })
}

impl Cursor {
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let source = |text: &str| {
            let (node, rest) = text.split_once(':')?;
            let (batch, counts) = rest.split_once(':')?;
            Some((NodeNumber(node.parse().ok()?), Source { batch: batch.parse().ok()?, counts: counts.parse().ok()? }))
        };
        let text = str::from_utf8(text).ok()?;
        let of_chain = text.strip_prefix(CHAIN);
        let sources = of_chain.unwrap_or(text).split_terminator(',').map(source).collect::<Option<_>>()?;
        Some(Self { sources, is_of_chain: of_chain.is_some() })
    }

    /// Lets no other nodes count than these, which have shown some keys. Any other may have a write of these keys that it will not report again.
    pub(super) fn restrict_to(&mut self, nodes: &[NodeNumber]) {
        for (node, source) in &mut self.sources {
            source.counts &= nodes.contains(node) || is_on(Mutation::SilentNodeCounts);
        }
    }

    fn counts(&self, node: NodeNumber) -> bool {
        self.sources.get(&node).is_some_and(|source| source.counts)
    }

    fn count_all(&mut self) {
        for source in self.sources.values_mut() {
            source.counts = true;
        }
    }

    /// Moves past these answers. A node that has given none goes on noting changes, so it keeps its place.
    fn advance(&mut self, answers: &Answers) {
        self.sources.retain(|&node, _| !answers.contains(&(node, Answer::Lost)));
        for (node, batch) in batches(answers) {
            self.sources.insert(node, Source { batch: batch.number, counts: self.counts(node) });
        }
    }
}

impl Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_of_chain {
            formatter.write_str(CHAIN)?;
        }
        self.sources
            .iter()
            .try_for_each(|(node, source)| write!(formatter, "{}:{}:{},", node.0, source.batch, source.counts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_node_keeps_its_place_and_a_new_one_does_not_count_yet() {
        let mut cursor = Cursor::parse(b"0:5:true,1:6:true,2:7:true,").unwrap();
        let batch = |number| Answer::Changes(Batch { number, ..Batch::default() });
        cursor.advance(&vec![(NodeNumber(0), batch(6)), (NodeNumber(2), Answer::Lost), (NodeNumber(3), batch(9))]);
        assert_eq!(cursor.to_string(), "0:6:true,1:6:true,3:9:false,");
    }
}

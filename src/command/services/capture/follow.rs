//! Collects the keys that have changed from the live captures of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use bytes::Bytes;

use super::cluster::{Answers, CaptureError, Cluster, nodes_with};
use super::messages::{Answer, Batch, Step};
use crate::ring::NodeNumber;

/// How far the client has read the changes of each node. The client keeps it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Cursor(BTreeMap<NodeNumber, Source>);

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
pub(super) async fn begin(cluster: Cluster<'_>) -> Result<Cursor, CaptureError> {
    let answers = cluster.ask_all(&cluster.nodes(), &Step::Follow).await;
    if let Err(error) = cluster.require(&answers, |_, answer| matches!(answer, Answer::Changes(_))) {
        cluster.close().await;
        return Err(error);
    }
    Ok(Cursor(batches(&answers).map(|(node, batch)| (node, Source { batch: batch.number, counts: true })).collect()))
}

/// The changes after `cursor`. A node that it does not name, such as one that has restarted, begins a capture.
pub(super) async fn next(cluster: Cluster<'_>, cursor: &Cursor) -> Result<Changes, CaptureError> {
    let step = |node| (node, cursor.0.get(&node).map_or(Step::Follow, |source| Step::Changes(source.batch)));
    let answers = cluster.ask_each(cluster.nodes().into_iter().map(step).collect()).await;
    cluster.require(&answers, |node, answer| cursor.counts(node) && matches!(answer, Answer::Changes(_)))?;
    let emptied = nodes_with(&answers, |node, answer| {
        cursor.counts(node) && matches!(answer, Answer::Changes(Batch { is_last: true, .. }))
    });
    let mut cursor = cursor.clone();
    if cluster.is_covered_by(&emptied) {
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
        str::from_utf8(text).ok()?.split_terminator(',').map(source).collect::<Option<_>>().map(Self)
    }

    fn counts(&self, node: NodeNumber) -> bool {
        self.0.get(&node).is_some_and(|source| source.counts)
    }

    fn count_all(&mut self) {
        for source in self.0.values_mut() {
            source.counts = true;
        }
    }

    /// Moves past these answers. A node that has given none goes on noting changes, so it keeps its place.
    fn advance(&mut self, answers: &Answers) {
        self.0.retain(|&node, _| !answers.contains(&(node, Answer::Lost)));
        for (node, batch) in batches(answers) {
            self.0.insert(node, Source { batch: batch.number, counts: self.counts(node) });
        }
    }
}

impl Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(node, source)| write!(formatter, "{}:{}:{},", node.0, source.batch, source.counts))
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

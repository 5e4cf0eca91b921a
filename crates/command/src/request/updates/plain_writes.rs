//! The one rule for whether a plain write (SET, SETEX, PSETEX, MSET, DEL, UNLINK) is carried out as an update.
//!
//! An update has an order among the other updates of its key, and knows what it replaces. But it always uses the
//! cluster's quorums, while a plain write uses those of its connection.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::topology::Quorum;

/// Why an update would serve better than a plain write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Motive {
    /// It is a deletion, which only one of several clients may count.
    Deletion,
    /// Its keyspace events are wanted.
    Events,
    /// It has several keys, which have to change in one step, even if its connection has chosen a smaller W.
    SeveralKeys,
    /// A plain write of its slot has just met another write, and was left in doubt.
    Contention,
    /// It is part of a pipeline, and has to keep its place there. So may a read.
    Pipeline,
}

/// How a plain write is carried out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteWay {
    /// As it is.
    Plain,
    /// As an update.
    Update,
    /// As an update whose reply waits until this many replicas have it.
    UpdateWithCopies(u16),
}

/// Chooses the way of a write, given the quorums of its `connection` and of the `cluster`. `can_update` tells whether
/// enough replicas of its keys can be reached for an update; it is called only if that matters.
#[inline]
pub(crate) fn write_way(
    motive: Motive,
    connection: Quorum,
    cluster: Quorum,
    can_update: impl FnOnce() -> bool,
) -> WriteWay {
    let is_update = match motive {
        // Updates exclude each other only if write quorums overlap.
        Motive::Deletion | Motive::SeveralKeys => 2 * cluster.write > cluster.replicas,
        // A write that can succeed only as a plain one goes without its events.
        Motive::Events => connection.write >= cluster.update_quorum() || can_update(),
        // No other write can keep a write from its first ack.
        Motive::Contention => connection.write > 1 && connection.write == cluster.write && can_update(),
        Motive::Pipeline => connection.write == cluster.write && can_update(),
    };
    match motive {
        _ if !is_update => WriteWay::Plain,
        Motive::Events | Motive::SeveralKeys
            if connection.write > cluster.write && !is_on(Mutation::EventsIgnoreOwnQuorum) =>
        {
            WriteWay::UpdateWithCopies(connection.write)
        }
        _ => WriteWay::Update,
    }
}

#[cfg(test)]
mod tests {
    use super::WriteWay::{Plain, Update, UpdateWithCopies};
    use super::*;

    #[test]
    fn every_case_has_its_way() {
        let motives = [Motive::Deletion, Motive::SeveralKeys, Motive::Events, Motive::Contention, Motive::Pipeline];
        let quorum = |(write, read)| Quorum { replicas: 3, write, read };
        // W and R of the connection and of the cluster, whether an update would reach its quorums, and the way for each motive.
        for (connection, cluster, can_update, expected) in [
            ((2, 1), (2, 1), true, [Update, Update, Update, Update, Update]),
            ((2, 1), (2, 1), false, [Update, Update, Update, Plain, Plain]),
            ((2, 2), (2, 1), true, [Update, Update, Update, Update, Update]),
            ((2, 1), (2, 2), true, [Update, Update, Update, Update, Update]),
            ((3, 1), (2, 1), true, [Update, UpdateWithCopies(3), UpdateWithCopies(3), Plain, Plain]),
            ((1, 1), (2, 1), true, [Update, Update, Update, Plain, Plain]),
            ((1, 1), (2, 1), false, [Update, Update, Plain, Plain, Plain]),
            ((1, 1), (1, 1), true, [Plain, Plain, Update, Plain, Update]),
            ((1, 1), (1, 1), false, [Plain, Plain, Plain, Plain, Plain]),
            ((2, 1), (1, 1), true, [Plain, Plain, UpdateWithCopies(2), Plain, Plain]),
        ] {
            let way = |motive| write_way(motive, quorum(connection), quorum(cluster), || can_update);
            assert_eq!(motives.map(way), expected, "{connection:?} in {cluster:?}, {can_update}");
        }
    }
}

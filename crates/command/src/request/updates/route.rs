//! The one rule for where and when a client's update or query runs: a plain function.
//!
//! Commands of one connection that have a key in common take effect in order. A batch keeps that order in these ways: its
//! updates are ordered among each other (`chains.rs`), they may wait for its reads and plain writes, a read or a plain write
//! that has to wait for any of these may become an update, and all else waits for the next batch.
//! For a strict connection, all commands count as having a key in common.

use ringkv_base::mutation::{Mutation, is_on};

/// What is asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// A command, a transaction or a script that may write.
    Update,
    /// A command that only reads.
    Query,
    /// A read or a plain write, in a pipeline that goes on, in a cluster that can make an update of it.
    Follower,
}

/// Who is needed to carry it out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Place {
    /// It uses no key.
    Nowhere,
    /// This node, as far as is known before it runs.
    Here,
    /// Other nodes.
    Cluster,
}

/// What the batch holds already of the slots that it may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Earlier {
    pub(crate) reads: bool,
    pub(crate) writes: bool,
    pub(crate) updates: bool,
}

/// Where and when it runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Route {
    /// On this node, during dispatch.
    Now,
    /// With the other requests of its batch.
    WithBatch,
    /// In its batch, once the reads and plain writes of that have ended.
    AfterOperations,
    /// It is dispatched again once its batch has ended.
    NextBatch,
}

/// Chooses the route.
#[inline]
pub(crate) fn route(kind: Kind, place: Place, Earlier { reads, writes, updates }: Earlier) -> Route {
    match (kind, place) {
        (_, Place::Nowhere) => Route::Now,
        (Kind::Update, Place::Cluster) if is_on(Mutation::UpdateOvertakesWrite) => Route::WithBatch,
        (Kind::Query, Place::Cluster) if is_on(Mutation::QueryOvertakesUpdate) => Route::WithBatch,
        (Kind::Follower, _) | (Kind::Update, Place::Cluster) if reads || writes => Route::AfterOperations,
        (Kind::Follower, _) if updates => Route::WithBatch,
        (Kind::Follower, _) => Route::NextBatch,
        (Kind::Query, _) | (Kind::Update, Place::Here) if writes || updates => Route::NextBatch,
        (Kind::Update, Place::Here) if reads => Route::NextBatch,
        (_, Place::Here) => Route::Now,
        (_, Place::Cluster) => Route::WithBatch,
    }
}

#[cfg(test)]
mod tests {
    use super::Route::{AfterOperations, NextBatch, Now, WithBatch};
    use super::*;

    #[test]
    fn every_case_has_its_route() {
        let nothing = Earlier::default();
        let earlier = [
            nothing,
            Earlier { reads: true, ..nothing },
            Earlier { writes: true, ..nothing },
            Earlier { updates: true, ..nothing },
            Earlier { reads: true, writes: true, updates: true },
        ];
        for (kind, place, routes) in [
            (Kind::Update, Place::Nowhere, [Now, Now, Now, Now, Now]),
            (Kind::Update, Place::Here, [Now, NextBatch, NextBatch, NextBatch, NextBatch]),
            (Kind::Update, Place::Cluster, [WithBatch, AfterOperations, AfterOperations, WithBatch, AfterOperations]),
            (Kind::Follower, Place::Cluster, [NextBatch, AfterOperations, AfterOperations, WithBatch, AfterOperations]),
            (Kind::Query, Place::Here, [Now, Now, NextBatch, NextBatch, NextBatch]),
            (Kind::Query, Place::Cluster, [WithBatch, WithBatch, NextBatch, NextBatch, NextBatch]),
        ] {
            assert_eq!(earlier.map(|earlier| route(kind, place, earlier)), routes, "{kind:?}, {place:?}");
        }
    }
}

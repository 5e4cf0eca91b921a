//! The one rule for where and when a client's update runs: a plain function.

/// Who is needed to carry out an update.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Place {
    /// It uses no key.
    Nowhere,
    /// This node, as far as is known before it runs.
    Here,
    /// Other nodes.
    Cluster,
}

/// The kinds of earlier commands in its batch that a command has to follow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Earlier {
    pub(crate) reads: bool,
    pub(crate) writes: bool,
    pub(crate) updates: bool,
}

/// Where and when an update runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Route {
    /// On this node, during dispatch.
    Now,
    /// With the other updates of its batch, once the reads and plain writes of that have ended.
    WithBatch,
    /// It is dispatched again once its batch has ended.
    NextBatch,
}

/// Chooses the route. `earlier` is called only if it matters.
#[inline]
pub(crate) fn route(place: Place, earlier: impl FnOnce() -> Earlier) -> Route {
    match place {
        Place::Cluster => Route::WithBatch,
        Place::Here if earlier() != Earlier::default() => Route::NextBatch,
        Place::Here | Place::Nowhere => Route::Now,
    }
}

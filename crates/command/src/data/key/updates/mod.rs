//! The handlers of the updates of keys of any type.

pub(crate) mod expire;
pub(crate) mod keys;
pub(crate) mod moves;
pub(crate) mod restore;

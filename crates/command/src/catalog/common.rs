//! Arguments, flags and texts that the specifications of several families have in common.

use super::spec::{Argument, Flags};

pub(crate) const KEY: Argument = Argument::key();
pub(crate) const COUNT: Argument = Argument::integer("count");
pub(crate) const VALUE: Argument = Argument::string("value");
pub(crate) const MEMBER: Argument = Argument::string("member");
pub(crate) const START: Argument = Argument::integer("start");
pub(crate) const STOP: Argument = Argument::integer("stop");
pub(crate) const OFFSET: Argument = Argument::integer("offset");
pub(crate) const NUMKEYS: Argument = Argument::integer("numkeys");
pub(crate) const READ_FAST: Flags = Flags::READONLY.union(Flags::FAST);
pub(crate) const WRITE_FAST: Flags = Flags::WRITE.union(Flags::FAST);
pub(crate) const WRITE_DENYOOM: Flags = Flags::WRITE.union(Flags::DENYOOM);
pub(crate) const LOADING_STALE: Flags = Flags::LOADING.union(Flags::STALE);
pub(crate) const INTERNAL: Flags = Flags::INTERNAL.union(Flags::NOSCRIPT).union(Flags::LOADING).union(Flags::STALE);
pub(crate) const NONDETERMINISTIC: &[&str] = &["nondeterministic_output"];
pub(crate) const PER_KEY: &str = "O(N), N being the number of keys";

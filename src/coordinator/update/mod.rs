//! Updates: commands whose outcome depends on the current value of the key, such as INCR.
//!
//! What such a command does to a key is a plain function of the current value, an [`UpdateFn`]. This module determines
//! where and how often it is called:
//!
//! * A key with one replica is changed there, under the lock of its slot (`local.rs`).
//! * With the default quorums, a replica tries an update of one key in one round (`one_round/`).
//! * Otherwise the command is forwarded to the key's *proposer*, the first replica of its preference list that is
//!   reachable and in sync (`forward.rs`). If that one cannot reach the others and has done nothing, the next one is
//!   asked. A DEL must not fail because another node does, so its coordinator is the proposer until another update gets
//!   in its way.
//! * At the proposer (`proposer.rs`), the updates of a key wait for one another (`queue.rs`), so that they hardly ever
//!   conflict at the replicas. Those that wait share a round: they are computed one after the other, and the last
//!   result is written (`proposal/`).
//! * The proposer reads the key from the replicas and writes the result (`round.rs`), under a ballot that they have
//!   promised (`store/updates/promise.rs`). Keys that are updated at the same time share messages, but none waits for another.
//! * The reply is kept until the node that forwarded the update has it (`replies.rs`): the link to that node may be
//!   about to come up.
//!
//! The proposer is only a preference; correctness does not depend on which node it is. Nodes that disagree about which
//! nodes are alive may both update a key, and so may a proposer that was given up but continues. Then the replicas'
//! promises make one of them start again. So no update is lost and none takes effect twice, as long as write quorums
//! meet (2W > N): a disagreement only costs time. An update whose proposer dies, or that cannot be reverted with
//! certainty, ends as INDETERMINATE, as any write does. If its write is left on a replica that could not be reached, it
//! may take effect late. Therefore replicas never forget a promise, so that nothing older that the update has not seen
//! can have been acknowledged in the meantime (`store/updates/promise.rs`).
//!
//! A replica that must refuse a copy because of that has the key *refreshed*: the coordinator of the same node runs an
//! update that changes nothing, under a ballot above all that was promised.

mod command;
mod commit_record;
mod distributed;
mod forward;
pub(super) mod key_write;
mod local;
mod one_round;
pub(super) mod prepare;
mod proposal;
mod proposer;
mod query;
mod queue;
mod repair;
mod replies;
mod result;
mod round;
mod run;
mod scope;
mod settling;
mod slow;
mod state;
mod time_readings;
pub(super) mod transaction;

pub use command::{ParseUpdate, UpdateCommand, UpdateFn, UpdateRef};
pub use proposer::run;
pub use run::OPEN_UPDATE;
pub use scope::{ClusterReader, KeyListing, KeyListings, NodeCommands, Reading, RunScope, Serving};
pub use slow::off_thread;

pub(super) use state::UpdateQueue;

//! A node's part in changes of the members and the quorums. `docs/internals/membership.md` has the rules.
//!
//! The next replicas copy their slots while the present ones serve them (`copying.rs`, `feeds.rs`). Then all members
//! pause for a moment, the last writes are copied, and one decision switches the placement (`driver.rs`). Each node
//! installs what was decided (`install.rs`), and refuses processes that may have another placement (`view.rs`).
//!
//! In a cluster that has never changed, none of this sends a message or sets a timer.

mod capacity;
mod copying;
mod driver;
mod exclusions;
mod feeds;
mod install;
mod messages;
mod progress;
mod proposer;
mod requests;
mod speed;
mod stage;
mod state;
mod tags;
mod view;

pub(super) use exclusions::{AbsenceStage, Exclusions};
pub(super) use install::restore_topology;
pub use install::run;
pub(super) use messages::serve;
pub use proposer::Proposer;
pub use requests::CANCELLED;
pub(crate) use state::Membership;
pub(super) use state::{other_epoch, parse_state};
pub use tags::forecast::{MOVE_BYTES_MAX, MOVE_GROWTH_MAX, MOVE_KEYS_FIRST, MOVE_KEYS_MAX, MOVES_AT_ONCE};
pub use tags::records::OwnRecords;
pub use tags::requests::{PAUSE_DEFAULT, TagRequest, describe_tags, tag_advice};
pub use tags::state::{Hold, KeyUsers, MoveProgress};

//! Libraries of functions, as data of the cluster.
//!
//! Every node keeps all libraries, whichever keys it has. So they are no keys, and need no quorum to be read: FCALL finds
//! its function in the node's own [`Libraries`], and only names travel to the proposer. A call is then run like a script.
//!
//! | file | what is in it |
//! |---|---|
//! | `table.rs` | the libraries as a [named table](crate::services::named_table), and the rules by which commands change them |
//! | `libraries.rs` | the table that sessions share |
//! | `replication.rs` | when nodes make their tables equal |
//! | `running.rs` | the calls that FUNCTION STATS shows |
//! | `carrying.rs` | calls that keep their library while their transaction changes it |
//! | `commands.rs` | FUNCTION |

mod carrying;
pub(crate) mod commands;
mod libraries;
pub(crate) mod replication;
mod running;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use carrying::LibraryCarrier;
pub use libraries::Libraries;
pub(crate) use running::RunningCall;
pub(crate) use table::{FUNCTION_NOT_FOUND, FoundFunction};

//! Captures: what has changed in a store since some moment, for a backup, an export that follows the cluster, or an index.
//!
//! Each change of a key is noted under the lock of its slot. A *snapshot* keeps the record that the key had before, and so
//! shows the store as it was. A *live* capture keeps the name, and shows the store as it is. So does a *log*, for several
//! readers and only for keys with some prefixes. Expiry is no change, since the reader gets the time with the value.

mod log;
mod notes;
mod prefixes;
mod reader;
#[cfg(test)]
mod tests;

pub use log::{LOG_BYTES_MAX, LogBatch, TransactionWrite};
pub use notes::{BATCH_KEY_BYTES, BATCH_KEYS, Capture, Position};
pub(crate) use notes::{Captures, OpenCaptures};
pub use prefixes::{PrefixMap, Prefixes};
pub use reader::CaptureReader;

//! The auxiliary fields that make a file an increment of a continuous backup.

/// Comes before all keys. The backup defines its value.
pub(super) const HEADER: &[u8] = b"ringkv-changes";
/// The name of a key that the selected database does not have.
pub(super) const DELETION: &[u8] = b"ringkv-del";

//! The one way in which a command changes users, functions, indexes or settings (`coordinator/cluster/table_change.rs`).

use std::sync::Arc;

use ringkv_base::version::Version;
use ringkv_cluster::coordinator::{ConsistentHashingKvStore, TableChange};
use ringkv_cluster::node::shared_table::SharedTable;

use crate::errors::CommandError;
use crate::request::batch::quorum_errors::EncodedReply;

/// Calls `edit` once `table` has all earlier changes, with the version for its own. Returns once a majority has saved
/// what it has written, and all nodes that can be reached have that.
pub(crate) async fn change_table<T>(
    coordinator: &ConsistentHashingKvStore,
    table: Arc<dyn SharedTable>,
    edit: impl FnOnce(Version) -> Result<T, CommandError>,
) -> Result<T, EncodedReply> {
    let change = TableChange::begin(coordinator, table).await?;
    let result = edit(change.version());
    if (result.is_ok() || change.has_edit())
        && let Some(error) = change.finish().await?
    {
        return Err(CommandError::text(error).into());
    }
    Ok(result?)
}

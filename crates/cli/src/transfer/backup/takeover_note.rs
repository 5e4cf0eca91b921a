//! Tells a cluster that its standby has taken over. The two have no link, so the takeover leaves a note in the store, which the backup finds.

use super::names::{Name, Series};
use super::report_backup;
use super::restore::restored_time;
use super::store::{Store, TAKEN_OVER};
use crate::Failure;
use crate::transfer::client::Client;
use crate::transfer::progress::Warnings;
use crate::transfer::reason_of;

/// Looks for such a note among the backups of the cluster's `own` series. Its backup stays good if that fails.
pub(super) fn look_for(cluster: &mut Client, store: &Store, own: Series) {
    match find(cluster, store, own) {
        Ok(Some(name)) => report(cluster, store, &name),
        Ok(None) => {}
        Err(failure) => {
            Warnings::last(format!("cannot tell whether a standby has taken over: {}", reason_of(&failure)));
        }
    }
}

fn find(cluster: &mut Client, store: &Store, own: Series) -> Result<Option<Name>, Failure> {
    let Some(name) = store.taken_over()?.into_iter().rfind(|name| name.series == own) else { return Ok(None) };
    // A cluster that has been restored to a later moment since has taken over in its turn.
    Ok(restored_time(cluster)?.is_none_or(|time| time <= name.time).then_some(name))
}

/// Says that a standby has taken over from the backup with this name.
pub(super) fn report(cluster: &mut Client, store: &Store, name: &Name) {
    Warnings::last(format!(
        "a standby has taken over from this cluster, so keep its clients away. If that was only a drill, delete {}",
        store.locate(name, TAKEN_OVER)
    ));
    report_backup(cluster, &[b"REPLACED", name.to_string().as_bytes()]);
}

//! `ringkv backup --without-quorum`: what the nodes that answer hold themselves.

use std::fs::File;

use ringkv_base::health::node_report::NodeReport;
use ringkv_base::util::sort;

use crate::Failure;
use crate::status::no_reply_reason;
use crate::transfer::capture::Exported;
use crate::transfer::client::Target;
use crate::transfer::endpoint::{Endpoint, Role};
use crate::transfer::export::{self, Moment, Written, write_items};
use crate::transfer::failure;
use crate::transfer::progress::Warnings;
use crate::transfer::seen::Seen;
use crate::transfer::snapshot::{Snapshot, SnapshotError};

/// Each key is taken from the first node that has it. Those that have caught up come first.
pub(super) fn write(target: &Target, mut file: &File) -> Result<Written, Failure> {
    let found = target.survey()?;
    let mut nodes: Vec<(&String, &NodeReport)> = found.reports.iter().collect();
    sort::by_key(&mut nodes, |(_, report)| report.slots_syncing);
    let total = nodes.iter().map(|(_, report)| report.keys_held.unwrap_or(0)).max();
    let total = total.ok_or_else(|| failure(no_reply_reason(&found)))?;
    let (warnings, mut seen) = (Warnings::default(), Seen::default());
    let names: Vec<&str> = nodes.iter().map(|(_, report)| report.id.as_str()).collect();
    warnings.add(format!(
        "the file has only what is held by {}. It may lack acknowledged writes and the keys that only other nodes keep, and may have \
         deleted keys and parts of transactions",
        names.join(", ")
    ));
    let written = write_items(export::Target::Backup, None, total, &warnings, &mut file, |export| {
        for (address, _) in nodes {
            let endpoint = Endpoint { address: address.clone(), access: target.access.clone(), role: Role::Node };
            let snapshot =
                Snapshot::of_own_copy(&endpoint).map_err(|error| SnapshotError::Interrupted(error.to_string()));
            match snapshot.and_then(|snapshot| {
                snapshot.read(&mut |item| if seen.is_new_item(&item) { export(Exported::Item(item)) } else { Ok(()) })
            }) {
                Ok(_) => {}
                Err(SnapshotError::Interrupted(reason)) => return Err(failure(format!("{address}: {reason}")).into()),
                Err(SnapshotError::Failed(failure)) => return Err(failure.into()),
            }
        }
        Ok(Moment::AsAsked)
    });
    Ok(written?)
}

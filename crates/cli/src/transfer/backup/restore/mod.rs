//! `ringkv restore` and `ringkv takeover`: the commands that lock a cluster, and give it all keys of a moment.
//!
//! `check/` first finds out whether the cluster can take the backup. Then the cluster is locked, so that no client sees or changes
//! a part of it. `filling.rs` lets it serve in the end, and `follow.rs` keeps it a standby.

mod arguments;
mod check;
mod filling;
mod follow;
mod position;
mod rules;
mod settings;
mod standby;
mod takeover;

pub(crate) use arguments::RestoreArguments;
pub(super) use position::restored_time;
pub use rules::command_to_restore_rules;
pub(crate) use takeover::{TakeoverArguments, takeover};

use std::path::Path;

use super::list;
use super::members::wait_for_members;
use super::moments::points::Backups;
use super::selection::Selection;
use crate::{Failure, print};
use arguments::Mode;

pub(crate) fn restore(arguments: &RestoreArguments, config: Option<&Path>) -> Result<(), Failure> {
    let mode = arguments.mode()?;
    let store = arguments.source.store()?;
    let target = |members| {
        let target = arguments.cluster.target(config)?;
        wait_for_members(&target, members).map(|()| target)
    };
    match mode {
        Mode::List { choice, pattern } => {
            store.clean_up_on_signal()?;
            let selection = pattern.map(Selection::of);
            print(&list::text(&Backups::list(&store)?, choice.name.as_deref(), choice.at, selection.as_ref())?)
        }
        Mode::Follow(filling) => follow::make_standby(&target(filling.members)?, &store, filling),
        Mode::Fill { choice, filling, may_take_over } => {
            store.clean_up_on_signal()?;
            let target = target(filling.members)?;
            let earlier = filling::Earlier::of(&mut target.connect()?)?;
            if may_take_over && earlier.is_standby() {
                return filling::take_over(&target, &store, &choice, filling);
            }
            filling::fill(&target, &store, &earlier, &choice, filling)
        }
    }
}

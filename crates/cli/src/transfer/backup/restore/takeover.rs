//! `ringkv takeover`: gives a standby the last moment, and lets it serve.

use std::path::Path;

use clap::Args;

use super::arguments::{Choice, Filling, FillingFlags, IfUsed};
use super::filling::{Earlier, take_over};
use crate::Failure;
use crate::transfer::arguments::ClusterArguments;
use crate::transfer::backup::arguments::SourceArguments;
use crate::transfer::backup::members::wait_for_members;
use crate::transfer::failure;

/// Arguments of `ringkv takeover`.
#[derive(Args, Debug)]
pub(crate) struct TakeoverArguments {
    #[command(flatten)]
    source: SourceArguments,
    #[command(flatten)]
    choice: Choice,
    #[command(flatten)]
    filling: FillingFlags,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub(crate) fn takeover(arguments: &TakeoverArguments, config: Option<&Path>) -> Result<(), Failure> {
    let store = arguments.source.store()?;
    store.clean_up_on_signal()?;
    let filling = Filling::new(IfUsed::Refuse, &arguments.filling);
    let target = arguments.cluster.target(config)?;
    wait_for_members(&target, filling.members)?;
    let earlier = Earlier::of(&mut target.connect()?)?;
    // A takeover that was interrupted has left the lock with the name of its backup, and an import with that word.
    if !earlier.is_locked || earlier.unfinished.as_deref() == Some("import") {
        return Err(failure("the cluster is no standby, or has taken over already; to fill it, use `ringkv restore`"));
    }
    take_over(&target, &store, &arguments.choice, filling)
}

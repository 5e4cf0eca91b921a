//! `ringkv pod`: a node as a pod of a stateful set in Kubernetes, whose number of replicas says who the members are.
//!
//! All pods have the same command. The first ones are the nodes of cluster.toml, the *founders*: they need a quorum of each
//! other, so no pod that has lost its volume can begin a cluster alone. Every further pod joins when it starts. A pod that is
//! scaled away may be down and run no hook, so it is the founders that remove it; its hook only keeps it running meanwhile.

mod api;
mod arguments;
mod copied_volume;
mod plan;
mod reconcile;
mod start;
mod stop;
mod this_pod;
mod volume;

use std::path::Path;

use super::ServeArguments;
use super::output::Failure;
use super::serve::ServeOptions;
use arguments::Action;
use this_pod::Pod;

pub(crate) use arguments::PodArguments;

/// Does what `arguments` ask for, and returns the exit code. `serve` runs a node until it is told to stop.
pub(super) fn run(
    arguments: PodArguments,
    settings: ServeArguments,
    config: Option<&Path>,
    serve: impl FnOnce(ServeOptions) -> Result<(), Failure>,
) -> Result<u8, Failure> {
    let pod = Pod::new(arguments, settings, config)?;
    match pod.arguments.action {
        Action::Run => serve(start::prepare(&pod)?).map(|()| 0),
        Action::Stop => stop::wait(&pod),
    }
}

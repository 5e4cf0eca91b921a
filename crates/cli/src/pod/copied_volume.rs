//! A volume that has been written under another name in the DNS, as after a restore into a second namespace.
//!
//! The members that it names may still run. If this pod reached them, it would take the place of the original. So it forgets
//! their addresses. It finds the founders by its file, and learns from these where the others are.

use ringkv_base::config::ClusterConfig;
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::{AddressFile, ClusterState, TopologyFile};

use super::this_pod::Pod;
use crate::output::Failure;
use crate::output::failure;
use crate::serve::DEFAULT_PORT;

/// Replaces the addresses on the volume if its own is not that of the pod. Returns that former address then.
pub(super) fn adopt(pod: &Pod) -> Result<Option<String>, Failure> {
    let founders = ClusterConfig::load(&pod.config)?.cluster;
    let topology = TopologyFile::read(&pod.dir).map_err(failure)?;
    let state = topology.as_ref().map_or_else(|| ClusterState::initial(&founders), |file| file.state.clone());
    let own: Option<NodeNumber> = topology.as_ref().map(TopologyFile::node).or(founders.node(&pod.name).ok());
    let (Some(own), Some(announced)) = (own, &pod.serve.announce) else { return Ok(None) };
    let Some(mut file) = AddressFile::load(&pod.dir, own).map_err(failure)? else { return Ok(None) };
    let former = file.members.get(own).map(|known| known.address.clone());
    let Some(former) = former.filter(|former| former != announced) else { return Ok(None) };

    for member in &state.members {
        let address = match founders.node(&member.name) {
            _ if member.number() == own => announced.clone(),
            Ok(founder) => founders.nodes[founder.as_usize()].announced().to_owned(),
            // The DNS has no such names.
            Err(_) => format!("member-{}.invalid:{DEFAULT_PORT}", member.number().0),
        };
        file.assume(member, &address);
    }
    file.members.retain(|member| state.member(member).is_some());
    let unwritable = |error| failure(format!("cannot write to {}: {error}", pod.dir.display()));
    // The addresses are saved last, since they tell that all this is done.
    if let Some(mut topology) = topology {
        topology.state = state.with_moves(&file.members);
        topology.save(&pod.dir).map_err(unwritable)?;
    }
    file.save(&pod.dir).map_err(unwritable)?;
    Ok(Some(former))
}

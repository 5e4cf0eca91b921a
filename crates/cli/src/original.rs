//! Keeps a copy of a directory from taking the place of the member that still runs with the original.

use ringkv_base::tls::Connector;
use ringkv_base::topology::{AddressFile, ClusterState, TopologyFile};

use super::connection::Access;
use super::membership::{SURVEY_TIMEOUT, block_on};
use super::output::failure;
use super::status::report_at;
use super::{Failure, ServeOptions};

/// Fails if this member still answers at its former address, and has a peer there to which this process would connect, too.
/// The members would take the later process for the one that has moved.
pub(super) fn check_has_stopped(options: &ServeOptions) -> Result<(), Failure> {
    let ServeOptions { cluster, node, server, joined, seeds, .. } = options;
    // The node itself reports files that it cannot read.
    let Some((dir, Ok(Some(saved)))) = server.dir.as_ref().map(|dir| (dir, AddressFile::load(dir, *node))) else {
        return Ok(());
    };
    let own = joined.as_ref().map_or_else(|| &cluster.nodes[node.as_usize()], |joined| &joined.node);
    let Some(former) = saved.members.get(*node).filter(|former| former.address != own.announced()) else {
        return Ok(());
    };
    let tls = server.tls().filter(|tls| tls.replication).and_then(|tls| Connector::of_node(&tls).ok());
    let address = former.address(tls.is_some()).to_owned();
    let access = Access { user: None, password: server.requirepass.clone(), tls };
    let Ok(report) = block_on(async { Ok(report_at(address.clone(), access, SURVEY_TIMEOUT).await) })? else {
        return Ok(());
    };
    let state =
        TopologyFile::read(dir).ok().flatten().map_or_else(|| ClusterState::initial(cluster), |file| file.state);
    let members = state.with_moves(&saved.members).members;
    let is_dialled =
        |address: &String| seeds.contains(address) || members.iter().any(|member| member.address == *address);
    let is_same_member = report.id == former.name && report.cluster == cluster.name;
    if is_same_member && report.peers.values().any(|peer| is_dialled(&peer.address)) {
        return Err(failure(format!(
            "{} still runs at {address}, and this copy of its directory would take its place. Stop it if it is to move. \
             For a second cluster, start empty nodes and import a backup.",
            former.name
        )));
    }
    Ok(())
}

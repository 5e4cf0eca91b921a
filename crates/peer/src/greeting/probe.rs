//! Finds members of a release before 0.2.0 before a node opens a directory that such a release has left.
//!
//! A start begins a new log and rewrites small files before the first handshake. If the upgrade has skipped a step, the
//! directory should stay as it is. So the members are sent an empty announcement first: later releases refuse it
//! for its content, and the others do not know the request. It needs no secret, and changes nothing at the member.
//!
//! A member of 0.2.0 or 0.3.0 is left to the handshake. These releases can still use a directory with which this one has started.

use std::path::Path;
use std::sync::Arc;

use ringkv_base::config::ClusterConfig;
use ringkv_base::ring::{NodeId, NodeNumber};
use ringkv_base::time::WallClock;
use ringkv_base::tls::Tls;
use ringkv_base::topology::{AddressFile, Topology, TopologyFile};
use tokio::task::JoinSet;

use super::hello_reply::is_unknown_step;
use super::secret_proof::encode;
use crate::{HELLO_COMMAND, HandshakeError, LinkOptions, ask_at};

/// `ringkv join` leaves this file when it checks a new directory.
const LOCK_FILE: &str = "ringkv.lock";

/// Asks the other members for their release, unless `directory` is empty or 0.2.0 or a later release has used it. That takes
/// `request_timeout` at most. A member that does not reply is left to the handshake.
///
/// # Errors
/// [`HandshakeError::UnsupportedRelease`] with the first such member.
pub async fn check_members(
    directory: &Path,
    config: &ClusterConfig,
    saved: Option<&TopologyFile>,
    own: NodeNumber,
    tls: Option<Arc<Tls>>,
) -> Result<(), HandshakeError> {
    // The start reports a directory that cannot be read.
    let has_files = directory
        .read_dir()
        .is_ok_and(|mut files| files.any(|file| !file.is_ok_and(|file| file.file_name() == LOCK_FILE)));
    if !has_files || AddressFile::is_in(directory) {
        return Ok(());
    }
    let topology = saved.map_or_else(|| Topology::from_config(config), |saved| saved.state.topology(config));
    let options = LinkOptions { tls, ..LinkOptions::new(config.request_timeout(), WallClock::System) };
    let mut probes = JoinSet::new();
    for member in topology.members().iter().filter(|member| member.number != own) {
        let address = member.address(options.tls.is_some()).to_owned();
        probes.spawn(probe(topology.name(member.number).into(), address, options.clone()));
    }
    probes.join_all().await.into_iter().collect()
}

async fn probe(member: NodeId, address: String, options: LinkOptions) -> Result<(), HandshakeError> {
    let request = encode(&[HELLO_COMMAND.as_bytes(), b"addresses", b"", b"mac", b"", b"signature", b""]);
    match ask_at(&address, &options, options.request_timeout, &request).await {
        Ok(reply) if is_unknown_step(&reply) => return Err(HandshakeError::UnsupportedRelease(member)),
        Ok(_) => {}
        Err(reason) => tracing::debug!(%member, %reason, "cannot ask a member for its release"),
    }
    Ok(())
}

//! What links need from the node that they serve: its part in the handshake, and what it learns of its peers.

use std::time::Duration;

use ringkv_base::clock::latest_possible;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeId, NodeNumber};
use ringkv_base::time::UnixMs;
use ringkv_base::topology::ClusterState;
use ringkv_peer::{
    HandshakeError, Hello, HelloReply, Horizons, LinkState, LocalNode, PeerResponse, Watermark, check_compatible,
};
use tokio::time::Instant;

use super::Node;
use super::membership::parse_state;
use crate::replica::MissedWrites;

impl LocalNode for Node {
    fn hello(&self) -> Hello {
        let replica = &self.replica;
        let settings = replica.config.first().peer_settings();
        let horizons = self.membership.exclusions().applied().clone();
        Hello {
            cluster: replica.config.name.clone(),
            cluster_id: self.history.cluster_id(),
            history: self.history.own(),
            horizons,
            node: replica.topology.name(replica.number).into(),
            release: replica.release(),
            fingerprint: replica.topology.initial().ring.fingerprint().0,
            topology: self.membership.state_for_hello(),
            settings: settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            incarnation: replica.incarnation(),
            sync_state: replica.syncing.state(),
            flush_markers: replica.store.flush_markers(),
            secret: replica.config.secret.as_ref().map(|secret| secret.reveal().as_bytes().to_vec()),
        }
    }

    fn handshake(&self, theirs: &Hello) -> Result<(NodeNumber, HelloReply), HandshakeError> {
        match (check_compatible(&self.hello(), theirs), self.next_secret().or_else(|| self.pending_secret())) {
            (Err(HandshakeError::Secret), secret @ Some(_)) => {
                check_compatible(&Hello { secret, ..self.hello() }, theirs)?;
            }
            (checked, _) => checked?,
        }

        let now = self.replica.wall.now();
        // A restarted peer must exceed the highest incarnation that it ever had: the largest number of all would lock
        // it out.
        if UnixMs(theirs.incarnation.get()) > latest_possible(now) {
            return Err(HandshakeError::FutureIncarnation(theirs.node.clone()));
        }
        let Self { replica, history, membership, .. } = self;
        history.check_cluster_id(theirs.cluster_id)?;
        let (peer, state) = membership.identify(theirs)?;
        replica.check_release(peer, theirs.release)?;
        history.check_both(&membership.state(), peer, theirs, &state)?;
        let horizons = answer_horizons(self, peer, theirs, &state)?;
        membership.learn(peer, theirs.incarnation.get(), &state);
        history.adopt_cluster_id(theirs.cluster_id)?;
        history.share(theirs, &state);
        let remembered = replica.note_hello(peer, theirs);
        history.apply_flushes_of(&membership.state(), peer, &theirs.flush_markers, now);
        if theirs.incarnation >= remembered {
            replica.set_peer_sync_state(peer, theirs.sync_state);
        }
        self.password_change.note_handshake(peer, theirs.secret.as_deref());
        let is_told = state.epoch < membership.state().epoch && !is_on(Mutation::WelcomeOmitsEpoch);
        let topology = is_told.then(|| membership.state_for_hello()).flatten();
        Ok((peer, replica.welcome(peer, remembered, history.cluster_id(), horizons, topology)))
    }

    fn finish_handshake(&self, peer: NodeNumber, hello_reply: &HelloReply) -> Result<(), HandshakeError> {
        let Self { replica, history, membership, .. } = self;
        let expected = replica.topology.name(peer);
        if hello_reply.node.as_str() != expected {
            return Err(HandshakeError::WrongNode { expected: expected.into(), found: hello_reply.node.clone() });
        }
        replica.check_release(peer, hello_reply.release)?;
        // This node may have taken writes since it sent its `Hello`.
        let state = membership.state();
        let later = hello_reply.topology.as_deref().map(parse_state).transpose()?;
        history.check_own(&state, hello_reply.cluster_id, later.as_ref().unwrap_or(&state))?;
        history.adopt_cluster_id(hello_reply.cluster_id)?;
        let now = replica.wall.now();
        replica.note_hello_reply(peer, hello_reply, now)?;
        history.apply_flushes_of(&membership.state(), peer, &hello_reply.flush_markers, now);
        replica.set_peer_sync_state(peer, hello_reply.sync_state);
        if !compare_horizons(self, peer, &hello_reply.horizons)? {
            return Err(HandshakeError::Horizons(hello_reply.node.clone()));
        }
        // A former member of the same name may answer at that address.
        if let Some(later) = later.filter(|later| later.member(peer).is_some()) {
            membership.learn(peer, hello_reply.incarnation.get(), &later);
        }
        Ok(())
    }

    fn handshake_failed(&self, peer: NodeNumber, error: &HandshakeError) {
        match error {
            HandshakeError::RefusedAsSeparate(_) => self.history.note_separate(peer),
            HandshakeError::UnsupportedRelease(_) => self.replica.note_unsupported(peer),
            _ => {}
        }
    }

    fn request_timeout(&self) -> Option<Duration> {
        Some(self.replica.config.request_timeout())
    }

    fn next_secret(&self) -> Option<Vec<u8>> {
        self.membership.state().next_secret(self.replica.config.secret.as_ref()).map(|secret| secret.reveal().into())
    }

    fn pending_secret(&self) -> Option<Vec<u8>> {
        self.password_change.pending(&self.membership.state()).map(|secret| secret.reveal().into())
    }

    fn watermark(&self) -> Watermark {
        self.replica.watermark()
    }

    fn message_unacked(&self, peer: NodeNumber, response: PeerResponse) {
        let requests = response.unacked.map_or_else(Default::default, |requests| *requests);
        self.replica.store_hints(peer, &MissedWrites::from_unacked(requests, &response.replies), |_| true);
    }

    fn link_changed(&self, peer: NodeNumber, state: LinkState) {
        self.replica.set_linked(peer, state == LinkState::Up);
        self.memory.set_peer_full(peer, false);
        self.memory.peer_rooms.set(peer, None);
        self.persistence.set_peer_unwell(peer, false);
        self.replica.cluster_changed.notify_waiters();
    }

    fn clock_measured(&self, peer: NodeNumber, offset_ms: i64) {
        self.replica.record_clock_offset(peer, offset_ms);
    }

    fn moved_to(&self, peer: NodeNumber, uses_tls: bool) -> Option<String> {
        self.addresses.moved_to(peer, uses_tls)
    }

    fn is_founder(&self, peer: NodeNumber) -> bool {
        self.replica.topology.initial().numbers().eq([peer])
    }

    fn name_of(&self, peer: NodeNumber) -> NodeId {
        self.replica.topology.name(peer).into()
    }
}

/// The horizons for the reply to the `Hello` of a peer in `their_state`. A peer with others learns these, and gives up the connection.
fn answer_horizons(
    local: &Node,
    peer: NodeNumber,
    theirs: &Hello,
    their_state: &ClusterState,
) -> Result<Horizons, HandshakeError> {
    let applied = || local.membership.exclusions().applied().clone();
    let own_state = local.membership.state();
    let state = if their_state.epoch > own_state.epoch { their_state } else { &own_state };
    // Then the epoch keeps their data apart. Neither may discard anything, since it may have the last copy.
    if state.has_removed(peer) || state.has_removed(local.replica.number) {
        compare_horizons(local, peer, &applied())?;
        return Ok(theirs.horizons.clone());
    }
    compare_horizons(local, peer, &theirs.horizons)?;
    Ok(applied())
}

/// Notes the horizons of a peer, and returns whether data may pass.
fn compare_horizons(local: &Node, peer: NodeNumber, theirs: &Horizons) -> Result<bool, HandshakeError> {
    let replica = &local.replica;
    let observed = replica.clock.observe(theirs.highest(), replica.wall.now());
    observed.map_err(|drift| HandshakeError::Malformed(format!("horizons: {drift}")))?;
    Ok(local.membership.change_exclusions(|exclusions| exclusions.meet(peer, theirs, Instant::now())))
}

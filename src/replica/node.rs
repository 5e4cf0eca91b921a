//! What links need from the node that they serve: its part in the handshake, and what it does with requests.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::peers::peer_capabilities::HandshakeMessage;
use super::{MissedWrites, Replica};
use crate::clock::latest_possible;
use crate::peer::{
    BASE_PROTOCOL, HandshakeError, Hello, HelloReply, LinkState, LocalNode, PeerRequest, PeerResponse, Release,
    ReplyHold, Watermark, check_compatible,
};
use crate::ring::{NodeId, NodeNumber};
use crate::time::UnixMs;
use crate::version::{Hlc, Incarnation};

impl LocalNode for Replica {
    fn hello(&self) -> Hello {
        let settings = self.config.first().peer_settings();
        Hello {
            cluster: self.config.name.clone(),
            cluster_id: self.cluster_id(),
            history: (self.capabilities.release >= Release::Second).then(|| self.history()),
            node: self.topology.name(self.number).into(),
            protocol_version: BASE_PROTOCOL,
            capabilities: self.capabilities,
            fingerprint: self.topology.initial().ring.fingerprint().0,
            topology: self.state_for_hello(),
            settings: settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            incarnation: self.incarnation(),
            sync_state: self.syncing.state(),
            flush_markers: self.store.flush_markers(),
            secret: self.config.secret.as_ref().map(|secret| secret.reveal().as_bytes().to_vec()),
        }
    }

    fn handshake(&self, theirs: &Hello) -> Result<(NodeNumber, HelloReply), HandshakeError> {
        match (check_compatible(&self.hello(), theirs), self.next_secret()) {
            (Err(HandshakeError::Secret), secret @ Some(_)) => {
                check_compatible(&Hello { secret, ..self.hello() }, theirs)?;
            }
            (checked, _) => checked?,
        }

        let now = self.wall.now();
        // A restarted peer must exceed the highest incarnation that it ever had: the largest number of all would lock
        // it out.
        if UnixMs(theirs.incarnation.get()) > latest_possible(now) {
            return Err(HandshakeError::FutureIncarnation(theirs.node.clone()));
        }
        self.check_cluster_id(theirs.cluster_id)?;
        let (peer, state) = self.identify(theirs)?;
        self.check_histories(peer, theirs, &state)?;
        self.learn(peer, theirs.incarnation.get(), &state);
        self.check_release(peer, theirs.capabilities.release)?;
        self.adopt_cluster_id(theirs.cluster_id)?;
        self.share_history(theirs, &state);
        let remembered =
            self.peers[peer.as_usize()].latest_incarnation.fetch_max(theirs.incarnation.get(), Ordering::AcqRel);
        self.record_capabilities(peer, HandshakeMessage::Hello, theirs.incarnation, theirs.capabilities);
        self.update_max_drift();
        self.apply_flushes_of(peer, &theirs.flush_markers, now);
        if theirs.incarnation.get() >= remembered {
            self.set_peer_sync_state(peer, theirs.sync_state);
        }
        let incarnation = self.incarnation();
        self.peers[peer.as_usize()].our_incarnation.store(incarnation.get(), Ordering::Release);
        let hello_reply = HelloReply {
            node: self.topology.name(self.number).into(),
            incarnation,
            known_incarnation: Incarnation::new(remembered),
            clock: self.clock.last(),
            wall_clock: self.clocks.system_now(),
            sync_state: self.syncing.state(),
            flush_markers: self.store.flush_markers(),
            capabilities: self.capabilities,
            cluster_id: self.cluster_id(),
        };
        Ok((peer, hello_reply))
    }

    fn finish_handshake(&self, peer: NodeNumber, hello_reply: &HelloReply) -> Result<(), HandshakeError> {
        let expected = self.topology.name(peer);
        if hello_reply.node.as_str() != expected {
            return Err(HandshakeError::WrongNode { expected: expected.into(), found: hello_reply.node.clone() });
        }
        self.check_release(peer, hello_reply.capabilities.release)?;
        // An earlier release lets a separate node in.
        self.check_own_history(hello_reply.cluster_id, &self.membership.state())?;
        self.adopt_cluster_id(hello_reply.cluster_id)?;
        let (ours, now) = (self.incarnation(), self.wall.now());
        // Both stay in effect for good: one is remembered, the other exceeded.
        if UnixMs(hello_reply.incarnation.max(hello_reply.known_incarnation).get()) > latest_possible(now) {
            return Err(HandshakeError::FutureIncarnation(hello_reply.node.clone()));
        }
        let peer_info = &self.peers[peer.as_usize()];
        let is_known_as = peer_info.our_incarnation.load(Ordering::Acquire) == ours.get();
        if hello_reply.known_incarnation > ours || hello_reply.known_incarnation == ours && !is_known_as {
            // That was an earlier process, perhaps started at the same reading of a clock that was set back. The next
            // `Hello` has an incarnation above all that this peer ever saw of this node.
            let raised = hello_reply.known_incarnation.next();
            self.incarnation.fetch_max(raised.get(), Ordering::AcqRel);
            return Err(HandshakeError::StaleIncarnation {
                node: self.topology.name(self.number).into(),
                theirs: ours.get(),
                remembered: hello_reply.known_incarnation.get(),
            });
        }
        peer_info.our_incarnation.store(ours.get(), Ordering::Release);
        peer_info.latest_incarnation.fetch_max(hello_reply.incarnation.get(), Ordering::AcqRel);
        self.record_capabilities(peer, HandshakeMessage::HelloReply, hello_reply.incarnation, hello_reply.capabilities);
        self.update_max_drift();
        if let Err(drift) = self.clock.observe(hello_reply.clock, now) {
            tracing::warn!(peer = %hello_reply.node, %drift, "the peer's clock is too far ahead; its writes are refused");
        }
        self.apply_flushes_of(peer, &hello_reply.flush_markers, now);
        self.set_peer_sync_state(peer, hello_reply.sync_state);
        Ok(())
    }

    fn handshake_failed(&self, peer: NodeNumber, error: &HandshakeError) {
        if matches!(error, HandshakeError::RefusedAsSeparate(_)) {
            self.note_separate(peer);
        }
    }

    fn request_timeout(&self) -> Option<Duration> {
        Some(self.config.request_timeout())
    }

    fn next_secret(&self) -> Option<Vec<u8>> {
        self.membership.state().next_secret(self.config.secret.as_ref()).map(|secret| secret.reveal().into())
    }

    fn watermark(&self) -> Watermark {
        Watermark {
            incarnation: self.incarnation(),
            lowest_uncommitted: Hlc(self.lowest_uncommitted.load(Ordering::Acquire)),
            sync_state: self.syncing.state(),
        }
    }

    fn reply_hold(&self) -> Option<ReplyHold> {
        self.hold_replies(Instant::now())
    }

    fn handle(&self, from: NodeNumber, request: PeerRequest<'_>, out: &mut Vec<u8>) {
        let is_fenced = self.membership.is_active() && !matches!(request, PeerRequest::Membership(_));
        match is_fenced.then(|| self.membership.fence(from, || Some(request.clone()))).transpose() {
            Ok(_admission) => self.serve(from, request, None, self.wall.now(), out),
            Err(refusal) => refusal.encode(out),
        }
    }

    fn message_unacked(&self, peer: NodeNumber, response: PeerResponse) {
        let requests = response.unacked.map_or_else(Default::default, |requests| *requests);
        self.store_hints(peer, &MissedWrites::from_unacked(requests, response.replies.len()), |_| true);
    }

    fn link_changed(&self, peer: NodeNumber, state: LinkState) {
        self.peers[peer.as_usize()].is_linked.store(state == LinkState::Up, Ordering::Relaxed);
        self.set_peer_full(peer, false);
        self.cluster_changed.notify_waiters();
    }

    fn clock_measured(&self, peer: NodeNumber, offset_ms: i64) {
        self.record_clock_offset(peer, offset_ms);
    }

    fn name_of(&self, peer: NodeNumber) -> NodeId {
        self.topology.name(peer).into()
    }
}

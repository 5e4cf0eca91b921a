//! Two nodes prove to each other that they know the cluster's secret, without sending it.
//!
//! ```text
//! RHELLO challenge nonce        ->  CHALLENGE nonce
//! RHELLO proof mac target mac   ->  PROOF mac
//! RHELLO protocol 5 ...         ->  WELCOME ...        without the field `secret`
//! ```
//!
//! Each MAC is an HMAC-SHA256 of its purpose, both nonces and the TLS channel binding, so it is worth nothing on another
//! connection. `target` also covers the names of the cluster and of the node that was dialled, so that a process at a
//! dead node's address cannot pass the messages on to a living one. The dialling node proves first: otherwise any client
//! could fetch a MAC and try secrets against it at leisure.

use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use ringkv_base::codec::{ReplyFrame, reply};
use ringkv_base::ring::{NodeId, NodeNumber};
use ringkv_base::tls::ChannelBinding;
use subtle::ConstantTimeEq;

use super::handshake::refuse;
use super::hello::malformed;
use super::hello_reply::{is_unknown_step, refused};
use crate::{HELLO_COMMAND, HandshakeError, Hello, LocalNode, UserDirectory};

type Nonce = [u8; 32];

fn new_nonce() -> Nonce {
    let mut nonce = Nonce::default();
    SystemRandom::new().fill(&mut nonce).expect("the system has random numbers");
    nonce
}

/// What makes the MACs of one connection unique.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Transcript {
    initiator: Nonce,
    responder: Nonce,
    binding: Option<ChannelBinding>,
}

/// The MACs of one connection.
struct Macs {
    initiator: hmac::Tag,
    target: hmac::Tag,
    responder: hmac::Tag,
}

impl Transcript {
    fn macs(&self, secret: &[u8], cluster: &str, target: &NodeId) -> Macs {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        // Only the last part varies in length, and names have no spaces, so different inputs never look alike.
        let fixed = [self.initiator, self.responder, self.binding.unwrap_or_default()];
        let mac = |purpose: &str| hmac::sign(&key, &[fixed.as_flattened(), purpose.as_bytes()].concat());
        Macs {
            initiator: mac("ringkv initiator"),
            target: mac(&format!("ringkv target {cluster} {target}")),
            responder: mac("ringkv responder"),
        }
    }
}

fn verify(expected: hmac::Tag, received: &[u8], error: HandshakeError) -> Result<(), HandshakeError> {
    if expected.as_ref().ct_eq(received).into() { Ok(()) } else { Err(error) }
}

pub(super) fn encode(words: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    reply::array(&mut out, words.len());
    for word in words {
        reply::bulk(&mut out, word);
    }
    out
}

/// The value of a reply that begins with `head`.
fn value_of<'a>(frame: &'a ReplyFrame, head: &[u8]) -> Result<&'a [u8], HandshakeError> {
    match frame {
        ReplyFrame::Array(parts) if parts.len() == 2 && parts[0] == head => Ok(&parts[1]),
        ReplyFrame::Error(words) => Err(refused(words)),
        _ => Err(malformed("not a step of the proof of the secret")),
    }
}

/// The dialling node's first step.
pub(crate) struct Challenge {
    nonce: Nonce,
    binding: Option<ChannelBinding>,
}

impl Challenge {
    pub(crate) fn new(binding: Option<ChannelBinding>) -> Self {
        Self { nonce: new_nonce(), binding }
    }

    pub(crate) fn request(&self) -> Vec<u8> {
        encode(&[HELLO_COMMAND.as_bytes(), b"challenge", &self.nonce])
    }

    /// The next step after `reply`.
    pub(crate) fn prove(
        &self,
        reply: &ReplyFrame,
        secret: &[u8],
        cluster: &str,
        target: &NodeId,
    ) -> Result<Proof, HandshakeError> {
        if is_unknown_step(reply) {
            return Err(HandshakeError::UnsupportedRelease(target.clone()));
        }
        let responder = value_of(reply, b"CHALLENGE")?.try_into().map_err(|_| malformed("challenge"))?;
        let transcript = Transcript { initiator: self.nonce, responder, binding: self.binding };
        Ok(Proof(transcript.macs(secret, cluster, target)))
    }
}

/// The dialling node's second step.
pub(crate) struct Proof(Macs);

impl Proof {
    pub(crate) fn request(&self) -> Vec<u8> {
        encode(&[HELLO_COMMAND.as_bytes(), b"proof", self.0.initiator.as_ref(), b"target", self.0.target.as_ref()])
    }

    /// Checks that the sender of `reply` knows the secret.
    pub(crate) fn verify(&self, reply: &ReplyFrame) -> Result<(), HandshakeError> {
        verify(self.0.responder, value_of(reply, b"PROOF")?, HandshakeError::Secret)
    }
}

/// The side of a handshake that was dialled. One for each connection.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HandshakeResponder {
    binding: Option<ChannelBinding>,
    stage: Stage,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
enum Stage {
    #[default]
    Initial,
    Challenged(Box<Transcript>),
    Proven {
        /// Whether the proof was of [`LocalNode::pending_secret`].
        is_pending: bool,
    },
}

impl HandshakeResponder {
    /// The responder of a connection with TLS.
    #[must_use]
    pub fn over_tls(binding: ChannelBinding) -> Self {
        Self { binding: Some(binding), stage: Stage::Initial }
    }

    /// Whether the connection has TLS.
    #[must_use]
    pub fn is_over_tls(&self) -> bool {
        self.binding.is_some()
    }

    /// Appends the reply of `node` to an `RHELLO`, whose name is the first of `args`. Returns the peer that is
    /// accepted; `None` if a further step follows.
    ///
    /// # Errors
    /// The reason for a refusal, for the log. All earlier steps are void then.
    pub fn reply(
        &mut self,
        node: &dyn LocalNode,
        users: Option<&dyn UserDirectory>,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Result<Option<NodeNumber>, HandshakeError> {
        self.step(node, users, args, out).inspect_err(|error| refuse(error, out))
    }

    fn step(
        &mut self,
        node: &dyn LocalNode,
        users: Option<&dyn UserDirectory>,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Result<Option<NodeNumber>, HandshakeError> {
        match (std::mem::take(&mut self.stage), args) {
            (_, [_, b"challenge", nonce]) => {
                let initiator = Nonce::try_from(*nonce).map_err(|_| malformed("challenge"))?;
                let transcript = Transcript { initiator, responder: new_nonce(), binding: self.binding };
                out.extend(encode(&[b"CHALLENGE", &transcript.responder]));
                self.stage = Stage::Challenged(Box::new(transcript));
                Ok(None)
            }
            (Stage::Challenged(transcript), [_, b"proof", proof, b"target", target]) => {
                let (pending, next, ours) = (node.pending_secret(), node.next_secret(), node.hello());
                let (secret, macs) = (ours.secret.iter().chain(&next).chain(&pending))
                    .map(|secret| (secret, transcript.macs(secret, &ours.cluster, &ours.node)))
                    .find(|(_, macs)| verify(macs.initiator, proof, HandshakeError::Secret).is_ok())
                    .ok_or(HandshakeError::Secret)?;
                verify(macs.target, target, HandshakeError::WrongTarget)?;
                out.extend(encode(&[b"PROOF", macs.responder.as_ref()]));
                self.stage = Stage::Proven { is_pending: pending.as_ref() == Some(secret) };
                Ok(None)
            }
            (stage, _) => {
                let mut theirs = Hello::parse_args(args)?;
                if let Stage::Proven { is_pending } = stage {
                    theirs.secret = node.pending_secret().filter(|_| is_pending).or_else(|| node.hello().secret);
                }
                let (number, hello_reply) = node.handshake(&theirs)?;
                let changes = users.map(UserDirectory::changes).unwrap_or_default();
                hello_reply.encode_with_users(&changes, out);
                Ok(Some(number))
            }
        }
    }
}

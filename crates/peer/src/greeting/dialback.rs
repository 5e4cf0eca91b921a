//! Dialback: a node asks at a member's address whether a connection is that member's, as XMPP servers do.
//!
//! ```text
//! a to b:  RHELLO protocol 5 ... node a ... dialback key
//! b to a:  RHELLO confirm key node b   ->  1 or 0         on a new connection
//! b to a:  WELCOME ...
//! ```
//!
//! The key is random for each connection. This keeps clients from posing as nodes where no secret does. It trusts
//! whatever listens at a member's address, and whoever can read the traffic.

use std::pin::Pin;

use ring::rand::{SecureRandom, SystemRandom};
use ringkv_base::codec::{ReplyFrame, reply};
use ringkv_base::ring::NodeId;

use super::hello::HELLO_COMMAND;
use super::hello_reply::refused;
use crate::HandshakeError;

/// The field of a `Hello` that has the key.
pub(crate) const KEY_FIELD: &[u8] = b"dialback";

/// What tells one connection of a link from all others.
pub(crate) type DialbackKey = [u8; 16];

/// The answer of a member, or why there is none.
pub(crate) type Dialback<'a> = Pin<Box<dyn Future<Output = Result<DialbackAnswer, String>> + Send + 'a>>;

/// What a member says about a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DialbackAnswer {
    /// It has made it.
    Confirmed,
    /// It has not.
    Denied,
}

impl DialbackAnswer {
    pub(crate) fn from_frame(frame: &ReplyFrame) -> Result<Self, HandshakeError> {
        match frame {
            ReplyFrame::Integer(1) => Ok(Self::Confirmed),
            ReplyFrame::Error(words) => Err(refused(words)),
            _ => Ok(Self::Denied),
        }
    }
}

/// The question whether a node has dialled `asker` with `key`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DialbackQuestion {
    /// The node that has the connection.
    pub asker: NodeId,
    /// The key in the connection's `Hello`.
    pub key: DialbackKey,
}

impl DialbackQuestion {
    /// The question of `asker` about a `Hello` with these arguments, the name first. No member confirms one without a key.
    #[must_use]
    pub fn about(args: &[&[u8]], asker: NodeId) -> Self {
        let field = args[1..].as_chunks().0.iter().find(|[name, _]| *name == KEY_FIELD);
        Self { asker, key: field.and_then(|&[_, key]| key.try_into().ok()).unwrap_or_default() }
    }

    /// Reads the arguments of an `RHELLO`, the name first; `None` if it is no such question.
    #[must_use]
    pub fn parse(args: &[&[u8]]) -> Option<Self> {
        let &[_, b"confirm", key, b"node", asker] = args else { return None };
        Some(Self { asker: str::from_utf8(asker).ok()?.into(), key: key.try_into().ok()? })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let words = [HELLO_COMMAND.as_bytes(), b"confirm", &self.key, b"node", self.asker.as_str().as_bytes()];
        let mut out = Vec::new();
        reply::array(&mut out, words.len());
        for word in words {
            reply::bulk(&mut out, word);
        }
        out
    }
}

pub(crate) fn new_key() -> DialbackKey {
    let mut key = DialbackKey::default();
    SystemRandom::new().fill(&mut key).expect("the system has random numbers");
    key
}

//! A member tells a node where it is, and learns where the others are.
//!
//! ```text
//! RHELLO addresses json mac m signature s  ->  json m          on a connection of its own
//! ```
//!
//! It is no part of a link, because the sender may not know who listens at an address, and because the dialback of a
//! link would ask at the sender's former one. Each `m` is an HMAC-SHA256 under the cluster's secret, which may be empty.
//! The signature is by the key in the sender's directory. A replay does no harm: a later statement outranks it.

use ring::hmac;
use ring::signature::{ED25519, Ed25519KeyPair, UnparsedPublicKey};
use ringkv_base::codec::ReplyFrame;
use ringkv_base::topology::{AddressBook, MemberKey};
use serde::{Deserialize, Serialize};

use super::hello::{HELLO_COMMAND, malformed};
use super::hello_reply::refused;
use super::secret_proof::encode;
use crate::HandshakeError;

/// What the MAC of a request covers besides its JSON, and that of a reply.
const REQUEST: &[u8] = b"ringkv announcement ";
const REPLY: &[u8] = b"ringkv addresses ";

/// The content of a request, with its sender alone, or of a reply, with all members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Announcement {
    /// The cluster's name.
    pub cluster: String,
    /// The fingerprint of the ring that the cluster began with.
    pub fingerprint: u64,
    /// The cluster's id, if the sender knows it.
    pub cluster_id: Option<u64>,
    /// Where members are.
    pub members: AddressBook,
}

/// A request as it has arrived.
#[derive(Clone, Copy, Debug)]
pub struct SignedAnnouncement<'a> {
    json: &'a [u8],
    mac: &'a [u8],
    signature: &'a [u8],
}

impl Announcement {
    /// The request with this content.
    #[must_use]
    pub fn to_request(&self, secret: &[u8], key: &Ed25519KeyPair) -> Vec<u8> {
        let (json, mac) = self.seal(REQUEST, secret);
        let signature = key.sign(&json);
        encode(&[HELLO_COMMAND.as_bytes(), b"addresses", &json, b"mac", mac.as_ref(), b"signature", signature.as_ref()])
    }

    /// The reply with this content.
    #[must_use]
    pub fn to_reply(&self, secret: &[u8]) -> Vec<u8> {
        let (json, mac) = self.seal(REPLY, secret);
        encode(&[&json, mac.as_ref()])
    }

    /// Reads a reply.
    ///
    /// # Errors
    /// If the request was refused, or the reply is not that of a node with the secret.
    pub fn from_reply(frame: &ReplyFrame, secret: &[u8]) -> Result<Self, HandshakeError> {
        match frame {
            ReplyFrame::Array(parts) if parts.len() == 2 => Self::open(REPLY, secret, &parts[0], &parts[1]),
            ReplyFrame::Error(words) => Err(refused(words)),
            _ => Err(malformed("not a list of addresses")),
        }
    }

    /// Whether both may be of one cluster.
    #[must_use]
    pub fn is_of_same_cluster(&self, other: &Self) -> bool {
        (&self.cluster, self.fingerprint) == (&other.cluster, other.fingerprint)
            && self.cluster_id.zip(other.cluster_id).is_none_or(|(ours, theirs)| ours == theirs)
    }

    fn seal(&self, purpose: &[u8], secret: &[u8]) -> (Vec<u8>, hmac::Tag) {
        let json = serde_json::to_vec(self).expect("it consists of numbers, strings and maps");
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), &[purpose, &json].concat());
        (json, mac)
    }

    fn open(purpose: &[u8], secret: &[u8], json: &[u8], mac: &[u8]) -> Result<Self, HandshakeError> {
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, secret), &[purpose, json].concat(), mac)
            .map_err(|_| HandshakeError::Secret)?;
        serde_json::from_slice(json).map_err(|_| HandshakeError::Announcement("it cannot be read"))
    }
}

impl<'a> SignedAnnouncement<'a> {
    /// Reads the arguments of an `RHELLO`, the name first; `None` if it is no announcement.
    #[must_use]
    pub fn parse(args: &[&'a [u8]]) -> Option<Self> {
        let &[_, b"addresses", json, b"mac", mac, b"signature", signature] = args else { return None };
        Some(Self { json, mac, signature })
    }

    /// Its content.
    ///
    /// # Errors
    /// If its sender has another secret, or it cannot be read.
    pub fn open(self, secret: &[u8]) -> Result<Announcement, HandshakeError> {
        Announcement::open(REQUEST, secret, self.json, self.mac)
    }

    /// Whether its sender has the private key for `key`.
    #[must_use]
    pub fn is_signed_by(self, key: &MemberKey) -> bool {
        UnparsedPublicKey::new(&ED25519, key).verify(self.json, self.signature).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::testing::{decode_replies, decode_requests};

    const JSON: &str = concat!(
        r#"{"cluster":"test","fingerprint":241,"cluster_id":42,"members":{"1":{"name":"b","incarnation":7,"#,
        r#""address":"b:1","tls_address":null,"has_moved":true,"key":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="}}}"#
    );

    #[test]
    fn a_request_keeps_its_bytes_and_opens_only_with_its_secret() {
        let sent: Announcement = serde_json::from_str(JSON).unwrap();
        let requests = decode_requests(&sent.to_request(b"s", &Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap()));
        let args: Vec<&[u8]> = requests.first().args().collect();
        assert_eq!(args[..3], [b"RHELLO".as_slice(), b"addresses", JSON.as_bytes()]);
        let request = SignedAnnouncement::parse(&args).unwrap();
        assert_eq!((request.open(b"s"), request.open(b"")), (Ok(sent), Err(HandshakeError::Secret)));
        let reflected = ReplyFrame::Array([request.json, request.mac].map(Bytes::copy_from_slice).into());
        assert_eq!(Announcement::from_reply(&reflected, b"s"), Err(HandshakeError::Secret), "a request is no reply");
    }

    #[test]
    fn a_reply_survives_a_round_trip() {
        let sent: Announcement = serde_json::from_str(JSON).unwrap();
        assert_eq!(Announcement::from_reply(&decode_replies(&sent.to_reply(b"s"))[0], b"s"), Ok(sent));
    }
}

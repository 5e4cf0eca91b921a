//! How a node that asks to join shows that it has the cluster's secret, without sending it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;

use crate::config::Secret;

/// What a node with `secret`, or without one, sends to join under this name and address. It is an HMAC-SHA256 of them,
/// so it admits no other node.
#[must_use]
pub fn join_proof(secret: Option<&Secret>, name: &str, address: &str) -> String {
    // No secret is empty, and names have no spaces.
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.map_or("", Secret::reveal).as_bytes());
    STANDARD.encode(hmac::sign(&key, format!("ringkv join {name} {address}").as_bytes()))
}

//! The next secret of a cluster, encrypted with the present one, so that it can travel with an epoch.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};

use crate::config::Secret;

/// A random nonce and the ciphertext, in Base64. Anybody can open it if there is no present secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct SealedSecret(String);

impl SealedSecret {
    pub(super) fn new(next: &Secret, present: Option<&Secret>) -> Self {
        let (mut nonce, mut text) = ([0; NONCE_LEN], next.reveal().as_bytes().to_vec());
        SystemRandom::new().fill(&mut nonce).expect("the system has random numbers");
        let sealed =
            key(present).seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text);
        sealed.expect("a secret is short");
        Self(STANDARD.encode([&nonce[..], &text].concat()))
    }

    /// `None` if it was sealed with another secret.
    pub(super) fn open(&self, present: Option<&Secret>) -> Option<Secret> {
        let mut bytes = STANDARD.decode(&self.0).ok()?;
        let (nonce, text) = bytes.split_first_chunk_mut()?;
        let text = key(present).open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), text).ok()?;
        Secret::parse(str::from_utf8(text).ok()?).ok()
    }
}

fn key(secret: Option<&Secret>) -> LessSafeKey {
    let material = Salt::new(HKDF_SHA256, b"ringkv").extract(secret.map_or("", Secret::reveal).as_bytes());
    LessSafeKey::new(material.expand(&[b"next secret"], &CHACHA20_POLY1305).expect("a key is short").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_present_secret_opens_it() {
        let [present, next] = ["present", "next"].map(|text| Secret::new(text.to_owned()));
        let sealed = SealedSecret::new(&next, Some(&present));
        assert_eq!([Some(&present), Some(&next), None].map(|key| sealed.open(key)), [Some(next.clone()), None, None]);
        assert_eq!(SealedSecret("AAAA".to_owned()).open(None), None);
    }
}

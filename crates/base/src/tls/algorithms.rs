//! Names the algorithms of certificates that cannot be verified. rustls reports them as lists of bytes.

use tokio_rustls::rustls::pki_types::{SignatureVerificationAlgorithm, alg_id};
use tokio_rustls::rustls::{CertificateError, Error};

/// The size of a `SubjectPublicKeyInfo` with an RSA key of 2048 bits and the smallest exponent, without its header.
const RSA_KEY_BYTES_MIN: usize = 288;

/// Object identifiers in DER, and what they stand for.
const NAMES: [(&[u8], &str); 17] = [
    (b"\x06\x07\x2a\x86\x48\xce\x3d\x04\x01", "ECDSA with SHA-1"),
    (b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x01", "ECDSA with SHA-224"),
    (b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x04", "ECDSA with SHA-512"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x04", "RSA with MD5"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x05", "RSA with SHA-1"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0e", "RSA with SHA-224"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a", "RSA-PSS with parameters of its own"),
    (b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x03\x02", "DSA with SHA-256"),
    (b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x03\x0a", "ECDSA with SHA3-256"),
    (b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x03\x0e", "RSA with SHA3-256"),
    (b"\x06\x03\x2b\x65\x71", "Ed448"),
    (b"\x06\x07\x2a\x86\x48\xce\x38\x04\x01", "DSA"),
    (b"\x06\x05\x2b\x81\x04\x00\x21", "P-224"),
    (b"\x06\x05\x2b\x81\x04\x00\x23", "P-521"),
    (b"\x06\x05\x2b\x81\x04\x00\x0a", "secp256k1"),
    (b"\x06\x09\x2b\x24\x03\x03\x02\x08\x01\x01", "Brainpool"),
    (b"\x06\x08\x2a\x81\x1c\xcf\x55\x01\x82\x2d", "SM2"),
];

/// Why no signature of this kind can be verified, and what to do.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnsupportedAlgorithm {
    #[error(
        "a certificate is signed by {0}, which ringkv cannot verify; have the certificates of nodes and clients signed \
         by RSA or ECDSA with SHA-256 or SHA-384 (openssl -sha256), or by Ed25519"
    )]
    Signature(&'static str),
    #[error(
        "an authority has a key of the type {0}, whose signatures ringkv cannot verify; use an authority with a key of \
         RSA (2048 bits or more), P-256, P-384 or Ed25519"
    )]
    Key(&'static str),
}

impl UnsupportedAlgorithm {
    /// The algorithm that `error` objects to, if that is its cause.
    pub(super) fn of(error: &Error) -> Option<Self> {
        match error {
            Error::InvalidCertificate(CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id,
                ..
            }) => Some(Self::Signature(name(signature_algorithm_id))),
            Error::InvalidCertificate(CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext {
                public_key_algorithm_id,
                ..
            }) => Some(Self::Key(name(public_key_algorithm_id))),
            _ => None,
        }
    }
}

/// What is wrong with the key of an authority, if anything. `key` is the content of its `SubjectPublicKeyInfo`.
pub(super) fn unsupported_key(
    key: &[u8],
    supported: &[&dyn SignatureVerificationAlgorithm],
) -> Option<UnsupportedAlgorithm> {
    // It begins with the algorithm: a tag, the length, which is one byte for all that are supported, and the content.
    let algorithm = key.get(2..).zip(key.get(1)).and_then(|(rest, &length)| rest.get(..length.into())).unwrap_or(key);
    if !supported.iter().any(|known| known.public_key_alg_id().as_ref() == algorithm) {
        return Some(UnsupportedAlgorithm::Key(name(algorithm)));
    }
    let is_short = algorithm == alg_id::RSA_ENCRYPTION.as_ref() && key.len() < RSA_KEY_BYTES_MIN;
    is_short.then_some(UnsupportedAlgorithm::Key("RSA with fewer than 2048 bits"))
}

/// The name of the algorithm with this `AlgorithmIdentifier`.
fn name(algorithm: &[u8]) -> &'static str {
    let known = NAMES.iter().find(|(identifier, _)| memchr::memmem::find(algorithm, identifier).is_some());
    known.map_or("\"unknown\" (`openssl x509 -text` shows it)", |&(_, name)| name)
}

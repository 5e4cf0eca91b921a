//! Reads certificates and private keys from PEM files, with errors that name the file and say what to do.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_rustls::rustls;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::provider;
use crate::util::byte_order_mark;

/// Why TLS cannot be used as configured.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A setting is missing, or does not fit another one.
    #[error("{0}")]
    Settings(String),
    /// The library cannot offer the protocol.
    #[error("cannot set up TLS: {0}")]
    Setup(#[from] rustls::Error),
    /// A file cannot be read or does not hold what it should.
    #[error("cannot use {}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with it. It quotes nothing of the file.
        reason: String,
    },
}

impl TlsError {
    pub(super) fn file(path: &Path, reason: impl Into<String>) -> Self {
        Self::File { path: path.to_owned(), reason: reason.into() }
    }
}

/// The contents of a file. A device or a pipe is refused, since reading it might never end.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    const BYTES_MAX: u64 = 4 << 20;
    let failed = |error: std::io::Error| TlsError::file(path, error.to_string());
    let metadata = path.metadata().map_err(failed)?;
    if !metadata.is_file() || metadata.len() > BYTES_MAX {
        return Err(TlsError::file(path, "it must be a regular file of at most 4 MiB"));
    }
    // A byte order mark would hide the section behind it. Files that were joined have one at the start of each part.
    let text = std::fs::read(path).map_err(failed)?;
    let text: Vec<u8> = text.split_inclusive(|&byte| byte == b'\n').flat_map(byte_order_mark::strip).copied().collect();
    byte_order_mark::complaint(&text).map_or(Ok(text), |complaint| Err(TlsError::file(path, format!("it {complaint}"))))
}

/// All certificates of a file, one at least.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    match CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err(TlsError::file(path, "it must hold complete certificates in PEM format")),
    }
}

/// A certificate chain with its private key.
pub(super) fn identity(cert_file: &Path, key_file: &Path) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let chain = certificates(cert_file)?;
    let key = PrivateKeyDer::from_pem_slice(&read(key_file)?)
        .map_err(|_| TlsError::file(key_file, "it must hold a private key in PEM format, without a passphrase"))?;
    match CertifiedKey::from_der(chain, key, &provider()) {
        Ok(identity) => Ok(Arc::new(identity.into())),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err(TlsError::file(key_file, format!("it is not the key of the certificate in {}", cert_file.display())))
        }
        Err(rustls::Error::InvalidCertificate(error)) => Err(TlsError::file(
            cert_file,
            format!("it must be an X.509 certificate of version 3, such as one with a subjectAltName ({error})"),
        )),
        Err(_) => Err(TlsError::file(key_file, "the key must be RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519")),
    }
}

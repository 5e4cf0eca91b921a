//! A node that runs but turns this client away, and which argument would help.

use std::io::{self, ErrorKind};

use ringkv_base::health::node_report::sanitize;
use tokio_rustls::rustls::{self, AlertDescription, CertificateError};

use super::resp::TlsExpected;

/// Why a node does not serve this client, and will not at the next attempt either.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("{0}; give the password with RINGKV_PASSWORD, --password or --config")]
    NoPassword(String),
    #[error("{0}; check --user and the password, which is taken from RINGKV_PASSWORD, --password or --config")]
    WrongPassword(String),
    #[error("{0}; log in with a --user who may do that")]
    NoPermission(String),
    #[error("DENIED the node is in protected mode; ask from its own machine, or give it a password")]
    Protected,
    #[error("the port expects TLS; add --tls and --cacert, or --tls-replication yes for a node that joins")]
    ExpectsTls,
    #[error("the port does not speak TLS; name the node's TLS port, or connect without TLS")]
    SpeaksNoTls,
    #[error("the node demands a client certificate; add --cert and --key")]
    NoCertificate,
    #[error("the node does not accept this client's certificate ({0}); its log says why")]
    WrongCertificate(rustls::Error),
    #[error("{0}; connect by a name that the node's certificate has, or give one with --sni")]
    WrongName(rustls::Error),
    #[error("the node's certificate is not trusted ({0}); name its authority with --cacert")]
    UnknownAuthority(rustls::Error),
    #[error("the TLS handshake failed: {0}")]
    Handshake(rustls::Error),
}

impl Refusal {
    /// The refusal that an error reply stands for, by its code.
    pub(super) fn of_reply(reply: &str) -> Option<Self> {
        let text = sanitize(reply.trim_end_matches('.'));
        Some(match text.split(' ').next()? {
            "NOAUTH" => Self::NoPassword(text),
            "WRONGPASS" => Self::WrongPassword(text),
            "NOPERM" => Self::NoPermission(text),
            "DENIED" => Self::Protected,
            _ => return None,
        })
    }

    /// `error`, as a refusal if TLS has caused it.
    pub(super) fn explain(error: io::Error) -> io::Error {
        if matches!(error.get_ref(), Some(cause) if cause.is::<TlsExpected>()) {
            return Self::ExpectsTls.into();
        }
        let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) else { return error };
        let refusal = match cause {
            rustls::Error::InvalidMessage(_) => Self::SpeaksNoTls,
            rustls::Error::AlertReceived(AlertDescription::CertificateRequired) => Self::NoCertificate,
            rustls::Error::AlertReceived(_) => Self::WrongCertificate(cause.clone()),
            rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            ) => Self::WrongName(cause.clone()),
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
                Self::UnknownAuthority(cause.clone())
            }
            _ => Self::Handshake(cause.clone()),
        };
        refusal.into()
    }

    /// Whether `error` was made of a refusal.
    pub(crate) fn is_cause_of(error: &io::Error) -> bool {
        matches!(error.get_ref(), Some(cause) if cause.is::<Self>())
    }
}

impl From<Refusal> for io::Error {
    fn from(refusal: Refusal) -> Self {
        Self::new(ErrorKind::PermissionDenied, refusal)
    }
}

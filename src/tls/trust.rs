//! Decides whether to trust the certificate of the other side.
//!
//! rustls verifies chains and signatures. Two things are added, because setups that work with Redis rely on them: a
//! self-signed certificate that is itself in the CA file is accepted, and nodes do not compare host names.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};

use super::files::{self, TlsError};
use super::provider;

/// The certificates of a CA file.
#[derive(Debug)]
struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
}

impl Authorities {
    fn load(path: &Path) -> Result<Self, TlsError> {
        let (certificates, mut roots) = (files::certificates(path)?, RootCertStore::empty());
        roots.add_parsable_certificates(certificates.iter().cloned());
        if roots.is_empty() {
            return Err(TlsError::file(path, "none of its certificates is valid"));
        }
        Ok(Self { certificates, roots: Arc::new(roots) })
    }

    /// Overrules the objection that an authority's certificate is used by an end entity, if it is one of these very
    /// certificates. Its period of validity was checked before, and has errors of its own.
    fn accept_own(&self, certificate: &CertificateDer<'_>, verified: Result<(), Error>) -> Result<(), Error> {
        match verified {
            Err(Error::InvalidCertificate(CertificateError::Other(_))) if self.certificates.contains(certificate) => {
                Ok(())
            }
            verified => verified,
        }
    }
}

/// Whether a server's certificate has to name the host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HostName {
    Checked,
    Ignored,
}

/// Verifies the certificates of servers.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    authorities: Authorities,
    host_name: HostName,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    pub(super) fn new(ca_cert_file: &Path, host_name: HostName) -> Result<Self, TlsError> {
        let algorithms = provider().signature_verification_algorithms;
        Ok(Self { authorities: Authorities::load(ca_cert_file)?, host_name, algorithms })
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (parsed, roots) = (ParsedCertificate::try_from(certificate)?, &self.authorities.roots);
        let verified =
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, self.algorithms.all);
        self.authorities.accept_own(certificate, verified)?;
        if self.host_name == HostName::Checked {
            verify_server_name(&parsed, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Verifies the certificates of clients.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    authorities: Authorities,
    standard: Arc<dyn ClientCertVerifier>,
    is_mandatory: bool,
}

impl ClientVerifier {
    pub(super) fn new(ca_cert_file: &Path, is_mandatory: bool) -> Result<Self, TlsError> {
        let authorities = Authorities::load(ca_cert_file)?;
        let standard = WebPkiClientVerifier::builder_with_provider(Arc::clone(&authorities.roots), provider())
            .build()
            .map_err(|error| TlsError::file(ca_cert_file, error.to_string()))?;
        Ok(Self { authorities, standard, is_mandatory })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.standard.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.standard.verify_client_cert(certificate, intermediates, now).map(|_| ());
        self.authorities.accept_own(certificate, verified).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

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
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme,
};

use super::algorithms::{self, UnsupportedAlgorithm};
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

    /// The verdict on `certificate`, given that of rustls. If it is one of these very certificates, it may be an
    /// authority's and its signature does not matter. Its period of validity was checked before, and has errors of its own.
    fn judge(&self, certificate: &CertificateDer<'_>, verified: Result<(), Error>) -> Result<(), Error> {
        let Err(error) = verified else { return Ok(()) };
        let is_own = self.certificates.contains(certificate);
        match (UnsupportedAlgorithm::of(&error), error) {
            (Some(_), _) | (_, Error::InvalidCertificate(CertificateError::Other(_))) if is_own => Ok(()),
            (Some(unsupported), _) => Err(Error::Other(OtherError(Arc::new(unsupported)))),
            (None, error) => Err(error),
        }
    }
}

/// Refuses authorities whose signatures cannot be verified, as far as their keys and the node's own certificate show it.
/// Otherwise the node would start, and then turn away all clients and nodes.
pub(super) fn check_algorithms(ca_cert_file: &Path, cert_file: &Path) -> Result<(), TlsError> {
    let (authorities, chain) = (Authorities::load(ca_cert_file)?, files::certificates(cert_file)?);
    let Some((own, intermediates)) = chain.split_first().filter(|(own, _)| !authorities.certificates.contains(own))
    else {
        return Ok(());
    };
    let supported = provider().signature_verification_algorithms.all;
    let keys = authorities
        .roots
        .roots
        .iter()
        .map(|root| algorithms::unsupported_key(&root.subject_public_key_info, supported));
    if let Some([first, ..]) = keys.collect::<Option<Vec<_>>>().as_deref() {
        return Err(TlsError::file(ca_cert_file, first.to_string()));
    }
    let parsed = ParsedCertificate::try_from(own)?;
    let verified = verify_server_cert_signed_by_trust_anchor(
        &parsed,
        &authorities.roots,
        intermediates,
        UnixTime::now(),
        supported,
    );
    // Other objections do not count: the node's own certificate may be of another authority than those of its clients.
    match verified.err().as_ref().and_then(UnsupportedAlgorithm::of) {
        Some(unsupported) => Err(TlsError::file(cert_file, unsupported.to_string())),
        None => Ok(()),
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
        self.authorities.judge(certificate, verified)?;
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
        self.authorities.judge(certificate, verified).map(|()| ClientCertVerified::assertion())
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

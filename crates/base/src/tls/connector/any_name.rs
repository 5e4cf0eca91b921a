//! A client that trusts every certificate of its authorities, as `redis-cli` does.
//!
//! OpenSSL before 3.2 gives a certificate without extensions version 1 of X.509, and so do the instructions of Redis.
//! rustls reads only version 3. Version 1 has nothing to check but its period and its signature, which is done here with
//! the algorithms of rustls. Such a certificate has to be signed by one of the authorities directly.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{
    CertificateDer, PrivateKeyDer, ServerName, SignatureVerificationAlgorithm, UnixTime,
};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme, crypto,
};
use x509_cert::der::asn1::{AnyRef, BitStringRef};
use x509_cert::der::{Any, Decode, Encode, Tag, Tagged};
use x509_cert::spki::SubjectPublicKeyInfoRef;
use x509_cert::time::Time;

use crate::tls::files::{self, TlsError};
use crate::tls::provider;
use crate::tls::trust::{HostName, ServerVerifier};

/// Makes `config` trust every certificate of these authorities, and present this certificate and key, of any version.
pub(super) fn configure(
    config: &mut ClientConfig,
    ca_cert_file: &Path,
    identity: Option<(&Path, &Path)>,
) -> Result<(), TlsError> {
    let mut authorities = RootCertStore::empty();
    authorities.add_parsable_certificates(files::certificates(ca_cert_file)?);
    let standard = ServerVerifier::new(ca_cert_file, HostName::Ignored)?;
    let algorithms = provider().signature_verification_algorithms;
    config.dangerous().set_certificate_verifier(Arc::new(Verifier { standard, authorities, algorithms }));
    if let Some((cert_file, key_file)) = identity {
        config.client_auth_cert_resolver = identity_of_any_version(cert_file, key_file)?;
    }
    Ok(())
}

fn identity_of_any_version(cert_file: &Path, key_file: &Path) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let chain = files::certificates(cert_file)?;
    let key = PrivateKeyDer::from_pem_slice(&files::read(key_file)?).ok();
    let key = key.and_then(|key| provider().key_provider.load_private_key(key).ok());
    match (Version1::parse(&chain[0]), key) {
        (Some(own), Some(key)) if key.public_key().is_none_or(|public| *public == *own.key_info) => {
            Ok(Arc::new(CertifiedKey::new(chain, key).into()))
        }
        (Some(_), Some(_)) => {
            Err(TlsError::file(key_file, format!("it is not the key of the certificate in {}", cert_file.display())))
        }
        (_, _) => files::identity(cert_file, key_file),
    }
}

#[derive(Debug)]
struct Verifier {
    /// For certificates of version 3.
    standard: ServerVerifier,
    authorities: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn verify(&self, certificate: &Version1, now: UnixTime) -> Result<(), CertificateError> {
        if now.as_secs() < certificate.not_before {
            return Err(CertificateError::NotValidYet);
        }
        if now.as_secs() > certificate.not_after {
            return Err(CertificateError::Expired);
        }
        let all = self.algorithms.all.iter().copied();
        let algorithms: Vec<_> =
            all.filter(|known| *known.signature_alg_id() == *certificate.algorithm.value()).collect();
        let issuers = self.authorities.roots.iter().filter(|root| *root.subject == *certificate.issuer.value());
        // rustls keeps the key of an authority without its tag and length.
        let mut keys =
            issuers.map(|root| AnyRef::new(Tag::Sequence, &root.subject_public_key_info)?.to_der()).peekable();
        keys.peek().ok_or(CertificateError::UnknownIssuer)?;
        let is_genuine = keys
            .any(|key| key.is_ok_and(|key| is_signed(&key, &algorithms, &certificate.signed, &certificate.signature)));
        is_genuine.then_some(()).ok_or(CertificateError::BadSignature)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match Version1::parse(certificate) {
            Some(certificate) => Ok(self.verify(&certificate, now).map(|()| ServerCertVerified::assertion())?),
            None => self.standard.verify_server_cert(certificate, intermediates, server_name, ocsp_response, now),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(Version1 { key_info, .. }) = Version1::parse(certificate) else {
            return self.standard.verify_tls12_signature(message, certificate, signature);
        };
        let algorithms = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signature.scheme);
        match algorithms {
            Some((_, algorithms)) if is_signed(&key_info, algorithms, message, signature.signature()) => {
                Ok(HandshakeSignatureValid::assertion())
            }
            _ => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(certificate) {
            Some(Version1 { key_info, .. }) => {
                crypto::verify_tls13_signature_with_raw_key(message, &key_info.into(), signature, &self.algorithms)
            }
            None => self.standard.verify_tls13_signature(message, certificate, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

/// Whether `signature` was made of `message` with one of `algorithms`. `key` is a `SubjectPublicKeyInfo`.
fn is_signed(key: &[u8], algorithms: &[&dyn SignatureVerificationAlgorithm], message: &[u8], signature: &[u8]) -> bool {
    let Ok(key) = SubjectPublicKeyInfoRef::from_der(key) else { return false };
    let (Ok(kind), Some(key)) = (Any::encode_from(&key.algorithm), key.subject_public_key.as_bytes()) else {
        return false;
    };
    let mut fitting = algorithms.iter().filter(|algorithm| *algorithm.public_key_alg_id() == *kind.value());
    fitting.any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
}

/// A certificate of version 1 (RFC 5280, section 4.1).
struct Version1 {
    /// The part that the signature covers, from which all other fields are.
    signed: Vec<u8>,
    algorithm: Any,
    issuer: Any,
    /// In seconds since 1970.
    not_before: u64,
    not_after: u64,
    /// The `SubjectPublicKeyInfo` with its tag and length.
    key_info: Vec<u8>,
    signature: Vec<u8>,
}

impl Version1 {
    /// `None` for anything else, which is left to rustls: later versions have more fields.
    ///
    /// The serial number and the names are not decoded. OpenSSL writes and accepts some that RFC 5280 forbids, and an issuer
    /// has to be compared byte for byte.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let [signed, repeated_algorithm, signature] = fields(AnyRef::from_der(bytes).ok()?)?;
        let [serial_number, algorithm, issuer, period, _subject, key_info] = fields(signed)?;
        let [not_before, not_after] = fields(period)?;
        if serial_number.tag() != Tag::Integer || algorithm != repeated_algorithm {
            return None;
        }
        Some(Self {
            signed: signed.to_der().ok()?,
            algorithm: algorithm.into(),
            issuer: issuer.into(),
            not_before: unix_seconds(not_before)?,
            not_after: unix_seconds(not_after)?,
            key_info: key_info.to_der().ok()?,
            signature: signature.decode_as::<BitStringRef<'_>>().ok()?.as_bytes()?.to_vec(),
        })
    }
}

/// The fields of a sequence that has exactly so many.
fn fields<const COUNT: usize>(sequence: AnyRef<'_>) -> Option<[AnyRef<'_>; COUNT]> {
    sequence.decode_as::<Vec<AnyRef<'_>>>().ok()?.try_into().ok()
}

/// A time before 1970, which the library refuses, is 0.
fn unix_seconds(time: AnyRef<'_>) -> Option<u64> {
    match (time.tag(), time.value()) {
        (Tag::UtcTime, [b'5' | b'6', ..]) => Some(0),
        (Tag::GeneralizedTime, text) if text < b"1970".as_slice() => Some(0),
        _ => Some(Time::from_der(&time.to_der().ok()?).ok()?.to_unix_duration().as_secs()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_in_both_forms_and_before_1970() {
        for (tag, text, expected) in [
            (Tag::UtcTime, "700101000001Z", Some(1)),
            (Tag::UtcTime, "691231230000Z", Some(0)),
            (Tag::UtcTime, "24022912345xZ", None),
            (Tag::GeneralizedTime, "19000101000000Z", Some(0)),
            (Tag::GeneralizedTime, "21000301000000Z", Some(4_107_542_400)),
        ] {
            assert_eq!(unix_seconds(AnyRef::new(tag, text.as_bytes()).unwrap()), expected, "{text}");
        }
    }
}

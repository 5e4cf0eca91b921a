//! An authority, and the one certificate that all nodes share.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, Error, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use ringkv_base::time::WallClock;

const DAY: Duration = Duration::from_hours(24);
const AUTHORITY_DAYS: u32 = 20 * 365;
/// Apple's systems refuse a certificate of a server that lives for more than 825 days.
pub(super) const NODE_DAYS: u32 = 820;

pub(super) struct Authority {
    params: CertificateParams,
    key: KeyPair,
}

fn params(name: &str, hosts: Vec<String>, days: u32) -> Result<CertificateParams, Error> {
    let now: SystemTime = UNIX_EPOCH + Duration::from_millis(WallClock::System.now().0);
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    // The clocks of other machines may be behind.
    params.not_before = (now - DAY).into();
    params.not_after = (now + DAY * days).into();
    Ok(params)
}

impl Authority {
    /// A new one, or the one with this `key` in PEM.
    pub(super) fn new(name: &str, key: Option<&str>) -> Result<Self, Error> {
        let mut params = params(name, Vec::new(), AUTHORITY_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Ok(Self { params, key: key.map_or_else(KeyPair::generate, KeyPair::from_pem)? })
    }

    pub(super) fn key(&self) -> String {
        self.key.serialize_pem()
    }

    pub(super) fn certificate(&self) -> Result<String, Error> {
        Ok(self.params.self_signed(&self.key)?.pem())
    }

    /// A certificate and its key in one text, so that a renewal replaces both at once.
    pub(super) fn certify(&self, hosts: Vec<String>) -> Result<String, Error> {
        let (mut params, key) = (params("ringkv", hosts, NODE_DAYS)?, KeyPair::generate()?);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        // Python requires it from 3.13 on.
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(&key, &Issuer::from_params(&self.params, &self.key))?.pem() + &key.serialize_pem())
    }
}

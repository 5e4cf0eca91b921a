//! When the certificates of a node expire. All nodes often have the same one, so that would end the whole cluster at once.

use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_cert::Certificate;
use x509_cert::der::Decode;

use crate::time::UnixMs;

/// A certificate expires soon in its last 30 days, or in the last fifth of a short life. Tools renew it before that.
const WARNING_SECONDS: i64 = 30 * 24 * 3600;
const WARNING_DIVISOR: i64 = 5;

/// The life of a certificate, in Unix seconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Life {
    ends: i64,
    began: i64,
}

impl Life {
    fn of(certificate: &Certificate) -> Self {
        let validity = certificate.tbs_certificate().validity();
        let [ends, began] =
            [validity.not_after, validity.not_before].map(|time| time.to_unix_duration().as_secs().cast_signed());
        Self { ends, began }
    }

    pub fn seconds_left(self, now: UnixMs) -> i64 {
        self.ends - (now.0 / 1000).cast_signed()
    }

    fn ends_soon(self, now: UnixMs) -> bool {
        self.seconds_left(now) < WARNING_SECONDS.min((self.ends - self.began) / WARNING_DIVISOR)
    }
}

/// Each is `None` if the files do not tell.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    /// That of the node's own chain which ends first.
    pub own: Option<Life>,
    /// That of its authority. The file may have others, which do not matter.
    pub authority: Option<Life>,
}

impl Expiry {
    pub(super) fn of(chain: &[CertificateDer<'_>], trusted: &[CertificateDer<'_>]) -> Self {
        let [chain, trusted] = [chain, trusted]
            .map(|all| all.iter().filter_map(|der| Certificate::from_der(der).ok()).collect::<Vec<_>>());
        let issuer = chain.last().map(|last| last.tbs_certificate().issuer());
        let authorities = trusted.iter().filter(|authority| Some(authority.tbs_certificate().subject()) == issuer);
        Self { own: chain.iter().map(Life::of).min(), authority: authorities.map(Life::of).max() }
    }

    /// The seconds that are left, if one of them expires soon.
    pub fn soon(self, now: UnixMs) -> Option<i64> {
        self.own
            .into_iter()
            .chain(self.authority)
            .filter(|life| life.ends_soon(now))
            .map(|life| life.seconds_left(now))
            .min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_that_is_renewed_in_time_raises_nothing() {
        let ends_soon =
            |days: i64, day: u64| Life { began: 0, ends: days * 86_400 }.ends_soon(UnixMs(day * 86_400_000));
        assert_eq!([334, 336, 400].map(|day| ends_soon(365, day)), [false, true, true]);
        assert_eq!([20, 25].map(|day| ends_soon(30, day)), [false, true]);
    }
}

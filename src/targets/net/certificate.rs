//! Reads the validity period of a certificate file.
//!
//! Nothing is verified here. The dates tell operators which file to renew, and probes when to reconnect.

use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use quorate_domain::base::{time::Time, x509::Certificate};

/// A certificate's validity period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Validity {
    pub(crate) from: Time,
    pub(crate) until: Time,
}

impl Validity {
    /// The validity of the first certificate in PEM text, which is the leaf of a chain.
    pub(crate) fn of_pem(pem: &[u8]) -> Option<Self> {
        Self::of_der(&CertificateDer::from_pem_slice(pem).ok()?)
    }

    pub(crate) fn of_der(der: &[u8]) -> Option<Self> {
        let (from, until) = Certificate::parse(der)?.validity()?;
        Some(Self { from, until })
    }
}

/// Whether a certificate is X.509 v1.
pub(crate) fn is_v1(der: &[u8]) -> bool {
    Certificate::parse(der).is_some_and(|certificate| certificate.is_v1)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn parses_certificate_validity() {
        for (from, until) in [((1999, 3, 1), (2049, 12, 31)), ((2020, 1, 2), (2051, 6, 7))] {
            let mut params = CertificateParams::default();
            let at = |(year, month, day)| date_time_ymd(year, month, day);
            (params.not_before, params.not_after) = (at(from), at(until));
            let pem = params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem();
            let read = Validity::of_pem(pem.as_bytes()).unwrap();
            let expected = |date| Time(at(date).unix_timestamp() * 1000);
            assert_eq!(read, Validity { from: expected(from), until: expected(until) });
        }
        assert_eq!(
            Validity::of_pem(b"-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n"),
            None
        );
        assert_eq!(Validity::of_pem(b""), None);
    }
}

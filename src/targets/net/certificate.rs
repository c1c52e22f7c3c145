//! Reads the validity period of a certificate file.
//!
//! Nothing is verified here. The dates only tell operators which file to renew, and when.

use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use quorate_domain::base::time::Time;

/// The time in which a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Validity {
    pub(crate) from: Time,
    pub(crate) until: Time,
}

impl Validity {
    /// That of the first certificate in PEM text: the holder's own, whatever follows it.
    pub(crate) fn of_pem(pem: &[u8]) -> Option<Self> {
        Self::of_der(&CertificateDer::from_pem_slice(pem).ok()?)
    }

    /// `Certificate { signed { [0] version?, serial, algorithm, issuer, validity { from, until } … } … }`
    pub(crate) fn of_der(der: &[u8]) -> Option<Self> {
        let (_, certificate, _) = element(der)?;
        let (_, signed, _) = element(certificate)?;
        let (tag, _, after) = element(signed)?;
        let mut rest = if tag == VERSION { after } else { signed };
        for _ in 0..3 {
            (_, _, rest) = element(rest)?;
        }
        let (_, validity, _) = element(rest)?;
        let (from, rest) = time(validity)?;
        let (until, _) = time(rest)?;
        Some(Self { from, until })
    }
}

/// Whether a certificate is X.509 v1, which has no version field.
pub(crate) fn is_v1(der: &[u8]) -> bool {
    let first_field = || element(element(element(der)?.1)?.1);
    first_field().is_some_and(|(tag, ..)| tag != VERSION)
}

/// Tags of DER.
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// An element's tag, its content, and what follows it.
fn element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (tag, rest) = der.split_first()?;
    let (first, rest) = rest.split_first()?;
    let (length, rest) = if *first < 0x80 {
        (usize::from(*first), rest)
    } else {
        let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
        let length = bytes.iter().try_fold(0_usize, |length, byte| {
            length.checked_mul(256)?.checked_add(usize::from(*byte))
        });
        (length?, rest)
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((*tag, content, rest))
}

/// A time, and what follows it.
fn time(der: &[u8]) -> Option<(Time, &[u8])> {
    let (tag, text, rest) = element(der)?;
    let text = std::str::from_utf8(text).ok()?.strip_suffix('Z')?;
    let text = match tag {
        // two digits of the year: from 50 on they are of the last century
        UTC_TIME if text < "50" => format!("20{text}"),
        UTC_TIME => format!("19{text}"),
        GENERALIZED_TIME => text.to_owned(),
        _ => return None,
    };
    let at = jiff::civil::DateTime::strptime("%Y%m%d%H%M%S", text).ok()?;
    let at = at.to_zoned(jiff::tz::TimeZone::UTC).ok()?;
    Some((Time(at.timestamp().as_millisecond()), rest))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn the_validity_of_a_certificate_is_read() {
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

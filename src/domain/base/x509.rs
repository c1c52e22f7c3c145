//! Locates the fields of a DER certificate, including X.509 v1, which rustls cannot parse. Nothing is verified here.

use super::time::Time;

const VERSION_TAG: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// A certificate's fields. Each is the content of its DER element, unless it says otherwise.
#[derive(Clone, Copy, Debug)]
pub struct Certificate<'d> {
    /// Whether it has no version field.
    pub is_v1: bool,
    pub issuer: &'d [u8],
    pub subject: &'d [u8],
    /// The `SubjectPublicKeyInfo`.
    pub key_info: &'d [u8],
    /// The `SubjectPublicKeyInfo`, including its tag and length.
    pub encoded_key_info: &'d [u8],
    /// The bytes that the issuer signed.
    pub signed: &'d [u8],
    pub signature_algorithm: &'d [u8],
    pub signature: &'d [u8],
    validity: &'d [u8],
}

impl<'d> Certificate<'d> {
    pub fn parse(mut der: &'d [u8]) -> Option<Self> {
        let mut outer = take_element(&mut der)?.content;
        let signed = take_element(&mut outer)?;
        let mut fields = signed.content;
        let is_v1 = take_element(&mut fields)?.tag != VERSION_TAG;
        if !is_v1 {
            take_element(&mut fields)?; // the serial number
        }
        let [algorithm, issuer, validity, subject, key_info] =
            [(); 5].map(|()| take_element(&mut fields));
        let [_algorithm, signature] = [(); 2].map(|()| take_element(&mut outer));
        Some(Self {
            is_v1,
            issuer: issuer?.content,
            subject: subject?.content,
            key_info: key_info?.content,
            encoded_key_info: key_info?.encoded,
            signed: signed.encoded,
            signature_algorithm: algorithm?.content,
            signature: bit_string_bytes(signature?)?,
            validity: validity?.content,
        })
    }

    /// The start and end of the validity period.
    pub fn validity(&self) -> Option<(Time, Time)> {
        let mut times = self.validity;
        Some((
            parse_der_time(take_element(&mut times)?)?,
            parse_der_time(take_element(&mut times)?)?,
        ))
    }
}

/// The algorithm identifier and the key in the content of a `SubjectPublicKeyInfo`.
pub fn public_key(mut key_info: &[u8]) -> Option<(&[u8], &[u8])> {
    Some((take_element(&mut key_info)?.content, bit_string_bytes(take_element(&mut key_info)?)?))
}

#[derive(Clone, Copy)]
struct DerElement<'d> {
    tag: u8,
    content: &'d [u8],
    encoded: &'d [u8],
}

/// Takes the first element off `der`.
fn take_element<'d>(der: &mut &'d [u8]) -> Option<DerElement<'d>> {
    let all = *der;
    let (&[tag, first], rest) = all.split_first_chunk::<2>()?;
    let (length, rest) = if first < 0x80 {
        (usize::from(first), rest)
    } else {
        let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
        let length = bytes.iter().try_fold(0_usize, |length, byte| {
            length.checked_mul(256)?.checked_add(usize::from(*byte))
        });
        (length?, rest)
    };
    let (content, rest) = rest.split_at_checked(length)?;
    *der = rest;
    Some(DerElement { tag, content, encoded: &all[..all.len() - rest.len()] })
}

/// The bytes of a DER bit string, or `None` if its last byte has unused bits.
fn bit_string_bytes(element: DerElement<'_>) -> Option<&[u8]> {
    element.content.strip_prefix(&[0])
}

fn parse_der_time(element: DerElement<'_>) -> Option<Time> {
    let text = std::str::from_utf8(element.content).ok()?.strip_suffix('Z')?;
    let text = match element.tag {
        // Two-digit years from 50 on are in the 20th century.
        UTC_TIME if text < "50" => format!("20{text}"),
        UTC_TIME => format!("19{text}"),
        GENERALIZED_TIME => text.to_owned(),
        _ => return None,
    };
    let at = jiff::civil::DateTime::strptime("%Y%m%d%H%M%S", text).ok()?;
    // Measure the time since the epoch directly. A jiff `Timestamp` cannot hold the end of 9999-12-31, the date that
    // stands for "no expiry".
    let since_epoch = at.duration_since(jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0));
    Some(Time(since_epoch.as_secs() * 1000))
}

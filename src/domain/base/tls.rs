//! Rewrites the errors of rustls as sentences with a remedy.
//!
//! It works on text, because the HTTP, gRPC and S3 clients flatten their causes into strings.

/// The other end of a connection.
#[derive(Clone, Copy, Debug)]
pub struct TlsErrorContext {
    /// For example `the server`.
    pub name: &'static str,
    /// Where quorate gets the CAs for this peer. It completes the advice "Add its CA to …".
    pub trust: &'static str,
}

impl TlsErrorContext {
    /// A server whose CA is configured in `trust`.
    pub const fn server(trust: &'static str) -> Self {
        Self { name: "the server", trust }
    }

    /// Replaces the TLS error at the end of `text`, if there is one.
    pub fn explain(self, text: &str) -> String {
        let found = ERROR_PREFIXES
            .iter()
            .filter_map(|(start, kind)| Some((text.find(start)?, start, kind)));
        let Some((at, start, kind)) = found.min_by_key(|(at, ..)| *at) else {
            return text.to_owned();
        };
        // Some clients repeat a cause for each layer that wraps it.
        let detail = text[at + start.len()..].split(start).next().unwrap_or_default();
        let (detail, peer) = (detail.trim_matches([':', ' ']), self.name);
        let sentence = match kind {
            TlsErrorKind::Certificate => {
                format!("{peer}'s certificate {}", self.explain_certificate_error(detail))
            }
            TlsErrorKind::Alert => format!("{peer} {}", explain_tls_alert(detail)),
            TlsErrorKind::Missing => format!("{peer} sent no certificate. Configure one there"),
            TlsErrorKind::NotTls => format!(
                "the handshake failed, because {peer} does not speak TLS. Check the port and the URL's scheme"
            ),
            TlsErrorKind::Incompatible => format!("{peer} {INCOMPATIBLE_PEER_HINT}"),
            TlsErrorKind::Protocol => format!(
                "{peer} broke the TLS protocol during or after the handshake. Check for a proxy in between"
            ),
        };
        format!("{}{sentence}", &text[..at])
    }

    fn explain_certificate_error(self, detail: &str) -> String {
        let has = |parts: &[&str]| parts.iter().any(|part| detail.contains(part));
        if let Some(names) = detail.strip_prefix("certificate not valid for name ") {
            let (expected, valid) = names.split_once("; certificate ").unwrap_or((names, ""));
            return match valid.strip_prefix("is only valid for ") {
                Some(valid) => format!(
                    "is not valid for {expected}, only for {}. Use one of those names, or reissue it",
                    valid.replace("DnsName(", "").replace("IpAddress(", "").replace(')', "")
                ),
                None => {
                    format!("has no subject alternative name. Reissue it with {expected} as one")
                }
            };
        }
        if has(&["UnknownIssuer", "BadSignature"]) {
            return format!("is not signed by a trusted CA. Add its CA to {}", self.trust);
        }
        let known = CERTIFICATE_ERROR_HINTS.iter().find(|(parts, _)| has(parts));
        known.map_or_else(
            || format!("is malformed or breaks a constraint of its CA ({detail}). Reissue it"),
            |(_, text)| (*text).to_owned(),
        )
    }
}

enum TlsErrorKind {
    Certificate,
    Alert,
    Missing,
    NotTls,
    Incompatible,
    Protocol,
}

/// How the messages of rustls begin.
const ERROR_PREFIXES: [(&str, TlsErrorKind); 11] = [
    ("invalid peer certificate", TlsErrorKind::Certificate),
    ("received fatal alert", TlsErrorKind::Alert),
    ("peer sent no certificates", TlsErrorKind::Missing),
    ("received corrupt message", TlsErrorKind::NotTls),
    ("peer is incompatible", TlsErrorKind::Incompatible),
    ("peer doesn't support any known protocol", TlsErrorKind::Incompatible),
    ("peer misbehaved", TlsErrorKind::Protocol),
    ("received unexpected message", TlsErrorKind::Protocol),
    ("received unexpected handshake message", TlsErrorKind::Protocol),
    ("cannot decrypt peer's message", TlsErrorKind::Protocol),
    ("peer sent excess record size", TlsErrorKind::Protocol),
];

const CERTIFICATE_ERROR_HINTS: [(&[&str], &str); 9] = [
    (
        &["CaUsedAsEndEntity"],
        "is a CA certificate, as self-signed ones often are. Reissue it with CA:FALSE",
    ),
    (&["UnsupportedCertVersion"], "is X.509 v1. Reissue it as v3, with a subject alternative name"),
    (&["certificate expired", "Expired"], "has expired. Renew it, or correct the clock"),
    (&["not valid yet", "NotValidYet"], "is not valid yet. Compare the clocks of both hosts"),
    (&["NotValidForName"], "is for another name. Use a name that it lists, or reissue it"),
    (
        &["extended key usage", "InvalidPurpose"],
        "does not allow this use. Reissue it with serverAuth for a server, or clientAuth for a client",
    ),
    (
        &["UnsupportedSignatureAlgorithm"],
        "uses an unsupported algorithm. Reissue it with SHA-256 and a P-256 or 2048-bit RSA key",
    ),
    (&["Revoked", "Distrusted"], "is revoked. Replace it"),
    (
        &["ApplicationVerificationFailure"],
        "is not the one that it published. Unless it was just renewed, check for a proxy in between",
    ),
];

const INCOMPATIBLE_PEER_HINT: &str = "cannot complete the handshake. Allow TLS 1.2 or 1.3 with standard ciphers there, and \
    check whether it requires a client certificate";

fn explain_tls_alert(name: &str) -> &'static str {
    match name.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default() {
        "CertificateRequired" | "NoCertificate" => {
            "requires a client certificate. Configure one that it trusts"
        }
        "CertificateExpired" => {
            "rejects quorate's certificate as expired. Renew it, or compare the clocks of both hosts"
        }
        "UnknownCA" => "rejects quorate's certificate. Add its CA to those that are trusted there",
        "BadCertificate"
        | "CertificateUnknown"
        | "UnsupportedCertificate"
        | "CertificateRevoked"
        | "AccessDenied"
        | "DecryptError" => {
            "rejects quorate's certificate, or requires one. Its own log gives the reason"
        }
        "ProtocolVersion"
        | "HandshakeFailure"
        | "InsufficientSecurity"
        | "NoApplicationProtocol" => INCOMPATIBLE_PEER_HINT,
        "UnrecognisedName" => "has no certificate for this host name. Check the URL",
        _ => "aborted the TLS handshake. Its own log gives the reason",
    }
}

//! Finds out why a port gave no answer, and suggests a fix.
//!
//! A TLS rejection proves that something is listening. With TLS 1.3, the handshake succeeds before the server checks
//! the client's certificate, and the rejection is lost if the client has already sent its request. After a broken
//! connection, a second one is therefore opened that sends no request and waits for the rejection. Timeouts and closed
//! ports are not retried. A request that could not be sent is reported differently from one without an answer.

use std::{future::Future, io, sync::Arc, time::Duration};

use rustls::{AlertDescription, CertificateError, pki_types::ServerName};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{
    certificate::Validity,
    dns,
    http::{ETCD_MEMBER_PEER, RequestFailure, find_tls_error},
    tls_files::{self, TlsFiles},
};
use crate::kubernetes::forward;
use quorate_domain::{
    base::{text, time::Time},
    etcd::probe::reading::UnknownReadingCause,
    inventory::Tls,
};

/// The time limit of each diagnostic step.
const DIAGNOSIS_STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for a TLS rejection after the handshake, which takes one round trip.
const TLS_REJECTION_WAIT: Duration = Duration::from_secs(1);

/// Awaits a request. If its connection broke, looks for a local fault, or for a TLS rejection on a connection that
/// sends nothing.
pub(crate) async fn with_failure_diagnosis<T>(
    files: Option<&Tls>,
    url: &str,
    limit: Duration,
    question: impl Future<Output = Result<T, RequestFailure>>,
) -> Result<T, RequestFailure> {
    match question.await {
        Err(silence)
            if silence.may_be_tls_rejection() && forward::pod_port_for_url(url).is_none() =>
        {
            if let Some(detail) =
                diagnose_local_fault(url, &silence, limit.min(DIAGNOSIS_STEP_TIMEOUT)).await
            {
                return Err(RequestFailure::new(UnknownReadingCause::LocalFault, detail));
            }
            let heard = tokio::time::timeout(
                limit.min(DIAGNOSIS_STEP_TIMEOUT),
                Box::pin(diagnose_tls_rejection(files, url)),
            )
            .await;
            let refusal = heard.ok().flatten();
            Err(refusal
                .map_or(silence, |detail| RequestFailure::new(UnknownReadingCause::Tls, detail)))
        }
        answer => answer,
    }
}

/// Why the request never left this machine, if it did not. In that case it is not evidence about the member.
async fn diagnose_local_fault(
    url: &str,
    silence: &RequestFailure,
    limit: Duration,
) -> Option<String> {
    if silence.detail.contains("Network is unreachable") {
        return Some(
            "quorate's host has no route to this address; check that host's network".into(),
        );
    }
    if silence.detail.contains("Too many open files") {
        return Some(
            "quorate has too many open files; raise its hard limit (RLIMIT_NOFILE)".into(),
        );
    }
    let url = reqwest::Url::parse(url).ok()?;
    let name = url.domain()?;
    let found = tokio::time::timeout(limit, dns::resolve((name, 0))).await;
    let is_known = found.is_ok_and(|found| found.is_ok_and(|mut found| found.next().is_some()));
    let text = || {
        format!(
            "the name {name} does not resolve on quorate's host; check DNS, or use an IP address"
        )
    };
    (!is_known).then(text)
}

/// Tries a TLS handshake and explains why the port rejects quorate. `None` if it does not.
async fn diagnose_tls_rejection(files: Option<&Tls>, url: &str) -> Option<String> {
    let url = reqwest::Url::parse(url).ok()?;
    let host = url.host_str()?.trim_matches(['[', ']']);
    let (at, name) = ((host, url.port_or_known_default()?), ServerName::try_from(host).ok()?);
    let speaks_tls = url.scheme() == "https";
    let papers = match files.filter(|_| speaks_tls) {
        Some(files) => Some(TlsFiles::load(files).await.ok()?),
        None => None,
    };
    let papers = papers.as_deref();
    let config = papers
        .map_or_else(|| tls_files::build_client_config(None, None), |papers| papers.config.clone());
    let config = config.ok()?;
    let tcp = dns::connect(at).await.ok()?;
    let shaken = TlsConnector::from(Arc::new(config)).connect(name.to_owned(), tcp).await;
    if !speaks_tls {
        let answered = shaken.map_or_else(|error| peer_spoke_tls(&error), |_| true);
        let text = "the port uses TLS, but the inventory has an http:// URL; use https:// and set the CA \
                    in `etcd.tls`";
        return answered.then(|| text.into());
    }
    match shaken {
        Ok(stream) => wait_for_tls_rejection(stream, papers).await,
        Err(error) if peer_spoke_tls(&error) => {
            Some(describe_tls_error(find_tls_error(&error)?, papers))
        }
        Err(_) => speaks_http(at).await.then(|| {
            "the port uses plain HTTP, but the inventory has an https:// URL; use http://".into()
        }),
    }
}

/// Waits for a rejection after a successful handshake. `None` if none arrives.
async fn wait_for_tls_rejection(
    mut stream: TlsStream<TcpStream>,
    papers: Option<&TlsFiles>,
) -> Option<String> {
    let first = tokio::time::timeout(TLS_REJECTION_WAIT, stream.read_u8()).await.ok()?;
    let error = first.err()?;
    Some(find_tls_error(&error).map_or_else(
        || explain_handshake_rejection(AlertDescription::CertificateUnknown, papers),
        |error| describe_tls_error(error, papers),
    ))
}

/// Whether the other side spoke TLS in a failed handshake. A different protocol is not a rejection.
fn peer_spoke_tls(error: &io::Error) -> bool {
    find_tls_error(error).is_some_and(|error| !matches!(error, rustls::Error::InvalidMessage(_)))
}

async fn speaks_http(at: (&str, u16)) -> bool {
    let asked = async {
        let mut tcp = dns::connect(at).await?;
        tcp.write_all(b"GET /version HTTP/1.0\r\n\r\n").await?;
        let mut start = [0; 5];
        tcp.read_exact(&mut start).await?;
        Ok::<_, io::Error>(start == *b"HTTP/")
    };
    asked.await.unwrap_or(false)
}

fn describe_tls_error(error: &rustls::Error, papers: Option<&TlsFiles>) -> String {
    match error {
        rustls::Error::AlertReceived(alert) => explain_handshake_rejection(*alert, papers),
        rustls::Error::InvalidCertificate(why) => explain_untrusted_certificate(why, papers),
        other => ETCD_MEMBER_PEER.explain(&other.to_string()),
    }
}

/// Explains why the member rejected quorate's handshake.
fn explain_handshake_rejection(alert: AlertDescription, papers: Option<&TlsFiles>) -> String {
    let own = papers.and_then(|papers| Some((papers, papers.files.cert_file.as_deref()?)));
    let Some((papers, file)) = own else {
        return format!(
            "the member requires a client certificate ({alert:?}), but none is configured; set \
             `etcd.tls.cert_file` and `key_file`"
        );
    };
    let whose = format!("quorate's client certificate {}", file.display());
    let now = Time(jiff::Timestamp::now().as_millisecond());
    match (papers.client_cert_validity(), alert) {
        (Some(Validity { until, .. }), _) if until < now => {
            format!("{whose} expired on {}; renew it", text::time(until))
        }
        (Some(Validity { from, .. }), _) if now < from => {
            format!(
                "{whose} is not valid before {}; correct the clock, or reissue the certificate",
                text::time(from)
            )
        }
        (_, AlertDescription::CertificateExpired) => {
            format!(
                "the member rejects {whose} as expired, but it is valid by quorate's clock; compare the hosts' clocks"
            )
        }
        (_, AlertDescription::UnknownCA) => format!(
            "the member does not trust the issuer of {whose}; use a certificate signed by a CA in the members' \
             --trusted-ca-file"
        ),
        (
            _,
            AlertDescription::ProtocolVersion
            | AlertDescription::HandshakeFailure
            | AlertDescription::InsufficientSecurity,
        ) => format!(
            "the member and quorate have no TLS version or cipher suite in common ({alert:?}); allow TLS 1.2 or 1.3 \
             with standard ciphers (--tls-min-version, --cipher-suites)"
        ),
        _ => format!(
            "the member rejects {whose} ({alert:?}); search its log for \"rejected connection\""
        ),
    }
}

/// Explains why quorate rejected the member's certificate.
fn explain_untrusted_certificate(why: &CertificateError, papers: Option<&TlsFiles>) -> String {
    match why {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the member's server certificate expired; renew it on that host (etcd reloads it without a restart)"
                .into()
        }
        CertificateError::UnknownIssuer => match papers {
            Some(papers) => format!(
                "the member's server certificate is not signed by the CA in {} (`etcd.tls.ca_file`)",
                papers.files.ca_file.display()
            ),
            None => "the member uses TLS, but no CA is configured; set `etcd.tls.ca_file`".into(),
        },
        other => ETCD_MEMBER_PEER.explain(&rustls::Error::from(other.clone()).to_string()),
    }
}

#[cfg(test)]
mod tests;

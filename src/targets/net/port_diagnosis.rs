//! Finds out why a port gave no answer, and suggests a fix.
//!
//! A refusal proves that something is listening. With TLS 1.3, the handshake succeeds before the server checks the
//! client's certificate, and the refusal is lost if the client has already sent its request. A broken connection is
//! therefore followed by one that only listens. Timeouts and closed ports are not retried. A request that could not be
//! sent is reported differently from one without an answer.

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
    http::{Silence, tls_error},
    tls_files::{self, TlsFiles},
};
use crate::kubernetes::forward;
use quorate_domain::{base::time::Time, etcd::probe::reading::Cause, inventory::Tls};

/// Limit of all of it.
const KNOCK: Duration = Duration::from_secs(3);
/// How long a refusal may take after the handshake: one way there and back.
const AFTER_HANDSHAKE: Duration = Duration::from_secs(1);

/// The question's answer; where its connection broke, what the port says to one that asks for nothing.
pub(crate) async fn or_refusal<T>(
    files: Option<&Tls>,
    url: &str,
    limit: Duration,
    question: impl Future<Output = Result<T, Silence>>,
) -> Result<T, Silence> {
    match question.await {
        Err(silence) if silence.may_be_refusal() && forward::to(url).is_none() => {
            if let Some(detail) = unasked(url, &silence, limit.min(KNOCK)).await {
                return Err(Silence { cause: Cause::Blind, detail });
            }
            let heard = tokio::time::timeout(limit.min(KNOCK), Box::pin(knock(files, url))).await;
            let refusal = heard.ok().flatten();
            Err(refusal.map_or(silence, |detail| Silence { cause: Cause::Tls, detail }))
        }
        answer => answer,
    }
}

/// Why the question never left this machine; `None` where it did. Then nothing is known of whoever was
/// to answer it.
async fn unasked(url: &str, silence: &Silence, limit: Duration) -> Option<String> {
    if silence.detail.contains("Network is unreachable") {
        return Some("this machine has no route to its address: look at its network".into());
    }
    if silence.detail.contains("Too many open files") {
        return Some("quorate has too many open files: raise its hard limit".into());
    }
    let url = reqwest::Url::parse(url).ok()?;
    let name = url.domain()?;
    let found = tokio::time::timeout(limit, dns::resolve((name, 0))).await;
    let is_known = found.is_ok_and(|found| found.is_ok_and(|mut found| found.next().is_some()));
    let text =
        || format!("the name {name} does not resolve here: look at DNS, or write the address");
    (!is_known).then(text)
}

/// What the port refuses, in words for people; `None` where it refuses nothing.
async fn knock(files: Option<&Tls>, url: &str) -> Option<String> {
    let url = reqwest::Url::parse(url).ok()?;
    let host = url.host_str()?.trim_matches(['[', ']']);
    let (at, name) = ((host, url.port_or_known_default()?), ServerName::try_from(host).ok()?);
    let speaks_tls = url.scheme() == "https";
    let papers = match files.filter(|_| speaks_tls) {
        Some(files) => Some(TlsFiles::of(files).await.ok()?),
        None => None,
    };
    let papers = papers.as_deref();
    let config =
        papers.map_or_else(|| tls_files::config(None, None), |papers| papers.config.clone());
    let config = config.ok()?;
    let tcp = dns::connect(at).await.ok()?;
    let shaken = TlsConnector::from(Arc::new(config)).connect(name.to_owned(), tcp).await;
    if !speaks_tls {
        let answered = shaken.map_or_else(|error| has_tls_answer(&error), |_| true);
        let text = "the port speaks TLS and the inventory says http://: write https://, and who is \
                    trusted in `etcd.tls`";
        return answered.then(|| text.into());
    }
    match shaken {
        Ok(stream) => after_handshake(stream, papers).await,
        Err(error) if has_tls_answer(&error) => Some(describe(tls_error(&error)?, papers)),
        Err(_) => speaks_http(at).await.then(|| {
            "the port speaks plain HTTP and the inventory says https://: write http://".into()
        }),
    }
}

/// What comes after a handshake that succeeded: nothing, where we are welcome.
async fn after_handshake(
    mut stream: TlsStream<TcpStream>,
    papers: Option<&TlsFiles>,
) -> Option<String> {
    let first = tokio::time::timeout(AFTER_HANDSHAKE, stream.read_u8()).await.ok()?;
    let error = first.err()?;
    Some(tls_error(&error).map_or_else(
        || refused(AlertDescription::CertificateUnknown, papers),
        |error| describe(error, papers),
    ))
}

/// Whether a handshake failed by what somebody said in TLS: what speaks something else is no refusal.
fn has_tls_answer(error: &io::Error) -> bool {
    tls_error(error).is_some_and(|error| !matches!(error, rustls::Error::InvalidMessage(_)))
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

fn describe(error: &rustls::Error, papers: Option<&TlsFiles>) -> String {
    match error {
        rustls::Error::AlertReceived(alert) => refused(*alert, papers),
        rustls::Error::InvalidCertificate(why) => distrusted(why, papers),
        other => format!("TLS fails: {other}"),
    }
}

/// The member does not take us.
fn refused(alert: AlertDescription, papers: Option<&TlsFiles>) -> String {
    let own = papers.and_then(|papers| Some((papers, papers.files.cert_file.as_deref()?)));
    let Some((papers, file)) = own else {
        return format!(
            "it wants a client certificate ({alert:?}), and the inventory names none: set \
             `etcd.tls.cert_file` and `key_file`"
        );
    };
    let whose = format!("the client certificate {} of quorate", file.display());
    let now = Time(jiff::Timestamp::now().as_millisecond());
    match (papers.validity(), alert) {
        (Some(Validity { until, .. }), _) if until < now => {
            format!("{whose} expired on {until}: renew it")
        }
        (Some(Validity { from, .. }), _) if now < from => {
            format!("{whose} is not valid before {from}: set the clock right, or renew it")
        }
        (_, AlertDescription::CertificateExpired) => {
            format!("it takes {whose} for expired, and here it is valid: compare the hosts' clocks")
        }
        (_, AlertDescription::UnknownCA) => format!(
            "it does not know who signed {whose}: take one that the authority in the members' \
             --trusted-ca-file signed"
        ),
        (
            _,
            AlertDescription::ProtocolVersion
            | AlertDescription::HandshakeFailure
            | AlertDescription::InsufficientSecurity,
        ) => format!(
            "no way to speak TLS is common to it and quorate ({alert:?}): allow TLS 1.2 or 1.3 with \
             usual ciphers (--tls-min-version, --cipher-suites)"
        ),
        _ => format!("it refuses {whose} ({alert:?}): its log says why (\"rejected connection\")"),
    }
}

/// We do not take the member.
fn distrusted(why: &CertificateError, papers: Option<&TlsFiles>) -> String {
    match why {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "its server certificate expired: renew it on that host (etcd reads it without a restart)"
                .into()
        }
        CertificateError::UnknownIssuer => match papers {
            Some(papers) => format!(
                "its server certificate is not signed by the authority in {} (`etcd.tls.ca_file`)",
                papers.files.ca_file.display()
            ),
            None => "it speaks TLS, and the inventory names no authority to trust: set \
                     `etcd.tls.ca_file`"
                .into(),
        },
        other => format!("its server certificate is not valid for this address: {other}"),
    }
}

#[cfg(test)]
mod tests;

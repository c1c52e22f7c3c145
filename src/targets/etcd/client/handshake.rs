//! Remembers what a channel's TCP and TLS handshakes depended on.
//!
//! An established connection keeps working after a certificate has expired, quorate's TLS files have changed or the
//! member's name has moved to another machine. It then no longer shows what a new client would find.

use std::{
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
};

use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::{
    clock::now,
    net::{certificate::Validity, dns, http::host, tls_files::TlsFiles},
};
use quorate_domain::{base::time::Time, inventory::Tls};

#[derive(Clone, Debug)]
struct Handshake {
    address: IpAddr,
    tls: Option<TlsSession>,
}

#[derive(Clone, Debug)]
struct TlsSession {
    files: Arc<TlsFiles>,
    /// The first expiry among the member's certificates and those in `files`.
    valid_until: Time,
}

impl Handshake {
    fn of_tls(stream: &TlsStream<TcpStream>, files: Arc<TlsFiles>) -> Option<Self> {
        let (tcp, session) = stream.get_ref();
        let mut expiries = Vec::new();
        for der in session.peer_certificates()? {
            expiries.push(Validity::of_der(der)?.until);
        }
        // A CA bundle may hold certificates that had already expired, and that this handshake did not need.
        let now = now();
        expiries.extend(files.expiries.iter().copied().filter(|until| *until > now));
        let tls = TlsSession { files, valid_until: expiries.into_iter().min()? };
        Some(Self { address: tcp.peer_addr().ok()?.ip(), tls: Some(tls) })
    }
}

/// The latest handshake of a channel, which reconnects by itself. Empty unless the channel runs directly over TCP.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastHandshake(Arc<Mutex<Option<Handshake>>>);

impl LastHandshake {
    pub(super) fn record_plain(&self, stream: &TcpStream) {
        self.set(stream.peer_addr().ok().map(|peer| Handshake { address: peer.ip(), tls: None }));
    }

    pub(super) fn record_tls(&self, stream: &TlsStream<TcpStream>, files: Option<Arc<TlsFiles>>) {
        self.set(files.and_then(|files| Handshake::of_tls(stream, files)));
    }

    fn set(&self, handshake: Option<Handshake>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = handshake;
    }

    fn latest(&self) -> Option<Handshake> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn is_recorded(&self) -> bool {
        self.latest().is_some()
    }

    /// Whether no certificate has expired by `now`, the TLS files are unchanged, and `url` still resolves to the
    /// address that was connected to.
    pub(crate) async fn is_current(&self, tls: Option<&Tls>, url: &str, now: Time) -> bool {
        let Some(handshake) = self.latest() else { return false };
        if let Some(session) = &handshake.tls {
            let Some(tls) = tls.filter(|_| now < session.valid_until) else { return false };
            if !TlsFiles::load(tls).await.is_ok_and(|files| Arc::ptr_eq(&files, &session.files)) {
                return false;
            }
        }
        let Ok(mut addresses) = dns::resolve((host(url), 0)).await else { return false };
        addresses.any(|at| at.ip() == handshake.address)
    }
}

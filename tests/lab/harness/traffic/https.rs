//! An HTTPS server on loopback, for the services that an API server or its client calls.

use std::sync::Arc;

use axum::Router;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsAcceptor;

use crate::harness::Certs;

/// Serves the routes until the test process ends. `routes` receives the server's URL, which is also returned.
pub(crate) async fn serve(certs: &Certs, routes: impl FnOnce(&str) -> Router) -> String {
    let front = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let back = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, inner) =
        (format!("https://{}", front.local_addr().unwrap()), back.local_addr().unwrap());
    tokio::spawn(axum::serve(back, routes(&url)).into_future());
    let chain = vec![CertificateDer::from_pem_file(certs.file("server", "crt")).unwrap()];
    let key = PrivateKeyDer::from_pem_file(certs.file("server", "key")).unwrap();
    let tls = rustls::ServerConfig::builder_with_provider(quorate_targets::net::crypto::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key);
    let acceptor = TlsAcceptor::from(Arc::new(tls.unwrap()));
    tokio::spawn(async move {
        while let Ok((client, _)) = front.accept().await {
            let client = acceptor.accept(client);
            tokio::spawn(async move {
                copy_bidirectional(&mut client.await?, &mut TcpStream::connect(inner).await?).await
            });
        }
    });
    url
}

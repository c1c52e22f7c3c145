//! Opens connections to a member's API.
//!
//! The client library would parse the certificate and key for each connection, and allocate a cache of 256 unused
//! sessions. That costs 130 kB for each unresponsive member.

use std::{io, sync::Arc, time::Duration};

use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig,
    pki_types::{InvalidDnsNameError, ServerName},
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;
use tonic::{
    codegen::http::{Uri, uri::InvalidUri},
    transport::{Channel, Endpoint},
};
use tower::ServiceExt as _;

use super::handshake::LastHandshake;
use crate::{
    kubernetes::forward::ForwardedPodPort,
    net::{
        dns,
        http::host,
        tls_files::{self, CredentialError, TlsFiles},
    },
};
use quorate_domain::inventory::Tls;

/// The ALPN identifier of HTTP/2, which gRPC needs.
const ALPN_HTTP2: &[u8] = b"h2";

/// Why a channel cannot be set up. It is about quorate's own configuration, and not evidence about the member.
#[derive(Debug, thiserror::Error)]
pub(super) enum ChannelError {
    #[error("invalid host in {url}: {source}")]
    Host { url: String, source: InvalidDnsNameError },
    #[error("{url}: {source}")]
    Url { url: String, source: InvalidUri },
    #[error(transparent)]
    Credentials(#[from] CredentialError),
}

/// A channel to an `https://` URL that connects on first use. It records each connection in `handshake`.
pub(super) async fn tls_channel(
    files: Option<&Tls>,
    url: &str,
    limit: Duration,
    handshake: LastHandshake,
) -> Result<Channel, ChannelError> {
    let name = ServerName::try_from(host(url).to_owned());
    let name = name.map_err(|source| ChannelError::Host { url: url.into(), source })?;
    let origin: Uri =
        url.parse().map_err(|source| ChannelError::Url { url: url.into(), source })?;
    let (config, loaded) = grpc_tls_config(files).await?;
    let connector = TlsConnector::from(Arc::new(config));
    let mut http = dns::connector();
    http.set_connect_timeout(Some(limit));
    let wanted = origin.clone();
    let connect = tower::service_fn(move |_: Uri| {
        let (connector, name) = (connector.clone(), name.clone());
        let (handshake, loaded) = (handshake.clone(), loaded.clone());
        let connected = http.clone().oneshot(wanted.clone());
        async move {
            let stream = connected.await.map_err(io::Error::other)?.into_inner();
            let stream = connector.connect(name, stream).await?;
            if stream.get_ref().1.alpn_protocol() != Some(ALPN_HTTP2) {
                return Err(io::Error::other(
                    "the port speaks TLS but not HTTP/2, so it is not an etcd client port",
                ));
            }
            handshake.record_tls(&stream, loaded);
            Ok(TokioIo::new(stream))
        }
    });
    // Use a placeholder `http://` URL, because the library rejects `https://` unless it does the TLS itself. The
    // connector above dials the real address, and `origin` puts that address in the requests.
    let endpoint = Endpoint::from_static("http://member").origin(origin).connect_timeout(limit);
    Ok(endpoint.connect_with_connector_lazy(connect))
}

/// Like `tls_channel`, for an `http://` URL.
pub(super) fn plain_channel(
    endpoint: &Endpoint,
    limit: Duration,
    handshake: LastHandshake,
) -> Channel {
    let mut http = dns::connector();
    http.set_connect_timeout(Some(limit));
    endpoint.connect_with_connector_lazy(http.map_response(move |stream: TokioIo<TcpStream>| {
        handshake.record_plain(stream.inner());
        stream
    }))
}

/// Like `tls_channel`, but through a port forward to a pod, and for `http://` URLs too.
pub(super) async fn port_forward_channel(
    port: ForwardedPodPort,
    files: Option<&Tls>,
    url: &str,
    limit: Duration,
) -> Result<Channel, ChannelError> {
    let origin: Uri =
        url.parse().map_err(|source| ChannelError::Url { url: url.into(), source })?;
    let name = ServerName::try_from(host(url).to_owned());
    let name = name.map_err(|source| ChannelError::Host { url: url.into(), source })?;
    let is_secure = url.starts_with("https://");
    let config = if is_secure { Some(Arc::new(grpc_tls_config(files).await?.0)) } else { None };
    let connect = tower::service_fn(move |_: Uri| {
        let (port, config, name) = (port.clone(), config.clone(), name.clone());
        async move {
            let stream = port.open().await?;
            Ok::<_, io::Error>(TokioIo::new(match config {
                Some(config) => {
                    Either::Left(TlsConnector::from(config).connect(name, stream).await?)
                }
                None => Either::Right(stream),
            }))
        }
    });
    let endpoint = Endpoint::from_static("http://member").origin(origin).connect_timeout(limit);
    Ok(endpoint.connect_with_connector_lazy(connect))
}

/// The TLS configuration for gRPC, and the files that it was built from.
async fn grpc_tls_config(
    files: Option<&Tls>,
) -> Result<(ClientConfig, Option<Arc<TlsFiles>>), CredentialError> {
    let loaded = match files {
        Some(files) => Some(TlsFiles::load(files).await?),
        None => None,
    };
    let mut config = match &loaded {
        Some(loaded) => loaded.config.clone()?,
        None => tls_files::build_client_config(None, None)?,
    };
    config.alpn_protocols = vec![ALPN_HTTP2.to_vec()];
    Ok((config, loaded))
}

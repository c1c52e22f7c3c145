//! Reaches members in pods as `kubectl port-forward` does, because their names and addresses do not work outside the
//! cluster.
//!
//! No local port is opened. A failure of the forwarding is kept distinct from a failure of the pod itself, because an
//! unresponsive API server or kubelet is not evidence about a member.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};

use hyper::body::Body as _;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, api::Portforwarder, client::UpgradeConnectionError};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio_rustls::TlsConnector;

use super::{access::KubeApiAccess, client::classify_request_error};
use crate::net::{
    error_chain::format_error_chain,
    http::{self, RequestFailure},
};
use quorate_domain::{base::text, etcd::probe::reading::UnknownReadingCause, inventory::Cluster};

/// The response size limit. A metrics page takes a third of a megabyte.
const BODY_MAX: usize = 8 << 20;

/// Kubernetes did not forward a connection. This is not evidence about the pod.
#[derive(Debug, thiserror::Error)]
#[error("cannot reach the pod through Kubernetes: {}", .0.detail)]
pub(crate) struct ForwardError(pub(crate) RequestFailure);

tokio::task_local! {
    static FORWARD: PortForwardAccess;
}

/// The API access for forwarding to a cluster's members. Empty unless the members are pods.
#[derive(Clone, Default)]
pub(crate) struct PortForwardAccess(Option<Arc<(KubeApiAccess, Arc<Cluster>)>>);

impl std::fmt::Debug for PortForwardAccess {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Forward").field(&self.0.is_some()).finish()
    }
}

impl PortForwardAccess {
    pub(crate) fn for_cluster(cluster: &Arc<Cluster>) -> Self {
        let access =
            cluster.hosting_cluster.as_ref().and_then(|_| KubeApiAccess::for_cluster(cluster));
        Self(access.map(|access| Arc::new((access, cluster.clone()))))
    }

    /// Runs `work` with this access in a task-local, where `pod_port_for_url` finds it.
    pub(crate) fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        FORWARD.scope(self.clone(), work)
    }
}

/// A port of a member's pod.
#[derive(Clone)]
pub(crate) struct ForwardedPodPort {
    way: Arc<(KubeApiAccess, Arc<Cluster>)>,
    pod: String,
    number: u16,
}

/// The pod port behind an inventory URL, if the member is a pod.
pub(crate) fn pod_port_for_url(url: &str) -> Option<ForwardedPodPort> {
    let way = FORWARD.try_with(|forward| forward.0.clone()).ok()??;
    let member = way.1.etcd.members.iter().find(|member| {
        let mut own = [&member.client, &member.peer].into_iter().chain(&member.metrics);
        own.any(|own| http::authority(own) == http::authority(url))
    })?;
    Some(ForwardedPodPort { pod: member.name.to_string(), number: http::port(url)?, way })
}

impl ForwardedPodPort {
    /// Opens a connection. A closed port is only detected at the first read.
    pub(crate) async fn open(&self) -> io::Result<PortForwardStream> {
        let unasked = |silence| io::Error::other(ForwardError(silence));
        let (access, cluster) = &*self.way;
        let ways = access.clients().await.map_err(unasked)?;
        let namespace = cluster.etcd.stateful_set().map_or("", |set| &set.namespace);
        let pods: Api<Pod> = Api::namespaced(ways.named.client.clone(), namespace);
        let mut forwarder = match pods.portforward(&self.pod, &[self.number]).await {
            Ok(forwarder) => forwarder,
            // The pod does not exist, or is not scheduled yet.
            Err(kube::Error::UpgradeConnection(UpgradeConnectionError::ProtocolSwitch(code)))
                if matches!(code.as_u16(), 400 | 404) =>
            {
                return Err(connection_refused_error());
            }
            Err(kube::Error::Api(status)) if matches!(status.code, 400 | 404) => {
                return Err(connection_refused_error());
            }
            Err(error) => {
                access.invalidate_clients();
                return Err(unasked(classify_request_error(&error)));
            }
        };
        let inner = forwarder.take_stream(self.number).ok_or_else(connection_refused_error)?;
        Ok(PortForwardStream { inner, forwarder, has_heard: false })
    }

    /// Sends a GET request and returns the body of a 200 response. `tls` is used for `https://`.
    pub(crate) async fn get(
        &self,
        url: &str,
        tls: ClientConfig,
    ) -> Result<Vec<u8>, RequestFailure> {
        let asked = async {
            let stream = self.open().await?;
            if !url.starts_with("https://") {
                return get(stream, url).await;
            }
            let name =
                ServerName::try_from(http::host(url).to_owned()).map_err(io::Error::other)?;
            let stream = TlsConnector::from(Arc::new(tls)).connect(name, stream).await?;
            // etcd's peer port closes the connection after the handshake, without an error, if the client certificate
            // does not match the source address. Say at which stage the request failed.
            let closed = |error| {
                io::Error::other(format!(
                    "the port accepted no request after the TLS handshake: {error}"
                ))
            };
            get(stream, url).await.map_err(closed)
        };
        let (code, body) = asked.await.map_err(|error| {
            let detail = http::ETCD_MEMBER_PEER.explain(&format_error_chain(&error));
            let is_ours = http::find_source::<ForwardError>(&error).is_some();
            RequestFailure::new(
                if is_ours {
                    UnknownReadingCause::LocalFault
                } else {
                    http::transport_error_cause(&error, &detail)
                },
                detail,
            )
        })?;
        let cause = if matches!(code, 401 | 403) {
            UnknownReadingCause::Auth
        } else {
            UnknownReadingCause::Unsupported
        };
        (code == 200)
            .then_some(body)
            .ok_or(RequestFailure::new(cause, format!("the server returned {code}")))
    }
}

async fn get(stream: impl AsyncRead + AsyncWrite + Unpin, url: &str) -> io::Result<(u16, Vec<u8>)> {
    let url: hyper::Uri = url.parse().map_err(io::Error::other)?;
    let request = hyper::Request::get(url.path()).header("host", url.host().unwrap_or_default());
    let request = request.body(String::new()).map_err(io::Error::other)?;
    let shaken = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = shaken.map_err(io::Error::other)?;
    let answer = async move {
        let answer = sender.send_request(request).await.map_err(io::Error::other)?;
        let (code, mut body, mut all) = (answer.status().as_u16(), answer.into_body(), Vec::new());
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            all.extend(frame.map_err(io::Error::other)?.into_data().unwrap_or_default());
            if all.len() > BODY_MAX {
                return Err(io::Error::other(format!(
                    "the response is larger than {}",
                    text::bytes(BODY_MAX as u64)
                )));
            }
        }
        Ok((code, all))
    };
    let mut answer = pin!(answer);
    tokio::select! {
        answer = &mut answer => answer,
        ended = connection => {
            ended.map_err(io::Error::other)?;
            answer.await
        }
    }
}

fn connection_refused_error() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionRefused, "Connection refused in the pod")
}

/// A connection into a pod.
pub(crate) struct PortForwardStream {
    inner: DuplexStream,
    forwarder: Portforwarder,
    /// True once the pod has sent a byte. Until then, a closed stream is reported as a refused connection.
    has_heard: bool,
}

impl Drop for PortForwardStream {
    fn drop(&mut self) {
        self.forwarder.abort();
    }
}

impl AsyncRead for PortForwardStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = to.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, to))?;
        self.has_heard |= to.filled().len() > before;
        Poll::Ready(if self.has_heard { Ok(()) } else { Err(connection_refused_error()) })
    }
}

impl AsyncWrite for PortForwardStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let has_heard = self.has_heard;
        let written = Pin::new(&mut self.inner).poll_write(cx, bytes);
        written.map_err(|error| if has_heard { error } else { connection_refused_error() })
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

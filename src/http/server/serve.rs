//! Accepts a limited number of connections, with a timeout on every wait for a client.
//!
//! Only HTTP/1.1 is served, so a limit on connections also limits requests. axum's own server would speak HTTP/2,
//! because the etcd client enables that feature of `hyper-util`. This module therefore uses hyper directly.
//!
//! [`OpenConnections`] times out headers and responses, and [`DeadlineBody`] times out bodies. Each handler limits its own work.

use std::{
    convert::Infallible,
    future::Future,
    io,
    net::IpAddr,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    Router,
    body::Body,
    http::{Uri, header::CONNECTION},
    response::{IntoResponse as _, Response},
};
use hyper::{
    Request,
    body::{Body as _, Bytes, Frame, Incoming, SizeHint},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, Sleep},
};
use tokio_util::{either::Either, sync::CancellationToken};
use tower::ServiceExt;

use super::{
    connections::{ConnectionGuard, OpenConnections, TrackedConnection},
    limits::{CONNECTIONS_MAX, RESPONSE_TIMEOUT},
    tls::Tls,
};
use crate::error::Refusal;

/// How many connections beyond the connection limit may be open because evicted ones are still closing. At this number,
/// the server accepts no new connection until one has closed.
const CLOSING_CONNECTIONS_MAX: usize = 64;

/// The timeout for a request's body, counted from the end of its headers. It allows 10 MiB at 10 Mbit/s. It slightly
/// exceeds [`RESPONSE_TIMEOUT`], so that a slow webhook gets a response before it is cut off.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// hyper's buffer size, which bounds a request's headers and the read-ahead of its body.
const BUFFER_MAX: usize = 64 << 10;

/// The interval at which connections are checked for timeouts.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The delay after a failed `accept`, for example when no file descriptor is left.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// How long a stopping server waits for a connection's first request. Clients do not retry a request that fails on a new
/// connection, and a replica that takes the lease stops its standby server while it keeps listening.
const FIRST_REQUEST_WAIT: Duration = Duration::from_secs(2);

/// The first byte of a TLS connection. No HTTP request begins with it.
const TLS_HANDSHAKE_RECORD: u8 = 0x16;

/// A request extension that says how the request reached this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Tls,
    /// Plain HTTP from this machine.
    Loopback,
    /// Plain HTTP from any other address.
    Network,
}

/// A request extension with the client's IP address. It is never used for authentication.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientIp(pub(crate) IpAddr);

/// A request extension that marks a client with a verified TLS certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VerifiedClientCert;

/// Supplies the TLS configuration for new connections, and is told of failed handshakes.
pub trait TlsProvider: Send + Sync {
    /// The current TLS configuration, or `None` for plain HTTP.
    fn tls(&self) -> Option<Arc<Tls>>;

    /// Reports a failed TLS handshake.
    fn turned_away(&self, from: Option<IpAddr>, error: &io::Error);
}

/// Serves until cancelled. It then stops accepting connections, and gives active requests up to [`RESPONSE_TIMEOUT`] to
/// finish.
pub async fn serve(
    listener: TcpListener,
    entrance: Arc<dyn TlsProvider>,
    router: Router,
    cancel: CancellationToken,
) -> io::Result<()> {
    let mut connections = OpenConnections::default();
    let mut tasks = JoinSet::new();
    let mut sweep = tokio::time::interval(TIMEOUT_CHECK_INTERVAL);
    sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            () = cancel.cancelled() => break,
            Some(ended) = tasks.join_next() => log_panic(ended),
            _ = sweep.tick(), if !tasks.is_empty() => connections.close_timed_out(Instant::now()),
            accepted = listener.accept(), if tasks.len() < CONNECTIONS_MAX + CLOSING_CONNECTIONS_MAX => {
                match accepted.map(|(stream, _)| (stream, connections.allocate_slot(CONNECTIONS_MAX))) {
                    Ok((stream, Some(connection))) => {
                        let (entrance, router) = (Arc::clone(&entrance), router.clone());
                        tasks.spawn(handle_connection(stream, ConnectionGuard(connection), entrance, router, cancel.clone()));
                    }
                    Ok((_, None)) => tracing::debug!("connection refused: all connection slots are busy"),
                    Err(error) => {
                        tracing::warn!(%error, "a connection could not be accepted");
                        tokio::time::sleep(ACCEPT_RETRY).await;
                    }
                }
            }
        }
    }
    drop(listener);
    let all = async { while tasks.join_next().await.is_some() {} };
    // Requests that are still active after the timeout are dropped with their connections.
    tokio::time::timeout(RESPONSE_TIMEOUT, all).await.unwrap_or_default();
    Ok(())
}

fn log_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "connection handler panicked: a bug in quorate");
    }
}

/// Serves one connection until the client closes it, it is evicted or times out, or the server shuts down.
async fn handle_connection(
    stream: TcpStream,
    guard: ConnectionGuard,
    entrance: Arc<dyn TlsProvider>,
    router: Router,
    cancel: CancellationToken,
) {
    // Send small responses at once. A failure here only adds latency.
    drop(stream.set_nodelay(true));
    // A dual-stack listener reports IPv4 clients as IPv4-mapped IPv6 addresses.
    let client = stream.peer_addr().ok().map(|from| ClientIp(from.ip().to_canonical()));
    let connection = Arc::clone(&guard.0);
    let has_request = CancellationToken::new();
    let stopping = || async {
        cancel.cancelled().await;
        tokio::time::timeout(FIRST_REQUEST_WAIT, has_request.cancelled()).await.unwrap_or_default();
    };
    let tls = match entrance.tls() {
        Some(tls) if tls.is_optional() => tokio::select! {
            is_tls = begins_with_handshake(&stream) => is_tls.then_some(tls),
            () = connection.wait_closed() => return,
            () = stopping() => return,
        },
        tls => tls,
    };
    let transport = match (&tls, client) {
        (Some(_), _) => Transport::Tls,
        (None, Some(ClientIp(address))) if address.is_loopback() => Transport::Loopback,
        (None, _) => Transport::Network,
    };
    let stream = TrackedStream { stream, connection: Arc::clone(&connection) };
    let (stream, certified_by) = match tls {
        None => (Either::Left(stream), None),
        Some(tls) => tokio::select! {
            shaken = tls.accept(stream) => match shaken {
                Ok((stream, certified_by)) => (Either::Right(Box::new(stream)), certified_by),
                Err(error) => return entrance.turned_away(client.map(|client| client.0), &error),
            },
            () = connection.wait_closed() => return,
            () = stopping() => return,
        },
    };
    let service = service_fn(|mut request: Request<Incoming>| {
        has_request.cancel();
        let working = Arc::new(connection.mark_busy());
        // A streaming response keeps this guard, so that its connection does not count as idle.
        request.extensions_mut().insert(Arc::clone(&working));
        request.extensions_mut().insert(transport);
        if let Some(client) = client {
            request.extensions_mut().insert(client);
        }
        let is_outdated = certified_by
            .is_some_and(|by| entrance.tls().and_then(|tls| tls.client_ca_stamp()) != Some(by));
        if certified_by.is_some() {
            request.extensions_mut().insert(VerifiedClientCert);
        }
        if let Some(plain) = without_spare_slashes(request.uri()) {
            *request.uri_mut() = plain;
        }
        let answer = router.clone().oneshot(request.map(DeadlineBody::wrap));
        async move {
            let answer = if is_outdated { Ok(reconnect_response()) } else { answer.await };
            drop(working);
            answer as Result<_, Infallible>
        }
    });
    let mut http = http1::Builder::new();
    http.max_buf_size(BUFFER_MAX);
    let mut serving = pin!(http.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        result = serving.as_mut() => return log_connection_error(result),
        () = guard.0.wait_closed() => return,
        () = stopping() => serving.as_mut().graceful_shutdown(),
    }
    tokio::select! {
        result = serving => log_connection_error(result),
        () = guard.0.wait_closed() => {}
    }
}

/// Waits for the client's first byte, and leaves it in the stream.
async fn begins_with_handshake(stream: &TcpStream) -> bool {
    let mut first = [0];
    stream.peek(&mut first).await.is_ok() && first == [TLS_HANDSHAKE_RECORD]
}

/// The response for a connection that predates a change of the client CA. It is a 503 because the certificate may still
/// be valid, and senders do not retry after a 401.
fn reconnect_response() -> Response {
    let why = "The client CA changed after this connection was opened. Reconnect and try again.";
    ([(CONNECTION, "close")], Refusal::Unavailable(why.into())).into_response()
}

/// Removes duplicate and trailing slashes, or returns `None` if there are none. Templated URLs often have them, and a
/// sender that gets a 404 drops its alerts.
fn without_spare_slashes(uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    if !path.contains("//") && !path.ends_with('/') {
        return None;
    }
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let query = uri.query().map_or_default(|query| format!("?{query}"));
    format!("/{}{query}", parts.join("/")).parse().ok()
}

/// Logs a connection error at debug level only, because disconnects and malformed requests are routine.
fn log_connection_error(result: hyper::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(%error, "connection closed with an error");
    }
}

/// A TCP stream that reports its reads and writes to its `TrackedConnection`, for the timeouts.
struct TrackedStream {
    stream: TcpStream,
    connection: Arc<TrackedConnection>,
}

impl AsyncRead for TrackedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        if buf.filled().len() > before {
            self.connection.record_read();
        }
        polled
    }
}

impl AsyncWrite for TrackedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.connection.record_write(polled.is_ready());
        polled
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.connection.record_write(polled.is_ready());
        polled
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// A request body that fails if it is not complete within `BODY_TIMEOUT`.
struct DeadlineBody {
    body: Incoming,
    deadline: Pin<Box<Sleep>>,
}

impl DeadlineBody {
    fn wrap(body: Incoming) -> Body {
        if body.is_end_stream() {
            return Body::empty();
        }
        Body::new(Self { body, deadline: Box::pin(tokio::time::sleep(BODY_TIMEOUT)) })
    }
}

impl hyper::body::Body for DeadlineBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        // Poll the deadline only when waiting, so that a body that has already arrived registers no timer.
        if frame.is_pending() && self.deadline.as_mut().poll(cx).is_ready() {
            let late = io::Error::new(io::ErrorKind::TimedOut, "timed out");
            return Poll::Ready(Some(Err(axum::Error::new(late))));
        }
        frame.map_err(axum::Error::new)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

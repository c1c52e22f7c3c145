//! Accepts a limited number of connections, with a timeout on every wait for a client.
//!
//! Only HTTP/1.1 is served, so a limit on connections also limits requests. axum's own server would speak HTTP/2,
//! because the etcd client enables that feature of `hyper-util`. This module therefore uses hyper directly.
//!
//! [`Connections`] times out headers and responses, and [`Timed`] times out bodies. Each handler limits its own work.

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
    connections::{Connection, ConnectionGuard, Connections},
    limits::{ANSWER_WITHIN, CONNECTIONS_MAX},
    tls::Tls,
};
use crate::error::Refusal;

/// Connections that were cut and are not closed yet: beyond these a new one waits for them.
const CLOSING_MAX: usize = 64;

/// From the end of a request's header to the end of its body: a body of 10 MiB takes that long at
/// 10 Mbit/s. A little more than [`ANSWER_WITHIN`], so that a webhook is answered before it is cut.
const BODY_WITHIN: Duration = Duration::from_secs(10);

/// Most bytes of a header, and of a body that are held before they are asked for.
const BUFFER_MAX: usize = 64 << 10;

/// Between two looks for connections that are overdue.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// After a failed accept (no file descriptor left).
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Where a request came from, for the log: put into each one, and nobody is let in by it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client(pub(crate) IpAddr);

/// Put into each request of a client whose certificate was taken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Certified;

/// What a new connection meets.
pub trait Entrance: Send + Sync {
    /// The TLS that is in force.
    fn tls(&self) -> Option<Arc<Tls>>;

    /// Notes that no handshake came about.
    fn turned_away(&self, from: Option<IpAddr>, error: &io::Error);
}

/// Serves until cancelled; then takes no new connection, answers what is under way, and returns
/// after [`ANSWER_WITHIN`] at the latest.
pub async fn serve(
    listener: TcpListener,
    entrance: Arc<dyn Entrance>,
    router: Router,
    cancel: CancellationToken,
) -> io::Result<()> {
    let mut connections = Connections::default();
    let mut tasks = JoinSet::new();
    let mut sweep = tokio::time::interval(SWEEP_EVERY);
    sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            () = cancel.cancelled() => break,
            Some(ended) = tasks.join_next() => log_panic(ended),
            _ = sweep.tick(), if !tasks.is_empty() => connections.sweep(Instant::now()),
            accepted = listener.accept(), if tasks.len() < CONNECTIONS_MAX + CLOSING_MAX => {
                match accepted.map(|(stream, _)| (stream, connections.take(CONNECTIONS_MAX))) {
                    Ok((stream, Some(connection))) => {
                        let (entrance, router) = (Arc::clone(&entrance), router.clone());
                        tasks.spawn(talk(stream, ConnectionGuard(connection), entrance, router, cancel.clone()));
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
    // what is still under way then is dropped with its connection
    tokio::time::timeout(ANSWER_WITHIN, all).await.unwrap_or_default();
    Ok(())
}

fn log_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "connection handler panicked: a bug in quorate");
    }
}

/// Serves one connection until its client, its seat or the server ends it.
async fn talk(
    stream: TcpStream,
    guard: ConnectionGuard,
    entrance: Arc<dyn Entrance>,
    router: Router,
    cancel: CancellationToken,
) {
    // small answers go out at once; where that cannot be set they are only later
    drop(stream.set_nodelay(true));
    // a listener for both families names an IPv4 client by an IPv6 address
    let client = stream.peer_addr().ok().map(|from| Client(from.ip().to_canonical()));
    let connection = Arc::clone(&guard.0);
    let stream = TrackedStream { stream, connection: Arc::clone(&connection) };
    let (stream, certified_by) = match entrance.tls() {
        None => (Either::Left(stream), None),
        Some(tls) => tokio::select! {
            shaken = tls.accept(stream) => match shaken {
                Ok((stream, certified_by)) => (Either::Right(Box::new(stream)), certified_by),
                Err(error) => return entrance.turned_away(client.map(|client| client.0), &error),
            },
            () = connection.is_cut() => return,
            () = cancel.cancelled() => return,
        },
    };
    let service = service_fn(|mut request: Request<Incoming>| {
        let working = Arc::new(connection.work());
        // an answer without an end holds on to it: its client is not idle
        request.extensions_mut().insert(Arc::clone(&working));
        if let Some(client) = client {
            request.extensions_mut().insert(client);
        }
        let is_outdated = certified_by
            .is_some_and(|by| entrance.tls().and_then(|tls| tls.authority()) != Some(by));
        if certified_by.is_some() {
            request.extensions_mut().insert(Certified);
        }
        if let Some(plain) = without_spare_slashes(request.uri()) {
            *request.uri_mut() = plain;
        }
        let answer = router.clone().oneshot(request.map(Timed::body));
        async move {
            let answer = if is_outdated { Ok(connect_again()) } else { answer.await };
            drop(working);
            answer as Result<_, Infallible>
        }
    });
    let mut http = http1::Builder::new();
    http.max_buf_size(BUFFER_MAX);
    let mut serving = pin!(http.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        result = serving.as_mut() => return closed(result),
        () = guard.0.is_cut() => return,
        () = cancel.cancelled() => serving.as_mut().graceful_shutdown(),
    }
    tokio::select! {
        result = serving => closed(result),
        () = guard.0.is_cut() => {}
    }
}

/// Its certificate may be good still, and a sender tries again after a 503, not after a 401.
fn connect_again() -> Response {
    let why = "The client CA changed after this connection was opened. Reconnect and try again.";
    ([(CONNECTION, "close")], Refusal::Unavailable(why.into())).into_response()
}

/// URLs are put together from a base and a path, by templates: a sender that hears 404 drops its alerts.
fn without_spare_slashes(uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    if !path.contains("//") && !path.ends_with('/') {
        return None;
    }
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    format!("/{}{query}", parts.join("/")).parse().ok()
}

/// Clients that go away or talk nonsense are no news.
fn closed(result: hyper::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(%error, "connection closed with an error");
    }
}

/// A stream that tells its seat what happens on it.
struct TrackedStream {
    stream: TcpStream,
    connection: Arc<Connection>,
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
            self.connection.heard();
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
        self.connection.wrote(polled.is_ready());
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
        self.connection.wrote(polled.is_ready());
        polled
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// A body that fails when its time is up.
struct Timed {
    body: Incoming,
    deadline: Pin<Box<Sleep>>,
}

impl Timed {
    fn body(body: Incoming) -> Body {
        if body.is_end_stream() {
            return Body::empty();
        }
        Body::new(Self { body, deadline: Box::pin(tokio::time::sleep(BODY_WITHIN)) })
    }
}

impl hyper::body::Body for Timed {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        // a body that is there at once sets no timer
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

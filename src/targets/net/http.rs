//! Read-only HTTP requests to peer ports, metrics listeners, Prometheus and Alertmanager.
//!
//! Proxy variables are ignored, because a probe must take the member's own route. Only requests to external services,
//! such as notifications, use a proxy, through `external_service_client`.

use std::{
    error::Error,
    io,
    sync::{Mutex, OnceLock, PoisonError},
    time::{Duration, Instant},
};

use reqwest::{
    ClientBuilder, Method, RequestBuilder, Url,
    header::{HeaderMap, RETRY_AFTER},
    redirect,
};

use super::{
    error_chain::append_causes,
    tls_files::{self, CredentialError, TlsFiles, read_secret},
};
use quorate_domain::{
    base::{secret::SecretFormat, text, time::format_duration, tls::TlsErrorContext},
    etcd::probe::reading::UnknownReadingCause,
    inventory::{Credentials, Endpoint, Tls},
    rules::action::{ErrorKind, Failure},
};

/// The response size limit.
const BODY_MAX: usize = 32 * 1024 * 1024;

/// How messages about TLS errors refer to an HTTPS server, and to the place where its CA is configured.
pub(crate) const HTTPS_SERVER_PEER: TlsErrorContext =
    TlsErrorContext::server("the `ca_file` for this server, or else to the system's trust store");

/// The wording of TLS errors about an etcd member.
pub(crate) const ETCD_MEMBER_PEER: TlsErrorContext =
    TlsErrorContext { name: "the member", trust: "`etcd.tls.ca_file`" };

/// What ended a failed request. Unlike [`UnknownReadingCause`], it separates quorate's own time limit and files from
/// faults of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// quorate's time limit for the request expired.
    Deadline,
    /// A certificate, key or password file could not be read, so the request was never sent.
    UnreadableFile,
    /// Anything else, usually the network or the server.
    Other,
}

impl From<&CredentialError> for Origin {
    fn from(error: &CredentialError) -> Self {
        if matches!(error, CredentialError::Read(_)) { Self::UnreadableFile } else { Self::Other }
    }
}

/// Why a request got no usable answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestFailure {
    pub(crate) cause: UnknownReadingCause,
    pub(crate) origin: Origin,
    pub(crate) detail: String,
}

impl RequestFailure {
    pub(crate) fn new(cause: UnknownReadingCause, detail: impl Into<String>) -> Self {
        Self { cause, origin: Origin::Other, detail: detail.into() }
    }

    /// The error for a request that got no answer within `limit`.
    pub(crate) fn timed_out(limit: Duration) -> Self {
        let detail = format!("no answer within {}", format_duration(limit));
        Self { cause: UnknownReadingCause::Timeout, origin: Origin::Deadline, detail }
    }

    /// The error for a request that was not sent because quorate's own credentials are unusable.
    pub(crate) fn of_credentials(cause: UnknownReadingCause, error: &CredentialError) -> Self {
        Self { cause, origin: error.into(), detail: error.to_string() }
    }

    /// Whether the server may have rejected quorate's certificate. If the server's TLS alert is lost, such a rejection
    /// looks like an established connection that broke. A failure to connect or a plain timeout is not a rejection.
    pub(crate) fn may_be_tls_rejection(&self) -> bool {
        // These messages rule out a TLS rejection: the operating system's for a failed connect, and hyper's for a
        // response that had already begun.
        let not_refusals =
            ["Connection refused", "No route to host", "unreachable", "error reading a body"];
        matches!(
            self.cause,
            UnknownReadingCause::Refused | UnknownReadingCause::Tls | UnknownReadingCause::Timeout
        ) && self.origin == Origin::Other
            && !not_refusals.iter().any(|words| self.detail.contains(words))
    }

    /// Converts to a `Failure`, prefixed with the operation `what`.
    pub(crate) fn to_failure(&self, what: &str) -> Failure {
        let kind = match self.cause {
            UnknownReadingCause::Timeout => ErrorKind::Timeout,
            UnknownReadingCause::Auth => ErrorKind::Denied,
            _ => ErrorKind::Unavailable,
        };
        Failure::new(kind, format!("{what}: {}", self.detail))
    }
}

/// The CAs that a client trusts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TrustedCas<'a> {
    /// None, for `http://` only. No system CAs are loaded, so this works on a machine without any.
    Nobody,
    /// The system's CAs.
    System,
    /// The CA in these TLS files, whose client certificate is also presented.
    Files(&'a Tls),
}

impl TrustedCas<'_> {
    /// The system's CAs if any URL uses `https://`, and otherwise none.
    pub(crate) fn for_urls<'u>(urls: impl IntoIterator<Item = &'u String>) -> Self {
        let https = urls.into_iter().any(|url| url.starts_with("https://"));
        if https { Self::System } else { Self::Nobody }
    }
}

/// An HTTP client with a timeout for each request.
#[derive(Clone, Debug)]
pub(crate) struct TimedHttpClient {
    http: reqwest::Client,
    limit: Duration,
}

impl TimedHttpClient {
    fn get(&self, url: &str) -> RequestBuilder {
        self.http.get(url).timeout(self.limit)
    }

    /// Builds a request with the client's timeout.
    pub(crate) fn request(&self, method: Method, url: Url) -> RequestBuilder {
        self.http.request(method, url).timeout(self.limit)
    }
}

/// How long the system's CAs are cached.
const SYSTEM_CA_CACHE_TTL: Duration = Duration::from_mins(10);

/// A cached client for this trust setting. It is rebuilt when its CAs or TLS files may have changed.
pub(crate) async fn client(
    trust: TrustedCas<'_>,
    limit: Duration,
) -> Result<TimedHttpClient, RequestFailure> {
    static SYSTEM_CA_CLIENT: CachedHttpClient = Mutex::new(None);
    let http = match trust {
        TrustedCas::Nobody => plain_http_client()?,
        TrustedCas::System => {
            client_with_system_cas(&SYSTEM_CA_CLIENT, direct_client_builder).await?
        }
        TrustedCas::Files(files) => {
            let papers = TlsFiles::load(files).await;
            let papers = papers
                .map_err(|why| RequestFailure::of_credentials(UnknownReadingCause::Tls, &why))?;
            client_with_tls_files(&papers)?
        }
    };
    Ok(TimedHttpClient { http, limit })
}

/// A client that trusts the CAs in these files, and a server whose own certificate is among them.
pub(crate) async fn pinning_client(
    files: &Tls,
    limit: Duration,
) -> Result<TimedHttpClient, RequestFailure> {
    let unusable =
        |why: CredentialError| RequestFailure::of_credentials(UnknownReadingCause::Tls, &why);
    let files = TlsFiles::load(files).await.map_err(unusable)?;
    let config =
        super::pinned::accept_pinned(files.config.clone().map_err(unusable)?, &files.authorities);
    let http = build_client(direct_client_builder().tls_backend_preconfigured(config))?;
    Ok(TimedHttpClient { http, limit })
}

/// A client for an external service. `https://` goes through `HTTPS_PROXY`, unless `NO_PROXY` matches. Plain HTTP never
/// uses a proxy, which could read the secret.
pub(crate) async fn external_service_client(
    url: &Url,
    limit: Duration,
) -> Result<TimedHttpClient, RequestFailure> {
    static EXTERNAL_CLIENT: CachedHttpClient = Mutex::new(None);
    let http = if url.scheme() == "https" {
        client_with_system_cas(&EXTERNAL_CLIENT, proxy_aware_client_builder).await?
    } else {
        plain_http_client()?
    };
    Ok(TimedHttpClient { http, limit })
}

/// A client for a cluster's Prometheus or Alertmanager.
pub(crate) async fn client_for(
    endpoint: &Endpoint,
    limit: Duration,
) -> Result<TimedHttpClient, RequestFailure> {
    let trust = endpoint
        .tls
        .as_ref()
        .map_or_else(|| TrustedCas::for_urls(endpoint.urls()), TrustedCas::Files);
    client(trust, limit).await
}

fn direct_client_builder() -> ClientBuilder {
    proxy_aware_client_builder().no_proxy()
}

/// A client builder that honours proxy variables. Connections are not pooled, because a reused one could hide a
/// member's current state. It uses HTTP/1, because a TLS peer port serves only gRPC over HTTP/2.
fn proxy_aware_client_builder() -> ClientBuilder {
    let builder = reqwest::Client::builder().http1_only().pool_max_idle_per_host(0);
    builder.dns_resolver(super::dns::Resolver).redirect(redirect::Policy::none())
}

fn build_client(builder: ClientBuilder) -> Result<reqwest::Client, RequestFailure> {
    builder.build().map_err(|error| classify_request_error(&error))
}

fn plain_http_client() -> Result<reqwest::Client, RequestFailure> {
    static PLAIN_HTTP_CLIENT: OnceLock<reqwest::Client> = OnceLock::new();
    if let Some(client) = PLAIN_HTTP_CLIENT.get() {
        return Ok(client.clone());
    }
    let config = tls_files::build_client_config(None, None)
        .map_err(|why| RequestFailure::of_credentials(UnknownReadingCause::Tls, &why))?;
    let client = build_client(direct_client_builder().tls_backend_preconfigured(config))?;
    Ok(PLAIN_HTTP_CLIENT.get_or_init(|| client).clone())
}

fn client_with_tls_files(papers: &TlsFiles) -> Result<reqwest::Client, RequestFailure> {
    if let Some(client) = papers.http.get() {
        return Ok(client.clone());
    }
    let config = papers
        .config
        .clone()
        .map_err(|why| RequestFailure::of_credentials(UnknownReadingCause::Tls, &why))?;
    let client = build_client(direct_client_builder().tls_backend_preconfigured(config))?;
    Ok(papers.http.get_or_init(|| client).clone())
}

/// A cached client and its creation time.
type CachedHttpClient = Mutex<Option<(Instant, reqwest::Client)>>;

/// A cached client with the system's CAs, which are slow to load from their many files.
async fn client_with_system_cas(
    known: &CachedHttpClient,
    builder: fn() -> ClientBuilder,
) -> Result<reqwest::Client, RequestFailure> {
    let known = || known.lock().unwrap_or_else(PoisonError::into_inner);
    let fresh = known().as_ref().filter(|(at, _)| at.elapsed() < SYSTEM_CA_CACHE_TTL).cloned();
    if let Some((_, client)) = fresh {
        return Ok(client);
    }
    let made = tokio::task::spawn_blocking(move || build_client(builder())).await;
    let client =
        made.map_err(|error| RequestFailure::new(UnknownReadingCause::Tls, error.to_string()))??;
    *known() = Some((Instant::now(), client.clone()));
    Ok(client)
}

/// Sends a GET request and returns the body of a successful response. Anything else is an error with a cause.
pub(crate) async fn get(
    client: &TimedHttpClient,
    url: &str,
    query: &[(&str, String)],
) -> Result<Vec<u8>, RequestFailure> {
    fetch_success_body(client.get(url).query(query)).await
}

/// Sends two GET requests to a member's TLS port, one after the other, so that they need only one handshake. They share
/// the time limit, and their connection is closed afterwards.
pub(crate) async fn get_pair(
    files: Option<&Tls>,
    limit: Duration,
    [first, second]: [&str; 2],
) -> Result<[Vec<u8>; 2], RequestFailure> {
    let config = member_tls_config(files).await?;
    // If the first connection returns to the pool late, the client starts another one and finishes it in the
    // background. Only the connect timeout bounds that attempt.
    let builder = direct_client_builder()
        .pool_max_idle_per_host(1)
        .pool_idle_timeout(None::<Duration>)
        .connect_timeout(limit);
    let http = build_client(builder.tls_backend_preconfigured(config))?;
    let began = Instant::now();
    let body = fetch_success_body(http.get(first).timeout(limit)).await?;
    let left = limit.saturating_sub(began.elapsed());
    Ok([body, fetch_success_body(http.get(second).timeout(left)).await?])
}

/// The TLS client configuration for a member's port, for a connection that the caller opens.
pub(crate) async fn member_tls_config(
    files: Option<&Tls>,
) -> Result<rustls::ClientConfig, RequestFailure> {
    let config = match files {
        Some(files) => TlsFiles::load(files).await.and_then(|papers| papers.config.clone()),
        None => tls_files::build_client_config(None, None),
    };
    config.map_err(|why| RequestFailure::of_credentials(UnknownReadingCause::Tls, &why))
}

/// Adds the endpoint's tenant header and credentials to a request.
pub(crate) async fn with_credentials(
    mut request: RequestBuilder,
    endpoint: &Endpoint,
) -> Result<RequestBuilder, CredentialError> {
    if let Some(tenant) = &endpoint.tenant_id {
        request = request.header("X-Scope-OrgID", tenant);
    }
    Ok(match &endpoint.auth {
        None => request,
        Some(Credentials::Bearer(file)) => {
            request.bearer_auth(read_secret(file, SecretFormat::Tokens).await?)
        }
        Some(Credentials::Basic(user, file)) => {
            // During a rotation, the new password is on the last line.
            let passwords = read_secret(file, SecretFormat::Password).await?;
            request.basic_auth(user, passwords.trim().lines().next_back())
        }
    })
}

/// Like [`get`], with the endpoint's tenant header and credentials.
pub(crate) async fn get_with_credentials(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    url: &str,
    query: &[(&str, String)],
) -> Result<Vec<u8>, RequestFailure> {
    let request = client.get(url).query(query);
    fetch_success_body(
        with_credentials(request, endpoint)
            .await
            .map_err(|why| RequestFailure::of_credentials(UnknownReadingCause::Auth, &why))?,
    )
    .await
}

async fn fetch_success_body(request: RequestBuilder) -> Result<Vec<u8>, RequestFailure> {
    let mut response = request.send().await.map_err(|error| classify_request_error(&error))?;
    let status = response.status();
    if matches!(status.as_u16(), 401 | 403) {
        return Err(RequestFailure::new(UnknownReadingCause::Auth, format!("HTTP {status}")));
    }
    if !status.is_success() {
        return Err(RequestFailure::new(
            UnknownReadingCause::Unsupported,
            format!("HTTP {status}"),
        ));
    }
    let mut body = Vec::new();
    while let Some(chunk) =
        response.chunk().await.map_err(|error| classify_request_error(&error))?
    {
        if body.len() + chunk.len() > BODY_MAX {
            return Err(RequestFailure::new(
                UnknownReadingCause::Unsupported,
                format!("the response is larger than {}", text::bytes(BODY_MAX as u64)),
            ));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Sends a request, and returns the status code and at most `most` bytes of the body.
pub(crate) async fn fetch_status_and_body(
    request: RequestBuilder,
    most: usize,
) -> Result<(u16, Vec<u8>), RequestFailure> {
    let reply = fetch_reply(request, most).await?;
    Ok((reply.status, reply.body))
}

/// A response with the start of its body.
#[derive(Debug)]
pub(crate) struct HttpReply {
    pub(crate) status: u16,
    pub(crate) retry_after: Option<Duration>,
    /// The target of a redirect.
    pub(crate) location: Option<String>,
    pub(crate) body: Vec<u8>,
}

/// Sends a request and reads at most `most` bytes of the response.
pub(crate) async fn fetch_reply(
    request: RequestBuilder,
    most: usize,
) -> Result<HttpReply, RequestFailure> {
    let mut response = request.send().await.map_err(|error| classify_request_error(&error))?;
    let mut body = Vec::new();
    while body.len() < most
        && let Some(chunk) =
            response.chunk().await.map_err(|error| classify_request_error(&error))?
    {
        body.extend_from_slice(&chunk);
    }
    body.truncate(most);
    let retry_after = retry_after(response.headers());
    let location = response.headers().get(reqwest::header::LOCATION);
    let location = location.and_then(|value| value.to_str().ok()).map(str::to_owned);
    Ok(HttpReply { status: response.status().as_u16(), retry_after, location, body })
}

/// The delay that a `Retry-After` header asks for, given in seconds or as a date.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    text.parse().map(Duration::from_secs).ok().or_else(|| {
        let at = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
        Duration::try_from(at.duration_since(jiff::Timestamp::now())).ok()
    })
}

/// Whether anything answers at the URL. A TLS error counts, because it also shows that quorate is not network-isolated.
pub(crate) async fn is_reachable(client: &TimedHttpClient, url: &str) -> bool {
    match client.get(url).send().await {
        Ok(_) => true,
        Err(error) => classify_request_error(&error).cause == UnknownReadingCause::Tls,
    }
}

/// Classifies a failed request. The message omits the URL, which the caller already knows.
fn classify_request_error(error: &reqwest::Error) -> RequestFailure {
    let (origin, start) = if error.is_timeout() {
        (Origin::Deadline, "no answer within the limit")
    } else {
        (Origin::Other, "no answer")
    };
    let detail = append_causes(start.to_owned(), error);
    let cause = if error.is_timeout() {
        UnknownReadingCause::Timeout
    } else {
        transport_error_cause(error, &detail)
    };
    RequestFailure { cause, origin, detail: HTTPS_SERVER_PEER.explain(&detail) }
}

/// Classifies a transport error by its type and its message `detail`.
pub(crate) fn transport_error_cause(
    error: &(dyn Error + 'static),
    detail: &str,
) -> UnknownReadingCause {
    let has = |words: &[&str]| words.iter().any(|word| detail.contains(word));
    if find_tls_error(error).is_some()
        || has(&["certificate", "handshake", "tls", "corrupt message", "fatal alert"])
    {
        UnknownReadingCause::Tls
    } else if has(&["refused", "reset", "closed", "incomplete"]) {
        UnknownReadingCause::Refused
    } else {
        UnknownReadingCause::Timeout
    }
}

/// Finds a TLS error anywhere in an error's chain, because libraries wrap it in their own.
pub(crate) fn find_tls_error<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e rustls::Error> {
    find_source(error)
}

/// Finds an error of type `E` anywhere in an error's chain.
pub(crate) fn find_source<'e, E: Error + 'static>(
    error: &'e (dyn Error + 'static),
) -> Option<&'e E> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref::<E>() {
            return Some(found);
        }
        // `io::Error::source` skips the error that it wraps, so use `get_ref`.
        let held = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = match held {
            Some(held) => Some(held),
            None => error.source(),
        };
    }
    None
}

/// `host:port` of a URL, as Prometheus writes an instance.
pub(crate) fn authority(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let rest = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    rest.rsplit_once('@').map_or(rest, |(_, host)| host)
}

/// The port of a URL, or its scheme's default.
pub(crate) fn port(url: &str) -> Option<u16> {
    Url::parse(url).ok()?.port_or_known_default()
}

/// The host of a URL or `host:port`, without brackets.
pub(crate) fn host(target: &str) -> &str {
    let authority = authority(target);
    if let Some(rest) = authority.strip_prefix('[') {
        return rest.split(']').next().unwrap_or(rest);
    }
    match authority.rsplit_once(':') {
        Some((host, port))
            if !host.contains(':') && port.bytes().all(|byte| byte.is_ascii_digit()) =>
        {
            host
        }
        _ => authority,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_host_and_authority() {
        for (target, instance, name) in [
            ("http://10.0.0.1:2379", "10.0.0.1:2379", "10.0.0.1"),
            ("https://u:p@prom.example:9090/base?x", "prom.example:9090", "prom.example"),
            ("gateway:22", "gateway:22", "gateway"),
            ("http://[fd00::1]:9090", "[fd00::1]:9090", "fd00::1"),
            ("fd00::1", "fd00::1", "fd00::1"),
            ("https://prom.example", "prom.example", "prom.example"),
        ] {
            assert_eq!((authority(target), host(target)), (instance, name), "{target}");
        }
    }

    #[tokio::test]
    async fn own_failures_are_not_refusals() {
        assert!(
            RequestFailure::new(UnknownReadingCause::Timeout, "broken pipe").may_be_tls_rejection()
        );
        let limit = Duration::from_secs(2);
        assert!(!RequestFailure::timed_out(limit).may_be_tls_rejection());
        let dir = tempfile::tempdir().unwrap();
        let files = Tls { ca_file: dir.path().join("missing"), cert_file: None, key_file: None };
        let unread = client(TrustedCas::Files(&files), limit).await.unwrap_err();
        assert_eq!(
            (unread.cause, unread.origin),
            (UnknownReadingCause::Tls, Origin::UnreadableFile)
        );
        assert!(!unread.may_be_tls_rejection());
    }

    #[tokio::test]
    async fn plain_http_needs_no_system_cas() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        drop(listener);
        let client = client(TrustedCas::Nobody, Duration::from_secs(2)).await.unwrap();
        assert_eq!(get(&client, &url, &[]).await.unwrap_err().cause, UnknownReadingCause::Refused);
        assert!(!is_reachable(&client, &url).await);
    }
}

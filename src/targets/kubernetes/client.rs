//! Builds API server clients from a kubeconfig or a pod's service account.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use hyper::{
    Uri,
    header::{HeaderValue, USER_AGENT},
};
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::{
    client::{
        legacy::{
            self,
            connect::{
                Connection,
                proxy::{SocksV5, Tunnel},
            },
        },
        proxy::matcher::Intercept,
    },
    rt::TokioExecutor,
};
use kube::{
    Client, Config,
    client::{Body, ConfigExt as _},
    config::{KubeConfigOptions, Kubeconfig},
};
use rustls::pki_types::ServerName;
use tower::{BoxError, Service, ServiceBuilder, ServiceExt as _};

use super::{
    credentials::{self, Credential, KubeCredentialCache},
    kubeconfig_error::KubeconfigError,
    proxy::{KubeProxySettings, ProxyError},
};
use crate::net::{
    error_chain::format_error_chain,
    http::{RequestFailure, transport_error_cause},
};
use quorate_domain::{
    base::{id::HostName, time::Time, tls::TlsErrorContext},
    etcd::probe::reading::{Reading, UnknownReadingCause},
    inventory::Kubernetes,
};

/// The default API server port, used unless `api_port` is set or the kubeconfig points at a control plane.
const DEFAULT_API_PORT: u16 = 6443;
/// A name in every API server's certificate, because pods use it.
const TLS_SERVER_NAME: &str = "kubernetes.default.svc";
/// The TCP keepalive interval, which detects a dead connection within half a minute.
const TCP_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// A client for one API server URL.
pub(super) struct ApiServerClient {
    /// The control plane host behind the URL, if known.
    pub(super) host: Option<HostName>,
    pub(super) url: String,
    /// The proxy that requests go through.
    pub(super) proxy: Option<String>,
    pub(super) client: Client,
}

/// The clients for all API servers of a cluster.
pub(super) struct ApiServerClients {
    /// The client for the kubeconfig's URL.
    pub(super) named: ApiServerClient,
    /// A direct client for each other control plane.
    pub(super) direct: Vec<ApiServerClient>,
}

/// The control planes of a cluster, which are probed directly.
#[derive(Clone, Default)]
pub(super) struct ControlPlanes {
    pub(super) addresses: Vec<(HostName, String)>,
    /// `kubernetes.api_port`.
    pub(super) port: Option<u16>,
}

/// Reads a kubeconfig or the pod's service account. Runs no credential plugin.
fn load_kubeconfig(way: &Kubernetes) -> Result<(Config, KubeProxySettings), KubeconfigError> {
    let unloaded = |error| KubeconfigError::Load(Arc::new(error));
    let (mut config, proxy_url) = match way {
        Kubernetes::InCluster => {
            let config = Config::incluster();
            (config.map_err(|error| KubeconfigError::ServiceAccount(error.into()))?, None)
        }
        Kubernetes::Kubeconfig { file, context } => {
            let read = Kubeconfig::read_from(file).map_err(unloaded)?;
            // With several contexts, the inventory must name one. Otherwise `kubectl config use-context` could redirect
            // a repair to another cluster.
            if context.is_none() && read.contexts.len() > 1 {
                return Err(KubeconfigError::AmbiguousContext);
            }
            let proxy_url = proxy_url(&read, context.as_deref());
            let options = KubeConfigOptions { context: context.clone(), ..Default::default() };
            let config = Config::from_custom_kubeconfig(read, &options);
            (futures::executor::block_on(config).map_err(unloaded)?, proxy_url)
        }
    };
    let agent = HeaderValue::from_static(concat!("quorate/", env!("CARGO_PKG_VERSION")));
    config.headers.push((USER_AGENT, agent));
    Ok((config, KubeProxySettings::from_env(proxy_url)))
}

/// The `proxy-url` of a context. `Config::proxy_url` cannot be used because it falls back to the environment.
fn proxy_url(kubeconfig: &Kubeconfig, context: Option<&str>) -> Option<String> {
    let name = context.or(kubeconfig.current_context.as_deref())?;
    let context = kubeconfig.contexts.iter().find(|one| one.name == name)?.context.as_ref()?;
    let cluster = kubeconfig.clusters.iter().find(|one| one.name == context.cluster)?;
    cluster.cluster.as_ref()?.proxy_url.clone()
}

/// Checks a kubeconfig offline, and fails if it is invalid. Returns a warning if it is valid but needs something that
/// is unsupported or not installed.
pub fn validate_kubeconfig(way: &Kubernetes) -> Result<Option<String>, String> {
    let (config, proxies) = load_kubeconfig(way).map_err(|error| error.to_string())?;
    let proxy = proxies.select(&config.cluster_url).err().map(|error| error.to_string());
    Ok(credentials::unsupported_auth_reason(&config.auth_info).or(proxy))
}

impl ApiServerClients {
    /// Builds the clients. This reads files and runs the kubeconfig's credential plugin, if it has one.
    pub(super) fn open(
        way: &Kubernetes,
        planes: &ControlPlanes,
        credentials: &mut KubeCredentialCache,
    ) -> Result<Self, RequestFailure> {
        let (config, proxies) = load_kubeconfig(way).map_err(kubeconfig_error)?;
        let credential = credentials.get(way, &config).map_err(kubeconfig_error)?;
        let (at, port) =
            (config.cluster_url.host().unwrap_or_default(), config.cluster_url.port_u16());
        let at = at.trim_matches(['[', ']']);
        // If the kubeconfig's URL has a control plane's address, but a port other than the configured `api_port`, it
        // points at a load balancer on that host.
        let is_api_port = planes.port.is_none_or(|api_port| port.unwrap_or(443) == api_port);
        let is_plane = |(_, address): &&(HostName, String)| is_api_port && address == at;
        let own = planes.addresses.iter().find(is_plane).map(|(host, _)| host.clone());
        let port = planes.port.or(port.filter(|_| own.is_some())).unwrap_or(DEFAULT_API_PORT);
        let others = planes.addresses.iter().filter(|plane| !is_plane(plane));
        let direct = others.map(|(host, address)| {
            let mut config = config.clone();
            let scheme = config.cluster_url.scheme_str().unwrap_or("https");
            let address = match address.parse::<IpAddr>() {
                Ok(IpAddr::V6(address)) => format!("[{address}]"),
                Ok(IpAddr::V4(_)) | Err(_) => address.clone(),
            };
            let url = format!("{scheme}://{address}:{port}");
            let wrong = |error| kubeconfig_error(format!("{url}: {error}"));
            config.cluster_url = url.parse().map_err(wrong)?;
            config.tls_server_name.get_or_insert_with(|| TLS_SERVER_NAME.into());
            ApiServerClient::open(Some(host.clone()), &config, &credential, &proxies)
        });
        let direct = direct.collect::<Result<_, _>>()?;
        Ok(Self { direct, named: ApiServerClient::open(own, &config, &credential, &proxies)? })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &ApiServerClient> {
        std::iter::once(&self.named).chain(&self.direct)
    }
}

fn kubeconfig_error(why: impl std::fmt::Display) -> RequestFailure {
    RequestFailure::new(UnknownReadingCause::Auth, format!("kubeconfig: {why}"))
}

impl ApiServerClient {
    fn open(
        host: Option<HostName>,
        config: &Config,
        credential: &Credential,
        proxies: &KubeProxySettings,
    ) -> Result<Self, RequestFailure> {
        let proxy = proxies.select(&config.cluster_url).map_err(kubeconfig_error)?;
        let client = connect(config, credential, proxy.as_ref())
            .map_err(|error| classify_request_error(&error))?;
        let proxy = proxy.map(|proxy| proxy.uri().to_string());
        Ok(Self { host, url: config.cluster_url.to_string(), proxy, client })
    }
}

/// Builds a client that connects directly or through `proxy`.
fn connect(
    config: &Config,
    credential: &Credential,
    proxy: Option<&Intercept>,
) -> kube::Result<Client> {
    let mut tcp = crate::net::dns::connector();
    tcp.set_keepalive(Some(TCP_KEEPALIVE_INTERVAL));
    tcp.set_keepalive_interval(Some(TCP_KEEPALIVE_INTERVAL));
    tcp.set_keepalive_retries(Some(2));
    let Some(proxy) = proxy else { return client_over(tcp, config, credential) };
    let url = proxy.uri().clone();
    if url.scheme_str() == Some("http") {
        let mut tunnel = Tunnel::new(url.clone(), tcp);
        if let Some(auth) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(auth.clone());
        }
        return client_over(
            tunnel.map_err(move |error| ProxyError::new(&url, &error)),
            config,
            credential,
        );
    }
    let mut socks = SocksV5::new(url.clone(), tcp);
    if let Some((user, password)) = proxy.raw_auth() {
        socks = socks.with_auth(user.to_owned(), password.to_owned());
    }
    client_over(socks.map_err(move |error| ProxyError::new(&url, &error)), config, credential)
}

/// Builds a client that opens a new connection for each request, so that a probe sees the server's current state.
fn client_over<C>(connector: C, config: &Config, credential: &Credential) -> kube::Result<Client>
where
    C: Service<Uri> + Clone + Send + Sync + 'static,
    C::Response: Connection + hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
    C::Future: Send + 'static,
    C::Error: Into<BoxError>,
{
    let tls = credential.tls.clone();
    let mut https = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    if let Some(name) = config.tls_server_name.clone() {
        let name =
            ServerName::try_from(name).map_err(|error| kube::Error::Service(error.into()))?;
        https = https.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    let connector = https.enable_http1().wrap_connector(connector);
    let mut http = legacy::Client::builder(TokioExecutor::new());
    let http = http.pool_max_idle_per_host(0).build::<_, Body>(connector);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(credential.auth.as_ref())
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http);
    Ok(Client::new(service, "default"))
}

const API_SERVER_TLS_PEER: TlsErrorContext =
    TlsErrorContext::server("`certificate-authority` in the kubeconfig");

/// Classifies a failed request as an unknown reading.
pub(super) fn classify_request_error(error: &kube::Error) -> RequestFailure {
    let kube::Error::Api(status) = error else {
        let detail = API_SERVER_TLS_PEER.explain(&format_error_chain(error));
        if ProxyError::is_cause_of(error) {
            return RequestFailure::new(UnknownReadingCause::Unsupported, detail);
        }
        // kube may report a token that it cannot renew as a `Service` error, so look inside those too.
        let is_ours = matches!(error, kube::Error::Auth(_))
            || matches!(error, kube::Error::Service(inner) if inner.is::<kube::client::AuthError>());
        let cause =
            if is_ours { UnknownReadingCause::Auth } else { transport_error_cause(error, &detail) };
        return RequestFailure::new(cause, detail);
    };
    let cause = match status.code {
        401 | 403 => UnknownReadingCause::Auth,
        429 | 500..=599 => UnknownReadingCause::Timeout,
        _ => UnknownReadingCause::Unsupported,
    };
    RequestFailure::new(
        cause,
        format!("the API server returned {}: {}", status.code, status.message),
    )
}

/// The clock that timestamps a probe's readings.
pub(super) type KubeProbeClock<'a> = &'a (dyn Fn() -> Time + Send + Sync);

/// Converts the result of a request that started at `began` to a reading.
pub(super) fn to_timed_reading<T>(
    answer: Result<T, RequestFailure>,
    began: Instant,
    now: KubeProbeClock<'_>,
) -> Reading<T> {
    let took = u32::try_from(began.elapsed().as_millis()).unwrap_or(u32::MAX);
    match answer {
        Ok(value) => Reading::known(value, now(), took),
        Err(RequestFailure { cause, detail, .. }) => Reading::unknown(cause, detail, now(), took),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multiple_contexts_require_explicit_choice() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("kubeconfig");
        let both = "current-context: a\n\
            clusters: [{name: a, cluster: {server: 'http://a'}}, {name: b, cluster: {server: 'http://b'}}]\n\
            contexts: [{name: a, context: {cluster: a}}, {name: b, context: {cluster: b}}]\n";
        std::fs::write(&file, both).unwrap();
        let host = |context: Option<&str>| {
            let way =
                Kubernetes::Kubeconfig { file: file.clone(), context: context.map(str::to_owned) };
            load_kubeconfig(&way).map(|(config, _)| config.cluster_url.to_string())
        };
        assert_eq!(host(Some("b")).unwrap(), "http://b/");
        assert!(host(None).unwrap_err().to_string().contains("Select one with `context`"));
    }
}

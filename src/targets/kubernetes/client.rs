//! Clients of API servers: from a kubeconfig, or from what a pod is given.

use std::{
    error::Error,
    net::IpAddr,
    time::{Duration, Instant},
};

use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::{client::legacy, rt::TokioExecutor};
use kube::{
    Client, Config,
    client::{Body, ConfigExt as _},
    config::{KubeConfigOptions, Kubeconfig},
};
use rustls::{client::Resumption, pki_types::ServerName};
use tower::{BoxError, ServiceBuilder};

use crate::{
    domain::{
        base::{
            id::HostName,
            time::{Time, format_duration},
        },
        etcd::reading::{Cause, Reading},
        inventory::Kubernetes,
    },
    targets::http::{Silence, cause},
};

/// Where an API server listens, unless the kubeconfig itself leads to a control plane.
const PORT: u16 = 6443;
/// The name that every server's certificate holds: pods ask for it.
const NAME: &str = "kubernetes.default.svc";
/// A connection on which nobody answers any more is known as such after half a minute.
const ALIVE: Duration = Duration::from_secs(10);

/// One way to an API server.
pub(super) struct Way {
    /// The control plane at its end, where that is known.
    pub(super) host: Option<HostName>,
    pub(super) url: String,
    pub(super) client: Client,
}

/// All ways to the API servers of a cluster.
pub(super) struct Ways {
    /// As the kubeconfig has it.
    pub(super) named: Way,
    /// To each control plane that is not at the end of that one.
    pub(super) direct: Vec<Way>,
}

/// What leads to the API, as it would be used; the error says what is wrong with it.
pub(crate) fn config(way: &Kubernetes) -> Result<Config, String> {
    let mut config = match way {
        Kubernetes::InCluster => Config::incluster().map_err(|error| chain(&error))?,
        Kubernetes::Kubeconfig { file, context } => {
            let read = Kubeconfig::read_from(file).map_err(|error| chain(&error))?;
            // `kubectl config use-context` would turn a repair on another cluster
            if context.is_none() && read.contexts.len() > 1 {
                return Err("it has several contexts, and which is the current one may change: name one by `context`".into());
            }
            let options = KubeConfigOptions { context: context.clone(), ..Default::default() };
            let config = Config::from_custom_kubeconfig(read, &options);
            futures::executor::block_on(config).map_err(|error| chain(&error))?
        }
    };
    if config.proxy_url.is_some() {
        return Err("it leads through a proxy, and quorate uses none".into());
    }
    config.default_retry = false; // it would hide a refusal for minutes
    Ok(config)
}

/// An error with its causes; many say those themselves.
pub(super) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        let more = inner.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        source = inner.source();
    }
    text
}

impl Ways {
    /// Reads files, and runs the kubeconfig's helper where it names one.
    pub(super) fn open(way: &Kubernetes, planes: &[(HostName, String)]) -> Result<Self, Silence> {
        let unusable =
            |why: String| Silence { cause: Cause::Auth, detail: format!("kubeconfig: {why}") };
        let config = config(way).map_err(unusable)?;
        let (at, port) =
            (config.cluster_url.host().unwrap_or_default(), config.cluster_url.port_u16());
        let at = at.trim_matches(['[', ']']);
        let is_plane = |(_, address): &&(HostName, String)| address == at;
        let own = planes.iter().find(is_plane).map(|(host, _)| host.clone());
        let port = port.filter(|_| own.is_some()).unwrap_or(PORT);
        let direct = planes.iter().filter(|plane| !is_plane(plane)).map(|(host, address)| {
            let mut config = config.clone();
            let scheme = config.cluster_url.scheme_str().unwrap_or("https");
            let address = match address.parse::<IpAddr>() {
                Ok(IpAddr::V6(address)) => format!("[{address}]"),
                Ok(IpAddr::V4(_)) | Err(_) => address.clone(),
            };
            let url = format!("{scheme}://{address}:{port}");
            let wrong = |error| unusable(format!("{url}: {error}"));
            config.cluster_url = url.parse().map_err(wrong)?;
            config.tls_server_name.get_or_insert_with(|| NAME.into());
            Way::open(Some(host.clone()), &config)
        });
        Ok(Self { direct: direct.collect::<Result<_, _>>()?, named: Way::open(own, &config)? })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Way> {
        std::iter::once(&self.named).chain(&self.direct)
    }
}

impl Way {
    fn open(host: Option<HostName>, config: &Config) -> Result<Self, Silence> {
        let client = open(config).map_err(|error| silence(&error))?;
        Ok(Self { host, url: config.cluster_url.to_string(), client })
    }
}

/// Each question has a connection of its own.
fn open(config: &Config) -> kube::Result<Client> {
    let mut connector = crate::targets::dns::connector();
    connector.set_keepalive(Some(ALIVE));
    connector.set_keepalive_interval(Some(ALIVE));
    connector.set_keepalive_retries(Some(2));
    let mut tls = config.rustls_client_config()?;
    tls.resumption = Resumption::disabled(); // a resumed session shows no certificate, also none that has expired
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
        .option_layer(config.auth_layer()?)
        .map_err(BoxError::from)
        .service(http);
    Ok(Client::new(service, "default"))
}

/// Why a question got no answer.
pub(super) fn silence(error: &kube::Error) -> Silence {
    let kube::Error::Api(status) = error else {
        let detail = chain(error);
        let is_ours = matches!(error, kube::Error::Auth(_));
        let cause = if is_ours { Cause::Auth } else { cause(error, &detail) };
        return Silence { cause, detail };
    };
    let cause = match status.code {
        401 | 403 => Cause::Auth,
        429 | 500..=599 => Cause::Timeout,
        _ => Cause::Unsupported,
    };
    Silence { cause, detail: format!("it answers {}: {}", status.code, status.message) }
}

/// The clock of who looks.
pub(super) type Now<'a> = &'a (dyn Fn() -> Time + Send + Sync);

/// What a question that began then came to.
pub(super) fn reading<T>(answer: Result<T, Silence>, began: Instant, now: Now<'_>) -> Reading<T> {
    let took = u32::try_from(began.elapsed().as_millis()).unwrap_or(u32::MAX);
    match answer {
        Ok(value) => Reading::known(value, now(), took),
        Err(Silence { cause, detail }) => Reading::unknown(cause, detail, now(), took),
    }
}

/// Nobody answered until the limit.
pub(super) fn late(limit: Duration) -> Silence {
    let detail = format!("no answer within {}", format_duration(limit));
    Silence { cause: Cause::Timeout, detail }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_several_contexts_one_has_to_be_named() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("kubeconfig");
        let both = "current-context: a\n\
            clusters: [{name: a, cluster: {server: 'http://a'}}, {name: b, cluster: {server: 'http://b'}}]\n\
            contexts: [{name: a, context: {cluster: a}}, {name: b, context: {cluster: b}}]\n";
        std::fs::write(&file, both).unwrap();
        let host = |context: Option<&str>| {
            let way =
                Kubernetes::Kubeconfig { file: file.clone(), context: context.map(str::to_owned) };
            config(&way).map(|config| config.cluster_url.to_string())
        };
        assert_eq!(host(Some("b")), Ok("http://b/".into()));
        assert!(host(None).unwrap_err().contains("name one by `context`"));
    }
}

//! Chooses the proxy for an API server by kubectl's rules.
//!
//! `proxy-url` in the kubeconfig always applies. Otherwise `HTTPS_PROXY` or `HTTP_PROXY` applies, unless
//! `NO_PROXY` matches the server or the server is on loopback. kube's own choice is made once per kubeconfig, but
//! each control plane has its own URL.

use std::{error::Error, fmt, net::IpAddr};

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use crate::net::error_chain::format_error_chain;

/// The proxy settings that apply to one kubeconfig.
#[derive(Clone, Debug, Default)]
pub(super) struct KubeProxySettings {
    explicit: Option<String>,
    https: Option<String>,
    http: Option<String>,
    no_proxy: String,
}

impl KubeProxySettings {
    /// Combines the kubeconfig's `proxy-url` with the environment.
    pub(super) fn from_env(proxy_url: Option<String>) -> Self {
        let variable = |name: &str| {
            let names = [name.to_owned(), name.to_lowercase()].into_iter();
            names.filter_map(|name| std::env::var(name).ok()).find(|value| !value.is_empty())
        };
        Self {
            explicit: proxy_url.filter(|url| !url.is_empty()),
            https: variable("HTTPS_PROXY"),
            http: variable("HTTP_PROXY"),
            no_proxy: variable("NO_PROXY").unwrap_or_default(),
        }
    }

    /// The proxy through which `server` is reached, if any.
    pub(super) fn select(&self, server: &Uri) -> Result<Option<Intercept>, UnsupportedProxy> {
        let from_env = if server.scheme_str() == Some("http") { &self.http } else { &self.https };
        let from_env = from_env.as_ref().filter(|_| !self.is_exempt(server));
        let Some(url) = self.explicit.as_ref().or(from_env) else { return Ok(None) };
        let proxy = Matcher::builder().all(url.clone()).build_lossy().intercept(server);
        // The Kubernetes client cannot use an `https://` proxy.
        let is_supported = |proxy: &Intercept| {
            matches!(proxy.uri().scheme_str(), Some("http" | "socks5" | "socks5h"))
        };
        proxy.filter(is_supported).map(Some).ok_or(UnsupportedProxy)
    }

    fn is_exempt(&self, server: &Uri) -> bool {
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
        if host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback()) {
            return true;
        }
        let default_port = if server.scheme_str() == Some("http") { 80 } else { 443 };
        let port = format!(":{}", server.port_u16().unwrap_or(default_port));
        let mut hosts = Vec::new();
        // `Matcher` lacks three forms of `NO_PROXY` that Go accepts, so handle them here: `*` for IP addresses,
        // `*.domain` and `host:port`.
        for entry in self.no_proxy.split(',').map(str::trim) {
            if entry == "*" {
                return true;
            }
            let entry = entry.strip_suffix(&port).unwrap_or(entry);
            hosts.push(entry.trim_start_matches('*').trim_matches(['[', ']']));
        }
        let matcher =
            Matcher::builder().all("http://proxy.invalid").no(hosts.join(",")).build_lossy();
        matcher.intercept(server).is_none()
    }
}

/// The proxy URL has a scheme that quorate does not speak. The URL is left out because it may hold a password.
#[derive(Debug)]
pub(super) struct UnsupportedProxy;

impl fmt::Display for UnsupportedProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "the proxy URL (`proxy-url` or HTTPS_PROXY) must start with http:// or socks5://. \
             Change it, or add the API server to NO_PROXY",
        )
    }
}

/// A connection through a proxy failed. This says nothing about the health of the API server.
#[derive(Debug)]
pub(super) struct ProxyError(String);

impl ProxyError {
    pub(super) fn new(proxy: &Uri, cause: &(dyn Error + 'static)) -> Self {
        Self(format!("no connection through the proxy {proxy}: {}", format_error_chain(cause)))
    }

    /// Whether a proxy failure is among the causes of `error`.
    pub(super) fn is_cause_of(error: &(dyn Error + 'static)) -> bool {
        std::iter::successors(Some(error), |error| (*error).source()).any(<dyn Error>::is::<Self>)
    }
}

impl fmt::Display for ProxyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error for ProxyError {}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected_proxy_url(explicit: Option<&str>, no_proxy: &str, server: &str) -> Option<String> {
        let proxies = KubeProxySettings {
            explicit: explicit.map(str::to_owned),
            https: Some("env:3128".into()),
            http: None,
            no_proxy: no_proxy.into(),
        };
        let proxy = proxies.select(&server.parse().unwrap()).unwrap();
        proxy.map(|proxy| proxy.uri().host().unwrap().to_owned())
    }

    #[test]
    fn no_proxy_follows_kubectl() {
        for (no_proxy, server, is_proxied) in [
            ("", "https://10.0.0.1:6443", true),
            ("", "http://10.0.0.1:8080", false),
            ("", "https://127.0.0.11:6443", false),
            ("", "https://[::1]:6443", false),
            ("*", "https://10.0.0.1:6443", false),
            ("a, 10.0.0.0/8,", "https://10.0.0.1:6443", false),
            ("10.0.0.1:6443", "https://10.0.0.1:6443", false),
            ("10.0.0.1:443", "https://10.0.0.1:6443", true),
            ("*.corp.example", "https://api.corp.example", false),
            ("corp.example", "https://api.corp.example", false),
            ("corp.example", "https://notcorp.example", true),
        ] {
            assert_eq!(
                selected_proxy_url(None, no_proxy, server).is_some(),
                is_proxied,
                "{no_proxy} {server}"
            );
        }
    }

    #[test]
    fn proxy_url_overrides_the_environment() {
        let proxy = selected_proxy_url(Some("socks5://own:1080"), "*", "https://127.0.0.1:6443");
        assert_eq!(proxy.as_deref(), Some("own"));
    }
}

//! Tells whether notifications depend on the cluster that they are about.

use std::{fs, net::IpAddr};

use reqwest::Url;

use super::Channel;
use quorate_domain::{
    base::secret::SecretFormat,
    inventory::{Cluster, Endpoint, Kubernetes},
    node::verdict::Judgement,
};

/// Where the configured channels send notifications.
#[derive(Clone, Debug, Default)]
pub struct Destinations {
    has_alertmanager: bool,
    has_slack: bool,
    /// The origins of the other channels. The rest of a webhook's URL is secret.
    origins: Vec<String>,
}

impl Destinations {
    /// Reads a webhook's URL from its file, so call this when the configuration is loaded.
    pub fn read(channels: &[Channel], has_slack: bool) -> Self {
        let origin = |channel: &Channel| {
            let url = match channel {
                Channel::Alertmanager => return None,
                Channel::PagerDuty { url, .. } => Url::parse(url),
                Channel::Webhook(file) => {
                    Url::parse(SecretFormat::Tokens.parse(&fs::read(file).ok()?).ok()?)
                }
            };
            Some(url.ok()?.origin().ascii_serialization())
        };
        let has_alertmanager = channels.contains(&Channel::Alertmanager);
        Self { has_alertmanager, has_slack, origins: channels.iter().filter_map(origin).collect() }
    }

    /// Whether there are channels, and all of them run inside this Kubernetes cluster, as far as their URLs show.
    pub fn are_all_inside(&self, cluster: &Cluster, nodes: Option<&Judgement>) -> bool {
        let Some(access) = cluster.kubernetes.as_ref().filter(|_| !self.has_slack) else {
            return false;
        };
        let is_own_machine = |host: &str| {
            let mut nodes = nodes.into_iter().flat_map(|all| all.nodes.values());
            cluster.hosts.values().any(|listed| listed.address.as_deref() == Some(host))
                || nodes.any(|state| state.node.addresses.iter().any(|address| **address == *host))
        };
        let is_inside = |url: &String| {
            let Ok(url) = Url::parse(url) else { return false };
            let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
            is_own_machine(host)
                || (matches!(access, Kubernetes::InCluster) && is_local_to_pod(&url, host))
        };
        let alertmanager = cluster.alertmanager.iter().filter(|_| self.has_alertmanager);
        let mut urls = alertmanager.flat_map(Endpoint::urls).chain(&self.origins).peekable();
        urls.peek().is_some() && urls.all(is_inside)
    }
}

/// Whether a pod that opens this URL reaches its own machine or a Service.
fn is_local_to_pod(url: &Url, host: &str) -> bool {
    if let Ok(address) = host.parse::<IpAddr>() {
        return address.is_loopback();
    }
    match host.split('.').collect::<Vec<_>>()[..] {
        // `NAME.NAMESPACE` looks like a public name, but a public service uses HTTPS on its default port.
        [_, _] => url.scheme() == "http" || url.port().is_some(),
        [_] => true,
        ref labels => labels.contains(&"svc"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::inventory::sample;

    fn cluster_with_alertmanager(url: &str) -> Cluster {
        let mut cluster = sample::cluster(["m1"]);
        cluster.hosts.values_mut().for_each(|host| host.address = Some("192.0.2.1".into()));
        cluster.kubernetes = Some(Kubernetes::InCluster);
        cluster.alertmanager = Some(Endpoint::unauthenticated(url));
        cluster
    }

    #[test]
    fn services_and_own_machines_are_inside() {
        let destinations = Destinations::read(&[Channel::Alertmanager], false);
        for (url, expected) in [
            ("http://alertmanager:9093", true),
            ("http://alertmanager-operated.monitoring:9093", true),
            ("https://alertmanager.monitoring.svc.cluster.local", true),
            ("http://192.0.2.1:30903", true),
            ("http://192.0.2.9:9093", false),
            ("https://alerts.example", false),
            ("http://alerts.corp.example:9093", false),
        ] {
            assert_eq!(
                destinations.are_all_inside(&cluster_with_alertmanager(url), None),
                expected,
                "{url}"
            );
        }
    }

    #[test]
    fn one_outside_channel_is_enough() {
        let cluster = cluster_with_alertmanager("http://alertmanager:9093");
        let pager = Channel::PagerDuty {
            url: "https://events.pagerduty.com/v2/enqueue".into(),
            key_file: "key".into(),
        };
        for destinations in [
            Destinations::read(&[Channel::Alertmanager, pager], false),
            Destinations::read(&[Channel::Alertmanager], true),
            Destinations::default(),
        ] {
            assert!(!destinations.are_all_inside(&cluster, None), "{destinations:?}");
        }
    }
}

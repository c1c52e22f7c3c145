//! Reads the members of a cluster from etcd's client port.

use std::time::Duration;

use futures::future::join_all;
use serde::Deserialize;

use super::{
    DetectedMember, Error, KUBEADM_MANIFEST, MemberInstallation, is_routable, preferred_url,
    with_host_of,
};
use crate::{
    etcd::{
        client::{EtcdConnection, GRPC_PROXY_MESSAGE},
        discovery::{DiscoveryError, Survey},
    },
    host::process::member_flags,
    net::{
        http::{self, RequestFailure, TrustedCas},
        port_diagnosis,
    },
};
use quorate_domain::{
    etcd::probe::{
        evidence::{ListedMember, MemberStatus},
        reading::UnknownReadingCause,
    },
    inventory::{
        Auth, Cluster, Etcd, Service, Tls,
        discovery::{DiscoveredMembers, Discovery},
    },
};

/// How to reach etcd.
#[derive(Debug)]
pub struct EtcdConnectionSettings {
    /// Client URLs.
    pub urls: Vec<String>,
    /// The TLS files.
    pub tls: Option<Tls>,
    /// The user and password.
    pub auth: Option<Auth>,
    /// The timeout of each request.
    pub timeout: Duration,
}

/// etcd's member list.
#[derive(Debug)]
pub struct DetectedMembership {
    /// The members that have started at least once, by name.
    pub members: Vec<DetectedMember>,
    /// Problems that did not prevent reading the list.
    pub warnings: Vec<String>,
}

impl EtcdConnectionSettings {
    /// Asks every endpoint. One answer is enough, but all answers must come from the same cluster.
    pub async fn membership(&self) -> Result<DetectedMembership, Error> {
        let (mut answers, mut warnings, mut denied) = (Vec::new(), Vec::new(), false);
        let requests = self.urls.iter().map(async |url| {
            let request = Box::pin(self.list_members_at(url));
            (
                url,
                port_diagnosis::with_failure_diagnosis(
                    self.tls.as_ref(),
                    url,
                    self.timeout,
                    request,
                )
                .await,
            )
        });
        for (url, answer) in join_all(requests).await {
            match answer {
                Ok((status, listed)) => answers.push((url, status, listed)),
                Err(silence) => {
                    denied |= silence.cause == UnknownReadingCause::Auth;
                    warnings.push(self.explain_failure(url, &silence));
                }
            }
        }
        let newest = answers.iter().max_by_key(|(_, status, _)| status.applied_index);
        let Some((url, status, listed)) = newest else {
            let error = if denied { Error::Denied } else { Error::Unreachable };
            return Err(error(warnings.join("\n")));
        };
        if let Some((other, ..)) = answers.iter().find(|it| it.1.cluster_id != status.cluster_id) {
            return Err(Error::Invalid(format!(
                "{other} and {url} belong to different etcd clusters. Run `quorate init` once for each cluster."
            )));
        }
        if answers.iter().all(|(_, status, _)| status.leader.is_none()) {
            let text = "The cluster has no leader. quorate only repairs clusters that it has seen with quorum.";
            warnings.push(text.into());
        }
        let mut members = Vec::new();
        for one in listed {
            match self.to_detected_member(one) {
                Some(member) => members.push(member),
                None => warnings.push(format!(
                    "The member at {} has not advertised a client URL. Add it to `members` once it has started.",
                    one.peer_urls.join(", ")
                )),
            }
        }
        members.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(DetectedMembership { members, warnings })
    }

    /// Looks for the members as a server with only these endpoints would. Returns a warning for each that does not
    /// answer, and fails if none does.
    pub async fn check_discovery(&self) -> Result<Vec<String>, Error> {
        let (cluster, known) = (self.cluster(), DiscoveredMembers::default());
        let discovery = Discovery { endpoints: self.urls.clone(), ..Discovery::default() };
        match Survey::ask_all(&cluster, &discovery, &known).await.try_members().await {
            Ok((_, absent)) => Ok(absent.into_iter().map(|(_, text)| text).collect()),
            Err(error @ DiscoveryError::OnlyLoadBalancer(_)) => {
                Err(Error::Unreachable(error.to_string()))
            }
            Err(error) => Ok(vec![format!("Cannot check the members: {error}")]),
        }
    }

    fn cluster(&self) -> Cluster {
        let empty = Cluster::placeholder("init".into());
        let etcd = Etcd { tls: self.tls.clone(), auth: self.auth.clone(), ..empty.etcd };
        Cluster { etcd, probe_timeout: self.timeout, ..empty }
    }

    async fn list_members_at(
        &self,
        url: &str,
    ) -> Result<(MemberStatus, Vec<ListedMember>), RequestFailure> {
        let etcd = self.cluster().etcd;
        let mut api = EtcdConnection::connect(&etcd, url, true, self.timeout).await?;
        let status = api.status().await?;
        // Before version 3.6, etcd lists its members to anyone. Only a read shows that it requires a user.
        if status.leader.is_some()
            && let Err(trouble) = api.linearizable_read().await
            && trouble.cause == UnknownReadingCause::Auth
        {
            return Err(trouble.into());
        }
        Ok((status, api.members().await?))
    }

    fn to_detected_member(&self, listed: &ListedMember) -> Option<DetectedMember> {
        let peer = preferred_url(listed.peer_urls.iter().map(String::as_str))?;
        let given = listed.client_urls.iter().filter(|url| self.urls.contains(url));
        let client = preferred_url(given.chain(&listed.client_urls).map(String::as_str))?;
        let urls_guessed = is_routable(&peer) && !is_routable(&client);
        let client = if urls_guessed { with_host_of(&client, &peer)? } else { client };
        Some(DetectedMember {
            name: listed.name.clone(),
            client,
            peer,
            urls_guessed,
            ..DetectedMember::default()
        })
    }

    fn explain_failure(
        &self,
        url: &str,
        RequestFailure { cause, detail, .. }: &RequestFailure,
    ) -> String {
        // Drop the advice after the semicolon in `detail`. It is about the configuration file, which does not exist yet
        // during `quorate init`.
        let mut reason = detail.split("; ").next().unwrap_or(detail);
        let advice = match cause {
            UnknownReadingCause::Auth
                if detail.contains(crate::etcd::client::PERMISSION_DENIED_MESSAGE) =>
            {
                "The etcd user needs the root role: run `etcdctl user grant-role USER root`"
            }
            UnknownReadingCause::Auth if self.auth.is_none() => "Pass --user and --password-file",
            UnknownReadingCause::Auth => "Check --user and the password",
            UnknownReadingCause::Tls if url.starts_with("http://") => {
                reason = "the port uses TLS";
                "Use https:// and pass --cacert"
            }
            UnknownReadingCause::Tls => "Check the URL, --cacert, --cert and --key",
            UnknownReadingCause::Timeout => {
                "Check the address and any firewall, or raise --dial-timeout"
            }
            _ if reason == GRPC_PROXY_MESSAGE => "Pass the members' own client URLs to --endpoints",
            _ => "Check that etcd is running and that this is its client URL",
        };
        if reason.contains("Connection refused") {
            reason = "connection refused";
        }
        format!("Cannot read etcd at {url}: {reason}. {advice}.")
    }

    /// Reads the command line that a member publishes at `/debug/vars`. Its paths may be inside a container.
    pub async fn installation_from_cmdline(
        &self,
        member: &DetectedMember,
    ) -> Option<MemberInstallation> {
        #[derive(Deserialize)]
        struct DebugVars {
            cmdline: Vec<String>,
        }
        let trust = self
            .tls
            .as_ref()
            .map_or_else(|| TrustedCas::for_urls([&member.client]), TrustedCas::Files);
        let client = http::client(trust, self.timeout).await.ok()?;
        let body = http::get(&client, &format!("{}/debug/vars", member.client), &[]).await.ok()?;
        let DebugVars { cmdline } = serde_json::from_slice(&body).ok()?;
        let flag =
            |name: &str| member_flags::flag_or_env_value(&cmdline, &[], name).map(str::to_owned);
        let is_kubeadm =
            flag("cert-file").is_some_and(|file| file.starts_with("/etc/kubernetes/pki/etcd/"));
        let etcd = cmdline.first().map(std::path::PathBuf::from);
        let etcd = etcd.filter(|path| path.is_absolute() && path.ends_with("etcd"));
        Some(MemberInstallation {
            service: is_kubeadm.then(|| Service::StaticPod(KUBEADM_MANIFEST.into())),
            etcdutl: etcd.as_ref().map(|path| path.with_file_name("etcdutl")),
            etcd,
            ..MemberInstallation::from_settings(flag)
        })
    }
}

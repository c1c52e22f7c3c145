//! The `Target` implementation for a real cluster: etcd, and the Kubernetes cluster that uses or hosts it.
//!
//! It dispatches each call to its action. Retry policy, journaling and decisions belong to the caller.

use std::sync::{Arc, Mutex, PoisonError};

use futures::{
    TryFutureExt as _,
    future::{BoxFuture, join, join_all},
};

use super::{
    AlertState, Deadline, Depth, Target, Toolsets,
    dispatch::{action::ActionContext, agent_requests, deadline, route},
    etcd::{
        self, claims,
        client::auth::EtcdTokenCache,
        discovery::{self, Survey},
        probe::{connections::KeptConnections, unresponsive::UnresponsiveTracker},
    },
    host::{node::look::probe_host, remote, storage::cleanup::RemoveRetainedFiles},
    kubernetes::{
        self, KubernetesTarget,
        forward::PortForwardAccess,
        statefulset::{self, patience, status::StatusPublisher},
    },
    monitoring::{
        alertmanager,
        notice::{Notice, RecoveryStatus},
        prometheus::{self, matching::KnownMemberIds},
        query,
    },
    net::{expiry::CertificateExpiryCache, http},
    power,
};
use crate::clock::now;
use quorate_domain::{
    alert::{labels::Labels, silence::Silence},
    api_server::evidence::ApiServerEvidence,
    base::{
        id::{HostName, MemberName, RunId},
        time::Time,
    },
    cell::{admit::coverage::MonitoringSurvey, effect::NamedPrometheusQuery},
    etcd::{
        health::preflight::{Capability, Finding},
        probe::{checkpoint::HistoryHashes, evidence::EtcdEvidence},
    },
    host::{evidence::HostReadings, power::PowerReading},
    inventory::{Cluster, Member, discovery::DiscoveredMembers},
    journal::kept::RetainedMemberFiles,
    node::evidence::NodesEvidence,
    rules::{
        action::{
            ArgType, Call, CallSuccess, ChangeScope, ErrorKind, Failure, InterruptedCallStatus,
            Role,
        },
        expr::Value,
    },
    run::listing::ListedCommand,
};

/// The `Target` for one cluster of the inventory.
#[derive(Debug)]
pub struct InventoryTarget {
    /// The entry as it is configured. Use `entry` for anything that needs the members.
    cluster: Arc<Cluster>,
    /// The discovered members, as journaled.
    discovered: Mutex<Arc<DiscoveredMembers>>,
    /// The journaled members' IDs, or else those with which the members last answered. Empty without a Prometheus.
    member_ids: KnownMemberIds,
    kubernetes: Option<KubernetesTarget>,
    certificates: CertificateExpiryCache,
    /// The hosts and processes that timed out in the last full probe. Unrelated to Alertmanager's silences.
    silences: UnresponsiveTracker,
    connections: KeptConnections,
    tokens: EtcdTokenCache,
    forward: PortForwardAccess,
    status: StatusPublisher,
}

/// Creates the target for an inventory entry.
pub fn create_target(cluster: Arc<Cluster>) -> Arc<dyn Target> {
    target_factory()(cluster)
}

/// Returns a factory for targets that share one cache of etcd auth tokens. A cluster thus keeps its tokens when its
/// configuration is reloaded, which matters during an outage, when etcd cannot issue new ones.
pub fn target_factory() -> impl Fn(Arc<Cluster>) -> Arc<dyn Target> + Send + Sync {
    let tokens = EtcdTokenCache::default();
    move |cluster| {
        let (kubernetes, certificates) =
            (KubernetesTarget::for_cluster(&cluster), CertificateExpiryCache::default());
        let (tokens, forward, status) =
            (tokens.clone(), PortForwardAccess::for_cluster(&cluster), StatusPublisher::default());
        let silences = UnresponsiveTracker::default();
        Arc::new(InventoryTarget {
            cluster,
            discovered: Mutex::default(),
            member_ids: KnownMemberIds::default(),
            kubernetes,
            certificates,
            silences,
            connections: KeptConnections::default(),
            tokens,
            forward,
            status,
        })
    }
}

impl InventoryTarget {
    fn known_members(&self) -> Arc<DiscoveredMembers> {
        self.discovered.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The inventory entry, including any discovered members.
    fn entry(&self) -> Arc<Cluster> {
        self.entry_with(&self.known_members())
    }

    fn entry_with(&self, known: &DiscoveredMembers) -> Arc<Cluster> {
        if known.members.is_empty() {
            return self.cluster.clone();
        }
        Arc::new(self.cluster.with_discovered_members(known))
    }

    /// Remembers the IDs with which the listed members answer. A discovered member's URL may be a load balancer.
    fn remember_member_ids(&self, evidence: &EtcdEvidence) {
        if self.cluster.prometheus.is_some() {
            let answers = self.cluster.etcd.members.iter().filter_map(|Member { name, .. }| {
                Some((name.clone(), evidence.members.get(name)?.client.value()?.member_id))
            });
            self.member_ids.update(|ids| ids.extend(answers));
        }
    }

    /// Probes the members of `entry`.
    async fn probe_members(
        &self,
        entry: &Cluster,
        depth: Depth,
        now: &(dyn Fn() -> Time + Send + Sync),
    ) -> EtcdEvidence {
        let probe = async {
            let silent = self.silences.current_set();
            let connections = self.connections.begin_probe(&entry.etcd, depth);
            let probe = etcd::probe::probe_cluster(entry, depth, &silent, &connections, now);
            let evidence = self.with_member_access(probe).await;
            self.connections.end_probe(&connections);
            self.remember_member_ids(&evidence);
            self.silences.update_from_probe(&evidence, depth);
            evidence
        };
        // The certificates are cached, so do not read them before the members are known.
        let is_undiscovered = entry.etcd.discovery.is_some() && entry.etcd.members.is_empty();
        if depth != Depth::Full || is_undiscovered {
            let evidence = probe.await;
            return EtcdEvidence { certificates: self.certificates.last_read(), ..evidence };
        }
        let (evidence, certificates) =
            join(probe, self.with_member_access(self.certificates.for_cluster(entry))).await;
        EtcdEvidence { certificates, ..evidence }
    }

    /// Probes the known members. A full probe also looks for members that the configuration does not list, and is
    /// repeated if they have changed. A cluster that has none pays nothing for that.
    async fn discover_and_probe(
        &self,
        depth: Depth,
        now: &(dyn Fn() -> Time + Send + Sync),
    ) -> EtcdEvidence {
        let (configured, known) = (&*self.cluster, self.known_members());
        let entry = self.entry_with(&known);
        let probe = Box::pin(self.probe_members(&entry, depth, now));
        let has_members = !entry.etcd.members.is_empty();
        if !configured.has_etcd() || (has_members && depth != Depth::Full) {
            return probe.await;
        }
        let survey = || {
            self.with_member_access(Box::pin(async {
                let settings = configured.etcd.discovery_settings();
                Survey::ask_all(&entry, &settings, &known).await.members().await
            }))
        };
        let (evidence, surveyed) = if has_members && known.members.is_empty() {
            let evidence = probe.await;
            let read = evidence.quorum_read.as_ref();
            if discovery::unlisted_members(configured, read).next().is_none() {
                return evidence;
            }
            (evidence, survey().await)
        } else {
            join(probe, survey()).await
        };
        let found = match surveyed {
            Ok(all) => {
                let merged = discovery::merge_survey(configured, &known, all, &evidence);
                self.with_member_access(Box::pin(merged)).await
            }
            Err(_) if has_members => return evidence,
            Err(error) => return EtcdEvidence { read_error: Some(error.to_string()), ..evidence },
        };
        if found == *known || found.members.is_empty() {
            return evidence;
        }
        let evidence = Box::pin(self.probe_members(&self.entry_with(&found), depth, now)).await;
        EtcdEvidence { discovered: Some(Arc::new(found)), ..evidence }
    }

    /// Runs the `doctor` checks of the endpoints, if the entry has any. Also returns the entry with the members that
    /// they lead to, since `quorate doctor --config` has no journal.
    async fn check_endpoints(&self) -> (Arc<Cluster>, Vec<Finding>) {
        let (entry, known) = (self.entry(), self.known_members());
        let Some(discovery) = self.cluster.etcd.discovery.as_deref() else {
            return (entry, Vec::new());
        };
        let (found, mut findings) = Survey::ask_all(&entry, discovery, &known).await.check().await;
        let (entry, of_agents) = discovery::presume_agent_hosts(&self.cluster, &found);
        findings.extend(of_agents);
        (Arc::new(entry), findings)
    }

    /// Runs `work` with the port forwards, auth tokens and IDs needed to probe the members.
    fn with_member_access<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        self.forward.scope(self.tokens.scope(self.member_ids.scope(work)))
    }

    /// The inventory entry that contains a host. A node that was discovered through Kubernetes, and is not listed in
    /// the inventory, gets an entry of its own.
    async fn inventory_entry_for_host(&self, host: Option<&str>) -> Result<Arc<Cluster>, Failure> {
        match self.as_discovered_node(host) {
            Some((api, node)) => {
                Box::pin(api.connect_to_node(&self.cluster, node)).await.map(Arc::new)
            }
            None => Ok(self.entry()),
        }
    }

    /// Like `inventory_entry_for_host`, but does not connect to the host, which may be down.
    async fn unconnected_entry_for_host(
        &self,
        host: Option<&str>,
    ) -> Result<Arc<Cluster>, Failure> {
        let Some((api, node)) = self.as_discovered_node(host) else {
            return Ok(self.entry());
        };
        if api.node_inventory_entry(&self.cluster, node).is_none() {
            // Just after a restart, the nodes have not been listed yet.
            probe_nodes(api).await;
        }
        api.node_inventory_entry(&self.cluster, node).map(Arc::new).ok_or_else(|| {
            let message = format!("{node} is not a known node of {}", self.cluster.name);
            Failure::new(ErrorKind::Unavailable, message).before_any_change()
        })
    }

    /// The inventory entry that a call works on. A discovered host is first connected to, which checks its machine ID,
    /// unless the action must work while that host is down.
    async fn inventory_entry_for_call(
        &self,
        call: &Call,
        is_before: bool,
    ) -> Result<Arc<Cluster>, Failure> {
        let may_be_down = match route::find_action(call)?.spec.role {
            Some(Role::ReadPower | Role::ReadProtection | Role::PowerOff | Role::PowerOn) => true,
            // The boot ID in `before` ties every attempt to the machine that was checked.
            Some(Role::Reboot) => !is_before,
            _ => false,
        };
        if may_be_down {
            self.unconnected_entry_for_host(host_of(call)).await
        } else {
            self.inventory_entry_for_host(host_of(call)).await
        }
    }

    /// Runs the `doctor` checks of the power controllers.
    async fn check_power(&self) -> Vec<Finding> {
        let has_template = self.cluster.has_node_power();
        // The `kubernetes` check reports a failure to list the nodes.
        let probed = match &self.kubernetes {
            Some(api) if has_template => Some(probe_nodes(api).await),
            Some(_) | None => None,
        };
        let nodes = probed.as_ref().and_then(|probed| probed.nodes.value());
        power::preflight::check_controllers(&self.cluster, nodes).await
    }

    /// Runs the `doctor` checks of etcd, Kubernetes and the hosts.
    async fn check_systems(&self, at_rest: &[MemberName]) -> Vec<Finding> {
        let (entry, of_endpoints) = Box::pin(self.check_endpoints()).await;
        let certificates = self.certificates.for_cluster(&entry).await;
        let ids = self.member_ids.get();
        let of_etcd =
            Box::pin(etcd::preflight::run_preflight_checks(&entry, &certificates, &ids, at_rest));
        let epochs = Box::pin(crate::epoch::takeover::failed_epoch_checks(&entry));
        let (mut all, api, epochs) =
            futures::join!(of_etcd, Box::pin(kubernetes::check_api_access(&self.cluster)), epochs);
        all.extend(api);
        all.extend(of_endpoints);
        if let Some(api) = &self.kubernetes {
            all.extend(Box::pin(api.preflight_sample_nodes(&self.cluster)).await);
        }
        if self.cluster.hosting_cluster.is_none() {
            report_outdated_agents(&entry, &mut all).await;
        }
        if self.cluster.hosting_cluster.is_some() {
            all.extend(Box::pin(statefulset::fit::run_preflight_checks(&self.cluster)).await);
        }
        all.extend(epochs);
        all
    }

    fn as_discovered_node<'h>(
        &self,
        host: Option<&'h str>,
    ) -> Option<(&KubernetesTarget, &'h str)> {
        self.cluster.node_template.as_ref()?;
        self.kubernetes.as_ref().zip(host.filter(|host| !self.cluster.hosts.contains_key(*host)))
    }

    async fn run_call(
        &self,
        call: &Call,
        before: &Value,
        deadline: &Deadline,
    ) -> Result<CallSuccess, Failure> {
        let spec = &route::find_action(call)?.spec;
        // Refuse to change a cluster that another run has claimed. Skip this check for an urgent action, which is one
        // whose preconditions, including the claims, were just read. It must start before those readings go stale.
        let (changes, _) = spec.scope_and_resume_policy(|name| call.text(name));
        if changes.affects_cluster() && !deadline.is_urgent() {
            claims::ensure_no_foreign_claim(&self.entry(), call).await?;
        }
        let entry = self.inventory_entry_for_call(call, false).await?;
        let done = route::perform_call(&entry, call, before, deadline).await?;
        if spec.returns_member_to_service && done.changed {
            let on = ActionContext { cluster: &self.entry(), call };
            self.tokens.invalidate_member(&on.member()?.client); // The member was restarted.
        }
        Ok(done)
    }
}

/// The host that a call works on, if the call names one. An action that calls the Kubernetes API has none: it needs the
/// whole cluster's inventory entry, and that of a discovered node has no API access.
fn host_of(call: &Call) -> Option<&str> {
    let action = route::find_action(call).ok()?;
    let spec = &action.spec;
    let takes_host =
        spec.permissions.is_empty() && spec.args.iter().any(|arg| arg.ty == ArgType::Host);
    call.text("host").filter(|_| takes_host || action.runs_on_member_host)
}

/// Probes the nodes, waiting for their first list if necessary.
async fn probe_nodes(api: &KubernetesTarget) -> NodesEvidence {
    Box::pin(api.probe_servers_and_nodes(false, &now)).await.1
}

/// Fails the `host` check of each reachable host whose agent lacks a feature of this version.
async fn report_outdated_agents(cluster: &Cluster, findings: &mut [Finding]) {
    for finding in
        findings.iter_mut().filter(|finding| finding.ok && finding.capability == Capability::Host)
    {
        let host = HostName::from(finding.target.as_str());
        if remote::remote_transport(cluster, &host)
            .is_some_and(|transport| *transport != quorate_domain::inventory::Transport::NONE)
            && let Err(failure) =
                remote::require_features(cluster, &host, agent_requests::needed_features()).await
        {
            (finding.ok, finding.text) = (false, failure.message);
        }
    }
}

impl Target for InventoryTarget {
    fn assess<'a>(
        &'a self,
        depth: Depth,
        now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, EtcdEvidence> {
        Box::pin(self.discover_and_probe(depth, now))
    }

    fn hash_history<'a>(
        &'a self,
        evidence: &'a EtcdEvidence,
        checkpoint: Option<i64>,
    ) -> BoxFuture<'a, Option<HistoryHashes>> {
        Box::pin(async move {
            let entry = match &evidence.discovered {
                Some(found) => self.entry_with(found),
                None => self.entry(),
            };
            let hashes = Box::pin(etcd::probe::history::hash_history(&entry, evidence, checkpoint));
            self.with_member_access(hashes).await
        })
    }

    fn set_discovered_members(&self, known: &Arc<DiscoveredMembers>) {
        let before = std::mem::replace(
            &mut *self.discovered.lock().unwrap_or_else(PoisonError::into_inner),
            Arc::clone(known),
        );
        if self.cluster.prometheus.is_some() && before != *known {
            let entry = self.entry_with(known);
            let members = entry.etcd.members.iter().filter(|member| !member.is_listed());
            let discovered = members.filter_map(|member| {
                let found = known.members.iter().find(|found| found.peer == member.peer)?;
                Some((member.name.clone(), found.id))
            });
            self.member_ids.update(|ids| {
                ids.retain(|name, _| self.cluster.member(name.as_str()).is_some());
                ids.extend(discovered);
            });
        }
    }

    fn follow(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(kubernetes) = &self.kubernetes {
                kubernetes.watch_nodes().await;
            }
        })
    }

    fn look_at_nodes<'a>(
        &'a self,
        leases: bool,
        now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, Option<(ApiServerEvidence, NodesEvidence)>> {
        Box::pin(async move {
            Some(self.kubernetes.as_ref()?.probe_servers_and_nodes(leases, now).await)
        })
    }

    fn look_at_hosts<'a>(
        &'a self,
        hosts: &'a [HostName],
        now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, HostReadings> {
        let probe = |host: &'a HostName| {
            probe_host(self.inventory_entry_for_host(Some(host.as_str())), host, now)
        };
        let probes = join_all(hosts.iter().map(probe));
        Box::pin(async { probes.await.into_iter().collect() })
    }

    fn node_pods<'a>(
        &'a self,
        node: &'a quorate_domain::base::id::NodeName,
    ) -> BoxFuture<'a, Option<quorate_domain::node::evidence::NodePods>> {
        Box::pin(async move { self.kubernetes.as_ref()?.list_node_pods(node).await })
    }

    fn responding_address<'a>(
        &'a self,
        node: &'a quorate_domain::base::id::NodeName,
    ) -> BoxFuture<'a, Option<std::net::IpAddr>> {
        Box::pin(async move { self.kubernetes.as_ref()?.responding_address(node).await })
    }

    fn probe_power<'a>(
        &'a self,
        host: &'a HostName,
        identify: bool,
    ) -> BoxFuture<'a, PowerReading> {
        Box::pin(async move {
            match self.unconnected_entry_for_host(Some(host.as_str())).await {
                Ok(entry) => power::probe(&entry, host, identify).await,
                Err(failure) => PowerReading { controller: Err(failure.message), host: None },
            }
        })
    }

    fn announce<'a>(&'a self, notice: &'a Notice) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Some(kubernetes) = &self.kubernetes {
                kubernetes.publish_event_in_order(&self.cluster, notice).await;
            } else if self.cluster.hosting_cluster.is_some() {
                kubernetes::publish_event(&self.cluster, notice).await;
            }
        })
    }

    fn show<'a>(&'a self, version: u64, recovery: &'a RecoveryStatus) -> BoxFuture<'a, ()> {
        Box::pin(self.status.publish(&self.cluster, version, recovery))
    }

    fn before<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Result<Value, Failure>> {
        Box::pin(self.with_member_access(async move {
            route::read_before_state(&*self.inventory_entry_for_call(call, true).await?, call).await
        }))
    }

    fn reach<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, ()> {
        Box::pin(async move { route::preconnect_host(&self.entry(), call).await })
    }

    fn act<'a>(
        &'a self,
        call: &'a Call,
        before: &'a Value,
        deadline: &'a Deadline,
    ) -> BoxFuture<'a, Result<CallSuccess, Failure>> {
        let once = move || self.run_call(call, before, deadline);
        let may_repeat = self.cluster.hosting_cluster.is_some()
            && route::find_action(call).is_ok_and(|action| action.is_retried_during_api_outage);
        let patient = patience::retry_transient_failures(may_repeat, deadline, once);
        Box::pin(deadline::run_effect(deadline, self.with_member_access(patient)))
    }

    fn probe<'a>(
        &'a self,
        call: &'a Call,
        before: &'a Value,
    ) -> BoxFuture<'a, InterruptedCallStatus> {
        Box::pin(self.with_member_access(async move {
            let probed = match self.inventory_entry_for_call(call, false).await {
                Ok(entry) => route::probe_call_effect(&entry, call, before).await,
                Err(failure) => Err(failure),
            };
            probed.unwrap_or_else(|failure| InterruptedCallStatus::Unknown(failure.message))
        }))
    }

    fn renew(&self, run: RunId) -> BoxFuture<'_, ()> {
        Box::pin(async move { claims::renew(&self.entry(), run).await })
    }

    fn unclaim(&self, run: RunId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            claims::release_claim(&self.entry(), run).await;
        })
    }

    fn clean<'a>(
        &'a self,
        run: RunId,
        aside: &'a RetainedMemberFiles,
        deadline: &'a Deadline,
    ) -> BoxFuture<'a, Result<u64, Failure>> {
        let (question, limit) = (RemoveRetainedFiles(run, aside.clone()), deadline.remaining());
        Box::pin(deadline::run_effect(deadline, async move {
            remote::request_on_host(&self.entry(), &aside.host, question, limit).await
        }))
    }

    fn commands(&self, call: &Call) -> Vec<ListedCommand> {
        let Ok(action) = route::find_action(call) else { return Vec::new() };
        let discovered = self.as_discovered_node(host_of(call));
        let entry =
            discovered.and_then(|(api, node)| api.node_inventory_entry(&self.cluster, node));
        let own = self.entry();
        let cluster = entry.as_ref().unwrap_or(&own);
        let (spec, on) = (&action.spec, ActionContext { cluster, call });
        let names_member = spec.args.iter().any(|arg| arg.required && arg.ty == ArgType::Member);
        if names_member && on.member().is_err() && spec.changes != ChangeScope::Nothing {
            // The member is not known yet, because an earlier step chooses it.
            return vec![
                format!("{} {}", call.action, call.text("member").unwrap_or("<member>")).into(),
            ];
        }
        let mut commands: Vec<_> =
            (action.equivalent_commands)(on).into_iter().map(ListedCommand::from).collect();
        if let Some(last) = commands.last_mut() {
            last.details = (action.command_details)(on);
            if let Some(condition) = action.command_condition {
                (last.text, last.conditional) =
                    (format!("{} [only if {condition}]", last.text), true);
            }
        }
        commands
    }

    fn query<'a>(&'a self, query: &'a NamedPrometheusQuery) -> BoxFuture<'a, Result<f64, String>> {
        Box::pin(query::evaluate(&self.cluster, &query.text).map_err(|error| error.to_string()))
    }

    fn revision_max(&self, from: Time, until: Time) -> BoxFuture<'_, Option<i64>> {
        Box::pin(async move {
            let endpoint = self.cluster.prometheus.as_ref()?;
            let client = http::client_for(endpoint, self.cluster.probe_timeout).await.ok()?;
            let entry = self.entry();
            prometheus::revision_max(&client, endpoint, &entry, &self.member_ids.get(), from, until)
                .await
        })
    }

    fn tools(&self) -> BoxFuture<'_, Result<Toolsets, String>> {
        if self.cluster.etcd.discovery.is_some() && self.entry().etcd.hosted_members().is_empty() {
            return Box::pin(std::future::ready(Ok(Toolsets::new())));
        }
        if self.cluster.hosting_cluster.is_some() {
            return Box::pin(
                statefulset::fit::read_repair_toolsets(&self.cluster)
                    .map_err(|error| error.to_string()),
            );
        }
        Box::pin(async {
            let tools = etcd::preflight::hosts::read_cluster_toolsets(&self.entry()).await;
            tools.map_err(|error| error.to_string())
        })
    }

    fn examine(&self, at_rest: Vec<MemberName>) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(self.with_member_access(async move {
            let (mut all, of_power) =
                join(Box::pin(self.check_systems(&at_rest)), Box::pin(self.check_power())).await;
            all.extend(of_power);
            all.sort_by_key(|found| found.capability);
            all
        }))
    }

    fn list_backups(&self) -> BoxFuture<'_, Vec<quorate_domain::etcd::backups::BackupListing>> {
        Box::pin(async { etcd::snapshot::listing::list_everywhere(&self.entry()).await })
    }

    fn survey_monitoring(&self) -> BoxFuture<'_, MonitoringSurvey> {
        Box::pin(self.with_member_access(async {
            let mut entry = self.entry();
            if entry.etcd.members.is_empty() {
                entry = Box::pin(self.check_endpoints()).await.0;
            }
            let mut survey =
                Box::pin(etcd::preflight::monitoring::survey(&entry, &self.member_ids.get())).await;
            if let Some(discovery) = self.cluster.etcd.discovery.as_deref() {
                let known = self.known_members();
                survey.dead_endpoints =
                    Box::pin(Survey::ask_all(&entry, discovery, &known)).await.dead_endpoints();
            }
            survey
        }))
    }

    fn review_permissions(
        &self,
        needed: std::collections::BTreeSet<quorate_domain::rules::action::RequiredRbacRule>,
    ) -> BoxFuture<'_, Option<Finding>> {
        Box::pin(async move {
            kubernetes::permissions::review_permissions(&self.cluster, &needed).await
        })
    }

    fn alerts(&self) -> BoxFuture<'_, Option<Result<Vec<AlertState>, Failure>>> {
        Box::pin(async move {
            let endpoint = self.cluster.alertmanager.as_ref()?;
            Some(alertmanager::fetch_alerts(endpoint, &self.cluster).await)
        })
    }

    fn silences(&self) -> BoxFuture<'_, Result<Vec<Silence>, Failure>> {
        Box::pin(async move {
            let Some(endpoint) = &self.cluster.alertmanager else { return Ok(Vec::new()) };
            alertmanager::fetch_silences(endpoint, self.cluster.probe_timeout).await
        })
    }

    fn target_labels(&self) -> BoxFuture<'_, std::collections::BTreeMap<MemberName, Labels>> {
        let read = async move {
            let endpoint = self.cluster.prometheus.as_ref()?;
            let client = http::client_for(endpoint, self.cluster.probe_timeout).await.ok()?;
            prometheus::target_labels(&client, endpoint, &self.entry(), &self.member_ids.get())
                .await
        };
        Box::pin(async move { read.await.unwrap_or_default() })
    }
}

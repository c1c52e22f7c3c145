//! Explains the engine's state to people. The API, the web UI, the CLI and notifications present these views.
//!
//! Views contain only what is in the engine's state. Enumerations are strings, so that an older CLI can read a newer
//! server's responses. [`advice`] derives the operator's next steps from them.

pub mod advice;
mod clusters;
pub mod condition;
pub mod draft;
pub mod incident_report;
mod incidents;
pub mod markdown;
pub mod next;
mod output_access;
pub mod period;
pub mod problem;
mod replicas;
mod runs;
mod schemas;
pub mod status;
pub mod why;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::clusters::{backups, cluster, doctor, health, nodes, policy, power, problems};
use self::incidents::{diagnostic, incident, loss, outage};
pub use self::runs::queue;
use self::runs::{
    ask, change, commands, facts, kept, phases, plan, progress, requests, run, run_steps,
};
pub use self::{
    ask::{ApprovalRequestView, DenialView},
    backups::{BackupCopyView, BackupView, BackupsView},
    change::{ChangeView, FieldChangeView},
    cluster::{
        AttestationView, ClusterView, LastLeaderObservation, ManualRecoveryView, MemberView,
        PauseView, ReadingView, RecoveryCheckView,
    },
    commands::{CommandPhaseView, CommandView},
    diagnostic::IncidentDiagnosticView,
    doctor::{DoctorReport, DoctorView, DoctorWarningView, PreflightCheckView},
    facts::{FactKind, RequestFact},
    health::HealthView,
    incident::{DecisionView, IncidentView, RunLink, SignalView, TimelineEntryView},
    kept::RetainedDataView,
    loss::{Acknowledgement, LossBounds, LossView},
    nodes::{ApiEndpointView, ApiServersView, NodeConditionView, NodeProblemView, NodeView},
    outage::{OutageIncidentView, OutageView},
    output_access::OutputAccess,
    phases::PhaseView,
    plan::{GuardView, PlanExplanation, PlanView},
    policy::{PolicyView, RepairPolicyView},
    power::PowerView,
    problems::{NextStepView, ProblemView},
    progress::TransferView,
    queue::{BreakerView, DisruptionView, OpenRunView, QueueEntryView, describe_locks},
    replicas::{ReplicaView, ReplicasView},
    requests::{GroupedRequestView, RequestGroupView, needs_full_review, request_token},
    run::{ApprovalView, FailureView, LeftoverView, ParkedView, RunView},
    run_steps::{CleanupEntryView, StepView},
    why::{GracePeriodView, MatcherHitView, ResponseView, WhySubject, WhyView},
};
use quorate_domain::{
    alert::{
        Alert,
        labels::Labels,
        links::{AlertLinks, without_links},
    },
    base::{
        id::{ClusterName, RunId},
        time::Time,
    },
    incident::owners::Owner,
};
use quorate_engine::state::EngineState;

/// One page of a list.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Page<T> {
    /// The items.
    pub items: Vec<T>,
    /// The value of `after` for the next page.
    pub next: Option<String>,
    /// The shards that did not answer, so that their items are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_shards: Vec<String>,
}

/// The body of every error response.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ErrorBody {
    /// The error.
    pub error: ErrorView,
}

/// An API error.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ErrorView {
    /// A stable error code.
    pub code: String,
    /// The explanation.
    pub message: String,
    /// The run concerned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// The field that is wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// The location of the problem in the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// The path of the local token, if the command needs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<String>,
    /// Proof for the CLI that the server knows the local token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<String>,
}

/// Counts of the alerts in a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Receipt)]
pub struct DeliveryReceipt {
    /// Valid alerts.
    pub accepted: usize,
    /// Alerts that match no cluster, or several.
    pub unmatched: usize,
    /// Firing alerts whose name no response uses.
    pub unheard: usize,
    /// Alerts that were skipped.
    pub invalid: usize,
}

/// The result of a command.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Done)]
pub struct CommandResultView {
    /// A confirmation, with the command that may follow.
    pub message: String,
    /// The same without that command.
    #[serde(default)]
    pub summary: String,
    /// The run that was started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub run: Option<RunId>,
}

/// An alert.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AlertView {
    /// As Alertmanager shows it.
    pub fingerprint: String,
    /// `firing` or `resolved`.
    pub state: String,
    /// Whether it is suppressed: silenced, inhibited or muted.
    pub silenced: bool,
    /// Whether Alertmanager lists it as firing although no webhook has delivered it.
    pub undelivered: bool,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its annotations. They and the URLs are kept only while it fires, and only if a response matches its name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The sender's `generatorURL`, unchecked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generator_url: Option<String>,
    /// Alertmanager's `externalURL`, unchecked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_url: Option<String>,
    /// Grafana's `silenceURL`, unchecked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silence_url: Option<String>,
    /// When it began, by the sender's clock.
    #[schema(value_type = String, format = DateTime)]
    pub starts_at: Time,
    /// When it ended.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub ends_at: Option<Time>,
    /// When it was last repeated.
    #[schema(value_type = String, format = DateTime)]
    pub seen_at: Time,
    /// When it last began or ceased to fire, by our clock.
    #[schema(value_type = String, format = DateTime)]
    pub changed_at: Time,
    /// The cluster it is about.
    #[schema(value_type = Option<String>)]
    pub cluster: Option<ClusterName>,
    /// The matching clusters, if there are several. The alert then belongs to none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub ambiguous: Vec<ClusterName>,
    /// The responses that have a signal for it.
    pub responses: Vec<String>,
}

impl AlertView {
    /// Its label `alertname`, which may be empty.
    pub fn name(&self) -> &str {
        self.labels.get("alertname").map_or("", String::as_str)
    }

    /// Builds the view of an alert, with its cluster and the responses that match it.
    pub fn new(state: &EngineState, alert: &Alert) -> Self {
        let (cluster, ambiguous) = match state.alerts.owner(alert) {
            Owner::Cluster(cluster) => (Some(cluster), Vec::new()),
            Owner::Unmatched => (None, Vec::new()),
            Owner::Ambiguous(clusters) => (None, clusters),
        };
        // An override can disable a response for one cluster.
        let cell = cluster.as_ref().and_then(|name| state.cell(name.as_str()));
        let rules =
            cell.map_or_else(|| state.settings().rules.clone(), |cell| cell.setup.rules.clone());
        let responses = rules.responses.values();
        let responses =
            responses.filter(|one| one.matching_signals(&alert.labels).next().is_some());
        let stored = alert.annotations.clone().unwrap_or_default();
        let links = AlertLinks::from_annotations(&stored);
        let non_empty = |url: &str| (!url.is_empty()).then(|| url.to_owned());
        Self {
            annotations: labels_to_map(&Labels::new(without_links(&stored))),
            generator_url: non_empty(links.generator_url),
            external_url: non_empty(links.external_url),
            silence_url: non_empty(links.silence_url),
            responses: responses.map(|one| one.name.to_string()).collect(),
            fingerprint: format!("{:016x}", alert.fingerprint()),
            state: if alert.firing { "firing" } else { "resolved" }.into(),
            silenced: alert.silenced,
            undelivered: alert.firing && !alert.delivered,
            labels: labels_to_map(&alert.labels),
            starts_at: alert.starts_at,
            ends_at: alert.ends_at,
            seen_at: alert.seen_at,
            changed_at: alert.changed_at,
            cluster,
            ambiguous,
        }
    }
}

fn labels_to_map(labels: &Labels) -> BTreeMap<String, String> {
    labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

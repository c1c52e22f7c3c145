//! The compact form of a finished run, kept in memory and in snapshots. It has enough to list the run.
//!
//! The plan's steps and their results stay in the journal, and are loaded when the run is requested.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    event::{ApprovalRequest, Outcome, RunMode},
    path::Path,
    plan::Plan,
    scope::RunScope,
    state::{GrantedApproval, Parked, Run},
};
use crate::{
    base::{
        id::{ClusterName, EtcdId, IncidentId, PlaybookName, RunId},
        time::{self, Time},
    },
    rules::{action::Failure, playbook::model::DestructionLevel},
};

/// A finished run without its steps and their results.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    id: RunId,
    #[deprecated(note = "RENAME record_positions")]
    places: Vec<u64>,
    incident: Option<IncidentId>,
    playbook: PlaybookName,
    cluster: ClusterName,
    digest: String,
    destroys: DestructionLevel,
    mode: RunMode,
    by: String,
    started_at: Time,
    at: Time,
    version: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[deprecated(note = "RENAME approval_request")]
    ask: Option<(Path, ApprovalRequest)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    approval: Option<GrantedApproval>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    denied: Option<(String, String)>,
    #[serde(with = "time::duration")]
    #[deprecated(note = "RENAME exempt_from_timeout")]
    waited: Duration,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[deprecated(note = "RENAME built_cluster_id")]
    built: Option<EtcdId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[deprecated(note = "RENAME point_of_no_return")]
    past_return: Option<Path>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    parked: Option<Parked>,
    verified: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[deprecated(note = "RENAME verify_failure")]
    unverified: Option<Failure>,
    finished: Option<(Outcome, Option<Failure>, Time)>,
}

impl Summary {
    /// The run's id.
    pub fn id(&self) -> RunId {
        self.id
    }
}

impl From<&Run> for Summary {
    fn from(run: &Run) -> Self {
        Self {
            id: run.id,
            places: run.places.clone(),
            incident: run.incident,
            playbook: run.plan.playbook.clone(),
            cluster: run.plan.cluster.clone(),
            digest: run.plan.digest.clone(),
            destroys: run.plan.destroys,
            mode: run.mode,
            by: run.by.clone(),
            started_at: run.started_at,
            at: run.at,
            version: run.version,
            // A deletion can list thousands of objects.
            ask: run.ask.as_ref().map(|(step, ask)| {
                let mut ask = ApprovalRequest { changes: Vec::new(), ..ask.clone() };
                ask.listing.phases = Vec::new();
                (step.clone(), ask)
            }),
            approval: run.approval.clone(),
            denied: run.denied.clone(),
            waited: run.waited,
            built: run.built,
            past_return: run.past_return.clone(),
            parked: run.parked.clone(),
            verified: run.verified,
            unverified: run.unverified.clone(),
            finished: run.finished.clone(),
        }
    }
}

impl From<Summary> for Run {
    fn from(summary: Summary) -> Self {
        let plan = Plan {
            playbook: summary.playbook,
            cluster: summary.cluster,
            digest: summary.digest,
            destroys: summary.destroys,
            destroyed: Vec::new(),
            text: String::new(),
            timeout: Duration::ZERO,
            params: BTreeMap::new(),
            alert: None,
            members: Vec::new(),
            hosts: Vec::new(),
            nodes: BTreeMap::new(),
            places: None,
            ordered: None,
            scope: RunScope::default(),
            steps: Vec::new(),
            verify: None,
            verify_message: None,
            is_legacy: false,
        };
        Self {
            places: summary.places,
            version: summary.version,
            at: summary.at,
            ask: summary.ask,
            approval: summary.approval,
            denied: summary.denied,
            waited: summary.waited,
            built: summary.built,
            past_return: summary.past_return,
            parked: summary.parked,
            verified: summary.verified,
            unverified: summary.unverified,
            finished: summary.finished,
            ..Self::new(
                summary.id,
                (summary.incident, Arc::new(plan), summary.mode, summary.by),
                summary.started_at,
            )
        }
    }
}

impl Run {
    /// Whether the run is a summary, without steps and their results. A full plan always has at least one step.
    pub fn is_summary(&self) -> bool {
        self.plan.steps.is_empty()
    }

    /// A copy of the run reduced to its summary.
    #[must_use]
    pub fn summarized(&self) -> Self {
        Summary::from(self).into()
    }
}

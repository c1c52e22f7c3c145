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
    #[serde(rename = "places")]
    record_positions: Vec<u64>,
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
    #[serde(rename = "ask")]
    approval_request: Option<(Path, ApprovalRequest)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    approval: Option<GrantedApproval>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    denied: Option<(String, String)>,
    #[serde(with = "time::duration")]
    #[serde(rename = "waited")]
    exempt_from_timeout: Duration,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "built")]
    built_cluster_id: Option<EtcdId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "past_return")]
    point_of_no_return: Option<Path>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    parked: Option<Parked>,
    verified: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "unverified")]
    verify_failure: Option<Failure>,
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
            record_positions: run.record_positions.clone(),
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
            approval_request: run.approval_request.as_ref().map(|(step, ask)| {
                let mut ask = ApprovalRequest { changes: Vec::new(), ..ask.clone() };
                ask.listing.phases = Vec::new();
                (step.clone(), ask)
            }),
            approval: run.approval.clone(),
            denied: run.denied.clone(),
            exempt_from_timeout: run.exempt_from_timeout,
            built_cluster_id: run.built_cluster_id,
            point_of_no_return: run.point_of_no_return.clone(),
            parked: run.parked.clone(),
            verified: run.verified,
            verify_failure: run.verify_failure.clone(),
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
            members_at_risk: Vec::new(),
            text: String::new(),
            timeout: Duration::ZERO,
            params: BTreeMap::new(),
            alert: None,
            members: Vec::new(),
            hosts: Vec::new(),
            nodes: BTreeMap::new(),
            locations_digest: None,
            manual_or_scheduled: None,
            scope: RunScope::default(),
            steps: Vec::new(),
            verify: None,
            verify_message: None,
            is_legacy: false,
        };
        Self {
            record_positions: summary.record_positions,
            version: summary.version,
            at: summary.at,
            approval_request: summary.approval_request,
            approval: summary.approval,
            denied: summary.denied,
            exempt_from_timeout: summary.exempt_from_timeout,
            built_cluster_id: summary.built_cluster_id,
            point_of_no_return: summary.point_of_no_return,
            parked: summary.parked,
            verified: summary.verified,
            verify_failure: summary.verify_failure,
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

//! The API view of a loss record.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    base::{
        id::{ClusterName, LossId, MemberName, RunId},
        time::Time,
    },
    etcd::recovery::loss::{Loss, LossRecord, LossState, LossUpperBound},
};

/// A record of possible data loss.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LossView {
    /// Its id.
    #[schema(value_type = String)]
    pub id: LossId,
    /// The cluster.
    #[schema(value_type = String)]
    pub cluster: ClusterName,
    /// The rebuild that it belongs to. The nil id if no run was involved.
    #[schema(value_type = String)]
    pub run: RunId,
    /// `possible`, `acknowledged`, or `none`: it is proven that nothing is lost.
    pub state: String,
    /// When it was recorded.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// The member whose data was kept.
    #[schema(value_type = String)]
    pub survivor: MemberName,
    /// The survivor's member id at that time.
    pub survivor_id: String,
    /// The revision that was kept.
    pub retained_revision: i64,
    /// The extent of the loss.
    #[serde(flatten)]
    pub bounds: LossBounds,
    /// Members whose data could not be chosen, and why.
    #[schema(value_type = BTreeMap<String, String>)]
    pub excluded: BTreeMap<MemberName, String>,
    /// Log entries that etcd discarded.
    pub discarded_entries: Option<u64>,
    /// The clients that were connected before the loss.
    pub clients: Vec<String>,
    /// The clients to restart, if any, and why.
    pub restart: Option<String>,
    /// Raft term of the rebuilt member.
    pub raft_term: u64,
    /// Raft index of the rebuilt member.
    pub raft_index: u64,
    /// Ids of the members that were rebuilt.
    pub rebuilt: Vec<String>,
    /// etcd's version.
    pub version: String,
    /// The acknowledgement.
    pub acknowledged: Option<Acknowledgement>,
}

/// The known extent of a data loss.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LossBounds {
    /// The minimum number of lost revisions.
    pub lower: u64,
    /// The maximum number of lost revisions. Null if unknown.
    pub upper: Option<u64>,
    /// The highest revision that was ever seen.
    pub last_seen_revision: i64,
    /// The start of the period whose writes may be missing. Null if unbounded.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub from: Option<Time>,
    /// The end of that period. Null if unknown.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub until: Option<Time>,
    /// A summary in one sentence.
    pub text: String,
    /// The basis of each bound.
    pub rests_on: Vec<String>,
    /// Same as `from`.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_seen_at: Option<Time>,
    /// The write rate that `upper` assumes, or 0 if it does not depend on one.
    pub write_rate_per_s: u64,
    /// Where unread data is kept that may hold the missing writes.
    pub locations: Vec<String>,
}

impl From<&Loss> for LossBounds {
    fn from(loss: &Loss) -> Self {
        Self {
            lower: loss.lower,
            upper: loss.upper.max_revisions(),
            last_seen_revision: loss.last_seen,
            from: loss.window.from,
            until: loss.window.until,
            text: loss.describe(),
            rests_on: loss.explain_bounds(),
            last_seen_at: loss.window.from,
            locations: loss.locations.iter().cloned().collect(),
            write_rate_per_s: if let LossUpperBound::Capped { per_s, .. } = loss.upper {
                per_s
            } else {
                0
            },
        }
    }
}

/// The acknowledgement of a loss.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Acknowledgement {
    /// The user.
    pub by: String,
    /// The reason.
    pub reason: String,
    /// The time.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
}

impl LossView {
    /// The writes that may be missing. The revisions of a history that began outside quorate say nothing about them.
    pub fn describe_writes_at_risk(&self) -> String {
        if self.run.0.is_nil() {
            format!(
                "writes of the previous history, which had reached revision {},",
                self.bounds.last_seen_revision
            )
        } else {
            format!("writes after revision {}", self.retained_revision)
        }
    }

    /// Builds the view of a loss record.
    pub fn new(loss: &LossRecord) -> Self {
        let acknowledged = match &loss.state {
            LossState::Nothing | LossState::Possible => None,
            LossState::Acknowledged { by, reason, at } => {
                Some(Acknowledgement { by: by.clone(), reason: reason.clone(), at: *at })
            }
        };
        Self {
            id: loss.id,
            cluster: loss.cluster.clone(),
            run: loss.run,
            state: loss.state.label().into(),
            at: loss.at,
            survivor: loss.survivor.clone(),
            survivor_id: loss.survivor_id.to_string(),
            retained_revision: loss.retained_revision,
            bounds: LossBounds::from(&*loss.loss),
            excluded: loss.excluded.clone(),
            discarded_entries: loss.discarded_entries,
            clients: loss.loss.clients.clone(),
            restart: loss.client_restart_advice(),
            raft_term: loss.raft_term,
            raft_index: loss.raft_index,
            rebuilt: loss.rebuilt.iter().map(ToString::to_string).collect(),
            version: loss.version.clone(),
            acknowledged,
        }
    }
}

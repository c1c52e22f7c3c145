//! A possible data loss.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use quorate_domain::{
    base::{
        id::{ClusterName, LossId, MemberName, RunId},
        time::Time,
    },
    etcd::recovery::loss::{Loss, LossRecord, LossState, Upper},
};

/// What may have been lost.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LossView {
    /// Its id.
    pub id: LossId,
    /// The cluster.
    pub cluster: ClusterName,
    /// The rebuild that it belongs to. The nil id if no run was involved.
    pub run: RunId,
    /// `possible`, `acknowledged`, or `none`: it is proven that nothing is lost.
    pub state: String,
    /// When it was written down.
    pub at: Time,
    /// The member whose data was kept.
    pub survivor: MemberName,
    /// Its id then.
    pub survivor_id: String,
    /// The revision that was kept.
    pub retained_revision: i64,
    /// How much that is.
    #[serde(flatten)]
    pub bounds: LossBounds,
    /// Members whose data could not be chosen, and why.
    pub excluded: BTreeMap<MemberName, String>,
    /// Log entries that etcd discarded.
    pub discarded_entries: Option<u64>,
    /// Who was connected to the lost cluster, as a person finds them.
    pub clients: Vec<String>,
    /// Who has to be restarted, and why; `None`: nobody.
    pub restart: Option<String>,
    /// Raft term of the rebuilt member.
    pub raft_term: u64,
    /// Raft index of the rebuilt member.
    pub raft_index: u64,
    /// Ids of the members that were rebuilt.
    pub rebuilt: Vec<String>,
    /// etcd's version.
    pub version: String,
    /// Who acknowledged it.
    pub acknowledged: Option<Acknowledgement>,
}

/// How much is lost, as far as it is known.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LossBounds {
    /// At least so many revisions.
    pub lower: u64,
    /// At most so many; `None` is unknown.
    pub upper: Option<u64>,
    /// The highest revision that was ever seen.
    pub last_seen_revision: i64,
    /// What was acknowledged from then on may be missing; `None`: from the beginning.
    pub from: Option<Time>,
    /// What was acknowledged until then may be missing; `None`: it is not known when writes ended.
    pub until: Option<Time>,
    /// One sentence.
    pub text: String,
    /// What each bound rests on, a line each.
    pub rests_on: Vec<String>,
    /// Same as `from`.
    #[serde(default)]
    pub last_seen_at: Option<Time>,
    /// The write rate that `upper` assumes, or 0 if it does not depend on one.
    #[serde(default)]
    pub write_rate_per_s: u64,
    /// Where unread data is kept that may hold the missing writes.
    #[serde(default)]
    pub locations: Vec<String>,
}

impl From<&Loss> for LossBounds {
    fn from(loss: &Loss) -> Self {
        Self {
            lower: loss.lower,
            upper: loss.upper.most(),
            last_seen_revision: loss.last_seen,
            from: loss.window.from,
            until: loss.window.until,
            text: loss.in_words(),
            rests_on: loss.rests_on(),
            last_seen_at: loss.window.from,
            locations: loss.locations.iter().cloned().collect(),
            write_rate_per_s: if let Upper::Capped { per_s, .. } = loss.upper { per_s } else { 0 },
        }
    }
}

/// Who acknowledged a loss.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Acknowledgement {
    /// Who.
    pub by: String,
    /// With which words.
    pub reason: String,
    /// When.
    pub at: Time,
}

impl LossView {
    /// Copies a record.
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
            restart: loss.to_restart(),
            raft_term: loss.raft_term,
            raft_index: loss.raft_index,
            rebuilt: loss.rebuilt.iter().map(ToString::to_string).collect(),
            version: loss.version.clone(),
            acknowledged,
        }
    }
}

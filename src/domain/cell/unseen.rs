//! Members that may run where nobody looks: given up on a person's word, they are fenced by nobody.
//!
//! A member that is merely cut off from quorate serves others. What is rebuilt here is then a second
//! cluster that takes writes, and only whoever can go and look at the machine knows better.

use super::Cell;
use crate::domain::{
    base::id::MemberName,
    etcd::{
        evidence::{DataState, Permanence},
        observation::Observation,
        reading::{Answer, Cause},
        warnings::Concern,
    },
};

impl Cell {
    /// Who leads whom, where the last full look saw two clusters with a leader each.
    pub fn split(&self) -> Option<&str> {
        let found = self.sight.warnings.iter().find(|warning| warning.about == Concern::Split);
        found.map(|warning| warning.text.as_str())
    }

    /// Whether a member may run where nobody looks: no host shows or denies its process, so no fence can
    /// be proven, and only a person can know that it is off.
    pub(super) fn may_serve(&self, look: Option<&Observation>, member: &MemberName) -> bool {
        let row = self.sight.observed.as_deref();
        let listed = row.and_then(|row| row.voters.members.get(member));
        let readings = look.and_then(|look| look.evidence.members.get(member));
        let is_seen = readings.is_some_and(|one| {
            // without data it begins an empty cluster, unless it is held down: by its host, or as a pod by its set
            let host = look.and_then(|look| look.evidence.hosts.get(&one.host));
            let is_held = host.is_none_or(|host| host.reachable)
                || self.state.open_run().is_some_and(|run| run.keeps_down(member));
            let gone = one.data.value().filter(|data| data.state != DataState::Present);
            one.process.value().is_some() || gone.is_some_and(|data| is_held || data.unopened)
        });
        !is_seen && listed.is_some_and(|listed| !listed.never_started())
    }

    /// What is at stake where a rebuild rests on the word alone that voters are off; `None` where it does
    /// not.
    pub(super) fn unseen(&self, look: Option<&Observation>) -> Option<String> {
        let members = look.into_iter().flat_map(|look| &look.judgement.members);
        let given_up = members.filter(|(name, state)| {
            let is_word = state.permanence == Some(Permanence::Attested);
            state.voter && is_word && self.may_serve(look, name)
        });
        let told: Vec<String> = given_up.map(|(name, _)| last_seen(look, name)).collect();
        let row = self.sight.observed.as_deref()?;
        (!told.is_empty()).then(|| {
            format!(
                "nobody sees whether these are off, and a person's word is all that says so: {}. They were \
                 voters when the cluster was last read, at {}, revision {}. If they are alive there will be \
                 two clusters that take writes, and what one of them acknowledges is lost: see that they \
                 are powered off before you approve. A machine that refuses a connection is on, and members \
                 without data begin an empty cluster",
                told.join("; "),
                row.at,
                row.voters.revision
            )
        })
    }
}

/// What the last look had of a member that nobody sees.
fn last_seen(look: Option<&Observation>, name: &MemberName) -> String {
    let Some(readings) = look.and_then(|look| look.evidence.members.get(name)) else {
        return format!("{name} (in no inventory, so nobody asks it)");
    };
    let port = readings.client.cause().map_or("answers", Cause::label);
    let process = match &readings.process.answer {
        Answer::Unknown { detail, .. } if !detail.is_empty() => detail,
        Answer::Unknown { cause, .. } => cause.label(),
        Answer::Known(_) => "seen",
    };
    format!("{name} (client port: {port}; process on {}: {process})", readings.host)
}

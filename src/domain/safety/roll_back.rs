//! Checks of a roll-back, which stops a cluster that has a quorum and replaces its data with a backup.

use serde_json::Value as Json;

use super::{
    ActionHistory, SafetyCheckInput, SafetyCheckResult, SafetyRead, UnmetCheck, fencing, refuse,
    services::restart_obstacle,
};
use crate::rules::action::Role;

impl<'r> ActionHistory<'r> {
    /// The member whose data the run has kept as a backup, and the output that describes that backup.
    pub(crate) fn kept_state(&self) -> Option<(&'r str, &'r Json)> {
        let mut attempts = self.all().rev().filter(|it| it.role == Some(Role::KeepState));
        attempts.find_map(|attempt| attempt.member().zip(attempt.step_run.output()))
    }

    /// When the run's last stop of a member ended.
    pub(crate) fn last_stop_at(&self) -> Option<crate::base::time::Time> {
        self.all().filter(|it| it.role == Some(Role::Stop)).map(|it| it.step_run.at).max()
    }

    /// The run's reading of a member's WAL since it stopped that member.
    fn wal_since_stop(&self, member: &str) -> Option<&'r Json> {
        let stop = self.completed(Role::Stop, member).next_back()?;
        let read = self.completed(Role::ReadWal, member).next_back()?;
        read.step_run.output().filter(|_| read.step_run.order > stop.step_run.order)
    }
}

/// Requires that the whole cluster can be stopped, and started again if the run fails.
pub(super) fn check_planned_stop(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    if facts.subject.is_action && facts.run.approval.is_none() {
        return refuse("No operator has approved stopping the cluster. Add an `approve` step");
    }
    let etcd = facts.etcd_judgement()?;
    if etcd.is_unknown() {
        return Err(facts.inconclusive(&format!("The cluster may have no quorum: {}", etcd.reason)));
    }
    if !etcd.has_quorum() {
        return refuse(format!(
            "A roll-back needs a quorum, so that it can keep every acknowledged write: {}. Run `quorate why {}` to \
             see which repair applies",
            etcd.reason, facts.cluster.name
        ));
    }
    let mut running = Vec::new();
    for member in facts.voters()?.chain(learners(facts)?) {
        let state = facts.member_state(member)?;
        if state.host.as_str().is_empty() && state.may_run {
            return refuse(format!(
                "{member} runs, and has no host on which quorate could stop it. Add it to `etcd.members`, or remove \
                 it from the cluster"
            ));
        }
        if facts.has_host_access() && !facts.is_reachable(member)? {
            fencing::check_attested_off(facts, member)?;
        } else if facts.has_host_access() && state.may_run {
            running.push(member);
        }
    }
    facts.prefetch(running.iter().map(|member| SafetyRead::Service((*member).to_owned())))?;
    for member in running {
        let service = facts.service(member)?;
        let hang = service.string_field("why").filter(|_| service.has_flag("hangs"));
        if let Some(why) = restart_obstacle(service).or(hang.map(str::to_owned)) {
            return refuse(format!(
                "{member} could not be stopped and started again: {why}. Fix that first"
            ));
        }
    }
    Ok(())
}

fn learners<'a>(facts: &SafetyCheckInput<'a>) -> Result<Vec<&'a str>, UnmetCheck> {
    let members = facts.etcd_judgement()?.members.iter();
    let learners = members.filter(|(_, state)| state.learner == Some(true));
    Ok(learners.map(|(name, _)| name.as_str()).collect())
}

/// Requires that nothing of the replaced cluster runs on, and that none of its acknowledged writes is gone for good.
pub(super) fn check_state_kept(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    fencing::check_fenced(facts, learners(facts)?)?;
    let (history, etcd) = (facts.history, facts.etcd_judgement()?);
    let Some((source, kept)) = history.kept_state() else {
        return refuse("The replaced state was not kept. The playbook needs `etcd.keep_state`");
    };
    let mut logs = Vec::new();
    for voter in fencing::other_voters(facts).into_iter().chain(history.survivor()) {
        let id = facts.member_state(voter)?.id.map(|id| id.to_string());
        let read = history.wal_since_stop(voter);
        if read.is_none() && history.members_with_moved_data().any(|moved| moved == voter) {
            return refuse(format!(
                "The WAL of {voter} was not read after its stop, so it may have writes that were not kept"
            ));
        }
        logs.push((voter, read.filter(|log| log["member_id"].as_str() == id.as_deref())));
    }
    let is_own_data = logs.iter().any(|(voter, log)| *voter == source && log.is_some());
    let needed = acknowledged_index_max(&logs.iter().map(|(_, log)| *log).collect::<Vec<_>>());
    let revision = kept["revision"].as_i64();
    if !is_own_data
        || kept["index"].as_u64().is_none_or(|index| index < needed)
        || revision < etcd.committed.map(|(revision, ..)| revision)
    {
        return refuse(format!(
            "The data that was kept of {source} may lack acknowledged writes, because a member did not stop cleanly \
             or its data was replaced. Repair that member, then try again"
        ));
    }
    let restored = history.survivor().and_then(|member| history.output(Role::Restore, member));
    if restored.and_then(|output| output["revision"].as_i64()) <= revision {
        return refuse(
            "The restored revision is not higher than the replaced one, so watches would miss events. Raise `bump`",
        );
    }
    Ok(())
}

/// The highest raft index whose write can have been acknowledged, from each voter's output of `etcd.log`. `None` stands
/// for a voter that was not serving, and whose WAL is unknown.
///
/// A voter acknowledges only what it has applied. After a clean stop, its database says how far that is. After any
/// other, it may be the whole WAL. In either case, an acknowledged write is in the WALs of a majority.
fn acknowledged_index_max(logs: &[Option<&Json>]) -> u64 {
    let last = |log: &Json| log["index"].as_u64().unwrap_or(u64::MAX);
    let applied = logs.iter().flatten().map(|log| {
        log["applied"].as_u64().filter(|_| log["stopped_cleanly"] == true).unwrap_or(last(log))
    });
    let mut ends: Vec<u64> = logs.iter().map(|log| log.map_or(u64::MAX, last)).collect();
    ends.sort_unstable_by(|one, other| other.cmp(one));
    let on_majority = ends.get(logs.len() / 2).copied();
    applied.max().unwrap_or(u64::MAX).min(on_majority.unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bound_follows_how_each_voter_stopped() {
        let log = |index: u64, applied: u64, is_clean: bool| serde_json::json!({"index": index, "applied": applied, "stopped_cleanly": is_clean});
        let (follower, leader, killed) = (log(12, 9, true), log(15, 10, true), log(15, 8, false));
        let bound = |logs: [Option<&Json>; 3]| acknowledged_index_max(&logs);
        assert_eq!(bound([Some(&follower), Some(&follower), Some(&leader)]), 10);
        assert_eq!(bound([Some(&follower), Some(&follower), Some(&killed)]), 12);
        assert_eq!(bound([None, Some(&follower), Some(&leader)]), 10);
        assert_eq!(bound([None, Some(&follower), Some(&killed)]), 15);
        assert_eq!(bound([None, None, None]), u64::MAX);
    }
}

//! Decides which members a run may start again after they were killed.

use super::{ActionHistory, history::AttemptedAction};
use crate::{
    base::id::{EtcdId, MemberName},
    etcd::probe::{exit::MemberExit, observation::Observation},
    rules::action::Role,
};

impl ActionHistory<'_> {
    /// The member's ID, if the run has restored or added it, and has started it since.
    pub(super) fn started_id(&self, member: &str) -> Option<EtcdId> {
        let last = |role| self.completed(role, member).next_back();
        let (origin, field) = match last(Role::AddLearner) {
            Some(add) => (add, "id"),
            None => (last(Role::Restore)?, "member_id"),
        };
        let is_started = last(Role::Start)?.step_run.order > origin.step_run.order;
        EtcdId::parse(origin.step_run.output()?[field].as_str()?).filter(|_| is_started)
    }

    /// The members that the run has restored or added and that have since crashed, with their data in place. A member
    /// that was stopped cleanly is left down, and so is a voter that could outvote a better one.
    pub(crate) fn killed_members<'p>(&self, probe: &'p Observation) -> Vec<&'p MemberName> {
        let is_killed = |name: &MemberName| {
            let id = self.started_id(name.as_str())?;
            let state = probe.judgement.members.get(name)?;
            let data = probe.evidence.members.get(name)?.data.value()?;
            Some(
                data.exit? != MemberExit::Stopped
                    && data.owner == Some(id)
                    && !state.may_run
                    && state.permanence.is_none()
                    && state.data_replaced_reason.is_none()
                    && (probe.judgement.has_quorum() || self.outvotes_nobody(name.as_str(), id)),
            )
        };
        probe.evidence.members.keys().filter(|name| is_killed(name) == Some(true)).collect()
    }

    /// Whether the member is a learner, or one of at most two voters, which both have every write. Among more voters,
    /// one whose disk was rolled back could elect one that lags.
    fn outvotes_nobody(&self, member: &str, id: EtcdId) -> bool {
        let promotions = || self.all().filter(|it| it.role == Some(Role::Promote));
        let is_own = |promotion: AttemptedAction<'_>| {
            promotion.step_run.args["id"].as_str().and_then(EtcdId::parse) == Some(id)
        };
        let restored = self.restored_member();
        let is_learner = restored != Some(member) && !promotions().any(is_own);
        is_learner
            || (restored.is_some() && promotions().filter(|it| it.may_have_acted()).count() <= 1)
    }
}

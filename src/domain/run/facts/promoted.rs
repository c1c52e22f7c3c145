//! The members that a run has promoted to voter.

use crate::{
    base::id::EtcdId,
    rules::playbook::model::StepKind,
    run::{
        path::Path,
        state::{Run, StepRun},
    },
};

impl Run {
    /// The members whose promotion by this run etcd has acknowledged.
    pub fn promoted(&self) -> Vec<EtcdId> {
        self.promoted_or_voting(|_| false)
    }

    /// The members that this run promoted to voters. A promotion that was started but never acknowledged by etcd is
    /// included only if `is_voter` says that the member is now a voter.
    pub fn promoted_or_voting(&self, is_voter: impl Fn(EtcdId) -> bool) -> Vec<EtcdId> {
        let promoted = |(path, state): (&Path, &StepRun)| {
            let StepKind::Action(call) = &self.plan.step(path)?.kind else { return None };
            let id = state.args.get("id").filter(|_| call.traits.promotes)?;
            EtcdId::parse(id.as_str()?).filter(|id| state.output().is_some() || is_voter(*id))
        };
        self.steps.iter().filter_map(promoted).collect()
    }
}

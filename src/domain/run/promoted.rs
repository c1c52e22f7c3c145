//! Whom a run has made a voter.

use super::{path::Path, state::Run};
use crate::domain::{base::id::EtcdId, rules::playbook::model::StepKind};

impl Run {
    /// Whose promotion etcd has acknowledged to it.
    pub fn promoted(&self) -> Vec<EtcdId> {
        let promotes = |path: &Path| {
            let kind = self.plan.step(path).map(|step| &step.kind);
            matches!(kind, Some(StepKind::Action(call)) if call.traits.promotes)
        };
        let done = self.steps.iter().filter(|(path, row)| row.output().is_some() && promotes(path));
        done.filter_map(|(_, row)| EtcdId::parse(row.args.get("id")?.as_str()?)).collect()
    }
}

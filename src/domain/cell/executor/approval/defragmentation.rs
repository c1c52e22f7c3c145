//! The reasons why a defragmentation needs approval even in `auto` mode.

use crate::{
    cell::Cell,
    etcd::{health::alarm::NOSPACE, verdict::Judgement},
    inventory::Mode,
    rules::playbook::model::{DestructionLevel, collect_action_calls},
    run::state::Run,
    safety::Role,
};

const UNKNOWN_SPACE_MESSAGE: &str = "The free space on the members' disks is unknown, because etcd's API does not report it. Defragmenting writes a \
     copy of the database, and a member whose disk fills up may exit. Before you approve, check that each disk has more \
     free space than its member has in use.";

const FEW_VOTERS_MESSAGE: &str = "The cluster has fewer than three voters, so clients may be blocked while a member is defragmented.";

impl Cell {
    /// Why an operator must approve a run that defragments, if so.
    pub(super) fn reason_to_ask_for_defragmentation(
        &self,
        run: &Run,
        judgement: &Judgement,
    ) -> Option<String> {
        let defragments = collect_action_calls(&run.plan.steps).iter().any(|call| {
            let spec = self.setup.catalogue.get(call.action.as_str());
            spec.is_some_and(|spec| spec.role == Some(Role::Defragment))
        });
        if !defragments || run.plan.destroys != DestructionLevel::Nothing {
            return None;
        }
        // A full cluster already rejects writes. Blocking a voter then costs little, and an explicit `mode: auto` on
        // the rung accepts the risk of a full disk.
        let is_full = judgement.alarms.as_ref().is_some_and(|alarms| alarms.contains(NOSPACE));
        let is_accepted =
            is_full && self.subject_of_run(run).has_rung_with_mode(&run.plan, Mode::Auto);
        let reads_disks = self.inventory().etcd.has_host_access();
        super::join_reasons(
            (!reads_disks && !is_accepted).then(|| UNKNOWN_SPACE_MESSAGE.to_owned()),
            (!is_full && judgement.voters.len() < 3).then(|| FEW_VOTERS_MESSAGE.to_owned()),
        )
    }
}

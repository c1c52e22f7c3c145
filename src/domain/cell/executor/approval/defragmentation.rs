//! The reasons why a defragmentation needs approval even in `auto` mode.

use crate::{
    base::text,
    cell::{
        Cell,
        admit::policy::{Decider, ModeDecision},
    },
    etcd::{health::alarm::NOSPACE, verdict::Judgement},
    inventory::{Cluster, Mode},
    rules::{
        action::Role,
        playbook::model::{DestructionLevel, collect_action_calls},
    },
    run::state::Run,
};

const UNKNOWN_SPACE_MESSAGE: &str = "The free space on the members' disks is unknown, because etcd's API does not report it. Defragmenting writes a \
     copy of the database, and a member whose disk fills up may exit. Before you approve, check that each disk has more \
     free space than its member has in use.";

const SCRAPED_SPACE_MESSAGE: &str = "Only Prometheus reports the free space on the members' disks. The run stops if that figure is too low for a \
     copy of the database. Before you approve, check that it is about the disk that holds etcd's data.";

const FEW_VOTERS_MESSAGE: &str = "The cluster has fewer than three voters, so clients may be blocked while a member is defragmented.";

/// The risks of a defragmentation that the configuration has not accepted.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::cell) struct DefragmentationRisks {
    is_space_unknown: bool,
    has_few_voters: bool,
}

impl DefragmentationRisks {
    /// A policy entry that names the playbook accepts both risks. A full cluster already rejects writes. Blocking a
    /// voter then costs little, and `mode: auto` on the rung accepts the risk of a full disk.
    pub(in crate::cell) fn find(
        cluster: &Cluster,
        decision: &ModeDecision,
        is_full: bool,
        voters: Option<usize>,
    ) -> Self {
        if decision.is_allowed_by_policy() {
            return Self::default();
        }
        let is_rung_auto = decision.mode == Mode::Auto
            && matches!(decision.by, Decider::Rung(_) | Decider::Override(_));
        Self {
            is_space_unknown: !(cluster.etcd.has_access_to_all_hosts()
                || (is_full && is_rung_auto)),
            has_few_voters: !is_full && voters.is_some_and(|count| count < 3),
        }
    }

    pub(in crate::cell) fn summary(self) -> Option<&'static str> {
        let space = self.is_space_unknown.then_some("the free disk space is unknown");
        space.or(self.has_few_voters.then_some("there are fewer than three voters"))
    }
}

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
        let is_full = judgement.alarms.as_ref().is_some_and(|alarms| alarms.contains(NOSPACE));
        let mut decision = self.decide_run_mode(run);
        // A manual run does not take its mode from an unattended rung, but that rung accepts the same risk.
        if matches!(decision.by, Decider::Cluster(Mode::Auto))
            && self.subject_of_run(run).has_rung_with_mode(&run.plan, Mode::Auto)
        {
            decision.by = Decider::Rung(Mode::Auto);
        }
        let voters = Some(judgement.voters.len());
        let risks = DefragmentationRisks::find(self.inventory(), &decision, is_full, voters);
        let mut disks = judgement.members.values().filter_map(|member| member.storage);
        let is_free_space_scraped = disks.all(|it| it.disk_free_bytes.is_some());
        let space =
            if is_free_space_scraped { SCRAPED_SPACE_MESSAGE } else { UNKNOWN_SPACE_MESSAGE };
        let reasons = [
            risks.is_space_unknown.then_some(space),
            risks.has_few_voters.then_some(FEW_VOTERS_MESSAGE),
        ];
        text::paragraph(reasons.into_iter().flatten())
    }
}

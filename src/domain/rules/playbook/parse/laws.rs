//! Playbook-wide rules. Facts are collected while the steps are parsed, and checked at the end.

use std::{collections::BTreeMap, ops::Range};

use crate::rules::{
    action::ChangeScope,
    codes::{self, Code},
    playbook::{
        model::{
            ActionCall, ApprovalSection, DestructionLevel, Step, StepKind, collect_action_calls,
        },
        params::Param,
    },
    yaml::read::DiagnosticSink,
};

/// The facts about a playbook's steps that the playbook-wide checks need.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct PlaybookSafetyFacts {
    /// Where each step name was first used.
    pub(super) step_spans: BTreeMap<String, Range<usize>>,
    /// The spans of the irreversible steps.
    pub(super) irreversible_spans: Vec<Range<usize>>,
    /// Whether an unconditional point of no return precedes the current step, so that the current step is never rolled
    /// back.
    pub(super) is_past_no_return: bool,
    /// Whether an unconditional `approve` step precedes the current step.
    pub(super) is_after_approval: bool,
    /// The span and `show` list of each approval request.
    pub(super) approval_sections: Vec<(Range<usize>, Vec<ApprovalSection>)>,
    /// Whether a step could not be parsed. That step may be the approval, survivor choice or point of no return, so
    /// their absence is not reported.
    pub(super) has_unparsed_step: bool,
    /// Whether a phase has an error. Later problems in phases would only be its consequences.
    pub(super) has_phase_error: bool,
    pub(super) chose_survivor: bool,
    /// Whether a step finds the corrupt member, so that no parameter has to name the member that is destroyed.
    pub(super) finds_corrupt_member: bool,
    pub(super) recorded_loss: bool,
    /// The maximum nesting depth of loops, including those of called playbooks.
    pub(super) loop_depth: usize,
    /// The maximum nesting depth of playbook calls.
    pub(super) call_depth: usize,
    /// The total number of steps, including those of called playbooks.
    pub(super) step_count: usize,
    /// The first reason why the playbook is unsafe to run.
    pub(super) refusal: Option<String>,
}

impl PlaybookSafetyFacts {
    /// Warns that the playbook is unsafe, and marks it so that it is never run. This is not an error, because an error
    /// in the rules would keep the server from starting.
    pub(super) fn report_unsafe(
        &mut self,
        code: &'static Code,
        span: &Range<usize>,
        (problem, help): (&str, &str),
        sink: &mut DiagnosticSink<'_>,
    ) {
        sink.add_help(code, span, format!("this playbook will not be run: {problem}"), help);
        self.refusal.get_or_insert_with(|| format!("{problem} ({})", code.id));
    }

    /// Reports violations of the playbook-wide rules.
    pub(super) fn check_safety_rules(
        &mut self,
        destroys: Option<&(DestructionLevel, Range<usize>)>,
        params: &[Param],
        has_verify: bool,
        sink: &mut DiagnosticSink<'_>,
    ) {
        for second in self.irreversible_spans.iter().skip(1) {
            let help =
                "split the playbook: nothing is rolled back after the first point of no return";
            let message = "the playbook already has an earlier point of no return";
            sink.add_help(&codes::SECOND_IRREVERSIBLE, second, message, help);
        }
        let Some((level, span)) = destroys else {
            if let Some(step) = self.irreversible_spans.first() {
                let message = "a playbook with an irreversible step must declare `destroys`";
                let help = "add `destroys: nothing`, `member` or `data` to the spec";
                sink.add_help(&codes::DESTROYS_MISSING, step, message, help);
            }
            return;
        };
        if *level != DestructionLevel::Nothing && !has_verify {
            let message = "a playbook that destroys something should have `verify`";
            let help = "add a condition that confirms at the end that the repair worked";
            sink.add_help(&codes::VERIFY_MISSING, span, message, help);
        }
        match level {
            DestructionLevel::Member if !self.finds_corrupt_member && !self.has_unparsed_step => {
                check_member_param(params, span, sink);
            }
            DestructionLevel::Nothing | DestructionLevel::Member => {}
            DestructionLevel::Data => self.check_data_destruction(span, sink),
        }
    }

    /// Warns about a rebuild that fences no member other than the restored one before its point of no return. An old
    /// member that is not fenced could form a second cluster.
    pub(super) fn check_fencing(
        &self,
        steps: &[Step],
        span: &Range<usize>,
        sink: &mut DiagnosticSink<'_>,
    ) {
        let builds_cluster = |step: &&Step| matches!(&step.kind, StepKind::Action(call) if call.traits.builds_cluster);
        let Some(StepKind::Action(restore)) =
            steps.iter().find(builds_cluster).map(|step| &step.kind)
        else {
            return;
        };
        let before_no_return = steps.split(|step| step.irreversible).next().unwrap_or_default();
        let fences_other = |call: &&ActionCall| {
            let moves_data = call.traits.fences && call.traits.changes == ChangeScope::Data;
            moves_data && call.args.get("member") != restore.args.get("member")
        };
        let has_errors = self.has_unparsed_step || self.has_phase_error;
        if !has_errors && !collect_action_calls(before_no_return).iter().any(fences_other) {
            let message = "this rebuild does not fence the other members, so it is refused if one of them has data or can start";
            let help = "mask and stop each other member and move its data aside, as the phase `fence-others` does";
            sink.add_help(&codes::MISSING_SAFETY_STEP, span, message, help);
        }
    }

    fn check_data_destruction(&mut self, span: &Range<usize>, sink: &mut DiagnosticSink<'_>) {
        if !(self.has_unparsed_step || self.chose_survivor && self.recorded_loss) {
            let message = "data is destroyed without etcd.choose_survivor and record: {loss: …}";
            let help = "add both steps, so that the data loss can be determined afterwards";
            sink.add_help(&codes::LOSS_NOT_RECORDED, span, message, help);
        }
        if self.irreversible_spans.is_empty() && !self.has_unparsed_step {
            let message = "data is destroyed, but no step is the point of no return";
            let help = "set `irreversible: true` on the step after which rollback is impossible";
            self.report_unsafe(&codes::NO_IRREVERSIBLE, span, (message, help), sink);
        }
        for (span, show) in &self.approval_sections {
            if !ApprovalSection::ALL.iter().all(|kind| show.contains(kind)) {
                let message = "an approval of data loss always shows evidence, loss and commands";
                let help = "write `show: [evidence, loss, commands]`";
                sink.add_help(&codes::SHOWS_TOO_LITTLE, span, message, help);
            }
        }
    }
}

fn check_member_param(params: &[Param], span: &Range<usize>, sink: &mut DiagnosticSink<'_>) {
    if !params.iter().any(|param| param.ty.names_destroyable_members()) {
        let message = "no parameter of type `member` or `voter` names the member that is destroyed";
        let help =
            "add such a parameter, so that quorate can check that the member is permanently lost";
        sink.add_help(&codes::NO_MEMBER_PARAM, span, message, help);
    }
}

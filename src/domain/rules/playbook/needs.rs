//! Derives the platform capabilities that a playbook needs from its actions.

use std::collections::BTreeSet;

use super::model::{ActionCall, DestructionLevel, OnError, Playbook, Step, StepKind};
use crate::{
    inventory::platform::{PlatformCapability, PlatformNeeds},
    rules::{action::Catalogue, expr::Expr, playbook::model::nested_steps},
};

impl Playbook {
    /// The capabilities without which the playbook cannot do its work.
    ///
    /// Hooks, `undo`, `finally` and steps that depend on the platform are not counted. Nor are optional calls, which
    /// have `when` or `on_error: continue`, with one exception: a playbook that controls members only through their
    /// hosts is meant for hosts, even if each such call is optional. A call that is not counted fails if a run reaches
    /// it without the capability.
    pub fn platform_needs(&self, catalogue: &Catalogue) -> PlatformNeeds {
        let has_pod_steps = self.action_calls().into_iter().any(is_for_pods);
        let uses_kubernetes =
            self.action_calls().iter().any(|it| it.action.starts_with("kubernetes."));
        let mut is_member_repair = self.destroys != DestructionLevel::Data && !uses_kubernetes;
        let mut all = BTreeSet::new();
        for (call, is_optional) in
            calls_on_every_platform(&self.steps, /* in_optional_step */ false)
        {
            let Some(spec) = catalogue.get(call.action.as_str()) else { continue };
            let controls_members = spec.capabilities.contains(&PlatformCapability::ControlMembers);
            if !is_optional || (controls_members && !has_pod_steps) {
                all.extend(spec.capabilities.iter().copied());
                is_member_repair &= spec.capabilities.is_empty() || spec.is_for_member_repair;
            }
        }
        PlatformNeeds {
            is_member_repair: is_member_repair && !all.is_empty(),
            capabilities: all.into_iter().collect(),
        }
    }
}

/// The calls that do not depend on the platform, each with whether it is optional.
fn calls_on_every_platform(steps: &[Step], in_optional_step: bool) -> Vec<(&ActionCall, bool)> {
    let mut calls = Vec::new();
    for step in steps {
        let loop_items =
            if let StepKind::Foreach { items, .. } = &step.kind { Some(items) } else { None };
        if step.is_hook || step.when.iter().chain(loop_items).any(tests_platform) {
            continue;
        }
        // A loop with `on_error: continue` tolerates some failed items, but is useless if all fail.
        let may_fail = step.on_error == OnError::Continue && loop_items.is_none();
        let is_optional = in_optional_step || step.when.is_some() || may_fail;
        if let StepKind::Action(call) = &step.kind {
            calls.push((call, is_optional));
        }
        calls.extend(calls_on_every_platform(nested_steps(step).unwrap_or_default(), is_optional));
    }
    calls
}

/// Whether a call works only on a `StatefulSet`.
pub(crate) fn is_for_pods(call: &ActionCall) -> bool {
    call.action.starts_with("statefulset.")
}

/// Whether an expression reads the cluster's layout or capabilities.
pub(crate) fn tests_platform(expr: &Expr) -> bool {
    ["etcd.layout", "etcd.capabilities"].into_iter().any(|field| expr.source().contains(field))
}

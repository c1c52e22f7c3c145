//! The gate that enforces safety checks.

use super::{GateBlocked, StepGates};
use crate::{
    cell::executor::checks::CHECK_TIMEOUT,
    rules::{action::Call, expr::Value},
    safety::{self, ActionHistory, SafetyRead},
};

impl StepGates<'_, '_> {
    /// Evaluates the checks that the call requires. They are repeated after an interruption, but for each retry only
    /// if it starts a member. Returns the WAL position to journal with the step, if a later check needs it.
    pub(super) fn check_safety(&mut self, call: &Call) -> Result<Option<Value>, GateBlocked> {
        let Self { run, at, .. } = *self;
        if let Some(position) = self.executor.work.passed_safety_checks.get(&at.path) {
            return Ok(position.clone());
        }
        let setup = &self.executor.draft.cell.setup;
        let cluster = self.executor.draft.cell.inventory();
        let history = ActionHistory::of(run, &setup.catalogue);
        let call = (call, setup.catalogue.get(call.action.as_str()).and_then(|spec| spec.role));
        let (checks, subject) = safety::checks_before_action((run, &history), cluster, at, call);
        let member_needing_wal = safety::member_needing_wal_position(run, &history, call);
        if checks.is_empty() && member_needing_wal.is_none() {
            return Ok(None);
        }
        let result = self.executor.evaluate_safety_checks(
            run,
            (&at.path, CHECK_TIMEOUT),
            &subject,
            |facts| {
                checks.iter().try_for_each(|check| check.evaluate(facts))?;
                let position =
                    member_needing_wal.map(|member| facts.read(SafetyRead::Wal(member.to_owned())));
                Ok(position.transpose()?.and_then(Value::from_json))
            },
        );
        match result.ok_or(GateBlocked::Waiting)? {
            Ok(position) => {
                self.executor.work.passed_safety_checks.insert(at.path.clone(), position.clone());
                Ok(position)
            }
            Err(failure) => {
                self.drop_prepared_call();
                self.executor.record_failed_attempt(
                    run.id, &at.path, failure, /* failed_before_start */ true,
                );
                Err(GateBlocked::Changed)
            }
        }
    }
}

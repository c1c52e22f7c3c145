//! Handles notes and silences, whose failure never fails a run.

use super::RunExecutor;
use crate::{
    base::id::RunId,
    cell::effect::CallSite,
    rules::{
        action::{Call, Failure},
        expr::Value,
    },
};

impl RunExecutor<'_> {
    /// Clears `still_running` in the failure of an action that only affects notifications, such as a note or a silence.
    /// With that flag set, the run would wait for an operator to check the call.
    pub(super) fn clear_still_running_of_notification(
        &self,
        run: RunId,
        place: &CallSite,
        failure: Failure,
    ) -> Failure {
        let only_affects_notifications = self
            .stored_call(run, place)
            .is_some_and(|(traits, _)| traits.only_affects_notifications);
        Failure { still_running: failure.still_running && !only_affects_notifications, ..failure }
    }

    /// Edits a call that creates an Alertmanager silence, so that it omits the alerts that trigger any response. They
    /// are listed in the call's `spared` argument instead. A silenced alert opens no incident, so silencing these would
    /// block the next repair and its pages.
    pub(super) fn exclude_signals_from_silence(&self, call: &mut Call) {
        let setup = &self.draft.cell.setup;
        if !setup.catalogue.get(call.action.as_str()).is_some_and(|spec| spec.silences) {
            return;
        }
        let may_trigger_response =
            |name: &Value| name.as_str().is_none_or(|name| setup.rules.may_match_alert_name(name));
        let names = call.args.get("alerts").and_then(Value::as_list).unwrap_or_default();
        let (spared, rest): (Vec<_>, Vec<_>) =
            names.iter().cloned().partition(may_trigger_response);
        if !spared.is_empty() {
            call.args.insert("alerts".into(), Value::list(rest));
            call.args.insert("spared".into(), Value::list(spared));
        }
    }
}

//! The variables that describe an incident and its run: `signals`, `ledger`, `alert` and `run`.

use super::record::{list, map, records};
use crate::{
    alert::labels::Labels,
    base::{id::MemberName, time::Time},
    incident::{backoff::Ledger, correlation::Signal},
    journal::routine::PendingUpload,
    run::state::Run,
};

records! {
    SIGNAL = pub(crate) fn signal_value(signal: &Signal, now: Time) {
        /// The number of the signal's alerts that are firing.
        firing: Int => signal.firing;
        /// The number of the signal's alerts that were resolved within `memory`.
        resolved: Int => signal.resolved;
        /// The time since the signal's first alert fired.
        age: Duration => signal.since.map(|since| now.since(since));
        /// A label of the signal's oldest firing alert.
        labels: Map(&Str) => map(signal.labels.iter().map(|(name, value)| (name.as_str(), value)));
        /// An annotation of the signal's oldest firing alert.
        annotations: Map(&Str) => map(signal.annotations.iter().flat_map(Labels::iter));
    }

    LEDGER = pub(crate) fn ledger_value(ledger: &Ledger, has_open_loss: bool, now: Time) {
        /// The number of repair attempts.
        attempts: Int => ledger.total_attempts();
        /// The number of attempts in the open incident, except cancelled ones.
        incident_attempts: Int => ledger.attempts_since_unhealthy();
        /// When the last repair succeeded.
        last_success: Time => ledger.last_success();
        /// How long the subject has been unhealthy.
        unhealthy_for: Duration => ledger.unhealthy_since.map(|since| now.since(since));
        /// Whether the cluster has an unacknowledged loss record.
        open_loss: Bool => has_open_loss;
    }

    ALERT = pub(crate) fn alert_value(labels: &Labels, annotations: &Labels) {
        /// In playbooks: a label of the incident's oldest firing alert when the run started. Unknown in a manual or
        /// scheduled run.
        labels: Map(&Str) => map(labels.iter());
        /// In playbooks: an annotation of that alert.
        annotations: Map(&Str) => map(annotations.iter());
    }

    RUN = pub(crate) fn run_value(run: &Run) {
        /// In playbooks: the ID of this run.
        id: Str => &run.id.to_string();
        /// In playbooks: whether this run returns a running cluster to a backup, as it does if the playbook has an
        /// `etcd.keep_state` step.
        rolls_back: Bool => run.plan.is_roll_back();
        pending_upload: Record(UPLOAD) =>
            run.plan.manual_or_scheduled.as_ref().and_then(|it| it.pending_upload.as_ref()).map(upload_value);
    }

    UPLOAD = fn upload_value(upload: &PendingUpload) {
        /// In a scheduled run that only retries an upload: the ID of the run that took the backup.
        backup: Str => &upload.backup.to_string();
        /// In such a run: the members that have a copy of that backup.
        members: List(&Str) => list(upload.members.iter().map(MemberName::as_str));
    }
}

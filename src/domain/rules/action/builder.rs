//! Builder methods for [`ActionSpec`]. Start with [`ActionSpec::new`], and chain one method for each declaration.

use std::time::Duration;

use super::{ActionSpec, ArgSpec, LiteralCheck, RequiredRbacRule, RetainedFileKind};
use crate::{
    inventory::platform::PlatformCapability,
    rules::{action::Role, expr::Type},
};

impl ActionSpec {
    /// Sets the arguments that the action accepts.
    #[must_use]
    pub fn with_args(self, args: Vec<ArgSpec>) -> Self {
        Self { args, ..self }
    }

    /// Sets the type of the output, which must be a record.
    #[must_use]
    pub fn with_output(self, output: Type) -> Self {
        Self { output, ..self }
    }

    /// Sets the default timeout of one attempt.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the action's role in the safety checks.
    #[must_use]
    pub fn with_role(self, role: Role) -> Self {
        Self { role: Some(role), ..self }
    }

    /// Sets the Kubernetes permissions that the action may need.
    #[must_use]
    pub fn needs_permissions(self, rules: &[RequiredRbacRule]) -> Self {
        Self { permissions: rules.to_vec(), ..self }
    }

    /// Sets the capabilities that the etcd members' platform must have. An action that uses only etcd's API needs none.
    /// Nor does one that works on any host of the inventory, because that host need not run a member.
    #[must_use]
    pub fn needs_capabilities(self, capabilities: &'static [PlatformCapability]) -> Self {
        Self { capabilities, ..self }
    }

    /// Marks the action as one that the repair of a single member needs, so that `etcd.agents` allows it.
    #[must_use]
    pub fn for_member_repair(self) -> Self {
        Self { is_for_member_repair: true, ..self }
    }

    /// Names the action that rolls this one back.
    #[must_use]
    pub fn undone_by(self, action: &'static str) -> Self {
        Self { undo: Some(action), ..self }
    }

    /// Names the argument in which a call can declare what it changes.
    #[must_use]
    pub fn changes_declared_in(self, argument: &'static str) -> Self {
        Self { changes_argument: Some(argument), ..self }
    }

    /// Names the argument that holds a Prometheus query.
    #[must_use]
    pub fn runs_query_in(self, argument: &'static str) -> Self {
        Self { promql_argument: Some(argument), ..self }
    }

    /// Names an argument that must be a literal, so that no parameter or label can choose it.
    #[must_use]
    pub fn needs_literal(self, argument: &'static str, check: LiteralCheck) -> Self {
        Self { literal_arg: Some((argument, check)), ..self }
    }

    /// Declares that the action's change outlasts a rollback unless its step has `undo` or `finally`.
    #[must_use]
    pub fn change_lasts_without_undo(self) -> Self {
        Self { lasts_without_undo: true, ..self }
    }

    /// Declares that the `before` state describes the action's change to Kubernetes objects.
    #[must_use]
    pub fn describes_its_change(self) -> Self {
        Self { describes_change: true, ..self }
    }

    /// Sets the title of a step that has none.
    #[must_use]
    pub fn titled(self, title: &'static str) -> Self {
        Self { title: Some(title), ..self }
    }

    /// Sets the Kubernetes permissions with which the action gives better results.
    #[must_use]
    pub fn may_use_permissions(self, rules: &[RequiredRbacRule]) -> Self {
        Self { optional_permissions: rules.to_vec(), ..self }
    }

    /// Names the output field that holds the size of a member's data, in bytes.
    #[must_use]
    pub fn reports_data_size_in(self, field: &'static str) -> Self {
        Self { data_size_field: Some(field), ..self }
    }

    /// Names the output field whose text expressions can read as JSON. The output's type must declare `json` and
    /// `json_error`, which the engine adds.
    #[must_use]
    pub fn replies_with_json_in(self, field: &'static str) -> Self {
        Self { json_field: Some(field), ..self }
    }

    /// Sets the kind of files that the action leaves on its member's host.
    #[must_use]
    pub fn leaves_files(self, kind: RetainedFileKind) -> Self {
        Self { retained_files: Some(kind), ..self }
    }

    /// Declares that no rollback can reverse the action, so that it must be at or after the point of no return.
    #[must_use]
    pub fn cannot_be_undone(self) -> Self {
        Self { has_no_rollback: true, ..self }
    }

    /// Declares that the action takes its member out of service, so that verdicts use the member's earlier readings.
    #[must_use]
    pub fn quiesces_member(self) -> Self {
        Self { takes_member_out_of_service: true, ..self }
    }

    /// Declares that the action starts its member, so that verdicts use the member's live readings again.
    #[must_use]
    pub fn starts_member(self) -> Self {
        Self { returns_member_to_service: true, ..self }
    }

    /// Declares that a call with an unknown outcome may be repeated, except during a rollback.
    #[must_use]
    pub fn safe_to_repeat(self) -> Self {
        Self { is_safe_to_repeat: true, ..self }
    }

    /// Declares that the action builds a new cluster, whose ID is the output `cluster_id`.
    #[must_use]
    pub fn builds_new_cluster(self) -> Self {
        Self { builds_cluster: true, ..self }
    }

    /// Declares that the action promotes the learner in its `id` argument.
    #[must_use]
    pub fn promotes_learner(self) -> Self {
        Self { promotes: true, ..self }
    }

    /// Declares that the action stops, masks or moves a member that may be serving, so that it needs an `approve` step.
    #[must_use]
    pub fn fences_member(self) -> Self {
        Self { fences: true, ..self }
    }

    /// Declares that the action affects only a service without data, so that a later run can continue from any outcome.
    #[must_use]
    pub fn affects_only_stateless_service(self) -> Self {
        Self { stateless: true, ..self }
    }

    /// Declares that the action chooses the member whose data a rebuild keeps.
    #[must_use]
    pub fn chooses_survivor(self) -> Self {
        Self { selects_survivor: true, ..self }
    }

    /// Declares that the action supplies a backup, so that its playbook needs no surviving member.
    #[must_use]
    pub fn supplies_backup_as_survivor(self) -> Self {
        Self { supplies_backup: true, ..self }
    }

    /// Declares that the action keeps the state that a restore replaces, which makes its playbook a roll-back.
    #[must_use]
    pub fn keeps_replaced_state(self) -> Self {
        Self { keeps_state: true, role: Some(Role::KeepState), ..self }
    }

    /// Declares that the output contains [`RunMeasurements`](crate::journal::routine::RunMeasurements).
    #[must_use]
    pub fn reports_measurements(self) -> Self {
        Self { has_measurements: true, ..self }
    }

    /// Declares what the action does with backups.
    #[must_use]
    pub fn with_backup_role(self, role: crate::etcd::backups::BackupRole) -> Self {
        Self { backup_role: Some(role), ..self }
    }

    /// Declares that the output `equal` says whether all members hold the same data.
    #[must_use]
    pub fn verifies_equal_data(self) -> Self {
        Self { verifies_data: true, ..self }
    }

    /// Declares that a playbook with this action requests approval in every mode.
    #[must_use]
    pub fn always_needs_approval(self) -> Self {
        Self { requires_approval: true, ..self }
    }

    /// Declares that a rollback leaves the action's writes in place, so that the run ends as failed instead of undone.
    #[must_use]
    pub fn writes_survive_rollback(self) -> Self {
        Self { survives_rollback: true, ..self }
    }

    /// Declares that the action affects only notifications, so that its failure never fails or parks a run.
    #[must_use]
    pub fn affects_only_notifications(self) -> Self {
        Self { only_affects_notifications: true, ..self }
    }

    /// Declares that the `text` argument is sent to the `notify` channels when the action completes.
    #[must_use]
    pub fn sends_text_to_channels(self) -> Self {
        Self { sends_text: true, ..self }
    }

    /// Declares that the action takes capacity away from its node, so that the disruption budget applies.
    #[must_use]
    pub fn disrupts_node(self) -> Self {
        Self { disrupts: true, ..self }
    }

    /// Declares that the action silences the alerts in its `alerts` argument.
    #[must_use]
    pub fn silences_alerts(self) -> Self {
        Self { silences: true, ..self }
    }
}

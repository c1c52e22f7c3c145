//! Warnings in the approval request of a restore from a backup.

use crate::{
    base::text,
    cell::Cell,
    etcd::backups::snapshot_omissions,
    rules::playbook::model::{StepKind, needs_no_survivor},
    safety::ActionHistory,
};

const NO_RECORD_WARNING: &str = "quorate has no record of this cluster, so it relies on the inventory and the attestations. \
    A member that still runs elsewhere would form a second cluster. Before you approve, check that the inventory lists \
    every member, and power off the old machines that quorate cannot reach.";

impl Cell {
    /// The warnings for the open run, if it restores a backup.
    pub(super) fn restore_warnings(&self) -> Vec<String> {
        let Some(run) =
            self.state.control_plane_run().filter(|run| needs_no_survivor(&run.plan.steps))
        else {
            return Vec::new();
        };
        let history = ActionHistory::of(run, &self.setup.catalogue);
        // Notes from the search for backups, such as a corrupt object or an unreachable bucket.
        let notes = run.steps.iter().filter_map(|(path, step_run)| {
            let is_note = matches!(run.plan.step(path)?.kind, StepKind::RecordNote(_));
            let output = step_run
                .output()
                .filter(|_| is_note && history.precedes_survivor_choice(step_run))?;
            output["note"].as_str().map(str::to_owned)
        });
        let with_data =
            run.plan.members.iter().filter(|member| history.may_have_wal(member.as_str()));
        let with_data = with_data.map(|member| {
            format!("{member} may still have newer data than the backup. That data is moved aside and not used.")
        });
        let no_record = self.probes.last_known.is_none().then(|| NO_RECORD_WARNING.to_owned());
        let doubt = self.state.doubts.open.first().map(|doubt| {
            format!(
                "The cluster's known history was last seen at {}, and nobody has accepted the one that served \
                 afterwards. A later backup may hold that other data. To select an earlier one, deny this request \
                 and start the restore with `--set backup=RUN`.",
                text::time(doubt.last_seen)
            )
        });
        let omissions = snapshot_omissions(self.inventory()).map(str::to_owned);
        no_record.into_iter().chain(doubt).chain(notes).chain(with_data).chain(omissions).collect()
    }
}

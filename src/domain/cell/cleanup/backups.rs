//! What the cell knows about its cluster's backups: the newest one, and those that must not be deleted.

use std::time::Duration;

use crate::{
    base::{id::RunId, text, time::Time},
    cell::Cell,
    etcd::{
        backups::backup_interval,
        retention::{Retention, run_start},
    },
    journal::routine::PlaybookRunHistory,
    rules::{
        action::{Call, string_list},
        expr::Value,
    },
};

impl Cell {
    /// When the run of the newest backup started, whether or not its upload succeeded.
    pub fn newest_backup_at(&self) -> Option<Time> {
        let newest = |history: &PlaybookRunHistory| {
            let pending = history.pending_upload.as_ref().map(|upload| run_start(upload.backup));
            history.measurements.backup_bytes.and(history.succeeded_at).max(pending)
        };
        self.state.routines.values().filter_map(newest).max()
    }

    /// The age of the newest backup, or else a warning that there is none. `None` for a cluster without etcd.
    pub fn describe_newest_backup(&self, now: Time) -> Option<Result<String, String>> {
        let age = |at| {
            let age = Duration::from_secs(now.since(at).as_secs());
            format!(
                "The newest backup was taken {} ago, at {}.",
                text::duration(age),
                text::time(at)
            )
        };
        let no_backup_warning = || {
            format!(
                "quorate has no record of a backup. Take one with `quorate run etcd-backup --cluster {} --reason '…'`.",
                self.name()
            )
        };
        self.inventory()
            .has_etcd()
            .then(|| self.newest_backup_at().map(age).ok_or_else(no_backup_warning))
    }

    /// The rule for the cluster's local backups, while `run` stores one.
    pub fn backup_retention(&self, run: RunId, now: Time) -> Retention {
        // Operators may still need the backup before a rebuild to find lost writes.
        let losses = self.state.losses.values().filter(|loss| loss.needs_acknowledgement());
        let runs_with_loss = losses.map(|loss| loss.run).filter(|run| !run.0.is_nil());
        let etcd_follow_ups = self.state.follow_ups.iter().filter(|one| one.kind.is_of_etcd());
        let settings = &self.inventory().etcd.backups;
        Retention {
            run,
            now,
            keep: settings.keep,
            tiers: settings.tiers,
            max_age: settings.max_age,
            interval: backup_interval(self.inventory(), &self.setup.rules),
            rebuilds: runs_with_loss.chain(etcd_follow_ups.map(|one| one.run)).collect(),
            pins: self.state.backup_pins(now),
        }
    }

    /// Gives an action that deletes backups the inputs of [`Retention`] that its host does not know.
    pub(in crate::cell) fn add_retention_args(&self, call: &mut Call, now: Time) {
        // Ask the catalogue, because a plan that an earlier version stored declares no role.
        let spec = self.setup.catalogue.get(call.action.as_str());
        if spec.is_none_or(|spec| spec.backup_role.is_none()) {
            return;
        }
        let Retention { tiers, interval, rebuilds, pins, .. } =
            self.backup_retention(call.run, now);
        let pins: Vec<_> = pins.into_iter().map(|at| Value::Time(at.0)).collect();
        let interval = interval.and_then(|every| i64::try_from(every.as_millis()).ok());
        let args = [
            ("now", Some(Value::Time(now.0))),
            ("tiers", tiers.and_then(|tiers| Value::from_json(&serde_json::json!(tiers)))),
            ("interval", interval.map(Value::Duration)),
            ("rebuilds", (!rebuilds.is_empty()).then(|| string_list(rebuilds))),
            ("pins", (!pins.is_empty()).then(|| Value::list(pins))),
        ];
        call.args
            .extend(args.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    }
}

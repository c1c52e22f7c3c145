//! The platform interface for a systemd unit.

use std::{collections::BTreeMap, path::Path, time::Duration};

use super::next_start::UnitStartConfig;
use crate::{
    dispatch::action::ActionFuture,
    host::{
        service::{
            ReportedServiceState, ServiceOperation, ServiceStartSettings,
            platform::{CertAndKey, Platform},
        },
        storage::{files, mounts},
    },
};
use quorate_domain::{
    base::id::{MemberName, RunId},
    etcd::probe::exit::MemberExit,
    inventory::{Member, SystemdUnit},
    rules::action::Failure,
};

impl Platform for SystemdUnit {
    fn tracks_processes(&self) -> bool {
        true
    }

    fn starts_on_demand(&self) -> bool {
        true
    }

    fn retries_failed_start(&self) -> bool {
        true
    }

    fn enforces_masks(&self) -> bool {
        true
    }

    fn query_status<'a>(
        &'a self,
        _member: &'a Member,
        limit: Duration,
    ) -> ActionFuture<'a, ReportedServiceState> {
        Box::pin(super::query_status(self, limit))
    }

    fn query_status_cached<'a>(
        &'a self,
        _member: &'a Member,
        limit: Duration,
    ) -> ActionFuture<'a, ReportedServiceState> {
        Box::pin(super::query_status_cached(self, limit))
    }

    fn processes(&self) -> ActionFuture<'_, Vec<u32>> {
        Box::pin(super::processes(self))
    }

    fn was_restarted(&self) -> ActionFuture<'_, bool> {
        Box::pin(async move { Ok(super::was_restarted(self).await) })
    }

    fn recorded_exit(&self, limit: Duration) -> ActionFuture<'_, Option<MemberExit>> {
        Box::pin(async move { Ok(super::read_unit_properties(self, limit).await?.recorded_exit()) })
    }

    fn read_start_settings<'a>(
        &'a self,
        member: &'a Member,
        run: RunId,
    ) -> ActionFuture<'a, ServiceStartSettings> {
        Box::pin(super::read_start_settings(self, member, run))
    }

    fn joins_at_next_start(&self, limit: Duration) -> ActionFuture<'_, Option<bool>> {
        Box::pin(async move {
            let shown = super::read_unit_properties(self, limit).await?;
            let at = Path::new("/etc/systemd/system").join(shown.id());
            let read = move |_: &_| Ok(UnitStartConfig::from_properties(shown, "").joins_cluster());
            files::blocking_read_with_timeout(&at, limit, read).await
        })
    }

    fn force_new_cluster_source(&self) -> ActionFuture<'_, Option<String>> {
        Box::pin(super::force_new_cluster_source(self))
    }

    fn unloaded_force_source(&self) -> ActionFuture<'_, Option<String>> {
        Box::pin(super::unloaded_force_source(self))
    }

    fn peer_cert_and_key<'a>(&'a self, member: &'a Member) -> ActionFuture<'a, Option<CertAndKey>> {
        Box::pin(super::peer_cert_and_key(self, member))
    }

    fn check_manageable<'a>(
        &'a self,
        member: &'a Member,
        limit: Duration,
    ) -> ActionFuture<'a, String> {
        Box::pin(super::check_manageable(self, member, limit))
    }

    fn start<'a>(
        &'a self,
        _member: &'a Member,
        args: &'a BTreeMap<String, String>,
        limit: Duration,
    ) -> ActionFuture<'a, ()> {
        Box::pin(super::start(self, args, limit))
    }

    fn stop<'a>(&'a self, _member: &'a Member) -> ActionFuture<'a, bool> {
        Box::pin(async move { super::stop(self).await.map(|()| true) })
    }

    fn set_args<'a>(
        &'a self,
        _member: &'a Member,
        args: &'a BTreeMap<String, String>,
    ) -> ActionFuture<'a, bool> {
        Box::pin(super::set_args(self, args))
    }

    fn mask<'a>(
        &'a self,
        _member: &'a Member,
        masked: Option<bool>,
        run: RunId,
    ) -> ActionFuture<'a, bool> {
        Box::pin(async move { Ok(super::mask(self, run).await? && masked != Some(true)) })
    }

    fn unmask<'a>(&'a self, _member: &'a Member, _masked: Option<bool>) -> ActionFuture<'a, bool> {
        Box::pin(super::unmask(self))
    }

    fn is_masked_or_blocked(&self, limit: Duration) -> ActionFuture<'_, Option<bool>> {
        Box::pin(async move { super::is_masked_or_blocked(self, limit).await.map(Some) })
    }

    fn is_blocked(&self) -> ActionFuture<'_, bool> {
        Box::pin(super::is_blocked(self))
    }

    fn is_stopped_and_blocked(&self) -> ActionFuture<'_, bool> {
        Box::pin(super::is_stopped_and_blocked(self))
    }

    fn blocking_run(&self) -> ActionFuture<'_, Option<String>> {
        Box::pin(super::blocking_run(self))
    }

    fn remove_own_block(&self, run: RunId) -> ActionFuture<'_, bool> {
        Box::pin(super::remove_own_block(self, run))
    }

    fn remove_run_leftovers(&self) -> ActionFuture<'_, Option<String>> {
        Box::pin(super::remove_run_leftovers(self))
    }

    fn is_manually_masked(&self) -> ActionFuture<'_, bool> {
        Box::pin(super::is_manually_masked(self))
    }

    fn replace_mask_with_block(&self, run: RunId) -> ActionFuture<'_, ()> {
        Box::pin(super::replace_mask_with_block(self, run))
    }

    fn restore_manual_mask(&self, and_ours: Option<RunId>) -> ActionFuture<'_, ()> {
        Box::pin(super::mask_persistently(self, and_ours))
    }

    fn data_dir_mismatch<'a>(&'a self, member: &'a Member) -> ActionFuture<'a, Option<String>> {
        Box::pin(super::data_dir_mismatch(self, member))
    }

    fn make_data_dir<'a>(&'a self, member: &'a Member) -> ActionFuture<'a, ()> {
        Box::pin(create_member_dirs(self, member))
    }

    fn manual_command(&self, verb: ServiceOperation) -> Option<String> {
        Some(super::manual_command(self, verb))
    }

    fn settings_location(&self) -> String {
        format!(
            "in the flags, environment or configuration file that `systemctl cat {}` shows, and run `systemctl \
             daemon-reload`",
            self.name
        )
    }

    fn not_running_suffix(&self) -> ActionFuture<'_, String> {
        Box::pin(async move { Ok(super::not_running_suffix(self).await) })
    }

    fn pid_source(&self, name: &MemberName) -> (String, &'static str) {
        (format!("systemd unit {} of {name}", self.name), "")
    }

    fn foreign_process_message(&self, name: &MemberName, pid: u32) -> String {
        format!(
            "{} runs process {pid}, which does not use the data of {name}. If etcd has exited and its wrapper is still \
             running, stop the unit. Otherwise, correct `service` or `data_dir` in the inventory",
            self.name
        )
    }

    fn hidden_process_message(&self, name: &MemberName) -> String {
        format!(
            "{} has no process, but a process started outside the unit holds the lock on the database of {name}. Stop \
             that process, or correct `service` in the inventory",
            self.name
        )
    }
}

async fn create_member_dirs(unit: &SystemdUnit, member: &Member) -> Result<(), Failure> {
    // etcd creates a WAL directory beside its final path and then renames it, so it needs to write to the parent.
    // Handle that parent first. An existing mount point changes owner only while it is empty, and the data directory
    // may be created on the same volume.
    let above_log = member.wal_dir.as_deref().and_then(Path::parent);
    let above_log = above_log.filter(|dir| !dir.starts_with(&member.data_dir));
    for dir in above_log.into_iter().chain([member.data_dir.as_path()]) {
        let (at, is_own) = (dir.to_owned(), dir == member.data_dir);
        if files::run_blocking(move |_| {
            Ok(!files::exists(&at)? || mounts::is_empty_mount_or_root_dir(&at, is_own))
        })
        .await?
        {
            super::create_dir_for_unit_user(unit, dir).await?;
        }
    }
    Ok(())
}

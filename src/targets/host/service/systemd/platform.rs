//! The platform interface for a systemd unit.

use std::{collections::BTreeMap, path::Path, time::Duration};

use async_trait::async_trait;

use super::next_start::UnitStartConfig;
use crate::host::{
    service::{
        ReportedServiceState, ServiceOperation, ServiceStartSettings,
        platform::{CertAndKey, Platform},
    },
    storage::{files, mounts},
};
use quorate_domain::{
    base::id::{MemberName, RunId},
    etcd::probe::exit::MemberExit,
    inventory::{Member, SystemdUnit},
    rules::action::Failure,
};

#[async_trait]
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

    async fn query_status(
        &self,
        _member: &Member,
        limit: Duration,
    ) -> Result<ReportedServiceState, Failure> {
        super::query_status(self, limit).await
    }

    async fn query_status_cached(
        &self,
        _member: &Member,
        limit: Duration,
    ) -> Result<ReportedServiceState, Failure> {
        super::query_status_cached(self, limit).await
    }

    async fn processes(&self) -> Result<Vec<u32>, Failure> {
        super::processes(self).await
    }

    async fn was_restarted(&self) -> Result<bool, Failure> {
        Ok(super::was_restarted(self).await)
    }

    async fn recorded_exit(&self, limit: Duration) -> Result<Option<MemberExit>, Failure> {
        Ok(super::read_unit_properties(self, limit).await?.recorded_exit())
    }

    async fn read_start_settings(
        &self,
        member: &Member,
        run: RunId,
    ) -> Result<ServiceStartSettings, Failure> {
        super::read_start_settings(self, member, run).await
    }

    async fn joins_at_next_start(&self, limit: Duration) -> Result<Option<bool>, Failure> {
        let shown = super::read_unit_properties(self, limit).await?;
        let at = Path::new("/etc/systemd/system").join(shown.id());
        let read = move |_: &_| Ok(UnitStartConfig::from_properties(shown, "").joins_cluster());
        files::blocking_read_with_timeout(&at, limit, read).await
    }

    async fn force_new_cluster_source(&self) -> Result<Option<String>, Failure> {
        super::force_new_cluster_source(self).await
    }

    async fn unloaded_force_source(&self) -> Result<Option<String>, Failure> {
        super::unloaded_force_source(self).await
    }

    async fn peer_cert_and_key(&self, member: &Member) -> Result<Option<CertAndKey>, Failure> {
        super::peer_cert_and_key(self, member).await
    }

    async fn check_manageable(&self, member: &Member, limit: Duration) -> Result<String, Failure> {
        super::check_manageable(self, member, limit).await
    }

    async fn start(
        &self,
        _member: &Member,
        args: &BTreeMap<String, String>,
        limit: Duration,
    ) -> Result<(), Failure> {
        super::start(self, args, limit).await
    }

    async fn stop(&self, _member: &Member) -> Result<bool, Failure> {
        super::stop(self).await.map(|()| true)
    }

    async fn set_args(
        &self,
        _member: &Member,
        args: &BTreeMap<String, String>,
    ) -> Result<bool, Failure> {
        super::set_args(self, args).await
    }

    async fn mask(
        &self,
        _member: &Member,
        masked: Option<bool>,
        run: RunId,
    ) -> Result<bool, Failure> {
        Ok(super::mask(self, run).await? && masked != Some(true))
    }

    async fn unmask(&self, _member: &Member, _masked: Option<bool>) -> Result<bool, Failure> {
        super::unmask(self).await
    }

    async fn is_masked_or_blocked(&self, limit: Duration) -> Result<Option<bool>, Failure> {
        super::is_masked_or_blocked(self, limit).await.map(Some)
    }

    async fn is_blocked(&self) -> Result<bool, Failure> {
        super::is_blocked(self).await
    }

    async fn is_stopped_and_blocked(&self) -> Result<bool, Failure> {
        super::is_stopped_and_blocked(self).await
    }

    async fn blocking_run(&self) -> Result<Option<String>, Failure> {
        super::blocking_run(self).await
    }

    async fn remove_own_block(&self, run: RunId) -> Result<bool, Failure> {
        super::remove_own_block(self, run).await
    }

    async fn remove_run_leftovers(&self) -> Result<Option<String>, Failure> {
        super::remove_run_leftovers(self).await
    }

    async fn is_manually_masked(&self) -> Result<bool, Failure> {
        super::is_manually_masked(self).await
    }

    async fn replace_mask_with_block(&self, run: RunId) -> Result<(), Failure> {
        super::replace_mask_with_block(self, run).await
    }

    async fn restore_manual_mask(&self, and_ours: Option<RunId>) -> Result<(), Failure> {
        super::mask_persistently(self, and_ours).await
    }

    async fn data_dir_mismatch(&self, member: &Member) -> Result<Option<String>, Failure> {
        super::data_dir_mismatch(self, member).await
    }

    async fn make_data_dir(&self, member: &Member) -> Result<(), Failure> {
        create_member_dirs(self, member).await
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

    async fn not_running_suffix(&self) -> Result<String, Failure> {
        Ok(super::not_running_suffix(self).await)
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

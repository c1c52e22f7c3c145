//! The platform interface for a static pod, whose only setting is the path of its manifest.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use async_trait::async_trait;

use crate::host::service::{
    ReportedServiceState, ServiceOperation, ServiceStartSettings, platform::Platform,
    read_mask_settings,
};
use quorate_domain::{
    base::id::RunId, etcd::probe::exit::MemberExit, inventory::Member, rules::action::Failure,
};

#[async_trait]
impl Platform for PathBuf {
    async fn query_status(
        &self,
        member: &Member,
        limit: Duration,
    ) -> Result<ReportedServiceState, Failure> {
        super::query_status(member, self, limit).await
    }

    async fn recorded_exit(&self, limit: Duration) -> Result<Option<MemberExit>, Failure> {
        super::recorded_exit(self, limit).await
    }

    async fn read_start_settings(
        &self,
        member: &Member,
        run: RunId,
    ) -> Result<ServiceStartSettings, Failure> {
        let ServiceStartSettings { masked, left_by, .. } = read_mask_settings(member, run).await?;
        let own = super::read_start_settings(member, self).await.unwrap_or_default();
        let exit_error = crate::host::node::pod::logged_etcd_exit_error().await;
        Ok(ServiceStartSettings { masked, left_by, exit_error, ..own })
    }

    async fn joins_at_next_start(&self, limit: Duration) -> Result<Option<bool>, Failure> {
        super::read_manifest_folder(self, limit, |folder| {
            Ok(folder.read_original()?.joins_cluster())
        })
        .await
    }

    async fn force_new_cluster_source(&self) -> Result<Option<String>, Failure> {
        super::force_new_cluster_source(self).await
    }

    async fn check_manageable(&self, _member: &Member, limit: Duration) -> Result<String, Failure> {
        super::check_manageable(self, limit).await.map(|()| String::new())
    }

    async fn start_obstacle(&self) -> Result<Option<String>, Failure> {
        Ok(super::start_obstacle().await)
    }

    async fn start(
        &self,
        member: &Member,
        args: &BTreeMap<String, String>,
        limit: Duration,
    ) -> Result<(), Failure> {
        super::start(member, self, args, limit).await
    }

    async fn stop(&self, member: &Member) -> Result<bool, Failure> {
        super::stop(member, self).await.map(|()| true)
    }

    async fn set_args(
        &self,
        member: &Member,
        args: &BTreeMap<String, String>,
    ) -> Result<bool, Failure> {
        super::set_args(member, self, args).await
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
        super::is_masked(self, limit).await.map(Some)
    }

    async fn blocking_run(&self) -> Result<Option<String>, Failure> {
        super::blocking_run(self).await
    }

    async fn remove_run_leftovers(&self) -> Result<Option<String>, Failure> {
        super::remove_leftover_mask(self).await
    }

    fn manual_command(&self, verb: ServiceOperation) -> Option<String> {
        Some(super::manual_command(self, verb))
    }

    fn settings_location(&self) -> String {
        format!("in the command in {} (this restarts the member)", self.display())
    }

    async fn not_running_suffix(&self) -> Result<String, Failure> {
        Ok(super::not_running_suffix().await)
    }
}

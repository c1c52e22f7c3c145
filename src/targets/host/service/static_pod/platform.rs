//! The platform interface for a static pod, whose only setting is the path of its manifest.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use crate::{
    dispatch::action::ActionFuture,
    host::service::{
        ReportedServiceState, ServiceOperation, ServiceStartSettings, platform::Platform,
        read_mask_settings,
    },
};
use quorate_domain::{base::id::RunId, etcd::probe::exit::MemberExit, inventory::Member};

impl Platform for PathBuf {
    fn query_status<'a>(
        &'a self,
        member: &'a Member,
        limit: Duration,
    ) -> ActionFuture<'a, ReportedServiceState> {
        Box::pin(super::query_status(member, self, limit))
    }

    fn recorded_exit(&self, limit: Duration) -> ActionFuture<'_, Option<MemberExit>> {
        Box::pin(super::recorded_exit(self, limit))
    }

    fn read_start_settings<'a>(
        &'a self,
        member: &'a Member,
        run: RunId,
    ) -> ActionFuture<'a, ServiceStartSettings> {
        Box::pin(async move {
            let ServiceStartSettings { masked, left_by, .. } =
                read_mask_settings(member, run).await?;
            let own = super::read_start_settings(member, self).await.unwrap_or_default();
            let exit_error = crate::host::node::pod::logged_etcd_exit_error().await;
            Ok(ServiceStartSettings { masked, left_by, exit_error, ..own })
        })
    }

    fn joins_at_next_start(&self, limit: Duration) -> ActionFuture<'_, Option<bool>> {
        Box::pin(super::read_manifest_folder(self, limit, |folder| {
            Ok(folder.read_original()?.joins_cluster())
        }))
    }

    fn force_new_cluster_source(&self) -> ActionFuture<'_, Option<String>> {
        Box::pin(super::force_new_cluster_source(self))
    }

    fn check_manageable<'a>(
        &'a self,
        _member: &'a Member,
        limit: Duration,
    ) -> ActionFuture<'a, String> {
        Box::pin(async move { super::check_manageable(self, limit).await.map(|()| String::new()) })
    }

    fn start_obstacle(&self) -> ActionFuture<'_, Option<String>> {
        Box::pin(async { Ok(super::start_obstacle().await) })
    }

    fn start<'a>(
        &'a self,
        member: &'a Member,
        args: &'a BTreeMap<String, String>,
        _limit: Duration,
    ) -> ActionFuture<'a, ()> {
        Box::pin(super::start(member, self, args))
    }

    fn stop<'a>(&'a self, member: &'a Member) -> ActionFuture<'a, bool> {
        Box::pin(async move { super::stop(member, self).await.map(|()| true) })
    }

    fn set_args<'a>(
        &'a self,
        member: &'a Member,
        args: &'a BTreeMap<String, String>,
    ) -> ActionFuture<'a, bool> {
        Box::pin(super::set_args(member, self, args))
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
        Box::pin(async move { super::is_masked(self, limit).await.map(Some) })
    }

    fn blocking_run(&self) -> ActionFuture<'_, Option<String>> {
        Box::pin(super::blocking_run(self))
    }

    fn remove_run_leftovers(&self) -> ActionFuture<'_, Option<String>> {
        Box::pin(super::remove_leftover_mask(self))
    }

    fn manual_command(&self, verb: ServiceOperation) -> Option<String> {
        Some(super::manual_command(self, verb))
    }

    fn settings_location(&self) -> String {
        format!("in the command in {} (this restarts the member)", self.display())
    }

    fn not_running_suffix(&self) -> ActionFuture<'_, String> {
        Box::pin(async { Ok(super::not_running_suffix().await) })
    }
}

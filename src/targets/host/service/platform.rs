//! The interface that each platform implements for a member's service.

use std::{collections::BTreeMap, time::Duration};

use async_trait::async_trait;

use super::{
    ReportedServiceState, ServiceOperation, ServiceStartSettings, read_mask_settings, uncontrolled,
};

use quorate_domain::{
    base::id::{MemberName, RunId},
    etcd::probe::exit::MemberExit,
    inventory::{Member, Service},
    rules::action::Failure,
};

/// The implementation of a service's platform.
pub(in crate::host) fn platform_of(service: &Service) -> &dyn Platform {
    match service {
        Service::Command(commands) => commands,
        Service::Systemd(unit) => unit,
        Service::StaticPod(manifest) => manifest,
        Service::StatefulSet(_) => &uncontrolled::STATEFUL_SET,
        Service::External => &uncontrolled::EXTERNAL,
    }
}

/// A client certificate and its key.
pub(in crate::host) type CertAndKey = (Vec<u8>, Vec<u8>);

/// Inspects and controls a member on one platform. It is implemented by the platform's settings in the inventory.
///
/// Where a method has a function of the same name in the parent module, that function states the contract. The
/// defaults describe a platform that lacks the feature. Data directories are copied and moved by `host::storage`, in
/// the same way on every platform.
#[async_trait]
pub(in crate::host) trait Platform: Sync {
    // Properties

    /// Whether a reported pid is certain to belong to the service, and cannot have been reused.
    fn tracks_processes(&self) -> bool {
        false
    }

    /// Whether another service can trigger a start of the member.
    fn starts_on_demand(&self) -> bool {
        false
    }

    /// Whether a start that fails is repeated soon enough to wait for it.
    fn retries_failed_start(&self) -> bool {
        false
    }

    /// Whether a mask also blocks the starts that quorate does not make.
    fn enforces_masks(&self) -> bool {
        false
    }

    /// Whether a crash can be told apart from a failed stop.
    fn reports_crashes(&self) -> bool {
        true
    }

    // Inspecting

    /// Asks once whether a process runs.
    async fn query_status(
        &self,
        member: &Member,
        limit: Duration,
    ) -> Result<ReportedServiceState, Failure>;

    /// Like `query_status`, for periodic probes, which may use a cache.
    async fn query_status_cached(
        &self,
        member: &Member,
        limit: Duration,
    ) -> Result<ReportedServiceState, Failure> {
        self.query_status(member, limit).await
    }

    /// The pids of all processes of the service, if the platform lists them.
    async fn processes(&self) -> Result<Vec<u32>, Failure> {
        Ok(Vec::new())
    }

    /// Whether the platform started the current process to replace one that exited.
    async fn was_restarted(&self) -> Result<bool, Failure> {
        Ok(false)
    }

    /// How the last process ended, if the platform has a record of it.
    async fn recorded_exit(&self, _limit: Duration) -> Result<Option<MemberExit>, Failure> {
        Ok(None)
    }

    async fn read_start_settings(
        &self,
        member: &Member,
        run: RunId,
    ) -> Result<ServiceStartSettings, Failure> {
        read_mask_settings(member, run).await
    }

    /// Whether the next start has `initial-cluster-state=existing`. `None` if the settings do not show that.
    async fn joins_at_next_start(&self, _limit: Duration) -> Result<Option<bool>, Failure> {
        Ok(None)
    }

    async fn force_new_cluster_source(&self) -> Result<Option<String>, Failure> {
        Ok(None)
    }

    /// Like `force_new_cluster_source`, but only for changed settings that the platform has not loaded yet.
    async fn unloaded_force_source(&self) -> Result<Option<String>, Failure> {
        Ok(None)
    }

    /// The member's peer client certificate and key, if its settings name them.
    async fn peer_cert_and_key(&self, _member: &Member) -> Result<Option<CertAndKey>, Failure> {
        Ok(None)
    }

    async fn check_manageable(
        &self,
        _member: &Member,
        _limit: Duration,
    ) -> Result<String, Failure> {
        Ok(String::new())
    }

    async fn start_obstacle(&self) -> Result<Option<String>, Failure> {
        Ok(None)
    }

    // Starting and stopping

    async fn start(
        &self,
        member: &Member,
        args: &BTreeMap<String, String>,
        limit: Duration,
    ) -> Result<(), Failure>;

    async fn stop(&self, member: &Member) -> Result<bool, Failure>;

    async fn set_args(
        &self,
        member: &Member,
        args: &BTreeMap<String, String>,
    ) -> Result<bool, Failure>;

    // Blocking

    async fn mask(
        &self,
        member: &Member,
        masked: Option<bool>,
        run: RunId,
    ) -> Result<bool, Failure>;

    async fn unmask(&self, member: &Member, masked: Option<bool>) -> Result<bool, Failure>;

    async fn is_masked_or_blocked(&self, _limit: Duration) -> Result<Option<bool>, Failure> {
        Ok(None)
    }

    /// Whether the platform is known to refuse every start because of quorate's mask.
    async fn is_blocked(&self) -> Result<bool, Failure> {
        Ok(false)
    }

    /// Whether no process runs, and quorate's mask will refuse the start that is pending.
    async fn is_stopped_and_blocked(&self) -> Result<bool, Failure> {
        Ok(false)
    }

    /// The ID of the run that has masked the member, if the mask records it.
    async fn blocking_run(&self) -> Result<Option<String>, Failure> {
        Ok(None)
    }

    /// Removes quorate's mask unless another run set it, and returns whether it did. An operator's mask stays.
    async fn remove_own_block(&self, _run: RunId) -> Result<bool, Failure> {
        Ok(false)
    }

    async fn remove_run_leftovers(&self) -> Result<Option<String>, Failure> {
        Ok(None)
    }

    async fn is_manually_masked(&self) -> Result<bool, Failure> {
        Ok(false)
    }

    async fn replace_mask_with_block(&self, _run: RunId) -> Result<(), Failure> {
        Ok(())
    }

    async fn restore_manual_mask(&self, _and_ours: Option<RunId>) -> Result<(), Failure> {
        Ok(())
    }

    // Data directories

    /// A message if a start would use other directories than the inventory names.
    async fn data_dir_mismatch(&self, _member: &Member) -> Result<Option<String>, Failure> {
        Ok(None)
    }

    async fn make_data_dir(&self, _member: &Member) -> Result<(), Failure> {
        Ok(())
    }

    // Messages. The default wording is for a pod.

    fn manual_command(&self, verb: ServiceOperation) -> Option<String>;

    /// Where an operator changes etcd's settings, as in `in its unit`.
    fn settings_location(&self) -> String {
        "in its start command".into()
    }

    async fn not_running_suffix(&self) -> Result<String, Failure> {
        Ok(String::new())
    }

    /// What reports the member's pid, and a message suffix with advice in case that pid is stale.
    fn pid_source(&self, name: &MemberName) -> (String, &'static str) {
        (format!("the pod of {name}"), "")
    }

    /// The message for a reported process that does not use the member's data.
    fn foreign_process_message(&self, name: &MemberName, pid: u32) -> String {
        format!(
            "the pod of {name} runs process {pid}, which does not use the data of {name}. Set `data_dir` in the \
             inventory to the directory on the host (the `hostPath` in the manifest)"
        )
    }

    /// The message for a locked database while the platform reports no process.
    fn hidden_process_message(&self, name: &MemberName) -> String {
        format!(
            "no pod runs {name}, but a process started outside the pod holds the lock on its database. Stop that \
             process, or correct `service` in the inventory"
        )
    }
}

//! The interface that each platform implements for a member's service.

use std::{collections::BTreeMap, future, time::Duration};

use super::{
    ReportedServiceState, ServiceOperation, ServiceStartSettings, read_mask_settings, uncontrolled,
};
use crate::dispatch::action::ActionFuture;
use quorate_domain::{
    base::id::{MemberName, RunId},
    etcd::probe::exit::MemberExit,
    inventory::{Member, Service},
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

/// A future that succeeds at once.
pub(super) fn ready<'a, T: Send + 'a>(value: T) -> ActionFuture<'a, T> {
    Box::pin(future::ready(Ok(value)))
}

/// A client certificate and its key.
pub(in crate::host) type CertAndKey = (Vec<u8>, Vec<u8>);

/// Inspects and controls a member on one platform. It is implemented by the platform's settings in the inventory.
///
/// Where a method has a function of the same name in the parent module, that function states the contract. The
/// defaults describe a platform that lacks the feature. Data directories are copied and moved by `host::storage`, in
/// the same way on every platform.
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
    fn query_status<'a>(
        &'a self,
        member: &'a Member,
        limit: Duration,
    ) -> ActionFuture<'a, ReportedServiceState>;

    /// Like `query_status`, for periodic probes, which may use a cache.
    fn query_status_cached<'a>(
        &'a self,
        member: &'a Member,
        limit: Duration,
    ) -> ActionFuture<'a, ReportedServiceState> {
        self.query_status(member, limit)
    }

    /// The pids of all processes of the service, if the platform lists them.
    fn processes(&self) -> ActionFuture<'_, Vec<u32>> {
        ready(Vec::new())
    }

    /// Whether the platform started the current process to replace one that exited.
    fn was_restarted(&self) -> ActionFuture<'_, bool> {
        ready(false)
    }

    /// How the last process ended, if the platform has a record of it.
    fn recorded_exit(&self, _limit: Duration) -> ActionFuture<'_, Option<MemberExit>> {
        ready(None)
    }

    fn read_start_settings<'a>(
        &'a self,
        member: &'a Member,
        run: RunId,
    ) -> ActionFuture<'a, ServiceStartSettings> {
        Box::pin(read_mask_settings(member, run))
    }

    /// Whether the next start has `initial-cluster-state=existing`. `None` if the settings do not show that.
    fn joins_at_next_start(&self, _limit: Duration) -> ActionFuture<'_, Option<bool>> {
        ready(None)
    }

    fn force_new_cluster_source(&self) -> ActionFuture<'_, Option<String>> {
        ready(None)
    }

    /// Like `force_new_cluster_source`, but only for changed settings that the platform has not loaded yet.
    fn unloaded_force_source(&self) -> ActionFuture<'_, Option<String>> {
        ready(None)
    }

    /// The member's peer client certificate and key, if its settings name them.
    fn peer_cert_and_key<'a>(
        &'a self,
        _member: &'a Member,
    ) -> ActionFuture<'a, Option<CertAndKey>> {
        ready(None)
    }

    fn check_manageable<'a>(
        &'a self,
        _member: &'a Member,
        _limit: Duration,
    ) -> ActionFuture<'a, String> {
        ready(String::new())
    }

    fn start_obstacle(&self) -> ActionFuture<'_, Option<String>> {
        ready(None)
    }

    // Starting and stopping

    fn start<'a>(
        &'a self,
        member: &'a Member,
        args: &'a BTreeMap<String, String>,
        limit: Duration,
    ) -> ActionFuture<'a, ()>;

    fn stop<'a>(&'a self, member: &'a Member) -> ActionFuture<'a, bool>;

    fn set_args<'a>(
        &'a self,
        member: &'a Member,
        args: &'a BTreeMap<String, String>,
    ) -> ActionFuture<'a, bool>;

    // Blocking

    fn mask<'a>(
        &'a self,
        member: &'a Member,
        masked: Option<bool>,
        run: RunId,
    ) -> ActionFuture<'a, bool>;

    fn unmask<'a>(&'a self, member: &'a Member, masked: Option<bool>) -> ActionFuture<'a, bool>;

    fn is_masked_or_blocked(&self, _limit: Duration) -> ActionFuture<'_, Option<bool>> {
        ready(None)
    }

    /// Whether the platform is known to refuse every start because of quorate's mask.
    fn is_blocked(&self) -> ActionFuture<'_, bool> {
        ready(false)
    }

    /// Whether no process runs, and quorate's mask will refuse the start that is pending.
    fn is_stopped_and_blocked(&self) -> ActionFuture<'_, bool> {
        ready(false)
    }

    /// The ID of the run that has masked the member, if the mask records it.
    fn blocking_run(&self) -> ActionFuture<'_, Option<String>> {
        ready(None)
    }

    /// Removes quorate's mask unless another run set it, and returns whether it did. An operator's mask stays.
    fn remove_own_block(&self, _run: RunId) -> ActionFuture<'_, bool> {
        ready(false)
    }

    fn remove_run_leftovers(&self) -> ActionFuture<'_, Option<String>> {
        ready(None)
    }

    fn is_manually_masked(&self) -> ActionFuture<'_, bool> {
        ready(false)
    }

    fn replace_mask_with_block(&self, _run: RunId) -> ActionFuture<'_, ()> {
        ready(())
    }

    fn restore_manual_mask(&self, _and_ours: Option<RunId>) -> ActionFuture<'_, ()> {
        ready(())
    }

    // Data directories

    /// A message if a start would use other directories than the inventory names.
    fn data_dir_mismatch<'a>(&'a self, _member: &'a Member) -> ActionFuture<'a, Option<String>> {
        ready(None)
    }

    fn make_data_dir<'a>(&'a self, _member: &'a Member) -> ActionFuture<'a, ()> {
        ready(())
    }

    // Messages. The default wording is for a pod.

    fn manual_command(&self, verb: ServiceOperation) -> Option<String>;

    /// Where an operator changes etcd's settings, as in `in its unit`.
    fn settings_location(&self) -> String {
        "in its start command".into()
    }

    fn not_running_suffix(&self) -> ActionFuture<'_, String> {
        ready(String::new())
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

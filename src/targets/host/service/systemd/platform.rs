//! The operations on a member's systemd unit. The steps that they are made of are in the parent module.

use std::{collections::BTreeMap, path::Path, time::Duration};

use async_trait::async_trait;

use super::{
    arguments, block, check_writable_with_space, create_dir_for_unit_user,
    dir_mismatch_from_properties, disable_unit_timeouts,
    drop_in::{self, DropIn, is_block_effective, no_timeout_drop_in_text},
    force_source_from_properties, is_active_without_job, manager_environment,
    next_start::UnitStartConfig,
    prepare_start, read_unit_properties, restart_failed_sockets, restore_unit_timeouts,
    running::{self, UnitCacheLookup},
    status_from_properties, systemctl, systemctl_unmask, unblock,
};
use crate::host::{
    service::{
        ReportedServiceState, START_STOP_TIMEOUT, STATUS_TIMEOUT, ServiceOperation,
        ServiceStartSettings, joiner,
        platform::{CertAndKey, Platform},
        shorten_run_id,
    },
    storage::{files, mounts},
};
use quorate_domain::{
    base::id::{MemberName, RunId},
    etcd::probe::exit::MemberExit,
    inventory::{Member, SystemdUnit},
    rules::action::{ErrorKind, Failure},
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

    /// Asks once whether a process runs.
    async fn query_status(
        &self,
        _member: &Member,
        limit: Duration,
    ) -> Result<ReportedServiceState, Failure> {
        status_from_properties(read_unit_properties(self, limit).await?, limit).await
    }

    /// Like `query_status`, but may use cached properties, because probes call it every few seconds. See [`running`].
    async fn query_status_cached(
        &self,
        member: &Member,
        limit: Duration,
    ) -> Result<ReportedServiceState, Failure> {
        match running::lookup_cached_properties(self, limit).await? {
            UnitCacheLookup::Holds(properties) => {
                match status_from_properties(properties, limit).await? {
                    runs @ ReportedServiceState::Runs(_) => Ok(runs),
                    ReportedServiceState::Nothing
                    | ReportedServiceState::Changes
                    | ReportedServiceState::Unseen(_) => self.query_status(member, limit).await,
                }
            }
            UnitCacheLookup::Outdated(reloaded) => {
                let properties = read_unit_properties(self, limit).await?;
                if let Some(reloaded) = reloaded {
                    running::cache_properties(self, properties.clone(), reloaded, limit).await;
                }
                status_from_properties(properties, limit).await
            }
        }
    }

    /// All processes in the unit. A stop signals each of them.
    async fn processes(&self) -> Result<Vec<u32>, Failure> {
        read_unit_properties(self, STATUS_TIMEOUT).await?.cgroup_pids(STATUS_TIMEOUT).await
    }

    /// Whether the unit's last start was an automatic restart.
    async fn was_restarted(&self) -> Result<bool, Failure> {
        Ok(read_unit_properties(self, STATUS_TIMEOUT)
            .await
            .is_ok_and(|properties| properties.was_restarted()))
    }

    async fn recorded_exit(&self, limit: Duration) -> Result<Option<MemberExit>, Failure> {
        Ok(read_unit_properties(self, limit).await?.recorded_exit())
    }

    /// Reads the unit's settings from a single `systemctl show`, because each query starts a process.
    async fn read_start_settings(
        &self,
        member: &Member,
        run: RunId,
    ) -> Result<ServiceStartSettings, Failure> {
        let properties = read_unit_properties(self, STATUS_TIMEOUT).await?;
        let by =
            if properties.is_masked() { None } else { drop_in::blocking_run(&properties).await? };
        let refused = arguments::ensure_overrides_applicable(self, &properties)
            .await
            .err()
            .filter(|_| !properties.is_masked());
        let next = properties.clone();
        let (name, forces, quota) = files::run_blocking(move |_| {
            let next = UnitStartConfig::from_properties(next, "");
            Ok((next.member_name(), next.force_new_cluster_source(), next.backend_quota_bytes()))
        })
        .await?;
        let is_root = matches!(properties.get("User"), "" | "root");
        let bare = if is_root { None } else { joiner::data_dir_permission_problem(member).await };
        Ok(ServiceStartSettings {
            quota,
            unjoinable: refused
                .map(|failure| failure.message)
                .or_else(|| joiner::join_obstacle(member, name, forces))
                .or(bare),
            masked: Some(properties.is_masked() || by.is_some()),
            concealed: properties.is_masked(),
            restarts: (properties.get("SubState").starts_with("auto-restart")
                || properties.was_restarted())
                && properties.get("Result") != "timeout",
            left_by: by.filter(|by| *by != run.to_string()),
            disabled: Some(properties.get("UnitFileState") == "disabled"),
            failed: properties.exit_error_message(),
            exit_error: properties.logged_exit_error().await,
            stopped: properties.get("ActiveState") == "inactive"
                && properties.get("Result") == "success",
        })
    }

    async fn joins_at_next_start(&self, limit: Duration) -> Result<Option<bool>, Failure> {
        let properties = read_unit_properties(self, limit).await?;
        let at = Path::new("/etc/systemd/system").join(properties.id());
        let read =
            move |_: &_| Ok(UnitStartConfig::from_properties(properties, "").joins_cluster());
        files::blocking_read_with_timeout(&at, limit, read).await
    }

    /// Where the next start would get `--force-new-cluster` from. This reloads systemd first, as a start does.
    async fn force_new_cluster_source(&self) -> Result<Option<String>, Failure> {
        drop_in::daemon_reload().await?;
        force_source_from_properties(
            read_unit_properties(self, STATUS_TIMEOUT).await?,
            manager_environment(STATUS_TIMEOUT).await?,
            STATUS_TIMEOUT,
        )
        .await
    }

    /// Like `force_new_cluster_source`, but returns `None` unless the unit has changed files that systemd has not
    /// loaded. Those matter because a repair reloads systemd when it stops the member.
    async fn unloaded_force_source(&self) -> Result<Option<String>, Failure> {
        let is_unread =
            read_unit_properties(self, STATUS_TIMEOUT).await?.get("NeedDaemonReload") == "yes";
        if is_unread { self.force_new_cluster_source().await } else { Ok(None) }
    }

    /// The member's peer client certificate and key, if its settings name them.
    async fn peer_cert_and_key(&self, member: &Member) -> Result<Option<CertAndKey>, Failure> {
        let properties = read_unit_properties(self, STATUS_TIMEOUT).await?;
        files::blocking_read_with_timeout(&member.data_dir, STATUS_TIMEOUT, move |_| {
            Ok(UnitStartConfig::from_properties(properties, "").peer_cert_and_key())
        })
        .await
    }

    /// Checks that a repair could manage the unit. It assumes that no run is active, so it also fails for a run's
    /// leftover drop-ins. Returns any caveats as a message suffix.
    async fn check_manageable(&self, member: &Member, limit: Duration) -> Result<String, Failure> {
        let properties = read_unit_properties(self, limit).await?;
        let id = properties.id();
        let left = [DropIn::Block, DropIn::Arguments].map(|what| what.path(id));
        let message = if !rustix::process::geteuid().is_root() {
            format!(
                "quorate is not running as root on this host, so it cannot stop or mask {id}. Set `become: [sudo, -n]` \
                 for this host, and allow `quorate agent` in its sudoers"
            )
        } else if let Some(left) =
            properties.drop_ins().find(|file| left.iter().any(|path| path == file))
        {
            let run = drop_in::blocking_run(&properties).await?;
            let run = run.map_or_else(|| "a run".to_owned(), shorten_run_id);
            format!(
                "{run} left the drop-in {left} in place. This is expected if `quorate runs` shows that the run is \
                 still active. Otherwise, the next repair of this member removes it, or you can run `rm {left} && \
                 systemctl daemon-reload`. If the cluster was rebuilt without this member, do not start it: it would \
                 form a separate cluster",
                left = left.display()
            )
        } else if properties.is_masked() {
            format!("{id} is masked and cannot be started. Run `systemctl unmask {id}`")
        } else if properties.get("UnitFileState") == "disabled" {
            format!("{id} is disabled and will not start at boot. Run `systemctl enable {id}`")
        } else if let Some(key) = ["RefuseManualStart", "RefuseManualStop"]
            .iter()
            .find(|key| properties.get(key) == "yes")
        {
            format!("{id} has {key}=yes, so systemd would refuse a repair. Remove that setting")
        } else if let Some(folder) = left[0].ancestors().skip(1).find(|folder| folder.exists())
            && let Err(error) = check_writable_with_space(folder)
        {
            format!(
                "{} cannot be written ({error}), so a repair could not block {id} from starting. Free up disk space, \
                 or mount the file system read-write",
                folder.display()
            )
        } else if let Some(place) = force_source_from_properties(
            properties.clone(),
            manager_environment(limit).await?,
            limit,
        )
        .await?
        {
            format!("{id} would be started with --force-new-cluster ({place}). Remove the flag")
        } else if let Some(why) =
            dir_mismatch_from_properties(properties.clone(), member, limit).await?
        {
            why
        } else {
            arguments::ensure_overrides_applicable(self, &properties).await?;
            return Ok(properties.bound_units_suffix());
        };
        Err(Failure::new(ErrorKind::Invalid, message))
    }

    /// Requests a start with these argument overrides.
    async fn start(
        &self,
        _member: &Member,
        args: &BTreeMap<String, String>,
        limit: Duration,
    ) -> Result<(), Failure> {
        arguments::apply_overrides(self, args).await?;
        disable_unit_timeouts(self).await?;
        // Clear the start rate limit of a unit that failed repeatedly. An error here is harmless.
        systemctl(&["reset-failed", "--", &self.name], STATUS_TIMEOUT).await.ok();
        restart_failed_sockets(self).await;
        systemctl(&["start", "--no-block", "--", &self.name], limit).await
    }

    /// Requests a stop. A timeout error always comes from the stop request itself, never from its preparation.
    async fn stop(&self, _member: &Member) -> Result<bool, Failure> {
        disable_unit_timeouts(self).await.map_err(|failure| {
            let message = format!("{} was not stopped: {}", self.name, failure.message);
            Failure::new(ErrorKind::Tool, message)
        })?;
        // Keep dependent units running, because nothing would start them again.
        let alone = "--job-mode=ignore-requirements";
        systemctl(&["stop", "--no-block", alone, "--", &self.name], START_STOP_TIMEOUT).await?;
        // If the member became ready just now, its unit has deleted the drop-in that disables SIGKILL. Install it
        // again, which also covers the stop in progress. Ignore an error, because the stop has already been requested.
        disable_unit_timeouts(self).await.ok();
        Ok(true)
    }

    /// Sets the argument overrides for future starts, or removes them if `args` is empty. Returns whether that changed
    /// anything.
    async fn set_args(
        &self,
        member: &Member,
        args: &BTreeMap<String, String>,
    ) -> Result<bool, Failure> {
        if !args.is_empty() {
            prepare_start(self).await?;
        }
        let changed = arguments::apply_overrides(self, args).await?;
        // Resetting the arguments is a repair's last change to a member. If the member is stopped, also remove the
        // drop-in that disables its timeouts. quorate's next start adds it again.
        if args.is_empty()
            && matches!(
                self.query_status(member, STATUS_TIMEOUT).await?,
                ReportedServiceState::Nothing
            )
        {
            drop_in::remove_and_unload(self, DropIn::Patience).await?;
        }
        Ok(changed)
    }

    /// Blocks the unit from starting. Returns false if an operator's mask already does. A runtime mask is made
    /// persistent, because the member's data may be moved aside, and a reboot must not then start it empty.
    async fn mask(
        &self,
        _member: &Member,
        masked: Option<bool>,
        run: RunId,
    ) -> Result<bool, Failure> {
        let properties = read_unit_properties(self, STATUS_TIMEOUT).await?;
        if properties.get("UnitFileState") == "masked-runtime" {
            systemctl(&["mask", "--", &self.name], STATUS_TIMEOUT).await?;
        }
        if properties.is_masked() {
            return Ok(false);
        }
        // A running member is about to be stopped, which needs the drop-in that disables SIGKILL. Write it now, so that
        // one reload loads it together with the start-blocking drop-in. `stop` verifies that it was loaded.
        if is_active_without_job(&properties) {
            drop_in::write_without_reload(
                &properties,
                DropIn::Patience,
                no_timeout_drop_in_text(properties.id()),
            )
            .await
            .ok();
        }
        let blocked = block(self, run).await;
        if blocked.is_err() {
            restore_unit_timeouts(self).await.ok();
        }
        blocked.map(|()| masked != Some(true))
    }

    /// Removes quorate's start-blocking drop-in and any operator's mask. Returns whether there was either.
    async fn unmask(&self, _member: &Member, _masked: Option<bool>) -> Result<bool, Failure> {
        let had = unblock(self).await?;
        let is_masked = self.is_manually_masked().await?;
        if is_masked {
            systemctl_unmask(self).await?;
        }
        Ok(had || is_masked)
    }

    /// Whether quorate's start-blocking drop-in or a mask prevents all starts.
    async fn is_masked_or_blocked(&self, limit: Duration) -> Result<Option<bool>, Failure> {
        let properties = read_unit_properties(self, limit).await?;
        Ok(Some(properties.is_masked() || is_block_effective(&properties).await?))
    }

    /// Whether quorate's start-blocking drop-in is in effect, regardless of an operator's mask.
    async fn is_blocked(&self) -> Result<bool, Failure> {
        is_block_effective(&read_unit_properties(self, STATUS_TIMEOUT).await?).await
    }

    /// Whether the unit has no processes, and quorate's start-blocking drop-in will refuse any queued start.
    async fn is_stopped_and_blocked(&self) -> Result<bool, Failure> {
        let properties = read_unit_properties(self, STATUS_TIMEOUT).await?;
        let rests = matches!(properties.get("ActiveState"), "inactive" | "failed");
        Ok(rests
            && is_block_effective(&properties).await?
            && properties.cgroup_pids(STATUS_TIMEOUT).await?.is_empty())
    }

    /// The run that blocks the unit. `None` if there is none, or if an operator masked the unit, which takes
    /// precedence.
    async fn blocking_run(&self) -> Result<Option<String>, Failure> {
        let properties = read_unit_properties(self, STATUS_TIMEOUT).await?;
        if properties.is_masked() { Ok(None) } else { drop_in::blocking_run(&properties).await }
    }

    /// Removes quorate's start-blocking drop-in unless another run wrote it, and returns whether it did. This also
    /// works while an operator has masked the unit.
    async fn remove_own_block(&self, run: RunId) -> Result<bool, Failure> {
        let by = drop_in::blocking_run(&read_unit_properties(self, STATUS_TIMEOUT).await?).await?;
        Ok(by.is_none_or(|by| by == run.to_string()) && unblock(self).await?)
    }

    /// Removes the start-blocking drop-in and the argument overrides that a run left on a running member. Returns a
    /// description of what was removed.
    async fn remove_run_leftovers(&self) -> Result<Option<String>, Failure> {
        let run = self.blocking_run().await?;
        let was_blocked = unblock(self).await?;
        let had_args = arguments::apply_overrides(self, &BTreeMap::new()).await?;
        let run = run.map_or_else(|| "a run".to_owned(), shorten_run_id);
        Ok(match (was_blocked, had_args) {
            (false, false) => None,
            (true, _) => Some(format!("removed a start block left by {run}")),
            (false, true) => Some("removed argument overrides left by a run".into()),
        })
    }

    /// Whether an operator masked the unit.
    async fn is_manually_masked(&self) -> Result<bool, Failure> {
        Ok(read_unit_properties(self, STATUS_TIMEOUT).await?.is_masked())
    }

    /// Replaces an operator's mask with quorate's start-blocking drop-in, because systemd does not load a masked unit.
    async fn replace_mask_with_block(&self, run: RunId) -> Result<(), Failure> {
        block(self, run).await?;
        systemctl_unmask(self).await
    }

    /// Masks the unit persistently with `systemctl mask`. If `and_block` names a run, that run's start-blocking drop-in
    /// is installed too. Otherwise any such drop-in is removed.
    async fn restore_manual_mask(&self, and_ours: Option<RunId>) -> Result<(), Failure> {
        systemctl(&["mask", "--", &self.name], STATUS_TIMEOUT).await?;
        match and_ours {
            Some(run) => block(self, run).await,
            None => unblock(self).await.map(drop),
        }
    }

    /// A message if a start would use other directories than the inventory names. This first reloads changed unit
    /// files, as a start does.
    async fn data_dir_mismatch(&self, member: &Member) -> Result<Option<String>, Failure> {
        let mut properties = read_unit_properties(self, STATUS_TIMEOUT).await?;
        if properties.get("NeedDaemonReload") == "yes" {
            drop_in::daemon_reload().await?;
            properties = read_unit_properties(self, STATUS_TIMEOUT).await?;
        }
        dir_mismatch_from_properties(properties, member, STATUS_TIMEOUT).await
    }

    async fn make_data_dir(&self, member: &Member) -> Result<(), Failure> {
        // etcd creates a WAL directory beside its final path and then renames it, so it needs to write to the parent.
        // Handle that parent first. An existing mount point changes owner only while it is empty, and the data
        // directory may be created on the same volume.
        let above_log = member.wal_dir.as_deref().and_then(Path::parent);
        let above_log = above_log.filter(|dir| !dir.starts_with(&member.data_dir));
        for dir in above_log.into_iter().chain([member.data_dir.as_path()]) {
            let (at, is_own) = (dir.to_owned(), dir == member.data_dir);
            if files::run_blocking(move |_| {
                Ok(!files::exists(&at)? || mounts::is_empty_mount_or_root_dir(&at, is_own))
            })
            .await?
            {
                create_dir_for_unit_user(self, dir).await?;
            }
        }
        Ok(())
    }

    fn manual_command(&self, operation: ServiceOperation) -> Option<String> {
        let name = &self.name;
        let (block, args) = (DropIn::Block.path(name), DropIn::Arguments.path(name));
        let (block, args) = (block.display(), args.display());
        Some(match operation {
            ServiceOperation::Start => format!("systemctl start --no-block {name}"),
            ServiceOperation::Stop => {
                format!("systemctl stop --job-mode=ignore-requirements {name} [never with SIGKILL]")
            }
            ServiceOperation::Mask => {
                format!("write {block}: AssertPathExists=!/; systemctl daemon-reload")
            }
            ServiceOperation::Unmask => format!(
                "rm {block}; systemctl daemon-reload; systemctl unmask {name} [if an operator masked it]"
            ),
            ServiceOperation::SetArgs => format!("write {args}; systemctl daemon-reload"),
            ServiceOperation::ResetArgs => format!("rm {args}; systemctl daemon-reload"),
        })
    }

    fn settings_location(&self) -> String {
        format!(
            "in the flags, environment or configuration file that `systemctl cat {}` shows, and run `systemctl \
             daemon-reload`",
            self.name
        )
    }

    /// A message suffix that explains why the unit is not running. Empty if systemd cannot be queried.
    async fn not_running_suffix(&self) -> Result<String, Failure> {
        let Ok(properties) = read_unit_properties(self, STATUS_TIMEOUT).await else {
            return Ok(String::new());
        };
        let error =
            properties.logged_exit_error().await.map(|error| format!(". etcd logged: {error}"));
        Ok(error.unwrap_or_default() + &properties.not_running_suffix())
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

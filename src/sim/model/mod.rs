//! The simulated implementation of each action in the catalogue.
//!
//! Each action refuses what the real one would refuse in a playbook: data moves only when the process has exited, a
//! destination is never overwritten, and an empty member starts only to join. The checks for whether an interrupted
//! call took effect know no more than the real ones: finding no trace of the effect does not prove that it did not
//! happen.

mod backups;
mod certificates;
mod corruption;
mod etcd;
mod host;
mod membership;
mod nodes;
mod pods;
mod power;
mod resources;
mod services;
mod upkeep;

pub(super) use self::{
    backups::back_up, power::with_earlier_boot_id, resources::with_planned_change,
};
use super::{
    replies,
    world::{SimClusterModel, SimMachine},
};
use quorate_domain::{
    base::id::MemberName,
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure, InterruptedCallStatus},
        expr::Value,
    },
};
use quorate_targets::etcd::actions::turn;

/// Performs an action on the model.
type SimActionFn = fn(&mut SimClusterModel, &Call) -> Result<CallSuccess, Failure>;
/// Checks whether an earlier call took effect, given the state that was read before that call.
type SimProbeFn = fn(&SimClusterModel, &Call, &Value) -> InterruptedCallStatus;

/// The simulated implementation of one action.
pub(super) struct ActionModel {
    pub(super) name: &'static str,
    act: SimActionFn,
    /// Checks whether an interrupted call took effect. `None` for actions that a resumed run simply repeats.
    probe: Option<SimProbeFn>,
}

const fn rerunnable_action(name: &'static str, act: SimActionFn) -> ActionModel {
    ActionModel { name, act, probe: None }
}

const fn probed_action(name: &'static str, act: SimActionFn, probe: SimProbeFn) -> ActionModel {
    ActionModel { name, act, probe: Some(probe) }
}

/// All simulated actions. A test compares this list with the catalogue.
pub(super) const ACTION_MODELS: &[ActionModel] = &[
    rerunnable_action("alertmanager.expire", |world, _| {
        Ok(CallSuccess::new([], world.alerts.is_some()))
    }),
    rerunnable_action("alertmanager.silence", |world, _| {
        Ok(CallSuccess::new([], world.alerts.is_some()))
    }),
    rerunnable_action("escalate", |_, call| Err(Failure::escalation(call))),
    rerunnable_action("etcd.assess", |_, _| Ok(CallSuccess::new([], false))),
    rerunnable_action("etcd.check_data", host::check_data),
    rerunnable_action("etcd.choose_survivor", |world, call| etcd::choose_survivor(world, call)),
    rerunnable_action("etcd.claim", etcd::acquire_claim),
    rerunnable_action("etcd.compact", upkeep::compact),
    rerunnable_action("etcd.compare", |world, call| membership::compare_members(world, call)),
    rerunnable_action("etcd.compare_hashes", |world, call| corruption::compare_hashes(world, call)),
    rerunnable_action("etcd.data_copy", host::copy_data),
    probed_action("etcd.data_in", host::move_data_in, host::probe_move_in),
    probed_action("etcd.data_out", host::move_data_out, host::probe_move_out),
    rerunnable_action("etcd.defragment", upkeep::defragment),
    rerunnable_action("etcd.diagnose", |_, _| Ok(diagnose_output())),
    rerunnable_action("etcd.disarm_alarm", upkeep::disarm_alarm),
    rerunnable_action("etcd.discard_prepared", |_, _| Ok(CallSuccess::new([], false))),
    rerunnable_action("etcd.download_backup", backups::download),
    rerunnable_action("etcd.drill", backups::run_drill),
    rerunnable_action("etcd.find_corrupt", |world, _| corruption::find_corrupt_member(world)),
    rerunnable_action("etcd.keep_backup", backups::keep_backup),
    rerunnable_action("etcd.keep_state", backups::keep_state),
    rerunnable_action("etcd.key_usage", upkeep::read_key_usage),
    rerunnable_action("etcd.list_backups", |_, _| {
        Ok(CallSuccess::new([("backups", Value::list(Vec::new()))], false))
    }),
    rerunnable_action("etcd.load_snapshot", |_, _| {
        Err(Failure::new(ErrorKind::NotFound, "the model has no files"))
    }),
    rerunnable_action("etcd.log", etcd::read_last_wal_entry),
    rerunnable_action("etcd.may_force", etcd::check_may_force),
    rerunnable_action("etcd.may_start", |_, call| turn::evaluate_may_start(call)),
    probed_action(
        "etcd.member_add_learner",
        membership::add_learner,
        membership::probe_add_learner,
    ),
    probed_action("etcd.member_promote", membership::promote_learner, membership::probe_promote),
    probed_action("etcd.member_remove", membership::remove_member, membership::probe_remove),
    rerunnable_action("etcd.move_leader", upkeep::move_leader),
    rerunnable_action("etcd.prepare_restore", |_, _| {
        Ok(CallSuccess::new([("started", Value::Bool(false))], false))
    }),
    rerunnable_action("etcd.prune_backups", backups::prune),
    rerunnable_action("etcd.restore", etcd::restore_snapshot),
    rerunnable_action("etcd.save_backup", backups::save_backup),
    probed_action("etcd.scratch_start", etcd::scratch_start, etcd::probe_scratch_start),
    rerunnable_action("etcd.scratch_stop", etcd::scratch_stop),
    rerunnable_action("etcd.snapshot", etcd::take_snapshot),
    rerunnable_action("etcd.space", upkeep::read_space_usage),
    rerunnable_action("etcd.take_backup", backups::take_backup),
    rerunnable_action("etcd.try_backup", |world, call| {
        call_machine_mut(world, call)
            .map(|_| CallSuccess::new([("changes", Value::list(Vec::new()))], false))
    }),
    rerunnable_action("etcd.try_write", upkeep::try_write),
    rerunnable_action("etcd.unclaim", |world, call| {
        Ok(CallSuccess::new([], world.release_claim(call.run)))
    }),
    rerunnable_action("etcd.upload_backup", backups::upload),
    rerunnable_action("etcd.verify_snapshot", |world, call| {
        call_machine_mut(world, call).map(|_| CallSuccess::new([], false))
    }),
    rerunnable_action("host.certificates.inspect", certificates::inspect),
    rerunnable_action("host.certificates.renew", certificates::renew),
    rerunnable_action("host.file.free_space", |_, _| Ok(host::free_space_output())),
    rerunnable_action("host.logs", |world, call| power::read_logs(world, call)),
    rerunnable_action("host.protection", |world, call| Ok(power::read_protection(world, call))),
    rerunnable_action("host.reboot", power::reboot),
    rerunnable_action("host.run", replies::run_command),
    rerunnable_action("host.service.await_ready", services::await_ready),
    rerunnable_action("host.service.diagnose", |world, call| {
        services::diagnose_service(world, call)
    }),
    rerunnable_action("host.service.halt", |world, call| Ok(services::halt_service(world, call))),
    rerunnable_action("host.service.kill", host::kill_hung_member),
    rerunnable_action("host.service.look", host::inspect_member),
    rerunnable_action("host.service.mask", |world, call| host::set_masked(world, call, true)),
    rerunnable_action("host.service.reset_args", host::reset_args),
    probed_action("host.service.restart", services::restart_service, services::probe_restart),
    rerunnable_action("host.service.set_args", host::set_args),
    probed_action("host.service.start", host::start_member, host::probe_start),
    probed_action("host.service.stop", host::stop_member, host::probe_stop),
    rerunnable_action("host.service.unmask", |world, call| host::set_masked(world, call, false)),
    probed_action(
        "host.static_pod.move_in",
        |world, call| services::move_manifest(world, call, false),
        |world, call, before| services::probe_manifest_move(world, call, before, false),
    ),
    probed_action(
        "host.static_pod.move_out",
        |world, call| services::move_manifest(world, call, true),
        |world, call, before| services::probe_manifest_move(world, call, before, true),
    ),
    rerunnable_action("http.request", replies::send_request),
    rerunnable_action("kubernetes.apply", nodes::apply_manifest),
    rerunnable_action("kubernetes.await_pods_gone", nodes::await_pods_gone),
    rerunnable_action("kubernetes.check_drain", nodes::check_drain),
    rerunnable_action("kubernetes.check_healers", nodes::check_remediation_controllers),
    rerunnable_action("kubernetes.cordon", nodes::cordon),
    probed_action("kubernetes.delete", nodes::delete_node, nodes::probe_delete),
    rerunnable_action("kubernetes.delete_jobs", resources::delete),
    rerunnable_action("kubernetes.delete_pods", resources::delete),
    rerunnable_action("kubernetes.diff", |world, _| nodes::diff_manifest(world)),
    rerunnable_action("kubernetes.drain", nodes::drain),
    rerunnable_action("kubernetes.events", |world, call| resources::read_events(world, call)),
    rerunnable_action("kubernetes.evict", |world, _| resources::evict(world)),
    rerunnable_action("kubernetes.forget_node", nodes::forget_node),
    rerunnable_action("kubernetes.get", |world, call| resources::get(world, call)),
    rerunnable_action("kubernetes.list", |world, call| resources::list(world, call)),
    rerunnable_action("kubernetes.logs", resources::read_log),
    rerunnable_action("kubernetes.network", |world, call| nodes::inspect_network(world, call)),
    rerunnable_action("kubernetes.node", |world, call| nodes::read_node(world, call)),
    rerunnable_action("kubernetes.patch", resources::change),
    rerunnable_action("kubernetes.pause_gitops", |world, _| nodes::pause_gitops(world)),
    rerunnable_action("kubernetes.pause_healers", nodes::pause_remediation_controllers),
    rerunnable_action("kubernetes.pause_health_checks", |world, _| {
        nodes::pause_health_checks(world)
    }),
    rerunnable_action("kubernetes.resume_gitops", |world, _| nodes::resume_noop(world)),
    rerunnable_action("kubernetes.resume_healers", nodes::resume_remediation_controllers),
    rerunnable_action("kubernetes.resume_health_checks", |world, _| nodes::resume_noop(world)),
    rerunnable_action("kubernetes.rollout_restart", |world, _| nodes::rollout_restart(world)),
    rerunnable_action("kubernetes.rollout_undo", resources::undo_rollout),
    rerunnable_action("kubernetes.run_job", resources::run_job),
    rerunnable_action("kubernetes.scale", resources::change),
    rerunnable_action("kubernetes.taint", nodes::taint),
    rerunnable_action("kubernetes.uncordon", nodes::uncordon),
    rerunnable_action("kubernetes.untaint", nodes::untaint),
    rerunnable_action("notify", |_, _| Ok(CallSuccess::new([], false))),
    rerunnable_action("power.off", power::switch_off),
    rerunnable_action("power.on", power::switch_on),
    rerunnable_action("power.status", |world, call| power::read_status(world, call)),
    rerunnable_action("prometheus.query", |world, call| super::queries::run_query(world, call)),
    rerunnable_action("statefulset.close", |_, _| Ok(CallSuccess::new([], false))),
    rerunnable_action("statefulset.hold", |_, _| Ok(CallSuccess::new([], true))),
    rerunnable_action("statefulset.look", |world, call| Ok(pods::inspect_pods(world, call))),
    rerunnable_action("statefulset.open", pods::open_volume),
    rerunnable_action("statefulset.release", |world, _| Ok(pods::set_args(world, false))),
    rerunnable_action("statefulset.renew", |_, _| Ok(CallSuccess::new([], false))),
    rerunnable_action("statefulset.reset_args", |world, _| Ok(pods::set_args(world, false))),
    rerunnable_action("statefulset.set_args", |world, _| Ok(pods::set_args(world, true))),
    rerunnable_action("statefulset.start", pods::start_pod),
    rerunnable_action("statefulset.stop", |world, call| {
        host::stop_member(world, call).map(|it| CallSuccess::new([], it.changed))
    }),
];

fn find_action_model(call: &Call) -> Option<&'static ActionModel> {
    ACTION_MODELS.iter().find(|model| model.name == call.action)
}

/// Reads the state that a call is about to change.
pub(super) fn read_before_state(world: &SimClusterModel, call: &Call) -> Result<Value, Failure> {
    match call.action.as_str() {
        "kubernetes.patch" | "kubernetes.scale" => {
            return resources::read_before_change(world, call);
        }
        "kubernetes.delete_jobs" | "kubernetes.delete_pods" => {
            return resources::read_before_deletion(world, call);
        }
        "kubernetes.rollout_undo" => return resources::read_before_rollback(world, call),
        _ => {}
    }
    let leading = world.cluster_with_leader().map(|id| ("cluster_id", Value::str(id.to_string())));
    let machine = world.machine_of(call);
    let machine =
        machine.map(|machine| host::read_before_state(machine, call)).into_iter().flatten();
    let service = call.text("service").map(|_| services::read_before_state(world, call));
    let boot = (call.action == "host.reboot").then(|| power::read_boot_id(world, call));
    let fields = machine.chain(leading).chain(service.into_iter().flatten()).chain(boot);
    Ok(Value::map(fields))
}

/// Performs a call on the model.
pub(super) fn perform_call(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    match find_action_model(call) {
        Some(model) => (model.act)(world, call),
        None => Err(Failure::new(ErrorKind::Invalid, format!("unknown action {}", call.action))),
    }
}

/// Checks whether an earlier call took effect.
pub(super) fn probe_call_effect(
    world: &SimClusterModel,
    call: &Call,
    before: &Value,
) -> InterruptedCallStatus {
    if world.machine_of(call).is_some_and(|machine| !machine.reachable) {
        return InterruptedCallStatus::Unknown(format!(
            "{} is unreachable",
            call_member_name(call)
        ));
    }
    match find_action_model(call).and_then(|model| model.probe) {
        Some(probe) => probe(world, call, before),
        None => InterruptedCallStatus::Unknown(format!(
            "{} cannot check whether an earlier attempt took effect",
            call.action
        )),
    }
}

/// The output of `etcd.diagnose`. The model has no certificate, clock or disk faults, so it never finds a cause.
fn diagnose_output() -> CallSuccess {
    CallSuccess::new(
        [("causes", Value::list(Vec::new())), ("page", Value::str("no cause was found"))],
        false,
    )
}

fn before_flag(before: &Value, field: &str) -> bool {
    before.get(field).and_then(Value::as_bool).unwrap_or(false)
}

fn call_member_name(call: &Call) -> MemberName {
    call.text("member").unwrap_or("-").into()
}

fn call_machine_mut<'w>(
    world: &'w mut SimClusterModel,
    call: &Call,
) -> Result<&'w mut SimMachine, Failure> {
    let name = call_member_name(call);
    let machine = world.machines.get_mut(&name);
    let machine =
        machine.ok_or_else(|| Failure::new(ErrorKind::Invalid, format!("no member {name}")))?;
    if machine.reachable {
        Ok(machine)
    } else {
        Err(Failure::new(ErrorKind::Unavailable, format!("{name} is unreachable")))
    }
}

/// Like [`call_machine_mut`], and its process must be gone.
fn require_stopped_machine<'w>(
    world: &'w mut SimClusterModel,
    call: &Call,
) -> Result<&'w mut SimMachine, Failure> {
    let machine = call_machine_mut(world, call)?;
    if machine.process.is_some() {
        return Err(Failure::new(
            ErrorKind::Conflict,
            format!("{} is still running", call_member_name(call)),
        ));
    }
    Ok(machine)
}

/// The key in `SimMachine::places` of the call's `to` or `from` location.
fn call_location_key(call: &Call) -> Option<String> {
    let place = call.text("to").or_else(|| call.text("from"))?;
    // Each member has one scratch copy and one backup, shared by all runs.
    Some(if matches!(place, "scratch" | "backup") {
        place.into()
    } else {
        format!("{}/{place}", call.run)
    })
}

fn call_data_path(call: &Call) -> Value {
    Value::str(format!(
        "/data/{}/{}",
        call_member_name(call),
        call_location_key(call).unwrap_or_default()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::rules::action::OnResume;
    use quorate_targets::dispatch::catalogue::catalogue;

    #[test]
    fn model_matches_action_catalogue() {
        let rows = catalogue();
        let names: Vec<&str> = ACTION_MODELS.iter().map(|model| model.name).collect();
        assert_eq!(names, rows.keys().copied().collect::<Vec<_>>());
        for model in ACTION_MODELS {
            let asked = rows[model.name].on_resume == OnResume::Probe;
            assert_eq!(model.probe.is_some(), asked, "{}", model.name);
        }
    }
}

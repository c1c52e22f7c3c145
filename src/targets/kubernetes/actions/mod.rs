//! The actions on Kubernetes nodes and workloads, one file per family.
//!
//! Each action reads its object afresh from any API server that answers, and changes only the object that it read.

pub(super) mod controllers;
mod drain;
pub(super) mod nodes;
pub(crate) mod resources;
pub(crate) mod workloads;

pub(super) use self::controllers::{
    kured::describe_stale_lock as stale_kured_lock, machine_check::describe_overdue_pause,
};
use crate::dispatch::action::Action;

/// All actions of this module.
pub(crate) fn all_actions() -> Vec<Action> {
    vec![
        nodes::cordon::cordon_action(),
        nodes::cordon::uncordon_action(),
        nodes::taint::taint_node_action(),
        nodes::taint::untaint_node_action(),
        nodes::pods_gone::action(),
        drain::check::action(),
        drain::action(),
        drain::single_pod::action(),
        resources::get::action(),
        resources::list::action(),
        resources::events::action(),
        resources::delete::delete_pods_action(),
        resources::delete::delete_jobs_action(),
        resources::scale::action(),
        resources::patch::action(),
        resources::logs::action(),
        resources::job::action(),
        workloads::rollout::rollout_restart_action(),
        workloads::undo::action(),
        workloads::rollout::find_network_daemon_sets_action(),
        workloads::apply::diff_manifest_action(),
        workloads::apply::apply_manifest_action(),
        nodes::delete::action(),
        nodes::joining::read_node_action(),
        nodes::joining::forget_node_action(),
        controllers::remediation::check_controllers_action(),
        controllers::remediation::pause_controllers_action(),
        controllers::remediation::resume_controllers_action(),
        controllers::health_checks::pause_health_checks_action(),
        controllers::health_checks::resume_health_checks_action(),
        controllers::gitops::pause_gitops_action(),
        controllers::gitops::resume_gitops_action(),
    ]
}

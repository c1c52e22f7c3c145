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
pub(crate) fn all_actions() -> Vec<Box<dyn Action>> {
    vec![
        Box::new(nodes::cordon::Cordon),
        Box::new(nodes::cordon::Uncordon),
        Box::new(nodes::taint::TaintNode),
        Box::new(nodes::taint::UntaintNode),
        Box::new(nodes::pods_gone::AwaitPodsGone),
        Box::new(drain::check::CheckDrain),
        Box::new(drain::DrainNode),
        Box::new(drain::single_pod::EvictPod),
        Box::new(resources::get::GetObject),
        Box::new(resources::list::ListObjects),
        Box::new(resources::events::ReadEvents),
        Box::new(resources::delete::DeleteObjects::pods()),
        Box::new(resources::delete::DeleteObjects::jobs()),
        Box::new(resources::scale::ScaleObject),
        Box::new(resources::patch::PatchObject),
        Box::new(resources::logs::ReadPodLog),
        Box::new(resources::job::RunJob),
        Box::new(workloads::rollout::RolloutRestart),
        Box::new(workloads::undo::RolloutUndo),
        Box::new(workloads::rollout::FindNetworkDaemonSets),
        Box::new(workloads::apply::DiffManifest),
        Box::new(workloads::apply::ApplyManifest),
        Box::new(nodes::delete::DeleteNodeOrMachine),
        Box::new(nodes::joining::ReadNode),
        Box::new(nodes::joining::ForgetNode),
        Box::new(controllers::remediation::CheckRemediationControllers),
        Box::new(controllers::remediation::PauseRemediationControllers),
        Box::new(controllers::remediation::ResumeRemediationControllers),
        Box::new(controllers::health_checks::PauseHealthChecks),
        Box::new(controllers::health_checks::ResumeHealthChecks),
        Box::new(controllers::gitops::PauseGitOps),
        Box::new(controllers::gitops::ResumeGitOps),
    ]
}

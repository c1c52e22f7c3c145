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
        Box::new(nodes::cordon::Cordon::new()),
        Box::new(nodes::cordon::Uncordon::new()),
        Box::new(nodes::taint::TaintNode::new()),
        Box::new(nodes::taint::UntaintNode::new()),
        Box::new(nodes::pods_gone::AwaitPodsGone::new()),
        Box::new(drain::check::CheckDrain::new()),
        Box::new(drain::DrainNode::new()),
        Box::new(drain::single_pod::EvictPod::new()),
        Box::new(resources::get::GetObject::new()),
        Box::new(resources::list::ListObjects::new()),
        Box::new(resources::events::ReadEvents::new()),
        Box::new(resources::delete::DeleteObjects::pods()),
        Box::new(resources::delete::DeleteObjects::jobs()),
        Box::new(resources::scale::ScaleObject::new()),
        Box::new(resources::patch::PatchObject::new()),
        Box::new(resources::logs::ReadPodLog::new()),
        Box::new(resources::job::RunJob::new()),
        Box::new(workloads::rollout::RolloutRestart::new()),
        Box::new(workloads::undo::RolloutUndo::new()),
        Box::new(workloads::rollout::FindNetworkDaemonSets::new()),
        Box::new(workloads::apply::DiffManifest::new()),
        Box::new(workloads::apply::ApplyManifest::new()),
        Box::new(nodes::delete::DeleteNodeOrMachine::new()),
        Box::new(nodes::joining::ReadNode::new()),
        Box::new(nodes::joining::ForgetNode::new()),
        Box::new(controllers::remediation::CheckRemediationControllers::new()),
        Box::new(controllers::remediation::PauseRemediationControllers::new()),
        Box::new(controllers::remediation::ResumeRemediationControllers::new()),
        Box::new(controllers::health_checks::PauseHealthChecks::new()),
        Box::new(controllers::health_checks::ResumeHealthChecks::new()),
        Box::new(controllers::gitops::PauseGitOps::new()),
        Box::new(controllers::gitops::ResumeGitOps::new()),
    ]
}

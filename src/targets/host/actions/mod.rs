//! The actions that run on a host, for members and for other services. Each family has its own file.

mod args;
mod certificates;
mod data;
mod diagnose;
pub(super) mod fencing;
mod halt;
mod log;
mod look;
mod manifest;
pub(crate) mod protection;
mod ready;
pub(crate) mod reboot;
mod restart;
pub(crate) mod script;
mod space;
mod start;
pub(crate) mod system_logs;
#[cfg(test)]
mod tests;

use crate::dispatch::action::Action;

/// The actions that an agent may lack without counting as outdated, because only kubeadm's hosts or backups need them.
pub(crate) const OPTIONAL_ACTIONS: [&str; 4] = [
    "host.certificates.inspect",
    "host.certificates.renew",
    "host.service.await_ready",
    crate::etcd::actions::PRUNE_BACKUPS,
];

/// All host actions.
pub(crate) fn all_actions() -> Vec<Box<dyn Action>> {
    vec![
        Box::new(data::DataCopy::new()),
        Box::new(data::MoveDataOut::new()),
        Box::new(data::MoveDataIn::new()),
        Box::new(space::FreeSpace::new()),
        Box::new(script::RunHostCommand::new()),
        Box::new(start::StartMember::new()),
        Box::new(fencing::stop::StopMember::new()),
        Box::new(fencing::kill::KillMember::new()),
        Box::new(look::ProbeMemberService::new()),
        Box::new(restart::RestartService::new()),
        Box::new(halt::HaltService::new()),
        Box::new(diagnose::DiagnoseService::new()),
        Box::new(ready::AwaitServiceReady::new()),
        Box::new(certificates::InspectCertificates::new()),
        Box::new(certificates::RenewCertificates::new()),
        Box::new(manifest::MoveStaticPodManifest::move_out_action()),
        Box::new(manifest::MoveStaticPodManifest::move_in_action()),
        Box::new(log::ReadMemberWal::new()),
        Box::new(fencing::mask::MaskMember::mask_action()),
        Box::new(fencing::mask::MaskMember::unmask_action()),
        Box::new(args::SetArgs::new()),
        Box::new(args::ResetArgs::new()),
        Box::new(protection::ReadProtection::new()),
        Box::new(reboot::RebootHost::new()),
        Box::new(system_logs::ReadSystemLogs::new()),
    ]
}

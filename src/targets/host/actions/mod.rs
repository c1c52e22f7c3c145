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
        Box::new(data::DataCopy),
        Box::new(data::MoveDataOut),
        Box::new(data::MoveDataIn),
        Box::new(space::FreeSpace),
        Box::new(script::RunHostCommand),
        Box::new(start::StartMember),
        Box::new(fencing::stop::StopMember),
        Box::new(fencing::kill::KillMember),
        Box::new(look::ProbeMemberService),
        Box::new(restart::RestartService),
        Box::new(halt::HaltService),
        Box::new(diagnose::DiagnoseService),
        Box::new(ready::AwaitServiceReady),
        Box::new(certificates::InspectCertificates),
        Box::new(certificates::RenewCertificates),
        Box::new(manifest::MoveStaticPodManifest::move_out_action()),
        Box::new(manifest::MoveStaticPodManifest::move_in_action()),
        Box::new(log::ReadMemberWal),
        Box::new(fencing::mask::MaskMember::mask_action()),
        Box::new(fencing::mask::MaskMember::unmask_action()),
        Box::new(args::SetArgs),
        Box::new(args::ResetArgs),
        Box::new(protection::ReadProtection),
        Box::new(reboot::RebootHost),
        Box::new(system_logs::ReadSystemLogs),
    ]
}

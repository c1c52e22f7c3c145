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

use crate::{
    dispatch::action::{Action, ActionContext},
    host::service::{self, ServiceOperation},
};

/// All host actions.
pub(crate) fn all_actions() -> Vec<Action> {
    vec![
        data::data_copy_action(),
        data::move_data_out_action(),
        data::move_data_in_action(),
        space::action(),
        script::action(),
        start::action(),
        fencing::stop::action(),
        fencing::kill::action(),
        look::action(),
        restart::action(),
        halt::action(),
        diagnose::action(),
        ready::action(),
        certificates::inspect_certificates_action(),
        certificates::renew_certificates_action(),
        manifest::move_out_action(),
        manifest::move_in_action(),
        log::action(),
        fencing::mask::mask_action(),
        fencing::mask::unmask_action(),
        args::set_args_action(),
        args::reset_args_action(),
        protection::action(),
        reboot::action(),
        system_logs::action(),
    ]
}

/// The shell command for an operation on the service of the call's member, if it has one.
fn manual_commands(on: ActionContext<'_>, operation: ServiceOperation) -> Vec<String> {
    let Ok(member) = on.member() else { return Vec::new() };
    service::manual_command(member, operation).into_iter().collect()
}

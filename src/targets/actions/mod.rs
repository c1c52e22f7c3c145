//! General-purpose actions that are not specific to etcd, Kubernetes or hosts.

mod notify;
mod query;
pub(crate) mod request;
mod silence;

use super::dispatch::action::Action;

/// All actions of this module.
pub(crate) fn all() -> Vec<Action> {
    vec![
        request::action(),
        notify::notify_action(),
        notify::escalate_action(),
        query::action(),
        silence::create_silence_action(),
        silence::expire_silences_action(),
    ]
}

//! General-purpose actions that are not specific to etcd, Kubernetes or hosts.

mod notify;
mod query;
pub(crate) mod request;
mod silence;

use super::dispatch::action::Action;

/// All actions of this module.
pub(crate) fn all() -> Vec<Box<dyn Action>> {
    vec![
        Box::new(request::HttpRequestAction),
        Box::new(notify::NotifyAction),
        Box::new(notify::EscalateAction),
        Box::new(query::QueryAction),
        Box::new(silence::CreateSilence),
        Box::new(silence::ExpireSilences),
    ]
}

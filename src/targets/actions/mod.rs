//! Actions that are about no system of a cluster in particular.

mod notify;
mod request;
mod silence;

use super::dispatch::action::Action;

/// All of them.
pub(crate) fn all() -> Vec<Box<dyn Action>> {
    vec![
        Box::new(request::Request::new()),
        Box::new(notify::Notify::new()),
        Box::new(silence::Silence::new()),
        Box::new(silence::Expire::new()),
    ]
}

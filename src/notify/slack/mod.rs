//! Shows outages in Slack, and takes decisions from its buttons.

mod board;
mod clicks;
mod post;
mod status;

pub use self::status::preflight_slack;
pub(crate) use self::{
    board::{Board, Operation, SavedPosts},
    clicks::listen,
    post::Post,
    status::SlackStatus,
};

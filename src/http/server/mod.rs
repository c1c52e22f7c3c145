//! Accepts connections and limits what they can consume.

pub(crate) mod body_budget;
pub(crate) mod connections;
pub(crate) mod limits;
pub(crate) mod request_limits;
pub mod self_signed;
pub(crate) mod serve;
pub mod tls;

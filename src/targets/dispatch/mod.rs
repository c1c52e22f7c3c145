//! Defines actions, and routes their calls to this process or to an agent.

pub mod action;
pub mod agent_requests;
pub mod catalogue;
pub mod deadline;
pub mod progress;
pub(crate) mod route;

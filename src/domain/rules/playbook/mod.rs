//! Playbooks: model, parse, plan.

pub mod arguments;
pub mod model;
pub mod params;
pub mod parse;
#[doc(hidden)]
pub mod phases;
pub mod traits;

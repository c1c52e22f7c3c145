//! The playbook model and its parser.

pub mod arguments;
pub(crate) mod escaping;
pub mod model;
pub(crate) mod needs;
pub mod params;
pub mod parse;
pub mod phases;
pub(crate) mod reads;
mod reply_values;
pub mod traits;
pub mod value_lint;

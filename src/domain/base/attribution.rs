//! Who gave an operator command.

use serde::{Deserialize, Serialize};

/// The author of an operator command, and their reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attribution {
    /// The operator's name.
    pub by: String,
    /// The reason that the operator gave.
    pub reason: String,
}

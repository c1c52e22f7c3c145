//! The ways in which a member can be permanently lost.

use serde::{Deserialize, Serialize};

/// Why a dead member will not come back.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
    strum::VariantNames,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Permanence {
    /// Its disk (the whole data directory) is gone.
    DiskGone,
    /// Its data was removed from the directory.
    DataGone,
    /// An operator has attested the loss.
    Attested,
}

impl Permanence {
    /// The name used in expressions and JSON.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

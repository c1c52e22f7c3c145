//! The API view of a host's power state.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    base::{id::HostName, time::Time},
    cell::Cell,
};

/// A recent reading of a host's power controller.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PowerView {
    /// `on`, `off` or `changing`. Null if the state is unknown, which never means off.
    pub state: Option<String>,
    /// Why the state is unknown.
    pub error: Option<String>,
    /// When the controller was asked.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
}

impl PowerView {
    /// `None` if the host has no power control, or its controller was not asked recently.
    pub(crate) fn of_host(cell: &Cell, host: &HostName, now: Time) -> Option<Self> {
        let (at, reading) = cell.power_reading(host, now)?;
        Some(Self {
            state: reading.state().map(|state| state.label().to_owned()),
            error: reading.controller.as_ref().err().cloned(),
            at: *at,
        })
    }

    /// The state, or why it is unknown.
    pub fn describe(&self) -> String {
        match (&self.state, &self.error) {
            (Some(state), _) => state.clone(),
            (None, Some(error)) => format!("unknown ({error})"),
            (None, None) => "unknown".to_owned(),
        }
    }
}

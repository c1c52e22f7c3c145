//! The readings of a host's power controller, and whether that controller belongs to the host.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A power state that a controller has reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::VariantNames)]
#[strum(serialize_all = "snake_case")]
pub enum PowerState {
    /// The machine has power. It may still hang.
    On,
    /// The machine has no power.
    Off,
    /// The machine is being switched, or is paused. It may still write to its disks.
    Changing,
}

impl PowerState {
    /// The names of all states.
    pub const LABELS: &[&str] = <Self as strum::VariantNames>::VARIANTS;

    /// The name used in JSON and expressions.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// A controller's report about its machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControllerStatus {
    /// The power state.
    pub state: PowerState,
    /// The machine's system UUID. Fence agents report none.
    pub system_uuid: Option<Uuid>,
}

/// A running host's report about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HostIdentity {
    /// The system UUID from the firmware, if the agent can read it.
    pub system_uuid: Option<Uuid>,
    /// The machine ID, which virtual machines often derive from the system UUID.
    pub machine_id: Option<Uuid>,
}

/// One probe of a host's power controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PowerReading {
    /// The controller's report, or why there is none. An error never means that the machine is off.
    pub controller: Result<ControllerStatus, String>,
    /// The host's own report, if it was asked and answered after the controller did.
    pub host: Option<HostIdentity>,
}

/// The result of comparing a running host with its controller's report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum MappingCheck {
    /// Both report the same machine.
    Matched {
        /// The system UUID, as the controller reports it.
        system_uuid: Uuid,
    },
    /// One of the two does not identify the machine.
    Unidentified,
    /// The controller reports another machine.
    Mismatched {
        /// The difference, as a clause.
        why: String,
    },
}

impl PowerReading {
    /// The power state, if the controller reported one.
    pub fn state(&self) -> Option<PowerState> {
        self.controller.as_ref().ok().map(|status| status.state)
    }

    /// Compares the host with its controller's report. `None` unless both answered and the power is not changing.
    pub fn check_mapping(&self) -> Option<MappingCheck> {
        let (status, host) = (self.controller.as_ref().ok()?, self.host?);
        match status.state {
            PowerState::Changing => None,
            PowerState::Off => Some(MappingCheck::Mismatched {
                why: "the controller reported its machine as off while the host answered".into(),
            }),
            PowerState::On => Some(host.compare(status.system_uuid)),
        }
    }
}

impl HostIdentity {
    /// Compares this identity with the system UUID that a controller reports.
    pub fn compare(self, reported: Option<Uuid>) -> MappingCheck {
        let mut own = self.system_uuid.into_iter().chain(self.machine_id);
        match (reported.filter(|id| !is_placeholder(*id)), self.system_uuid) {
            (Some(system_uuid), _) if own.any(|id| is_same_system(id, system_uuid)) => {
                MappingCheck::Matched { system_uuid }
            }
            (Some(reported), Some(own)) => {
                MappingCheck::Mismatched { why: describe_mismatch(reported, own) }
            }
            (None, _) | (_, None) => MappingCheck::Unidentified,
        }
    }
}

/// Whether two system UUIDs name one machine. Controllers and kernels disagree on the byte order of the first three
/// fields.
pub fn is_same_system(one: Uuid, other: Uuid) -> bool {
    one == other || Uuid::from_bytes_le(*one.as_bytes()) == other
}

/// The system UUIDs that firmware reports when the vendor has set none.
const PLACEHOLDER_UUIDS: [u128; 5] = [
    0,
    u128::MAX,
    0x0300_0200_0400_0500_0006_0007_0008_0009,
    0x1234_5678_1234_5678_90ab_cdde_efaa_bbcc,
    0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10,
];

/// Whether a system UUID is one that many machines have.
pub(crate) fn is_placeholder(id: Uuid) -> bool {
    PLACEHOLDER_UUIDS.iter().any(|known| is_same_system(Uuid::from_u128(*known), id))
}

pub(crate) fn describe_mismatch(reported: Uuid, expected: Uuid) -> String {
    format!("the controller reports the system UUID {reported}, but the host has {expected}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Uuid = Uuid::from_u128(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff);
    const SWAPPED: Uuid = Uuid::from_u128(0x3322_1100_5544_7766_8899_aabb_ccdd_eeff);
    const OTHER: Uuid = Uuid::from_u128(7);

    fn check(state: PowerState, reported: Option<Uuid>, own: Option<Uuid>) -> Option<MappingCheck> {
        let controller = Ok(ControllerStatus { state, system_uuid: reported });
        let host = Some(HostIdentity { system_uuid: own, machine_id: Some(Uuid::from_u128(9)) });
        PowerReading { controller, host }.check_mapping()
    }

    #[test]
    fn either_byte_order_matches() {
        for own in [ID, SWAPPED] {
            let found = check(PowerState::On, Some(ID), Some(own));
            assert_eq!(found, Some(MappingCheck::Matched { system_uuid: ID }));
        }
    }

    #[test]
    fn other_uuid_or_off_is_a_mismatch() {
        for (state, own) in [(PowerState::On, OTHER), (PowerState::Off, ID)] {
            let found = check(state, Some(ID), Some(own));
            assert!(matches!(found, Some(MappingCheck::Mismatched { .. })), "{found:?}");
        }
    }

    #[test]
    fn missing_uuid_proves_nothing() {
        assert_eq!(check(PowerState::On, None, Some(ID)), Some(MappingCheck::Unidentified));
        assert_eq!(check(PowerState::On, Some(ID), None), Some(MappingCheck::Unidentified));
    }
}

//! The impact of a fault, which sets the severity of its page.

/// How much a problem matters, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Impact {
    /// Clients of etcd or the Kubernetes API are failing.
    Outage,
    /// The cluster has lost redundancy or capacity, or quorate cannot tell that it serves.
    AtRisk,
    /// Nothing is failing, but something needs an operator in time.
    Upkeep,
}

impl Impact {
    /// Every impact, worst first.
    pub const ALL: [Self; 3] = [Self::Outage, Self::AtRisk, Self::Upkeep];

    /// The name used in JSON and metric labels.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

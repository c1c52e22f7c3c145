//! What opens a cluster's incidents.

/// A cluster's `triggers`. They apply to the responses with `watch: auto`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Triggers {
    /// Only alerts open incidents.
    #[default]
    Alerts,
    /// Only probes open incidents. Alerts join them.
    Probes,
    /// Whichever comes first opens the incident.
    Both,
}

impl Triggers {
    /// The words that `triggers` may list.
    pub(crate) const WORDS: &[&str] = &["alerts", "probes"];

    /// The list as it is written in YAML and read in expressions.
    pub(crate) fn words(self) -> &'static [&'static str] {
        match self {
            Self::Alerts => &Self::WORDS[..1],
            Self::Probes => &Self::WORDS[1..],
            Self::Both => Self::WORDS,
        }
    }
}

//! See [`quorate_sim`].

pub use quorate_sim::*;

/// See [`quorate_sim::lives`].
#[cfg(feature = "sim")]
pub mod lives {
    pub use quorate_sim::lives::*;

    #[doc(hidden)]
    pub use quorate_sim::lives::{InjectedEngineBug as Sabotage, run_simulation as live};

    /// See [`quorate_sim::lives::script`].
    pub mod script {
        pub use quorate_sim::lives::script::*;

        #[doc(hidden)]
        pub use quorate_sim::lives::script::{
            AlertStormSize as Storm, CommitFailureMode as Hurt, ScheduledScriptEvent as Planned,
            ScriptEvent as Happening, SimClusterSettings as Kind, SimRequestFault as Wrong,
            SimRequestKind as Asked,
        };
    }
}

//! See [`quorate_engine`].

pub use quorate_engine::*;

#[doc(hidden)]
pub use crate::engine::persistence::journal;
#[doc(hidden)]
pub use crate::engine::report::feed;
#[doc(hidden)]
pub use quorate_domain::cell::executor::evidence_lines;

/// See [`quorate_engine::alerts`].
pub mod alerts {
    pub use quorate_engine::alerts::*;

    #[doc(hidden)]
    pub use quorate_engine::alerts::{
        AlertUpdateBatch as Handed, IntakeDependencies as Parts, SubmitAlertsError as ObserveError,
    };

    /// See [`quorate_engine::alerts::limits`].
    pub mod limits {
        pub use quorate_engine::alerts::limits::*;

        #[doc(hidden)]
        pub use quorate_engine::alerts::limits::{
            ALERTS_PER_LOCK as PIECE, ALERTS_PER_MESSAGE_MAX as HANDED_MAX,
            COMMIT_QUEUE_MAX as LINE_MAX,
        };
    }

    /// See [`quorate_engine::alerts::table`].
    pub mod table {
        pub use quorate_engine::alerts::table::*;

        #[doc(hidden)]
        pub use quorate_engine::alerts::table::AlertOwnerFilter as Belongs;
    }
}

/// See [`quorate_engine::commands`].
pub mod commands {
    pub use quorate_engine::commands::*;

    #[doc(hidden)]
    pub use quorate_engine::commands::{
        CommandReply as Reply, OperatorCommand as Order, OperatorCommandError as OrderError,
        PlaybookPreview as Preview,
    };
}

/// See [`quorate_engine::handle`].
pub mod handle {
    pub use quorate_engine::handle::*;

    #[doc(hidden)]
    pub use quorate_engine::handle::{
        ALERT_QUEUE_CAPACITY as HANDED_MAX, EVENT_QUEUE_CAPACITY as EVENTS_MAX,
        SubmitAlertsError as ObserveError,
    };
}

#[doc(hidden)]
pub mod intake {
    pub use quorate_engine::alerts::Receipt;
    pub use quorate_engine::format_error_chain as chain;
}

/// See [`quorate_engine::persistence`].
pub mod persistence {
    pub use quorate_engine::persistence::*;

    /// See [`quorate_engine::persistence::journal`].
    pub mod journal {
        pub use quorate_engine::persistence::journal::*;

        #[doc(hidden)]
        pub use quorate_engine::persistence::journal::PendingCommit as Commit;
    }
}

/// See [`quorate_engine::report`].
pub mod report {
    pub use quorate_engine::report::*;

    /// See [`quorate_engine::report::feed`].
    pub mod feed {
        pub use quorate_engine::report::feed::*;

        #[doc(hidden)]
        pub use quorate_engine::report::feed::{
            FeedEvent as Told, FeedSubscription as Follower, SubscriptionItem as Next,
        };
    }
}

#[doc(hidden)]
pub mod runner {
    pub use quorate_domain::cell::executor::approval::command_preview::preview_commands as commands;
    pub use quorate_domain::cell::executor::evidence_lines;
}

/// See [`quorate_engine::state`].
pub mod state {
    pub use quorate_engine::state::*;

    #[doc(hidden)]
    pub use quorate_engine::state::EngineState as State;
}

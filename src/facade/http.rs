//! See [`quorate_http`].

pub use quorate_http::*;

#[doc(hidden)]
pub use crate::http::auth::{secret, webhook as sender};
#[doc(hidden)]
pub use crate::http::routes::reload;
#[doc(hidden)]
pub use quorate_http::auth::local_token as local;
#[doc(hidden)]
pub use quorate_http::server::tls;

/// See [`quorate_http::auth`].
pub mod auth {
    pub use quorate_http::auth::*;

    #[doc(hidden)]
    pub use quorate_http::auth::AccessPolicy as Access;
    #[doc(hidden)]
    pub use quorate_http::auth::secret::{Secret, SecretError};

    /// See [`quorate_http::auth::secret`].
    pub mod secret {
        pub use quorate_http::auth::secret::*;

        #[doc(hidden)]
        pub use quorate_http::auth::secret::{
            is_secret_line as is_secret, is_world_readable as is_open_to_all,
        };
    }

    /// See [`quorate_http::auth::webhook`].
    pub mod webhook {
        pub use quorate_http::auth::webhook::*;

        #[doc(hidden)]
        pub use quorate_http::auth::webhook::WebhookCredentials as Sender;
    }
}

/// See [`quorate_http::routes`].
pub mod routes {
    pub use quorate_http::routes::*;

    /// See [`quorate_http::routes::reload`].
    pub mod reload {
        pub use quorate_http::routes::reload::*;

        #[doc(hidden)]
        pub use quorate_http::routes::reload::{
            QUEUED_RELOADS_MAX as WAITING_MAX, ReloadOutcome as Outcome, ReloadRequest as Asked,
            ReloadSender as Asking,
        };
    }
}

/// See [`quorate_http::views`].
pub mod views {
    pub use quorate_http::views::*;

    #[doc(hidden)]
    pub use quorate_http::views::{
        ApiEndpointView as ServerView, ApiServersView as ApiView, ApprovalRequestView as AskView,
        AttestationView as Attested, CleanupEntryView as EntryView, CommandResultView as Done,
        DeliveryReceipt as Receipt, GracePeriodView as Window, LastLeaderObservation as Seen,
        LastLeaderObservation as LastSeen, MatcherHitView as Match, PlanExplanation as Explanation,
        PreflightCheckView as Tried, RecoveryCheckView as Finding, RetainedDataView as KeptView,
        TimelineEntryView as Line, WhySubject as Question,
    };

    /// See [`quorate_http::views::advice`].
    pub mod advice {
        pub use quorate_http::views::advice::*;

        #[doc(hidden)]
        pub use quorate_http::views::advice::next_steps as next;
    }
}

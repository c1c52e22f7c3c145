//! The API's errors, and their mapping to HTTP status codes.
//!
//! Alertmanager retries a 5xx within the same flush. After a 4xx it sends the alerts again with its next flush, so a
//! 4xx must be cheap to produce.

use std::borrow::Cow;

use axum::{
    Json,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};

use quorate_domain::base::id::RunId;
use quorate_engine::{
    commands::{CommandError, OperatorCommandError},
    format_error_chain,
    handle::SubmitAlertsError,
};
use quorate_explain::{ErrorBody, ErrorView};

/// The maximum length of a message in a response or log line, in characters. Only messages that quote client input come
/// near it.
const MESSAGE_MAX: usize = 2000;

/// The maximum length of a client's value quoted in a message, in characters. It is enough to recognise the value.
const QUOTED_VALUE_CHARS_MAX: usize = 200;

/// The error of a refused or failed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The request is malformed.
    Usage(String),
    /// The caller is not authenticated.
    Unauthorized(String),
    /// A command was sent without the local token.
    Locked {
        /// The token's file.
        path: String,
        /// Proof that this server knows the token, if the client sent a nonce.
        proof: Option<String>,
    },
    /// The request is not allowed, for example because of the caller's role or its origin.
    Forbidden(String),
    /// The object or route does not exist.
    NotFound(String),
    /// The command conflicts with the current state.
    Conflict {
        /// A description of the conflict.
        message: String,
        /// The run involved, if any.
        run: Option<RunId>,
    },
    /// The command answers a request that is no longer open.
    Stale(String),
    /// The body is too large.
    TooLarge(String),
    /// The body was read, but its content is invalid.
    Unusable {
        /// A description of the problem.
        message: String,
        /// The invalid field.
        field: Option<String>,
        /// The location of the problem, such as `alerts[3]` or `line 1 column 17`.
        position: Option<String>,
    },
    /// The server cannot complete the request now. The client must not assume that its data was stored.
    Unavailable(String),
}

impl Refusal {
    /// An `Unusable` error that names no field.
    pub fn unusable(message: impl Into<String>) -> Self {
        Self::Unusable { message: message.into(), field: None, position: None }
    }

    /// The HTTP status and the stable error code.
    pub fn status(&self) -> (StatusCode, &'static str) {
        match self {
            Self::Usage(_) => (StatusCode::BAD_REQUEST, "usage"),
            Self::Unauthorized(_) | Self::Locked { .. } => {
                (StatusCode::UNAUTHORIZED, "unauthorized")
            }
            Self::Forbidden(_) => (StatusCode::FORBIDDEN, "forbidden"),
            Self::NotFound(_) => (StatusCode::NOT_FOUND, "not_found"),
            Self::Conflict { .. } => (StatusCode::CONFLICT, "conflict"),
            Self::Stale(_) => (StatusCode::GONE, "stale"),
            Self::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
            Self::Unusable { .. } => (StatusCode::UNPROCESSABLE_ENTITY, "unusable"),
            Self::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
        }
    }

    /// The human-readable message, truncated to `MESSAGE_MAX`.
    pub fn message(&self) -> Cow<'_, str> {
        quorate_domain::base::text::truncate(self.full_message(), MESSAGE_MAX)
    }

    fn full_message(&self) -> &str {
        match self {
            Self::Locked { .. } => {
                "This command needs the bearer token from the file named in `token_file`. The quorate CLI reads \
                 that file automatically when you run it as the server's user or as root."
            }
            Self::Usage(message)
            | Self::Unauthorized(message)
            | Self::Forbidden(message)
            | Self::NotFound(message)
            | Self::Conflict { message, .. }
            | Self::Stale(message)
            | Self::TooLarge(message)
            | Self::Unusable { message, .. }
            | Self::Unavailable(message) => message,
        }
    }
}

/// Truncates an untrusted value for use in a message. Call it before quoting, because escaping can turn one byte into
/// seven.
pub(super) fn truncate_value(value: &str) -> Cow<'_, str> {
    quorate_domain::base::text::truncate(value, QUOTED_VALUE_CHARS_MAX)
}

/// Truncates untrusted text to the maximum length of a message.
pub(super) fn truncate_message(text: &str) -> Cow<'_, str> {
    quorate_domain::base::text::truncate(text, MESSAGE_MAX)
}

/// A response extension that passes a refusal's message to the audit middleware.
#[derive(Clone, Debug)]
pub(super) struct RefusalMessage(pub(super) String);

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let (status, code) = self.status();
        let message = self.message().into_owned();
        let said = RefusalMessage(message.clone());
        let mut error = ErrorView { code: code.into(), message, ..ErrorView::default() };
        match self {
            Self::Locked { path, proof } => (error.token_file, error.proof) = (Some(path), proof),
            Self::Conflict { run, .. } => error.run = run.map(|run| run.to_string()),
            Self::Unusable { field, position, .. } => {
                (error.field, error.position) = (field, position);
            }
            _ => {}
        }
        let mut response = (status, Json(ErrorBody { error })).into_response();
        response.extensions_mut().insert(said);
        if status == StatusCode::UNAUTHORIZED {
            let scheme = HeaderValue::from_static("Bearer");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, scheme);
        }
        response
    }
}

impl From<CommandError> for Refusal {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::Refused(refused) => match refused {
                OperatorCommandError::NotFound(_) => Self::NotFound(refused.to_string()),
                OperatorCommandError::Conflict { message, run } => Self::Conflict { message, run },
                OperatorCommandError::Gone(message) => Self::Stale(message),
                OperatorCommandError::Invalid(message) => Self::unusable(message),
            },
            CommandError::Store(_)
            | CommandError::Stopped
            | CommandError::Unanswered
            | CommandError::ClusterStopped { .. } => Self::Unavailable(format_error_chain(&error)),
        }
    }
}

impl From<SubmitAlertsError> for Refusal {
    fn from(error: SubmitAlertsError) -> Self {
        Self::Unavailable(format_error_chain(&error))
    }
}

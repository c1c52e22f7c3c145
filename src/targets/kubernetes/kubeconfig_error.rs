//! The errors of loading a kubeconfig and its credentials.

use std::{io, sync::Arc};

use kube::{client::AuthError, config};

use crate::net::error_chain::format_error_chain;

/// Why a kubeconfig cannot be used. Sources are shared, because a failure is cached and returned to every caller.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum KubeconfigError {
    #[error("{}", format_error_chain(&**.0))]
    ServiceAccount(#[source] Arc<config::InClusterError>),
    #[error("{}", format_error_chain(&**.0))]
    Load(#[source] Arc<config::KubeconfigError>),
    #[error(
        "the file has several contexts, and the current context can change. Select one with `context`"
    )]
    AmbiguousContext,
    /// The file could not be read again to check whether it has changed.
    #[error("{0}")]
    Reread(#[source] Arc<io::Error>),
    /// `plugin` is the command of the credential plugin, or empty if there is none.
    #[error("{}", explain(.plugin, .source))]
    Credential { plugin: String, source: Arc<kube::Error> },
}

fn explain(plugin: &str, error: &kube::Error) -> String {
    if let kube::Error::Auth(AuthError::AuthExecStart(cause)) = error {
        return format!("cannot run the credential plugin `{plugin}`: {cause}");
    }
    if let kube::Error::Auth(AuthError::AuthExecRun { out, .. }) = error {
        let stderr = String::from_utf8_lossy(&out.stderr);
        return format!(
            "the credential plugin `{plugin}` failed ({}): {}",
            out.status,
            stderr.trim()
        );
    }
    let text = format_error_chain(error);
    if text.contains("UnsupportedCertVersion") {
        return "the client certificate is X.509 v1. Reissue it as v3".to_owned();
    }
    text
}

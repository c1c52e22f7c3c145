//! Reads and switches the power of hosts, through Redfish or a fence agent. This runs only in the server.
//!
//! Only a state that was read back counts. An accepted request proves nothing, and an error never means "off".

pub(crate) mod actions;
mod controller;
mod fence_agent;
mod lockout;
pub(crate) mod preflight;
mod redfish;
#[cfg(test)]
mod tests;

use std::path::Path;

use self::controller::{Controller, STATUS_TIMEOUT};
use crate::{
    host::identity::read_identity,
    net::tls_files::{self, CredentialError},
};
use quorate_domain::{
    base::{id::HostName, secret::SecretFormat},
    host::power::{PowerReading, PowerState},
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

/// The position to which a machine is switched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Switch {
    Off,
    On,
}

impl Switch {
    fn state(self) -> PowerState {
        match self {
            Self::Off => PowerState::Off,
            Self::On => PowerState::On,
        }
    }

    /// `off` or `on`, which is also the fence agent's action.
    fn label(self) -> &'static str {
        self.state().label()
    }
}

/// Reads a host's controller. If that answers and `identify` is true, then asks the host for its identity.
pub(crate) async fn probe(cluster: &Cluster, host: &HostName, identify: bool) -> PowerReading {
    let controller = match Controller::of_host(cluster, host) {
        Ok(mut controller) => controller.status(STATUS_TIMEOUT).await,
        Err(failure) => Err(failure),
    };
    let found = if identify && controller.is_ok() {
        Box::pin(read_identity(cluster, host)).await.ok()
    } else {
        None
    };
    PowerReading { controller: controller.map_err(|failure| failure.message), host: found }
}

/// Reads a controller's password. It must be a single line, because a wrong guess could lock the account.
///
/// A failure is never `Denied`, which means that the controller has rejected a login.
async fn read_secret(file: &Path) -> Result<String, Failure> {
    let secret = tls_files::read_secret(file, SecretFormat::Password).await;
    let secret = secret.map_err(|error| {
        let is_slow =
            matches!(&error, CredentialError::Read(failure) if failure.kind == ErrorKind::Timeout);
        let kind = if is_slow { ErrorKind::Unavailable } else { ErrorKind::Invalid };
        Failure::new(kind, error.to_string()).before_any_change()
    })?;
    let secret = secret.trim().to_owned();
    if secret.is_empty() || has_line_break(&secret) {
        let message = format!("{} must hold the secret on exactly one line", file.display());
        return Err(Failure::new(ErrorKind::Invalid, message));
    }
    Ok(secret)
}

fn has_line_break(text: &str) -> bool {
    text.contains(['\n', '\r'])
}

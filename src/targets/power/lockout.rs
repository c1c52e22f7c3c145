//! Backs off after a controller rejects a login. Some lock the account after three failures in a minute.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use super::read_secret;
use quorate_domain::{
    base::text,
    inventory::power::{Power, PowerDriver},
    rules::action::Failure,
};

const DELAY_FIRST: Duration = Duration::from_secs(90);
const DELAY_FACTOR: u32 = 4;
const DELAY_MAX: Duration = Duration::from_mins(15);

struct Rejection {
    at: Instant,
    delay: Duration,
    failure: Failure,
}

/// A digest of a controller's settings and secrets, so that a corrected password is tried at once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Login([u8; 32]);

fn rejections() -> MutexGuard<'static, BTreeMap<Login, Rejection>> {
    static REJECTIONS: Mutex<BTreeMap<Login, Rejection>> = Mutex::new(BTreeMap::new());
    REJECTIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Login {
    /// Fails if a secret cannot be read.
    pub(super) async fn of(power: &Power) -> Result<Self, Failure> {
        let files: Vec<&Path> = match &power.driver {
            PowerDriver::Redfish(settings) => vec![settings.password_file.as_path()],
            PowerDriver::FenceAgent(agent) => {
                agent.secret_files.values().map(AsRef::as_ref).collect()
            }
        };
        let mut digest = Sha256::new_with_prefix(format!("{:?}", power.driver));
        for file in files {
            digest.update(read_secret(file).await? + "\n");
        }
        Ok(Self(digest.finalize().into()))
    }

    /// Repeats the last rejection until its backoff is over.
    pub(super) fn check(self) -> Result<(), Failure> {
        let all = rejections();
        let Some(last) = all.get(&self).filter(|last| last.at.elapsed() < last.delay) else {
            return Ok(());
        };
        let message = format!(
            "{} To avoid a lockout, quorate waits {} between logins, unless the password changes",
            text::sentence(&last.failure.message),
            text::duration(last.delay)
        );
        Err(Failure { message, ..last.failure.clone() })
    }

    pub(super) fn record_rejection(self, failure: &Failure) {
        let mut all = rejections();
        all.retain(|_, one| one.at.elapsed() < DELAY_MAX * DELAY_FACTOR);
        let delay =
            all.get(&self).map_or(DELAY_FIRST, |last| DELAY_MAX.min(last.delay * DELAY_FACTOR));
        all.insert(self, Rejection { at: Instant::now(), delay, failure: failure.clone() });
    }

    pub(super) fn record_success(self) {
        rejections().remove(&self);
    }
}

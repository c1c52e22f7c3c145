//! Exchanges a token for a session, and ends sessions. Both are audited.

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use axum::http::request::Parts;
use tokio::time::Instant;

use super::{
    Caller,
    encryption::require_encryption,
    identity::{AuthMethod, check_origin},
    session::{LIFETIME, Sessions},
};
use crate::{ApiState, audit::Entry, error::Refusal, server::serve::ClientIp};

const RATE_LIMIT_WINDOW: Duration = Duration::from_mins(1);
const ATTEMPTS_MAX: u32 = 20;
const ADDRESSES_MAX: usize = 4096;

/// When each address's current window began, and its login attempts since.
#[derive(Debug, Default)]
pub(crate) struct LoginRateLimiter(Mutex<BTreeMap<Option<IpAddr>, (Instant, u32)>>);

impl LoginRateLimiter {
    fn admit_attempt(&self, address: Option<IpAddr>) -> Result<(), Refusal> {
        let mut windows = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        windows.retain(|_, (began, _)| now - *began < RATE_LIMIT_WINDOW);
        // Once the table is full, further addresses share one window.
        let key =
            address.filter(|_| windows.len() < ADDRESSES_MAX || windows.contains_key(&address));
        let (_, attempts) = windows.entry(key).or_insert((now, 0));
        if *attempts >= ATTEMPTS_MAX {
            return Err(Refusal::Unavailable(
                "Too many login attempts. Try again in a minute.".into(),
            ));
        }
        *attempts += 1;
        Ok(())
    }
}

/// A successful login.
pub(crate) struct Login {
    caller: Caller,
    pub(crate) set_cookie: String,
    pub(crate) command_secret: String,
}

pub(crate) async fn log_in(api: &ApiState, request: &Parts, token: &str) -> Result<Login, Refusal> {
    let login = start_session(api, request, token.trim());
    match &login {
        Ok(login) => {
            sessions(api)?.save().await;
            audit_success(api, request, &login.caller, "logged in").await;
        }
        Err(refusal) => {
            if let Some(line) = api.refusal_log.line_unless_suppressed("login", refusal) {
                let entry =
                    audit_entry(api, request, refusal.status().0.as_u16(), &refusal.message());
                let entry = Entry { suppressed: line.suppressed, ..entry };
                line.write(Some(&entry.path), entry.from.map(ClientIp), None);
                entry.write(api.audit_log()).await;
            }
        }
    }
    login
}

fn start_session(api: &ApiState, request: &Parts, token: &str) -> Result<Login, Refusal> {
    require_encryption(api, &request.extensions, &request.headers)?;
    let is_secure = has_https_origin(api, request)?;
    api.login_limit.admit_attempt(client_address(request))?;
    let caller = api.settings().access.token_holder(|secret| secret.matches(token));
    let caller = caller.ok_or_else(|| Refusal::Unauthorized("This token is not valid.".into()))?;
    let started = sessions(api)?.start(token, api.clock.wall(), is_secure);
    let (set_cookie, command_secret) = started.map_err(|error| rng_failure_refusal(&error))?;
    Ok(Login { caller, set_cookie, command_secret })
}

/// Returns the `Set-Cookie` value that deletes the cookie.
pub(crate) async fn log_out(api: &ApiState, request: &Parts) -> Result<String, Refusal> {
    let (sessions, now) = (sessions(api)?, api.clock.wall());
    let cookie = sessions.expired_cookie(has_https_origin(api, request)?);
    if let Some(session) = sessions.find(&request.headers, &api.settings().access, now) {
        if let Some(replica) = api.replica() {
            replica.fleet.shared.end_session(session.id.clone(), LIFETIME).await?;
        }
        sessions.end(&session, now).map_err(|error| rng_failure_refusal(&error))?;
        sessions.save().await;
        audit_success(api, request, &session.caller, "logged out").await;
    }
    Ok(cookie)
}

fn has_https_origin(api: &ApiState, request: &Parts) -> Result<bool, Refusal> {
    Ok(check_origin(api, &request.headers, AuthMethod::Session)?.starts_with("https://"))
}

fn sessions(api: &ApiState) -> Result<&Sessions, Refusal> {
    api.sessions
        .get()
        .ok_or_else(|| Refusal::Unavailable("This server has no session store.".into()))
}

fn rng_failure_refusal(error: &io::Error) -> Refusal {
    Refusal::Unavailable(format!("The system's random number generator failed: {error}"))
}

fn client_address(request: &Parts) -> Option<IpAddr> {
    request.extensions.get::<ClientIp>().map(|client| client.0)
}

async fn audit_success(api: &ApiState, request: &Parts, caller: &Caller, answer: &str) {
    let entry = Entry { by: Some(caller.name.clone()), ..audit_entry(api, request, 200, answer) };
    entry.write(api.audit_log()).await;
}

fn audit_entry(api: &ApiState, request: &Parts, status: u16, answer: &str) -> Entry {
    Entry {
        at: api.clock.now(),
        by: None,
        from: client_address(request),
        path: request.uri.path().to_owned(),
        reason: None,
        terms: None,
        status: Some(status),
        answer: answer.to_owned(),
        suppressed: 0,
    }
}

//! The Redfish driver.
//!
//! Every request carries the password, so it goes only to the configured origin. A redirect to another origin is refused,
//! and only the path of a link is used.

use std::sync::OnceLock;

use reqwest::{Method, RequestBuilder, Url, redirect};
use serde_json::{Value as Json, json};
use uuid::Uuid;

use super::{Switch, controller::STATUS_TIMEOUT, read_secret};
use crate::{
    host::process::command::format_shell_command,
    net::{
        dns,
        http::{self, HttpReply, RequestFailure, TrustedCas},
    },
};
use quorate_domain::{
    etcd::probe::reading::UnknownReadingCause,
    host::power::{ControllerStatus, PowerState},
    inventory::{Tls, power::Redfish},
    rules::action::{ErrorKind, Failure},
};

/// The collection of systems. The Redfish specification fixes this path.
const SYSTEMS_PATH: &str = "/redfish/v1/Systems";
/// The most bytes read of a response.
const BODY_BYTES_MAX: usize = 1024 * 1024;

/// The most redirects of one request.
const REDIRECTS_MAX: usize = 3;
/// The most characters quoted of an error response.
const QUOTED_CHARS_MAX: usize = 300;

/// The reset type that asks the operating system to shut down.
const SHUTDOWN_TYPES: &[&str] = &["GracefulShutdown"];

/// A client for one system of a Redfish service.
pub(super) struct RedfishClient<'a> {
    settings: &'a Redfish,
    /// The system's path, if it is configured or has been looked up.
    system_path: Option<String>,
}

impl<'a> RedfishClient<'a> {
    pub(super) fn new(settings: &'a Redfish) -> Self {
        let system_path = settings.system.as_ref().map(|name| format!("{SYSTEMS_PATH}/{name}"));
        Self { settings, system_path }
    }

    pub(super) async fn status(&mut self) -> Result<ControllerStatus, Failure> {
        parse_status(&self.read_system().await?)
    }

    /// Sends the reset request, unless the machine is already in that state.
    pub(super) async fn reset(&mut self, to: Switch) -> Result<(), Failure> {
        self.reset_with(to, reset_types(to)).await
    }

    /// Asks the operating system to shut down, unless the machine is off.
    pub(super) async fn request_shutdown(&mut self) -> Result<(), Failure> {
        self.reset_with(Switch::Off, SHUTDOWN_TYPES).await
    }

    /// Sends the first of these reset types that the system offers.
    async fn reset_with(&mut self, to: Switch, types: &[&str]) -> Result<(), Failure> {
        let prepared = self.prepare_reset(to, types).await.map_err(Failure::before_any_change)?;
        let Some((target, body)) = prepared else { return Ok(()) };
        let reply = self.send(Method::POST, &target, Some(&body)).await?;
        require_success(&reply, "the reset request").map_err(|failure| Failure {
            did_nothing: failure.kind == ErrorKind::Denied,
            ..failure
        })
    }

    pub(super) fn equivalent_command(&self, to: Switch) -> String {
        self.reset_command(reset_types(to)[0])
    }

    pub(super) fn shutdown_command(&self) -> String {
        self.reset_command(SHUTDOWN_TYPES[0])
    }

    fn reset_command(&self, reset_type: &str) -> String {
        let Redfish { url, system, username, ca_file, skips_verification, .. } = self.settings;
        let mut argv = vec!["curl".to_owned(), "--user".to_owned(), username.clone()];
        if *skips_verification {
            argv.push("--insecure".to_owned());
        } else if let Some(file) = ca_file {
            argv.extend(["--cacert".to_owned(), file.display().to_string()]);
        }
        let system = system.as_deref().unwrap_or("<system>");
        argv.extend([
            "--json".to_owned(),
            json!({"ResetType": reset_type}).to_string(),
            format!("{url}{SYSTEMS_PATH}/{system}/Actions/ComputerSystem.Reset"),
        ]);
        format_shell_command(&argv)
    }

    /// The link and the body of the reset request. `None` if the machine is already in that state.
    async fn prepare_reset(
        &mut self,
        to: Switch,
        types: &[&str],
    ) -> Result<Option<(String, Json)>, Failure> {
        let system = self.read_system().await?;
        if parse_status(&system).is_ok_and(|status| status.state == to.state()) {
            return Ok(None);
        }
        let action = &system["Actions"]["#ComputerSystem.Reset"];
        let allowed = action["ResetType@Redfish.AllowableValues"].as_array();
        let chosen = types.iter().copied().find(|name| {
            allowed.is_none_or(|all| all.iter().any(|one| one.as_str() == Some(*name)))
        });
        let Some((target, reset_type)) = action["target"].as_str().zip(chosen) else {
            let message = format!(
                "the system does not offer the reset type {}. Check the user's role, or use a fence agent",
                types.join(" or ")
            );
            return Err(Failure::new(ErrorKind::Invalid, message));
        };
        Ok(Some((target.to_owned(), json!({"ResetType": reset_type}))))
    }

    async fn read_system(&mut self) -> Result<Json, Failure> {
        if let Some(path) = &self.system_path {
            return self.get(path).await;
        }
        let path = only_system(&self.get(SYSTEMS_PATH).await?)?;
        let system = self.get(&path).await;
        self.system_path = Some(path);
        system
    }

    async fn get(&self, link: &str) -> Result<Json, Failure> {
        let reply = self.send(Method::GET, link, None).await?;
        let what = format!("GET {link}");
        require_success(&reply, &what)?;
        serde_json::from_slice(&reply.body).map_err(|error| {
            let message = format!("{what} returned invalid JSON: {error}. Check `url`");
            Failure::new(ErrorKind::Invalid, message)
        })
    }

    /// Sends a request, and repeats it with the same method wherever the same origin redirects it.
    async fn send(
        &self,
        method: Method,
        link: &str,
        body: Option<&Json>,
    ) -> Result<HttpReply, Failure> {
        let (mut link, mut redirects) = (link.to_owned(), 0);
        loop {
            let mut request = self.build_request(method.clone(), &link).await?;
            if let Some(body) = body {
                request = request.json(body);
            }
            let reply = http::fetch_reply(request, BODY_BYTES_MAX).await;
            let reply = reply.map_err(|why| request_failure(&why))?;
            let is_moved =
                matches!(reply.status, 301 | 302 | 307 | 308) && redirects < REDIRECTS_MAX;
            let next = reply.location.as_ref().filter(|_| is_moved).and_then(|location| {
                let from = same_origin_url(&self.settings.url, &link)?;
                from.join(location).ok().filter(|to| to.origin() == from.origin())
            });
            let Some(next) = next else { return Ok(reply) };
            (link, redirects) = (next.path().to_owned(), redirects + 1);
        }
    }

    /// Builds an authenticated request for the path of `link`, at the configured origin.
    async fn build_request(&self, method: Method, link: &str) -> Result<RequestBuilder, Failure> {
        let settings = self.settings;
        let url = same_origin_url(&settings.url, link).ok_or_else(|| {
            Failure::new(ErrorKind::Invalid, format!("no valid URL for {link:?}. Check `url`"))
        })?;
        let request = if settings.skips_verification {
            unverified_client()?.request(method, url).timeout(STATUS_TIMEOUT)
        } else {
            let ca_file = settings.ca_file.clone();
            let tls = ca_file.map(|ca_file| Tls { ca_file, cert_file: None, key_file: None });
            let client = match &tls {
                Some(tls) => http::pinning_client(tls, STATUS_TIMEOUT).await,
                None => http::client(TrustedCas::for_urls([&settings.url]), STATUS_TIMEOUT).await,
            };
            client.map_err(|why| request_failure(&why))?.request(method, url)
        };
        let password = read_secret(&settings.password_file).await?;
        let request = request.basic_auth(&settings.username, Some(password));
        Ok(request.header("Accept", "application/json").header("OData-Version", "4.0"))
    }
}

/// The reset types that have the wanted effect, in order of preference.
fn reset_types(to: Switch) -> &'static [&'static str] {
    match to {
        Switch::Off => &["ForceOff"],
        Switch::On => &["On", "ForceOn"],
    }
}

fn same_origin_url(origin: &str, link: &str) -> Option<Url> {
    let mut url = Url::parse(origin).ok()?;
    let linked = url.join(link).ok()?;
    url.set_path(linked.path());
    Some(url)
}

/// The client for `insecure_skip_verify`. Like the shared clients, it uses no proxy and follows no redirect.
fn unverified_client() -> Result<reqwest::Client, Failure> {
    static CLIENT: OnceLock<reqwest::Client> = OnceLock::new();
    if let Some(client) = CLIENT.get() {
        return Ok(client.clone());
    }
    let builder = reqwest::Client::builder().http1_only().pool_max_idle_per_host(0).no_proxy();
    let builder = builder.dns_resolver(dns::Resolver).redirect(redirect::Policy::none());
    let client = builder.tls_danger_accept_invalid_certs(true).build().map_err(|error| {
        Failure::new(ErrorKind::Other, format!("cannot create an HTTP client: {error}"))
    })?;
    Ok(CLIENT.get_or_init(|| client).clone())
}

fn request_failure(why: &RequestFailure) -> Failure {
    let mut failure = why.to_failure("the request failed");
    if why.cause == UnknownReadingCause::Refused {
        failure.message.push_str(". Check `url`, and that the controller is running");
    }
    failure
}

/// The explanation in a Redfish error response.
fn error_message(body: &[u8]) -> Option<String> {
    let error = serde_json::from_slice::<Json>(body).ok()?["error"].take();
    let message =
        error["@Message.ExtendedInfo"][0]["Message"].as_str().or(error["message"].as_str())?;
    Some(message.chars().filter(|c| !c.is_control()).take(QUOTED_CHARS_MAX).collect())
}

fn require_success(reply: &HttpReply, what: &str) -> Result<(), Failure> {
    let status = reply.status;
    let (kind, advice) = match status {
        200..=299 => return Ok(()),
        300..=399 => (
            ErrorKind::Invalid,
            "Only a few redirects to the same origin are followed, so check `url` and `system`",
        ),
        401 | 403 => (ErrorKind::Denied, "Check `username`, `password_file` and the user's role"),
        404 => (ErrorKind::NotFound, "Check `url` and `system`"),
        _ => (ErrorKind::Unavailable, "Check the controller's log"),
    };
    let quoted = error_message(&reply.body).map_or_default(|message| format!(" ({message:?})"));
    Err(Failure::new(kind, format!("{what} returned HTTP {status}{quoted}. {advice}")))
}

/// The link to the collection's only system. Guessing among several could switch off the wrong machine.
fn only_system(collection: &Json) -> Result<String, Failure> {
    let members = collection["Members"].as_array().map_or_default(Vec::as_slice);
    if members.len() > 1 || collection["Members@odata.nextLink"].is_string() {
        let message = format!(
            "the service has several systems. Set `system` to one of those listed at {SYSTEMS_PATH}"
        );
        return Err(Failure::new(ErrorKind::Invalid, message));
    }
    let link = members.first().and_then(|member| member["@odata.id"].as_str());
    link.map(str::to_owned).ok_or_else(|| {
        Failure::new(ErrorKind::NotFound, "the service lists no system. Check `url`")
    })
}

fn parse_status(system: &Json) -> Result<ControllerStatus, Failure> {
    let state = match system["PowerState"].as_str() {
        Some("On") => PowerState::On,
        Some("Off") => PowerState::Off,
        Some("PoweringOn" | "PoweringOff" | "Paused") => PowerState::Changing,
        other => {
            let shown: String = other.unwrap_or_default().chars().take(40).collect();
            let message =
                format!("the system has the unknown PowerState {shown:?}. Check the controller");
            return Err(Failure::new(ErrorKind::Unavailable, message));
        }
    };
    let system_uuid = system["UUID"].as_str().and_then(|id| Uuid::parse_str(id).ok());
    // Firmware without a UUID reports all zeros or all ones.
    let system_uuid = system_uuid.filter(|id| !id.is_nil() && !id.is_max());
    Ok(ControllerStatus { state, system_uuid })
}

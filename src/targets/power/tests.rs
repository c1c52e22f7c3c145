//! Tests the drivers against a mock Redfish service on loopback, and against shell scripts as fence agents.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::Command,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use axum::{
    Json, Router,
    extract::State,
    http::{HeaderMap, StatusCode, Uri},
    response::{IntoResponse as _, Redirect},
};
use serde_json::json;
use tempfile::TempDir;

use super::{Switch, controller::Controller, preflight::check_controllers};
use crate::testing::{mk_call, read_before_state, run_action, run_action_with_before};
use quorate_domain::{
    base::id::HostName,
    host::power::PowerState,
    inventory::{
        Cluster,
        power::{FenceAgent, Power, PowerDriver, Redfish},
        sample,
    },
    rules::{
        action::{CallSuccess, ErrorKind, Failure},
        expr::Value,
    },
};

const HOST: &str = "h-m1";
const PASSWORD: &str = "hunter2";
/// `admin:hunter2` in Base64.
const AUTHORIZATION: &str = "Basic YWRtaW46aHVudGVyMg==";
const SYSTEM_UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";
/// A deadline that no working controller misses.
const AMPLE: Duration = Duration::from_mins(1);

/// A cluster whose hosts all have the same controller.
struct Fixture {
    cluster: Cluster,
    dir: TempDir,
}

impl Fixture {
    fn new(members: &[&str], driver: impl FnOnce(&Path) -> PowerDriver) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("password"), format!("{PASSWORD}\n")).unwrap();
        let power =
            Power { driver: driver(dir.path()), is_verified: false, has_persistent_disks: false };
        let mut cluster = sample::cluster(members.iter().copied());
        for host in cluster.hosts.values_mut() {
            host.power = Some(Box::new(power.clone()));
        }
        Self { cluster, dir }
    }

    fn with_agent(script: &str) -> Self {
        Self::new(&["m1"], |dir| PowerDriver::FenceAgent(script_agent(dir, "fence_test", script)))
    }

    fn with_redfish(url: &str, system: Option<&str>) -> Self {
        Self::new(&["m1"], |dir| {
            PowerDriver::Redfish(Redfish {
                url: url.to_owned(),
                system: system.map(str::to_owned),
                username: "admin".to_owned(),
                password_file: dir.join("password"),
                ca_file: None,
                skips_verification: false,
            })
        })
    }

    async fn state_within(&self, limit: Duration) -> Result<PowerState, Failure> {
        let host = HostName::from(HOST);
        let status = Controller::of_host(&self.cluster, &host)?.status(limit).await?;
        Ok(status.state)
    }

    async fn status_failure(&self) -> Failure {
        self.state_within(AMPLE).await.unwrap_err()
    }

    async fn run(&self, action: &str) -> Result<CallSuccess, Failure> {
        let call = mk_call(action, &[("host", Value::str(HOST))]);
        let before = read_before_state(&self.cluster, &call).await?;
        run_action_with_before(&self.cluster, &call, &before).await
    }
}

/// Installs a script as an agent. A child process writes it: if this process did, a concurrent test's fork could hold
/// it open for writing, and it could not be run.
fn script_agent(dir: &Path, name: &str, script: &str) -> FenceAgent {
    let program = dir.join(name);
    let mut install = Command::new("sh");
    install.args(["-c", r#"printf %s "$1" >"$0" && chmod +x "$0""#]).arg(&program);
    install.arg(format!("#!/bin/sh\ncd \"${{0%/*}}\"\n{script}\n"));
    assert!(install.status().unwrap().success());
    FenceAgent {
        program,
        options: BTreeMap::from([("ip".to_owned(), "bmc".to_owned())]),
        secret_files: BTreeMap::from([("password".to_owned(), dir.join("password"))]),
    }
}

/// An agent that keeps the state in a file, and logs its argument count and input.
const WORKING_AGENT: &str = r#"input=$(cat); echo "$#" $input >>calls
case "$input" in
*action=off) touch off;;
*action=on) rm off;;
*) if [ -e off ]; then echo "Status: OFF"; exit 2; else echo "Status: ON"; fi;;
esac"#;

#[tokio::test]
async fn agent_switches_and_reads_back() {
    let fixture = Fixture::with_agent(WORKING_AGENT);
    assert!(fixture.run("power.off").await.unwrap().changed);
    let calls = fs::read_to_string(fixture.dir.path().join("calls")).unwrap();
    let expected =
        ["status", "off", "status"].map(|it| format!("0 ip=bmc password={PASSWORD} action={it}\n"));
    assert_eq!(calls, expected.concat());
    assert!(!fixture.run("power.off").await.unwrap().changed);
    assert!(fixture.run("power.on").await.unwrap().changed);
    assert_eq!(fixture.state_within(AMPLE).await, Ok(PowerState::On));
}

#[tokio::test]
async fn stale_before_state_is_not_trusted() {
    let fixture = Fixture::with_agent(WORKING_AGENT);
    let call = mk_call("power.off", &[("host", Value::str(HOST))]);
    let before = Value::map([("state", Value::str("off"))]);
    assert!(run_action_with_before(&fixture.cluster, &call, &before).await.unwrap().changed);
    assert_eq!(fixture.state_within(AMPLE).await, Ok(PowerState::Off));
}

#[tokio::test]
async fn agent_success_needs_read_back() {
    let fixture = Fixture::with_agent("echo 'Status: ON'");
    let host = HostName::from(HOST);
    let mut controller = Controller::of_host(&fixture.cluster, &host).unwrap();
    let failure = controller.switch(Switch::Off, Duration::from_secs(1)).await.unwrap_err();
    assert_eq!((failure.kind, failure.did_nothing), (ErrorKind::Timeout, false), "{failure}");
}

#[tokio::test]
async fn agent_errors_are_never_off() {
    for (script, kind) in [
        ("echo 'Failed: Unable to obtain correct plug status' >&2; exit 1", ErrorKind::Denied),
        ("echo 'Connection timed out' >&2; exit 1", ErrorKind::Timeout),
        ("echo 'usage: fence_test' >&2; exit 2", ErrorKind::Tool),
        ("echo 'Status: OFF'; exit 1", ErrorKind::Tool),
        ("echo 'Status: OFF'", ErrorKind::Tool),
    ] {
        let failure = Fixture::with_agent(script).status_failure().await;
        assert_eq!(failure.kind, kind, "{script}: {failure}");
        assert!(failure.message.contains("h-m1 through fence_test ip=bmc"), "{failure}");
    }
}

/// `denied` would tell the engine that the machine was not touched.
#[tokio::test]
async fn denial_after_request_is_unavailable() {
    let fixture = Fixture::with_agent("grep -q action=off || { echo Unauthorized >&2; exit 1; }");
    let call = mk_call("power.off", &[("host", Value::str(HOST))]);
    let failure = run_action(&fixture.cluster, &call).await.unwrap_err();
    assert_eq!((failure.kind, failure.did_nothing), (ErrorKind::Unavailable, false), "{failure}");
}

#[tokio::test]
async fn hung_agent_times_out() {
    let fixture = Fixture::with_agent("sleep 100");
    let failure = fixture.state_within(Duration::from_millis(100)).await.unwrap_err();
    assert_eq!(failure.kind, ErrorKind::Timeout, "{failure}");
}

#[tokio::test]
async fn missing_agent_is_named() {
    let fixture = Fixture::with_agent("");
    fs::remove_file(fixture.dir.path().join("fence_test")).unwrap();
    let failure = fixture.status_failure().await;
    assert_eq!(failure.kind, ErrorKind::Tool);
    assert!(failure.message.contains("fence_test was not found"), "{failure}");
}

#[tokio::test]
async fn agent_secrets_are_masked() {
    let fixture = Fixture::with_agent("cat >&2; exit 1");
    let message = fixture.status_failure().await.message;
    assert!(message.contains("password=<secret>") && !message.contains(PASSWORD), "{message}");
    let host = HostName::from(HOST);
    let shown =
        Controller::of_host(&fixture.cluster, &host).unwrap().equivalent_command(Switch::Off);
    assert!(shown.contains("action=off | ") && !shown.contains(PASSWORD), "{shown}");
}

#[tokio::test]
async fn unsafe_agent_input_is_refused() {
    let in_secret = Fixture::with_agent(WORKING_AGENT);
    fs::write(in_secret.dir.path().join("password"), "x\nplug=2\n").unwrap();
    let with_option = |name: &str, value: &str| {
        Fixture::new(&["m1"], |dir| {
            let mut agent = script_agent(dir, "fence_test", WORKING_AGENT);
            agent.options.insert(name.to_owned(), value.to_owned());
            PowerDriver::FenceAgent(agent)
        })
    };
    for fixture in
        [in_secret, with_option("username", "x\nplug=2"), with_option("missing_as_off", "1")]
    {
        assert_eq!(fixture.status_failure().await.kind, ErrorKind::Invalid);
        assert!(!fixture.dir.path().join("calls").exists());
    }
}

#[tokio::test]
async fn doctor_reports_unsafe_configuration() {
    let agent = |name: &'static str| {
        move |dir: &Path| PowerDriver::FenceAgent(script_agent(dir, name, WORKING_AGENT))
    };
    for (fixture, expected) in [
        (Fixture::new(&["m1", "m2"], agent("fence_test")), "the same controller entry"),
        (Fixture::new(&["m1"], agent("fence_aws")), "persistent_disks"),
    ] {
        let findings = check_controllers(&fixture.cluster, None).await;
        assert_eq!(findings.len(), fixture.cluster.hosts.len());
        assert!(findings.iter().all(|one| !one.ok && one.text.contains(expected)), "{findings:?}");
    }
}

#[tokio::test]
async fn doctor_only_reads() {
    let mut fixture = Fixture::with_agent(WORKING_AGENT);
    fixture.cluster.probe_timeout = AMPLE;
    let findings = check_controllers(&fixture.cluster, None).await;
    assert!(findings[0].ok && findings[0].text.contains("`verified: true`"), "{findings:?}");
    let calls = fs::read_to_string(fixture.dir.path().join("calls")).unwrap();
    assert!(calls.lines().all(|call| call.ends_with("action=status")), "{calls}");
}

/// The state of a mock Redfish service.
struct MockService {
    power_state: &'static str,
    systems: usize,
    /// The response to a reset request, which takes effect regardless.
    reset_status: StatusCode,
    resets: Vec<String>,
    /// The state to which `GracefulShutdown` leads. `None` if that type is not offered.
    state_after_shutdown: Option<&'static str>,
    /// Whether the user may not cut the power.
    denies_force_off: bool,
    /// If set, a path without a final slash is redirected to this origin, with that slash.
    redirects_to: Option<String>,
    rejected_logins: usize,
}

type SharedService = Arc<Mutex<MockService>>;

async fn serve_redfish(systems: usize) -> (String, SharedService) {
    let (reset_status, resets) = (StatusCode::NO_CONTENT, Vec::new());
    let service = MockService {
        power_state: "On",
        systems,
        reset_status,
        resets,
        state_after_shutdown: None,
        denies_force_off: false,
        redirects_to: None,
        rejected_logins: 0,
    };
    let service = Arc::new(Mutex::new(service));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let handler = |State(service): State<SharedService>, uri: Uri, all: HeaderMap, body: String| {
        let (mut service, path) = (service.lock().unwrap(), uri.path());
        std::future::ready(match service.redirects_to.as_ref().filter(|_| !path.ends_with('/')) {
            Some(origin) => Redirect::permanent(&format!("{origin}{path}/")).into_response(),
            None => service.respond(path.trim_end_matches('/'), &all, &body).into_response(),
        })
    };
    let router = Router::new().fallback(handler).with_state(service.clone());
    drop(tokio::spawn(axum::serve(listener, router).into_future()));
    (url, service)
}

impl MockService {
    fn respond(
        &mut self,
        path: &str,
        headers: &HeaderMap,
        body: &str,
    ) -> (StatusCode, Json<serde_json::Value>) {
        if headers["authorization"] != AUTHORIZATION {
            self.rejected_logins += 1;
            let error =
                json!({"@Message.ExtendedInfo": [{"Message": "The password has expired."}]});
            return (StatusCode::UNAUTHORIZED, Json(json!({"error": error})));
        }
        // The links name another scheme and port. A client that used those would get no answer.
        let origin = "ftp://127.0.0.1";
        let (status, json) = match path {
            "/redfish/v1/Systems" => {
                let link = |n| json!({"@odata.id": format!("{origin}/redfish/v1/Systems/{n}")});
                let members: Vec<_> = (1..=self.systems).map(link).collect();
                (StatusCode::OK, json!({"Members": members}))
            }
            "/redfish/v1/Systems/1" => {
                let mut types = vec!["ForceOn", "ForceOff"];
                types.extend(self.state_after_shutdown.map(|_| "GracefulShutdown"));
                let reset = json!({
                    "target": format!("{origin}/reset"),
                    "ResetType@Redfish.AllowableValues": types,
                });
                let system = json!({
                    "PowerState": self.power_state,
                    "UUID": SYSTEM_UUID,
                    "Actions": {"#ComputerSystem.Reset": reset},
                });
                (StatusCode::OK, system)
            }
            "/reset" => {
                let request: serde_json::Value = serde_json::from_str(body).unwrap();
                let reset_type = request["ResetType"].as_str().unwrap();
                self.power_state = match reset_type {
                    "ForceOff" if self.denies_force_off => {
                        return (StatusCode::FORBIDDEN, Json(json!({})));
                    }
                    "ForceOff" => "Off",
                    "GracefulShutdown" => self.state_after_shutdown.unwrap(),
                    _ => "On",
                };
                self.resets.push(reset_type.to_owned());
                (self.reset_status, json!({}))
            }
            _ => (StatusCode::NOT_FOUND, json!({})),
        };
        (status, Json(json))
    }
}

#[tokio::test]
async fn redfish_switches_with_allowed_types() {
    let (url, service) = serve_redfish(1).await;
    let fixture = Fixture::with_redfish(&url, None);
    assert!(fixture.run("power.off").await.unwrap().changed);
    let status = fixture.run("power.status").await.unwrap().output.to_json();
    assert_eq!(status, json!({"host": HOST, "state": "off", "system_uuid": SYSTEM_UUID}));
    assert!(!fixture.run("power.off").await.unwrap().changed);
    assert!(fixture.run("power.on").await.unwrap().changed);
    assert_eq!(service.lock().unwrap().resets, ["ForceOff", "ForceOn"]);
}

async fn shut_down(fixture: &Fixture, grace: Duration) -> Result<(), Failure> {
    let host = HostName::from(HOST);
    Controller::of_host(&fixture.cluster, &host)?.shut_down(grace, AMPLE).await
}

#[tokio::test]
async fn power_is_cut_unless_the_machine_shuts_down() {
    let grace = Duration::from_secs(4);
    for (state_after_shutdown, expected) in [
        (Some("Off"), &["GracefulShutdown"][..]),
        (Some("On"), &["GracefulShutdown", "ForceOff"][..]),
        (Some("PoweringOff"), &["GracefulShutdown", "ForceOff"][..]),
        (None, &["ForceOff"][..]),
    ] {
        let (url, service) = serve_redfish(1).await;
        service.lock().unwrap().state_after_shutdown = state_after_shutdown;
        let (fixture, began) = (Fixture::with_redfish(&url, None), Instant::now());
        shut_down(&fixture, grace).await.unwrap();
        assert!(expected.len() == 1 || began.elapsed() >= grace, "{state_after_shutdown:?}");
        assert_eq!(fixture.state_within(AMPLE).await, Ok(PowerState::Off));
        assert_eq!(service.lock().unwrap().resets, expected);
    }
}

/// The engine rolls a run back from its point of no return if the failure says that nothing was done.
#[tokio::test]
async fn shutdown_request_is_the_point_of_no_return() {
    for (state_after_shutdown, expected) in
        [(None, (ErrorKind::Denied, true)), (Some("On"), (ErrorKind::Unavailable, false))]
    {
        let (url, service) = serve_redfish(1).await;
        service.lock().unwrap().state_after_shutdown = state_after_shutdown;
        service.lock().unwrap().denies_force_off = true;
        let fixture = Fixture::with_redfish(&url, None);
        let failure = shut_down(&fixture, Duration::from_secs(2)).await.unwrap_err();
        assert_eq!((failure.kind, failure.did_nothing), expected, "{failure}");
    }
}

#[tokio::test]
async fn failed_reset_is_read_back() {
    let (url, service) = serve_redfish(1).await;
    service.lock().unwrap().reset_status = StatusCode::INTERNAL_SERVER_ERROR;
    assert!(Fixture::with_redfish(&url, None).run("power.off").await.unwrap().changed);
}

#[tokio::test]
async fn redfish_wrong_password_is_denied() {
    let (url, service) = serve_redfish(1).await;
    let fixture = Fixture::with_redfish(&url, Some("1"));
    fs::write(fixture.dir.path().join("password"), "wrong").unwrap();
    let failure = fixture.run("power.off").await.unwrap_err();
    assert_eq!((failure.kind, failure.did_nothing), (ErrorKind::Denied, true));
    assert!(failure.message.contains("`password_file`"), "{failure}");
    assert!(fixture.status_failure().await.message.contains("The password has expired."));
    assert_eq!(service.lock().unwrap().rejected_logins, 1);
    fs::write(fixture.dir.path().join("password"), PASSWORD).unwrap();
    assert_eq!(fixture.state_within(AMPLE).await, Ok(PowerState::On));
}

#[tokio::test]
async fn slow_password_file_starts_no_lockout() {
    let (url, _service) = serve_redfish(1).await;
    let fixture = Fixture::with_redfish(&url, Some("1"));
    let file = fixture.dir.path().join("password");
    fs::remove_file(&file).unwrap();
    assert!(Command::new("mkfifo").arg(&file).status().unwrap().success());
    // The pipe serves the lockout's own read, and then blocks the driver's.
    let pipe = file.clone();
    std::thread::spawn(move || fs::write(pipe, PASSWORD));
    let failure = fixture.status_failure().await;
    fs::write(&file, PASSWORD).unwrap(); // Ends the blocked read.
    fs::remove_file(&file).unwrap();
    fs::write(&file, PASSWORD).unwrap();
    assert_eq!(fixture.state_within(AMPLE).await, Ok(PowerState::On));
    assert!(failure.may_be_transient() && failure.message.contains("not responding"), "{failure}");
}

#[tokio::test]
async fn redirects_stay_at_the_origin() {
    let ((url, service), (other, _)) = (serve_redfish(1).await, serve_redfish(1).await);
    let fixture = Fixture::with_redfish(&url, None);
    service.lock().unwrap().redirects_to = Some(url);
    assert!(fixture.run("power.off").await.unwrap().changed);
    service.lock().unwrap().redirects_to = Some(other);
    assert!(fixture.status_failure().await.message.contains("HTTP 308"));
}

#[tokio::test]
async fn slow_stop_is_awaited() {
    let fixture = Fixture::with_agent(
        r#"case "$(cat)" in
*action=off) touch stopping; echo 'Failed: Timed out waiting to power OFF' >&2; exit 1;;
*) if [ -e stopped ]; then echo 'Status: OFF'; exit 2; fi
   touch stopped; echo 'Failed: Unable to obtain correct plug status' >&2; exit 1;;
esac"#,
    );
    let host = HostName::from(HOST);
    let mut controller = Controller::of_host(&fixture.cluster, &host).unwrap();
    controller.switch(Switch::Off, AMPLE).await.unwrap();
}

#[tokio::test]
async fn several_systems_need_a_name() {
    let (url, _service) = serve_redfish(2).await;
    let failure = Fixture::with_redfish(&url, None).status_failure().await;
    assert!(failure.message.contains("Set `system`"), "{failure}");
    let named = Fixture::with_redfish(&url, Some("1"));
    assert_eq!(named.state_within(AMPLE).await, Ok(PowerState::On));
}

#[tokio::test]
async fn only_off_counts_as_off() {
    let (url, service) = serve_redfish(1).await;
    let fixture = Fixture::with_redfish(&url, Some("1"));
    for (reported, expected) in [
        ("PoweringOff", Some(PowerState::Changing)),
        ("Paused", Some(PowerState::Changing)),
        ("Standby", None),
    ] {
        service.lock().unwrap().power_state = reported;
        assert_eq!(fixture.state_within(AMPLE).await.ok(), expected, "{reported}");
    }
}

#[tokio::test]
async fn hung_redfish_service_times_out() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let fixture = Fixture::with_redfish(&url, None);
    let failure = fixture.state_within(Duration::from_millis(100)).await.unwrap_err();
    assert_eq!(failure.kind, ErrorKind::Timeout);
    assert!(failure.message.contains(&url), "{failure}");
}

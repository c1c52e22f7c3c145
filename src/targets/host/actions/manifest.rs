//! `host.static_pod.move_out` and `host.static_pod.move_in` stop and start a static pod by moving its manifest.

use std::{path::Path, time::Duration};

use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, required_arg},
    host::{
        node::{self, manifests::moved_out_path, pod},
        process::command::format_shell_command,
    },
};
use quorate_domain::{
    inventory::HostService,
    rules::{
        action::{
            ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure,
            InterruptedCallStatus, OnResume,
        },
        expr::Value,
    },
};

const MOVE_OUT: &str = "host.static_pod.move_out";
const MOVE_IN: &str = "host.static_pod.move_in";

pub(super) fn move_out_action() -> Action {
    let help = "Moves a static pod's manifest out of the kubelet's manifest directory and waits for its process to \
        exit.";
    Action::new(move_spec(MOVE_OUT, MOVE_IN, help), move_out)
        .on_host()
        .with_before_state(read_before_state)
        .with_probe(probe_effect)
        .with_commands(commands)
}

pub(super) fn move_in_action() -> Action {
    let help = "Moves a static pod's manifest back into the kubelet's manifest directory, which starts the pod \
        again.";
    Action::new(move_spec(MOVE_IN, MOVE_OUT, help), move_in)
        .on_host()
        .with_before_state(read_before_state)
        .with_probe(probe_effect)
        .with_commands(commands)
}

fn move_spec(name: &'static str, undo: &'static str, help: &'static str) -> ActionSpec {
    let service =
        "The inventory name of a service that is defined by a manifest, such as api_server.";
    ActionSpec::new(name, ChangeScope::Service, OnResume::Probe, help)
        .with_args(vec![
            required_arg("host", ArgType::Host, "The host."),
            required_arg("service", ArgType::Text, service),
        ])
        .undone_by(undo)
        .with_timeout(Duration::from_mins(3))
        .affects_only_stateless_service()
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    let (in_use, kept) = pod::manifest_presence(manifest_path(on)?).await?;
    Ok(Value::map([("in_use", Value::Bool(in_use)), ("kept", Value::Bool(kept))]))
}

async fn move_out(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    pod::move_out(manifest_path(on)?).await.map(|()| done_without_output(true))
}

async fn move_in(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    pod::move_in(manifest_path(on)?, on.call.run).await.map(done_without_output)
}

async fn probe_effect(
    on: ActionContext<'_>,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    let (manifest, is_out) = (manifest_path(on)?, on.call.action == MOVE_OUT);
    let [was_in_use, was_kept] =
        ["in_use", "kept"].map(|key| before.get(key).and_then(Value::as_bool).unwrap_or_default());
    Ok(match pod::manifest_presence(manifest).await? {
        (true, false) if !is_out => InterruptedCallStatus::Done(done_without_output(!was_in_use)),
        (true, false) => InterruptedCallStatus::not_done("the manifest has not been moved"),
        // The move is complete only once the process has exited.
        (false, true) if is_out && pod::find_pod_process(manifest).await?.is_none() => {
            InterruptedCallStatus::Done(done_without_output(true))
        }
        (false, true) => InterruptedCallStatus::not_done(
            "the manifest is outside the kubelet's manifest directory",
        ),
        (true, true) if !is_out => {
            InterruptedCallStatus::not_done("the old manifest is still set aside")
        }
        // The manifest was moved out, and someone has written a new one since.
        (true, true) if !(was_in_use && was_kept) => {
            InterruptedCallStatus::Done(done_without_output(true))
        }
        (true, true) | (false, false) => InterruptedCallStatus::Unknown(format!(
            "{} and {} both exist or are both missing. Check both paths",
            manifest.display(),
            moved_out_path(manifest).display()
        )),
    })
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let host = on.call.text("host").unwrap_or("<host>");
    let Ok(home) = manifest_path(on) else {
        return vec![format!("{} [on {host}]", on.call.action)];
    };
    let kept = moved_out_path(home);
    let (from, to) = if on.call.action == MOVE_OUT { (home, &*kept) } else { (&*kept, home) };
    let argv = ["mv".to_owned(), from.display().to_string(), to.display().to_string()];
    vec![format!("{} [on {host}]", format_shell_command(&argv))]
}

fn manifest_path(on: ActionContext<'_>) -> Result<&Path, Failure> {
    match node::find_host_service(
        on.cluster,
        on.host()?,
        on.call.text("service").unwrap_or_default(),
    )? {
        HostService::Pod(manifest) => Ok(manifest),
        HostService::Unit(unit) => {
            let message = format!(
                "{unit} is a systemd unit and has no manifest. Use host.service.restart instead"
            );
            Err(Failure::new(ErrorKind::Invalid, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::PathBuf};

    use super::*;
    use crate::testing::{
        ProbedKind, missing_tools, mk_call, mk_cluster, read_before_state, run_action,
        run_action_probe,
    };
    use quorate_domain::inventory::{Cluster, Host, Transport};

    /// Creates a host with a manifest for this program, and a builder for action calls on it.
    fn static_pod_fixture(
        dir: &Path,
        program: &str,
    ) -> (Cluster, PathBuf, impl Fn(&str) -> quorate_domain::rules::action::Call) {
        let home = dir.join(format!("manifests/{program}.yaml"));
        fs::create_dir(dir.join("manifests")).unwrap();
        fs::write(&home, "kind: Pod").unwrap();
        let mut cluster = mk_cluster(dir, &[1, 2, 3], missing_tools());
        let mut host = Host::with_transport(Transport::Local);
        host.services.insert("api_server".into(), HostService::Pod(home.clone()));
        cluster.hosts.insert("h1".into(), host);
        let call = |direction: &str| {
            let args = [("host", Value::str("h1")), ("service", Value::str("api_server"))];
            mk_call(&format!("host.static_pod.{direction}"), &args)
        };
        (cluster, home, call)
    }

    /// `move_out` must leave the kubelet's folder empty, because the kubelet reads every file there as a manifest, even
    /// `kube-apiserver.yaml.bak`. `move_in` must put the manifest back and leave nothing behind.
    /// Covers requirement C(i) (tests/README.md).
    #[tokio::test(start_paused = true)]
    async fn manifest_moves_out_and_back_cleanly() {
        let dir = tempfile::tempdir().unwrap();
        let (cluster, home, call) = static_pod_fixture(dir.path(), "no-such-program");
        let out = call("move_out");
        let was = read_before_state(&cluster, &out).await.unwrap();
        assert_eq!(
            ProbedKind::of(&run_action_probe(&cluster, &out, &was).await.unwrap()),
            ProbedKind::NotDone
        );
        assert!(run_action(&cluster, &out).await.unwrap().changed);
        assert_eq!(fs::read_dir(dir.path().join("manifests")).unwrap().count(), 0);
        assert_eq!(
            ProbedKind::of(&run_action_probe(&cluster, &out, &was).await.unwrap()),
            ProbedKind::Done
        );
        assert!(
            run_action(&cluster, &out).await.unwrap().changed,
            "one that a run left out is put back, too"
        );
        let back = call("move_in");
        assert_eq!(
            ProbedKind::of(&run_action_probe(&cluster, &back, &was).await.unwrap()),
            ProbedKind::NotDone
        );
        assert!(run_action(&cluster, &back).await.unwrap().changed);
        assert_eq!(fs::read_to_string(&home).unwrap(), "kind: Pod");
        assert!(!run_action(&cluster, &back).await.unwrap().changed);
        assert!(!dir.path().join(".quorate").exists(), "nothing is left behind");
        fs::create_dir(dir.path().join(".quorate")).unwrap();
        fs::write(moved_out_path(&home), "somebody's").unwrap();
        let was = read_before_state(&cluster, &out).await.unwrap();
        assert_eq!(
            ProbedKind::of(&run_action_probe(&cluster, &out, &was).await.unwrap()),
            ProbedKind::Unknown
        );
        assert_eq!(run_action(&cluster, &out).await.unwrap_err().kind, ErrorKind::Conflict);
        fs::remove_file(moved_out_path(&home)).and_then(|()| fs::remove_file(&home)).unwrap();
        assert!(!run_action(&cluster, &back).await.unwrap().changed, "a person has taken it away");
    }

    /// Covers requirement C(i) (tests/README.md).
    #[tokio::test(start_paused = true)]
    async fn new_manifest_and_its_process_survive() {
        let dir = tempfile::tempdir().unwrap();
        let program = format!("upgraded-{}", std::process::id());
        let (cluster, home, call) = static_pod_fixture(dir.path(), &program);
        let mut sleep = tokio::process::Command::new("sleep");
        let mut process = sleep.arg0(&program).arg("600").kill_on_drop(true).spawn().unwrap();
        let (out, back) = (call("move_out"), call("move_in"));
        let was = read_before_state(&cluster, &out).await.unwrap();
        let upgrade = async {
            while home.exists() {
                tokio::task::yield_now().await;
            }
            fs::write(&home, "new").unwrap();
        };
        tokio::join!(run_action(&cluster, &out), upgrade).0.unwrap();
        assert_eq!(process.try_wait().unwrap(), None);
        assert_eq!(
            ProbedKind::of(&run_action_probe(&cluster, &out, &was).await.unwrap()),
            ProbedKind::Done
        );
        assert_eq!(
            ProbedKind::of(&run_action_probe(&cluster, &back, &was).await.unwrap()),
            ProbedKind::NotDone
        );
        assert!(!run_action(&cluster, &back).await.unwrap().changed);
        assert_eq!(
            ProbedKind::of(&run_action_probe(&cluster, &back, &was).await.unwrap()),
            ProbedKind::Done
        );
        let old = moved_out_path(&home).with_extension(format!("superseded-{}", back.run));
        assert_eq!(
            [&home, &old].map(|file| fs::read_to_string(file).unwrap()),
            ["new", "kind: Pod"]
        );
    }

    /// Covers requirement C(i) (tests/README.md).
    #[tokio::test(start_paused = true)]
    async fn duplicate_refused_and_later_process_spared() {
        let dir = tempfile::tempdir().unwrap();
        let program = format!("copied-{}", std::process::id());
        let (cluster, home, call) = static_pod_fixture(dir.path(), &program);
        let (out, copy) = (call("move_out"), home.with_extension("bak"));
        fs::write(&home, "metadata: {name: a}").and_then(|()| fs::copy(&home, &copy)).unwrap();
        let refused = run_action(&cluster, &out).await.unwrap_err();
        assert!(
            refused.message.contains(".bak defines the same pod") && home.exists(),
            "{refused}"
        );
        fs::rename(&copy, home.with_file_name(".hidden")).unwrap();
        let comes = async {
            while home.exists() {
                tokio::task::yield_now().await;
            }
            let mut sleep = tokio::process::Command::new("sleep");
            sleep.arg0(&program).arg("600").kill_on_drop(true).spawn().unwrap()
        };
        let (done, mut process) = tokio::join!(run_action(&cluster, &out), comes);
        assert!(done.unwrap().changed);
        assert_eq!(process.try_wait().unwrap(), None);
    }
}

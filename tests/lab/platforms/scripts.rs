//! Custom scripts as repair steps, over SSH.

use std::{fs, os::unix::fs::MetadataExt as _, process::Command};

use serde_json::{Value, json};

use crate::{
    harness::{
        EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcdBuilder, LabQuorate,
        LabSshClient, Machines, eventually, short_id,
    },
    steps::{CLUSTER, auto_mode_setup, await_run, await_verdict, cli_stdout, step_output},
};

/// A playbook that runs one program on `h1`.
fn script_playbook_yaml(name: &str, program: &str, more: &str) -> String {
    format!(
        r#"---
apiVersion: quorate/v1
kind: Playbook
metadata: {{name: {name}, description: For a test.}}
spec:
  destroys: nothing
  params: {{word: {{type: string, default: ""}}}}
  steps:
    - name: own
      host.run: {{host: h1, argv: [{program}, "${{params.word}}", last], changes: service}}
{more}"#
    )
}

/// The name and body of each script. `install_scripts` writes it to `/srv/NAME`, where its playbook runs it.
const SCRIPTS: [(&str, &str); 4] = [
    ("tell", r#"printf '<%s>' "$@""#),
    ("fails", "echo the password; echo no room >&2; exit 3"),
    ("hangs", "sleep 4321 & setsid sleep 4321 & wait"),
    ("counts", "echo once >>/srv/times; [ $(wc -l </srv/times) = 2 ] || sleep 4322"),
];

fn install_scripts(shell: &LabSshClient) {
    for (name, body) in SCRIPTS {
        let path = format!("/srv/{name}");
        shell.write_file(1, &path, format!("#!/bin/bash\n{body}\n"));
        shell.run(1, &format!("chmod 755 {path}"));
    }
}

/// Runs a playbook with the parameter `word`, and waits until the run is in `state`.
#[track_caller]
fn run_script_playbook(quorate: &LabQuorate, playbook: &str, word: &str, state: &str) -> Value {
    let word = format!("word={word}");
    let order = ["run", playbook, "--cluster", CLUSTER, "--set", &word, "--reason", "a test"];
    let id = cli_stdout(quorate, &order);
    let run = await_run(quorate, &[state]);
    assert!(id.contains(&short_id(run["id"].as_str().unwrap())), "{id}: {run:#}");
    run
}

const SHOW_UNIT_PLAYBOOK: &str = r#"
apiVersion: quorate/v1
kind: Playbook
metadata: {name: show-unit}
spec:
  params: {unit: {type: string, required: true}}
  steps:
    - {name: show, host.run: {host: h1, argv: [/bin/sh, -c, "echo unit is ${params.unit}"], changes: nothing}}
"#;

#[test]
#[ignore = "tier: ci"]
fn shell_never_runs_parameters() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let quorate = auto_mode_setup(&etcd).with_rule_file(SHOW_UNIT_PLAYBOOK).start();
    await_verdict(&quorate, "single");
    let show = |unit: &str| {
        let order = json!({"playbook": "show-unit", "cluster": CLUSTER, "params": {"unit": unit}, "reason": "a test"});
        let answer = quorate.post("runs", &order);
        assert_eq!(answer.code, 200, "{}", answer.text);
        await_run(&quorate, &["succeeded", "failed"])
    };
    let harmless = show("getty@tty1.service");
    assert_eq!(step_output(&harmless, "show")["stdout"], "unit is getty@tty1.service");

    let marker = quorate.path("marker");
    let refused = show(&format!("a; touch {}", marker.display()));
    assert!(!marker.exists(), "the second command ran");
    assert!(refused.to_string().contains("is not safe in a script"), "{refused:#}");
}

const READ_JSON_PLAYBOOK: &str = r#"
apiVersion: quorate/v1
kind: Playbook
metadata: {name: read-json}
spec:
  params: {word: {type: string, required: true}}
  steps:
    - {name: get, host.run: {host: h1, argv: [/bin/echo, "${params.word}"], changes: nothing}}
    - {name: show, host.run: {host: h1, argv: [/bin/echo, "${steps.get.output.json.id}"], changes: nothing}}
"#;

#[test]
#[ignore = "tier: full"]
fn step_reads_json_from_stdout() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let quorate = auto_mode_setup(&etcd).with_rule_file(READ_JSON_PLAYBOOK).start();
    await_verdict(&quorate, "single");
    // `--set` parses its value as JSON, so quote the text to keep it a string.
    let run = |stdout: &str, state: &str| {
        run_script_playbook(&quorate, "read-json", &json!(stdout).to_string(), state)
    };
    let done = run(r#"{"id": 7}"#, "succeeded");
    assert_eq!(step_output(&done, "show")["stdout"], "7");

    let failed = run("{}", "failed");
    assert!(failed.to_string().contains("has no `steps.get.output.json.id`"), "{failed:#}");
}

/// No shell interprets a script's arguments. A timeout kills the script and all of its children. Its output is shown to
/// operators but never logged. The host's `agent.yaml` decides which programs may run.
/// Covers requirements E2, E16, E22 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn custom_scripts_run_within_limits() {
    let test = "platforms::scripts::custom_scripts_run_within_limits";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let shell = machines.shell();
        install_scripts(shell);
        let setup = auto_mode_setup(&etcd).on_machines(&etcd, &machines);
        let setup = setup.set("/watch/timeout", json!("3s"));
        let own = SCRIPTS.map(|(name, _)| {
            let more = if name == "hangs" { "      timeout: 3s\n" } else { "      timeout: 5m\n" };
            script_playbook_yaml(&format!("own-{name}"), &format!("/srv/{name}"), more)
        });
        fs::write(setup.dir().join("rules/playbooks/own.yaml"), own.concat()).unwrap();
        let quorate = setup.start();
        await_verdict(&quorate, "healthy");

        let hostile = "$(touch /srv/hit); `touch /srv/hit`\n' \" && touch /srv/hit; --";
        let told = run_script_playbook(&quorate, "own-tell", hostile, "succeeded");
        assert_eq!(step_output(&told, "own")["stdout"], format!("<{hostile}><last>"));
        shell.run(1, "test ! -e /srv/hit");

        let failed = run_script_playbook(&quorate, "own-fails", "x", "failed");
        assert_eq!(failed["steps"][0]["failure"]["output"], "the password\nno room");
        let shown = cli_stdout(&quorate, &["runs", failed["id"].as_str().unwrap()]);
        assert!(
            shown.contains("/srv/fails exited with code 3") && shown.contains("| no room"),
            "{shown}"
        );
        assert!(!quorate.log().contains("no room"), "{}", quorate.log());

        let hung = run_script_playbook(&quorate, "own-hangs", "x", "failed");
        assert_eq!(hung["steps"][0]["failure"]["kind"], "timeout", "{hung:#}");
        assert!(
            shell.try_run(1, "pgrep -f 'sleep 4321'").is_err(),
            "what it started ended with it"
        );

        // An interrupted script is not repeated until an operator has checked and resumed the run.
        cli_stdout(&quorate, &["run", "own-counts", "--cluster", CLUSTER, "--reason", "a test"]);
        eventually(GENEROUS_TIMEOUT, "it has begun", || {
            shell.try_run(1, "pgrep -f 'sleep 4322'").is_ok()
        });
        shell.run(1, "pkill -KILL -x quorate");
        let parked = await_run(&quorate, &["parked"]);
        assert_eq!(parked["steps"][0]["state"], "in_doubt", "{parked:#}");
        assert_eq!(shell.run(1, "cat /srv/times"), "once");
        eventually(GENEROUS_TIMEOUT, "it has ended", || {
            shell.try_run(1, "pgrep -f 'sleep 432[2]'").is_err()
        });
        cli_stdout(
            &quorate,
            &["resume", parked["id"].as_str().unwrap(), "--reason", "it did nothing"],
        );
        await_run(&quorate, &["succeeded"]);
        assert_eq!(shell.run(1, "cat /srv/times"), "once\nonce");

        let limits =
            "units: [etcd.service]\npaths: [/var]\nprograms: [/usr/bin/etcd, /usr/bin/etcdutl]\n";
        shell.write_file(1, "/etc/quorate/agent.yaml", limits);
        let denied = run_script_playbook(&quorate, "own-tell", "x", "failed");
        let why = denied["steps"][0]["failure"]["message"].to_string();
        assert!(
            why.contains("does not allow /srv/tell. To allow it, add it to `programs`"),
            "{why}"
        );
        let labels = [("action", "host.run"), ("outcome", "denied")];
        assert_eq!(quorate.metric("quorate_step_duration_seconds_count", &labels), Some(1.0));
    });
}

/// The network is cut while a script runs, without either side seeing the connection close. The script must be ended on
/// the host, and the run must park instead of repeating it.
/// Covers requirements E2, E22 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn disconnect_ends_script_without_retry() {
    let test = "platforms::scripts::disconnect_ends_script_without_retry";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(1).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let shell = machines.shell();
        install_scripts(shell);
        let setup = auto_mode_setup(&etcd).on_machines(&etcd, &machines);
        let own = script_playbook_yaml("own-counts", "/srv/counts", "      timeout: 5m\n");
        fs::write(setup.dir().join("rules/playbooks/own.yaml"), own).unwrap();
        let quorate = setup.start();
        await_verdict(&quorate, "single");
        cli_stdout(&quorate, &["run", "own-counts", "--cluster", CLUSTER, "--reason", "a test"]);
        let sleeps = || {
            let found = Command::new("pgrep").args(["-xf", "sleep 4322"]).output().unwrap();
            let pids = String::from_utf8(found.stdout).unwrap();
            pids.lines().any(|pid| is_in_h1_namespace(hosts, pid))
        };
        eventually(GENEROUS_TIMEOUT, "it has begun", sleeps);
        hosts.disconnect(1);
        eventually(GENEROUS_TIMEOUT, "it has ended while the line is cut", || !sleeps());
        let told = quorate.cli(&["doctor", CLUSTER]).stdout;
        assert!(told.lines().any(|line| line.contains("FAIL") && line.contains("h1")), "{told}");
        hosts.reconnect(1);
        let parked = await_run(&quorate, &["parked"]);
        assert_eq!(parked["steps"][0]["state"], "in_doubt", "{parked:#}");
        assert_eq!(shell.run(1, "cat /srv/times"), "once");
    });
}

/// Whether a local process is in the network namespace of `h1`.
fn is_in_h1_namespace(hosts: &HostNamespaces, pid: &str) -> bool {
    let network = |path: String| fs::metadata(path).map(|meta| meta.ino()).ok();
    let own = network(format!("/run/netns/{}", hosts.host_namespace(1)));
    own.is_some() && network(format!("/proc/{pid}/ns/net")) == own
}

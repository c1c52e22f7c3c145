//! `host.run` runs a user's script or program as a step of a repair.
//!
//! quorate knows only what the step declares: the host, the arguments and what it changes. No shell sees the arguments.
//! When the program exits, its child processes are killed, except for daemons and those handed to a service manager. An
//! interrupted program is killed with all its descendants, and its result is unknown.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    dispatch::action::{Action, ActionContext, optional_arg, required_arg},
    host::process::{
        child::{ChildLifetime, ChildSpawnOptions},
        command::{FinishedCommand, format_shell_command, run_with_options},
    },
};
use quorate_domain::rules::{
    action::{
        ActionSpec, ArgType, Call, CallSuccess, ChangeScope, ErrorKind, Failure,
        InterruptedCallStatus, OnResume,
    },
    expr::{
        Type, Value,
        reply::{JSON_ERROR_FIELD, JSON_FIELD, REPLY_BYTES_MAX},
    },
};

/// The most bytes kept of stdout and of stderr: a quarter from the start and the rest from the end.
const OUTPUT_BYTES_MAX: usize = REPLY_BYTES_MAX;
/// A limit that exceeds any step's timeout, so that only the step's own timeout applies.
const UNBOUNDED_TIMEOUT: Duration = Duration::from_hours(48);

pub(super) fn action() -> Action {
    let changes = "What the program may change. With `nothing`, it must be safe to run twice: it is run again if \
        its result is lost.";
    let spec = ActionSpec::new(
        "host.run",
        ChangeScope::Data,
        OnResume::Park,
        "Runs your own program on a host. Up to 16 KiB each of stdout and stderr is stored with the run, and \
         `json` is stdout parsed as JSON. On timeout, the program and all processes that it started are killed.",
    )
    .with_args(vec![
        required_arg("host", ArgType::Host, "The host to run the program on."),
        required_arg(
            "argv",
            ArgType::Argv,
            "The absolute path of the program, followed by its arguments. No shell is used. Do not pass \
             secrets here; pass the path of a file that holds them.",
        ),
        required_arg("changes", ArgType::Word(ChangeScope::DECLARABLE_LABELS), changes),
        optional_arg(
            "expect_code",
            ArgType::Int,
            "The exit code that means success. Defaults to 0.",
        ),
    ])
    .with_output(Type::record([("stdout", Type::Str), ("stderr", Type::Str), (JSON_FIELD, Type::Any), (JSON_ERROR_FIELD, Type::Str)]))
    .replies_with_json_in("stdout")
    .changes_declared_in("changes");
    Action::new(spec, run_host_command)
        .with_probe(probe_effect)
        .on_host()
        .with_lock(lock_path)
        .runs_programs(|call| argv(call).into_iter().take(1).map(PathBuf::from).collect())
        .with_commands(commands)
}

async fn run_host_command(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    run(on.call, on.may_change()?).await
}

async fn probe_effect(on: ActionContext<'_>) -> Result<InterruptedCallStatus, Failure> {
    let program = argv(on.call).into_iter().next().unwrap_or_default();
    Ok(InterruptedCallStatus::Unknown(format!(
        "{program} was interrupted, and quorate cannot tell how far it got"
    )))
}

/// Programs that make changes run one at a time per host. A retry first waits for any processes left by the last
/// attempt.
fn lock_path(on: ActionContext<'_>) -> Result<Option<PathBuf>, Failure> {
    if !on.may_change()? {
        return Ok(None);
    }
    let dir = if on.cluster.has_etcd() {
        on.cluster.etcd.backups.dir.clone()
    } else {
        crate::host::storage::lock::runtime_dir()
    };
    let locks = dir.join(".run").join(on.cluster.name.as_str());
    Ok(Some(locks.join(on.host()?.as_str())))
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let host = on.call.text("host").unwrap_or("<host>");
    vec![format!("{} [on {host}]", format_shell_command(&argv(on.call)))]
}

/// The command of a call.
fn argv(call: &Call) -> Vec<String> {
    let words = call.args.get("argv").and_then(Value::as_list).into_iter().flatten();
    words.filter_map(|word| word.as_str().map(str::to_owned)).collect()
}

async fn run(call: &Call, changed: bool) -> Result<CallSuccess, Failure> {
    let argv = argv(call);
    let program = argv.first().cloned().unwrap_or_default();
    if !Path::new(&program).is_absolute() {
        let message = format!("{program:?} is not the absolute path of a program");
        return Err(Failure::new(ErrorKind::Invalid, message));
    }
    let ran = run_with_options(ChildSpawnOptions {
        argv,
        bond: ChildLifetime::Script,
        limit: UNBOUNDED_TIMEOUT,
        logs: None,
        lock: None,
        bare: false,
        dir: Some("/".into()),
        alone: false,
    });
    let FinishedCommand { code, stdout, stderr } = ran.await?;
    interpret_exit(call, code.map(i64::from), [&stdout, &stderr], changed)
}

/// The result of a program that has ended with this exit code, standard output and standard error.
pub fn interpret_exit(
    call: &Call,
    code: Option<i64>,
    streams: [&str; 2],
    changed: bool,
) -> Result<CallSuccess, Failure> {
    let [stdout, stderr] = streams.map(truncate_output);
    let expected = call.int("expect_code").unwrap_or(0);
    if code == Some(expected) {
        return Ok(CallSuccess::new(
            [("stdout", Value::str(stdout)), ("stderr", Value::str(stderr))],
            changed,
        ));
    }
    let how = code
        .map_or_else(|| "was killed by a signal".into(), |code| format!("exited with code {code}"));
    let program = argv(call).into_iter().next().unwrap_or_default();
    let message = format!("{program} {how} (expected exit code {expected})");
    let output = [stdout, stderr].join("\n").trim().to_owned();
    Err(Failure { output, ..Failure::new(ErrorKind::Tool, message) })
}

/// Trims trailing whitespace, and cuts the middle out of a long output.
fn truncate_output(text: &str) -> String {
    let text = text.trim_end();
    if text.len() <= OUTPUT_BYTES_MAX {
        return text.to_owned();
    }
    let head = text.floor_char_boundary(OUTPUT_BYTES_MAX / 4);
    let tail = text.ceil_char_boundary(text.len() - OUTPUT_BYTES_MAX / 4 * 3);
    format!("{}\n[… output truncated …]\n{}", &text[..head], &text[tail..])
}

#[cfg(test)]
mod tests {
    use std::{fs, time::Instant};

    use super::*;
    use crate::{
        Deadline,
        cluster::create_target,
        testing::{missing_tools, mk_call, mk_cluster},
    };
    use quorate_domain::{
        inventory::{Cluster, Host, Transport},
        rules::playbook::traits::ActionTraits,
    };

    fn sample_cluster(dir: &Path) -> Cluster {
        let mut cluster = mk_cluster(dir, &[1, 2, 3], missing_tools());
        cluster.hosts.insert("h1".into(), Host::with_transport(Transport::Local));
        cluster
    }

    fn host_run_call(changes: &str, words: &[&str]) -> Call {
        let words = words.iter().map(|word| Value::str(*word)).collect();
        let changes = ("changes", Value::str(changes));
        mk_call("host.run", &[("host", Value::str("h1")), ("argv", Value::list(words)), changes])
    }

    async fn run_on_test_host(
        dir: &Path,
        call: &Call,
        limit: Duration,
    ) -> Result<CallSuccess, Failure> {
        let target = create_target(std::sync::Arc::new(sample_cluster(dir)));
        let before = target.before(call).await?;
        target.act(call, &before, &Deadline::after(limit)).await
    }

    const GENEROUS_TIMEOUT: Duration = Duration::from_secs(30);

    /// Covers requirement E16 (tests/README.md).
    #[tokio::test]
    async fn arguments_and_output_pass_verbatim() {
        let dir = tempfile::tempdir().unwrap();
        let hostile = ["$(touch x)", "`id`", "; reboot", "a b", "'\"", "--\n", "*"];
        let script = ["/bin/sh", "-c", r#"printf '<%s>' "$@"; cat; echo ready >&2"#, "sh"];
        let words: Vec<&str> = script.into_iter().chain(hostile).collect();
        let done =
            run_on_test_host(dir.path(), &host_run_call("service", &words), GENEROUS_TIMEOUT)
                .await
                .unwrap();
        let stdout = done.output.get("stdout").and_then(Value::as_str).map(str::to_owned);
        assert_eq!(stdout.unwrap(), hostile.map(|word| format!("<{word}>")).concat());
        assert_eq!(done.output.get("stderr").and_then(Value::as_str), Some("ready"));
        assert!(done.changed);
        assert!(
            !run_on_test_host(
                dir.path(),
                &host_run_call("nothing", &["/bin/true"]),
                GENEROUS_TIMEOUT
            )
            .await
            .unwrap()
            .changed
        );
    }

    #[tokio::test]
    async fn failure_keeps_output_out_of_message() {
        let dir = tempfile::tempdir().unwrap();
        let fails = ["/bin/sh", "-c", "echo password; seq 9000; echo no room >&2; exit 3"];
        let failure =
            run_on_test_host(dir.path(), &host_run_call("service", &fails), GENEROUS_TIMEOUT)
                .await
                .unwrap_err();
        assert_eq!((failure.kind, failure.still_running), (ErrorKind::Tool, false));
        assert_eq!(failure.message, "/bin/sh exited with code 3 (expected exit code 0)");
        assert!(failure.output.starts_with("password") && failure.output.ends_with("no room"));
        assert!(
            failure.output.len() < 2 * OUTPUT_BYTES_MAX
                && failure.output.contains("output truncated")
        );
        let mut expected = host_run_call("service", &fails);
        expected.args.insert("expect_code".into(), Value::Int(3));
        assert!(run_on_test_host(dir.path(), &expected, GENEROUS_TIMEOUT).await.is_ok());
        let absent = run_on_test_host(
            dir.path(),
            &host_run_call("nothing", &["/nowhere/drain"]),
            GENEROUS_TIMEOUT,
        )
        .await;
        assert!(absent.unwrap_err().message.contains("/nowhere/drain was not found"));
    }

    /// Covers requirement E22 (tests/README.md). No child process survives the program's timeout or its normal exit.
    #[tokio::test]
    async fn children_end_with_the_program() {
        let dir = tempfile::tempdir().unwrap();
        let pid = dir.path().join("pid");
        let left = |wait: &str| format!("sleep 1000 & echo $! >{}; {wait}", pid.display());
        for (script, limit) in
            [(left("wait"), Duration::from_secs(1)), (left("true"), GENEROUS_TIMEOUT)]
        {
            let began = Instant::now();
            let ends = run_on_test_host(
                dir.path(),
                &host_run_call("data", &["/bin/sh", "-c", &script]),
                limit,
            )
            .await;
            assert_eq!(ends.is_ok(), limit == GENEROUS_TIMEOUT, "{ends:?}");
            assert!(began.elapsed() < GENEROUS_TIMEOUT, "the sleeper was not waited for");
            let sleeper = fs::read_to_string(&pid).unwrap();
            let stat = || fs::read_to_string(format!("/proc/{}/stat", sleeper.trim()));
            // The killed process exits only when it is next scheduled.
            while stat().is_ok_and(|stat| !stat.contains(") Z")) {
                assert!(began.elapsed() < GENEROUS_TIMEOUT, "{sleeper} sleeps");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }

    #[test]
    fn truncated_stdout_is_not_parsed() {
        let traits = ActionTraits::from(&action().spec);
        let decode = |stdout: &str| {
            let stored = serde_json::json!({"stdout": truncate_output(stdout), "stderr": ""});
            traits.decode_output(&stored).unwrap().to_json()
        };
        assert_eq!(decode("{\"free\": 7}\n")["json"]["free"], 7);
        let long = decode(&format!("\"{}\"", "€".repeat(OUTPUT_BYTES_MAX)));
        assert!(long["json_error"].as_str().unwrap().contains("too large"));
        assert_eq!(long.get("json"), None);
    }

    #[test]
    fn approval_shows_quoted_arguments() {
        let words = ["/opt/drain", "--to", "a b", "it's", "$(id)", "x\nyes"];
        let shown = create_target(std::sync::Arc::new(sample_cluster(Path::new("/x"))))
            .commands(&host_run_call("service", &words));
        assert_eq!(
            shown,
            [r#"/opt/drain --to 'a b' "it's" '$(id)' $'x\nyes' [on h1]"#.to_owned().into()]
        );
    }
}

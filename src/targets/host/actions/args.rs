//! `host.service.*_args`: overrides a member's arguments for future starts, until they are reset.
//!
//! If an operator had already set overrides, they are saved, and the reset restores them. The exception is when this
//! call sets every flag in the existing overrides. They are then assumed to be left by an earlier run, and are not
//! saved.

use std::{collections::BTreeMap, path::Path};

use super::fencing::mask;
use super::manual_commands;
use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, member_arg, required_arg},
    host::{
        service::{self, ServiceOperation},
        storage::{
            files::{self, run_blocking},
            paths::MemberRunPaths,
        },
    },
};
use quorate_domain::{
    inventory::platform::PlatformCapability,
    rules::{
        action::{
            ActionSpec, ArgType, Call, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume,
        },
        expr::{Type, Value},
    },
};

/// The flag that turns the member into a one-member cluster at every start.
const FORCE_NEW_CLUSTER_FLAG: &str = "force-new-cluster";

pub(super) fn set_args_action() -> Action {
    let spec = ActionSpec::new(
        "host.service.set_args",
        ChangeScope::Service,
        OnResume::Rerun,
        "Overrides the member's etcd arguments for future starts, until they are reset.",
    )
    .needs_capabilities(&[PlatformCapability::ControlMembers, PlatformCapability::HostAccess])
    .for_member_repair()
    .with_args(vec![
        member_arg(),
        required_arg(
            "args",
            ArgType::map(ArgType::Text),
            "A map from etcd flag names, without leading dashes, to their values.",
        ),
    ])
    .with_output(Type::record([("residue", Type::list(Type::Str))]))
    .undone_by("host.service.reset_args");
    Action::new(spec, override_args)
        .with_before_state(overrides_before_step)
        .sets_etcd_flags(flag_names)
        .with_commands(set_args_commands)
}

async fn override_args(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    let (call, paths, before) = (on.call.clone(), on.data_paths()?, before.clone());
    service::make_data_dir(on.member()?).await?;
    let done = run_blocking(move |_| set_args(&call, &paths, &before)).await?;
    mask::replace_operator_mask(on).await?;
    apply_overrides_to_service(on).await?;
    Ok(done)
}

fn flag_names(call: &Call) -> Vec<String> {
    let args = call.args.get("args").and_then(Value::as_map).into_iter().flatten();
    args.map(|(name, _)| name.to_string()).collect()
}

fn set_args_commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(paths) = on.data_paths() else { return Vec::new() };
    let args = on.call.args.get("args").and_then(Value::as_map).into_iter().flatten();
    let words =
        args.map(|(name, value)| format!("--{name}={}", value.to_text().unwrap_or_default()));
    let words = words.collect::<Vec<_>>().join(" ");
    let write = format!("write {}: {words}", paths.args_file().display());
    std::iter::once(write).chain(manual_commands(on, ServiceOperation::SetArgs)).collect()
}

pub(super) fn reset_args_action() -> Action {
    let spec = ActionSpec::new(
        "host.service.reset_args",
        ChangeScope::Service,
        OnResume::Rerun,
        "Restores the member's original etcd arguments. A static pod that is running with overrides is \
         restarted.",
    )
    .needs_capabilities(&[PlatformCapability::ControlMembers, PlatformCapability::HostAccess])
    .for_member_repair()
    .with_args(vec![member_arg()]);
    Action::new(spec, remove_overrides)
        .with_before_state(overrides_before_step)
        .with_commands(reset_args_commands)
}

async fn remove_overrides(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let paths = on.data_paths()?;
    let changed = run_blocking(move |_| reset_args(&paths)).await?;
    let changed = apply_overrides_to_service(on).await? || changed;
    mask::restore_operator_mask_if_unstarted(on).await?;
    Ok(done_without_output(changed))
}

fn reset_args_commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(paths) = on.data_paths() else { return Vec::new() };
    let remove = format!("rm {}", paths.args_file().display());
    std::iter::once(remove).chain(manual_commands(on, ServiceOperation::ResetArgs)).collect()
}

/// Passes the current overrides to the service manager. Returns whether that changed anything.
async fn apply_overrides_to_service(on: ActionContext<'_>) -> Result<bool, Failure> {
    let args = current_overrides(&on.data_paths()?).await?.unwrap_or_default();
    service::set_args(on.member()?, &args).await
}

async fn overrides_before_step(on: ActionContext<'_>) -> Result<Value, Failure> {
    let args = current_overrides(&on.data_paths()?).await?;
    let values = |args: BTreeMap<String, String>| {
        Value::map(args.into_iter().map(|(name, value)| (name, Value::str(value))))
    };
    Ok(Value::map(args.map(|args| ("args", values(args)))))
}

/// The current overrides, by flag name without dashes; `None` if there are none.
pub(super) async fn current_overrides(
    paths: &MemberRunPaths,
) -> Result<Option<BTreeMap<String, String>>, Failure> {
    let file = paths.args_file();
    run_blocking(move |_| read_overrides_file(&file)).await
}

fn read_overrides_file(path: &Path) -> Result<Option<BTreeMap<String, String>>, Failure> {
    let Some(text) = read_optional_file(path)? else { return Ok(None) };
    let args = text.lines().map(|line| {
        let pair = line.strip_prefix("--").and_then(|line| line.split_once('='));
        pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or_else(|| {
            let message = format!(
                "{} contains a line that is not in the form --name=value. Correct or remove the file",
                path.display()
            );
            Failure::new(ErrorKind::Invalid, message)
        })
    });
    args.collect::<Result<_, _>>().map(Some)
}

fn read_optional_file(path: &Path) -> Result<Option<String>, Failure> {
    files::ensure_no_symlink(path)?;
    files::read_optional_file(path)
}

fn set_args(call: &Call, paths: &MemberRunPaths, before: &Value) -> Result<CallSuccess, Failure> {
    let given = call.args.get("args").and_then(Value::as_map);
    let given = given.ok_or_else(|| Failure::new(ErrorKind::Invalid, "args is not a map"))?;
    let mut wanted = BTreeMap::new();
    for (name, value) in given {
        let value = value.to_text().unwrap_or_default();
        check_argument(name, &value)?;
        wanted.insert(name.to_string(), value);
    }
    save_operator_overrides(paths, before, &wanted)?;
    let path = paths.args_file();
    if read_overrides_file(&path)?.as_ref() != Some(&wanted) {
        let lines: Vec<String> =
            wanted.iter().map(|(name, value)| format!("--{name}={value}")).collect();
        files::write_atomic(&path, &(lines.join("\n") + "\n"))?;
    }
    let residue = Value::list(vec![Value::str(path.to_string_lossy())]);
    // Report a change even if another run left the same overrides. The cleanup entry that resets them runs only if this
    // step reports a change.
    Ok(CallSuccess::new([("residue", residue)], true))
}

/// Saves overrides that an operator set before this run, and fails if they include `--force-new-cluster`. Uses
/// `before`, the overrides read before the first attempt, because on a retry the file holds what that attempt wrote.
fn save_operator_overrides(
    paths: &MemberRunPaths,
    before: &Value,
    wanted: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    let stood = before.get("args").and_then(Value::as_map);
    let mut names = stood.into_iter().flatten().map(|(name, _)| &**name);
    let (file, kept) = (paths.args_file(), paths.saved_args_file());
    if names.clone().all(|name| wanted.contains_key(name)) {
        return Ok(());
    }
    if !files::exists(&kept)?
        && let Some(text) = read_optional_file(&file)?
    {
        files::write_atomic(&kept, &text)?;
    }
    if names.any(|name| name == FORCE_NEW_CLUSTER_FLAG) {
        let message = format!(
            "{} holds --{FORCE_NEW_CLUSTER_FLAG}, which quorate never writes. Someone is forcing, or has forced, a new cluster from \
             this member. Find out who, then remove the line",
            file.display()
        );
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    Ok(())
}

/// Restores the saved overrides, or removes the file if there are none. Returns whether that changed anything. The
/// saved copy stays, so that the reset can be repeated.
fn reset_args(paths: &MemberRunPaths) -> Result<bool, Failure> {
    let file = paths.args_file();
    let Some(kept) = read_optional_file(&paths.saved_args_file())? else {
        return files::remove_created_path(&file);
    };
    let changed = read_optional_file(&file)?.as_ref() != Some(&kept);
    if changed {
        files::write_atomic(&file, &kept)?;
    }
    Ok(changed)
}

fn check_argument(name: &str, value: &str) -> Result<(), Failure> {
    let plain = !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte == b'-' || byte.is_ascii_digit());
    if !plain || value.contains(['\n', '\r', '\0']) {
        return Err(Failure::new(
            ErrorKind::Invalid,
            format!("{name:?} is not a valid etcd flag name, or its value has more than one line"),
        ));
    }
    if name == FORCE_NEW_CLUSTER_FLAG {
        // An override applies to every start, so this flag would make the next restart remove every member added since.
        return Err(Failure::new(
            ErrorKind::Invalid,
            format!("{FORCE_NEW_CLUSTER_FLAG} cannot be set as an argument override"),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{fs, sync::Arc};

    use super::*;
    use crate::testing::{
        missing_tools, mk_call, mk_cluster, read_before_state, run_action, run_action_with_before,
    };
    use quorate_domain::inventory::Cluster;

    struct ArgOverrideFixture {
        dir: tempfile::TempDir,
        cluster: Arc<Cluster>,
    }

    impl ArgOverrideFixture {
        /// A fixture whose override file holds `args` before any run starts.
        fn with_overrides(args: &str) -> Self {
            let dir = tempfile::tempdir().unwrap();
            let cluster = Arc::new(mk_cluster(dir.path(), &[1, 2, 3], missing_tools()));
            let bench = Self { dir, cluster };
            fs::create_dir_all(bench.dir.path().join("m1/data/.quorate")).unwrap();
            fs::write(bench.dir.path().join("m1/data/.quorate/args"), args).unwrap();
            bench
        }

        fn override_file_text(&self) -> Option<String> {
            fs::read_to_string(self.dir.path().join("m1/data/.quorate/args")).ok()
        }

        async fn set_cluster_state_arg(
            &self,
            state: &str,
            before: &Value,
        ) -> Result<CallSuccess, Failure> {
            let args = Value::map([("initial-cluster-state", Value::str(state))]);
            let args = [("member", Value::str("m1")), ("args", args)];
            run_action_with_before(&self.cluster, &mk_call("host.service.set_args", &args), before)
                .await
        }

        async fn reset(&self) -> bool {
            let call = mk_call("host.service.reset_args", &[("member", Value::str("m1"))]);
            run_action(&self.cluster, &call).await.unwrap().changed
        }

        async fn capture_before_state(&self) -> Value {
            let call = mk_call("host.service.set_args", &[("member", Value::str("m1"))]);
            read_before_state(&self.cluster, &call).await.unwrap()
        }
    }

    /// Covers requirements E21, E22 (tests/README.md).
    #[tokio::test]
    async fn reset_restores_operator_overrides() {
        let own = "--initial-cluster-state=new\n--log-level=debug\n";
        let bench = ArgOverrideFixture::with_overrides(own);
        let before = bench.capture_before_state().await;
        for state in ["first", "second"] {
            // The second iteration is a retry that finds what the first attempt wrote.
            assert!(bench.set_cluster_state_arg(state, &before).await.unwrap().changed);
            assert_eq!(
                bench.override_file_text().unwrap(),
                format!("--initial-cluster-state={state}\n")
            );
        }
        assert_eq!((bench.reset().await, bench.reset().await), (true, false));
        assert_eq!(bench.override_file_text().unwrap(), own);
    }

    #[tokio::test]
    async fn reset_removes_leftover_overrides() {
        let bench = ArgOverrideFixture::with_overrides("--initial-cluster-state=new\n");
        let before = bench.capture_before_state().await;
        assert!(bench.set_cluster_state_arg("existing", &before).await.unwrap().changed);
        assert!(bench.reset().await);
        assert_eq!(bench.override_file_text(), None);
    }

    /// Covers requirements E8, E21 (tests/README.md).
    #[tokio::test]
    async fn existing_force_flag_blocks_overrides() {
        let own = "--force-new-cluster=true\n";
        let bench = ArgOverrideFixture::with_overrides(own);
        let refused = bench
            .set_cluster_state_arg("existing", &bench.capture_before_state().await)
            .await
            .unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Conflict);
        assert!(refused.message.contains(".quorate/args holds --force-new-cluster"), "{refused}");
        assert!(!bench.reset().await, "the finalizer leaves it as it was found");
        assert_eq!(bench.override_file_text().unwrap(), own);
    }

    /// Covers requirement E16 (tests/README.md).
    #[tokio::test]
    async fn planted_symlinks_are_not_followed() {
        let bench = ArgOverrideFixture::with_overrides("");
        let [ours, theirs] = ["m1/data/.quorate", "theirs"].map(|name| bench.dir.path().join(name));
        let call = mk_call("host.service.reset_args", &[("member", Value::str("m1"))]);
        fs::create_dir(&theirs).unwrap();
        fs::write(theirs.join("args"), "--secret=1").unwrap();
        std::os::unix::fs::symlink(&theirs, ours.join(call.run.to_string())).unwrap();
        assert_eq!(run_action(&bench.cluster, &call).await.unwrap_err().kind, ErrorKind::Denied);
        assert_eq!(bench.override_file_text().unwrap(), "");
        fs::remove_dir_all(&ours).unwrap();
        std::os::unix::fs::symlink(&theirs, &ours).unwrap();
        assert_eq!(files::make_dir(&ours.join("old")).unwrap_err().kind, ErrorKind::Denied);
    }
}

//! Reads the cluster and TLS flags of a running member.
//!
//! If `--force-new-cluster` stays in a unit, environment or file, the next start removes every member that has joined
//! since. This module reads what the process was given and changes nothing.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use crate::host::storage::files;
use quorate_domain::etcd::probe::evidence::Process;

/// Records in `process.forces` where the process was given `--force-new-cluster`, if it was.
pub(crate) fn with_force_source(mut process: Process) -> Process {
    let proc = proc_dir(&process);
    let own = force_new_cluster_source(&process.argv, &environment(&proc), |file| {
        read_in_proc_dir(&proc, file)
    });
    process.forces = own.or(process.forces); // otherwise keep what the service manager reported for the next start
    process
}

/// Whether the process was configured to join an existing cluster. `None` if that cannot be determined, as for a
/// wrapper around etcd.
pub(crate) fn joins_existing_cluster(process: &Process) -> Option<bool> {
    let proc = proc_dir(process);
    is_configured_to_join(&process.argv, &environment(&proc), |file| read_in_proc_dir(&proc, file))
}

/// The process's value for a peer TLS setting, such as `cert-file`.
pub(crate) fn peer_tls_setting(process: &Process, setting: &str) -> Option<String> {
    let proc = proc_dir(process);
    peer_tls_setting_from_args(&process.argv, &environment(&proc), setting, |file| {
        read_config_or_original(&proc, file)
    })
}

/// Like `peer_tls_setting`, for the given arguments and environment.
pub(in crate::host) fn peer_tls_setting_from_args(
    argv: &[String],
    environment: &[String],
    setting: &str,
    read: impl Fn(&str) -> Option<String>,
) -> Option<String> {
    if let Some(file) = config_file(argv, environment) {
        let config: BTreeMap<String, serde_yaml::Value> =
            serde_yaml::from_str(&read(file)?).ok()?;
        let said = config.get("peer-transport-security")?.get(setting)?;
        return said.as_str().map(str::to_owned);
    }
    flag_or_env_value(argv, environment, &format!("peer-{setting}")).map(str::to_owned)
}

/// The process's value for a setting: from its configuration file if it has one, otherwise from its arguments or
/// environment.
pub(in crate::host) fn setting(process: &Process, name: &str) -> Option<String> {
    let proc = proc_dir(process);
    setting_from_args(&process.argv, &environment(&proc), name, |file| {
        read_in_proc_dir(&proc, file)
    })
}

/// Like `setting`, for the given arguments and environment.
pub(in crate::host) fn setting_from_args(
    argv: &[String],
    environment: &[String],
    name: &str,
    read: impl Fn(&Path) -> Option<String>,
) -> Option<String> {
    let Some(file) = config_file(argv, environment) else {
        return flag_or_env_value(argv, environment, name).map(str::to_owned);
    };
    let text = read(Path::new(file))?;
    let parse = |text: &str| serde_yaml::from_str::<serde_yaml::Value>(text).ok();
    // The YAML parser rejects a duplicate key, as left by appending to the file, but etcd uses the last one. So if the
    // file does not parse, parse only the last line with this key.
    let last = || text.lines().rfind(|line| line.starts_with(&format!("{name}:")));
    let config = parse(&text).or_else(|| parse(last()?))?;
    let said = config.get(name)?;
    said.as_str().map(str::to_owned).or_else(|| Some(said.as_i64()?.to_string()))
}

/// The database quota in bytes for the given arguments and environment. `None` if it is unreadable or unlimited.
pub(in crate::host) fn backend_quota_bytes(
    argv: &[String],
    environment: &[String],
    read: impl Fn(&Path) -> Option<String>,
) -> Option<i64> {
    const QUOTA_SETTING: &str = "quota-backend-bytes";
    const DEFAULT_QUOTA_BYTES: i64 = 2 << 30;
    let bytes = match setting_from_args(argv, environment, QUOTA_SETTING, &read) {
        Some(said) => said.parse().ok()?,
        None => match config_file(argv, environment) {
            Some(file) => {
                let is_named = |line: &str| {
                    line.split('#').next().is_some_and(|it| it.contains(QUOTA_SETTING))
                };
                (!read(Path::new(file))?.lines().any(is_named)).then_some(0)?
            }
            None => 0,
        },
    };
    (bytes >= 0).then_some(if bytes == 0 { DEFAULT_QUOTA_BYTES } else { bytes })
}

/// Like [`setting_from_args`], but ignores any configuration file.
pub(crate) fn flag_or_env_value<'a>(
    argv: &'a [String],
    environment: &'a [String],
    name: &str,
) -> Option<&'a str> {
    flag_value(argv, name).or_else(|| env_value(environment, &env_var_for_flag(name)))
}

/// The name of the environment variable that corresponds to an etcd flag.
pub(crate) fn env_var_for_flag(argument: &str) -> String {
    format!("ETCD_{}", argument.to_ascii_uppercase().replace('-', "_"))
}

/// The configuration file that the process was started with.
pub(in crate::host) fn config_file_of(process: &Process) -> Option<String> {
    config_file(&process.argv, &environment(&proc_dir(process))).map(str::to_owned)
}

/// The path through which quorate can reach a file that the process names.
pub(in crate::host) fn path_via_proc(process: &Process, file: &Path) -> PathBuf {
    resolve_in_proc_dir(&proc_dir(process), file)
}

/// Reads a file as the process sees it.
pub(crate) fn read_process_file(process: &Process, file: &Path) -> Option<String> {
    read_in_proc_dir(&proc_dir(process), file)
}

fn proc_dir(process: &Process) -> PathBuf {
    PathBuf::from(format!("/proc/{}", process.pid))
}

fn environment(proc: &Path) -> Vec<String> {
    let raw = fs::read(proc.join("environ")).unwrap_or_default();
    let variables = raw.split(|byte| *byte == 0);
    variables.map(|variable| String::from_utf8_lossy(variable).into_owned()).collect()
}

/// Resolves a path through the process's root or working directory, which may differ from quorate's.
fn resolve_in_proc_dir(proc: &Path, file: &Path) -> PathBuf {
    match file.strip_prefix("/") {
        Ok(rest) => proc.join("root").join(rest),
        Err(_) => proc.join("cwd").join(file),
    }
}

fn read_in_proc_dir(proc: &Path, file: &Path) -> Option<String> {
    files::read_lossy(&resolve_in_proc_dir(proc, file)).ok()
}

/// Reads a configuration file. A member that quorate joined to the cluster still has `<file>.quorate` in its arguments,
/// although quorate has since deleted that copy. This falls back to `<file>`, which differs only in the join settings.
fn read_config_or_original(proc: &Path, file: &str) -> Option<String> {
    read_in_proc_dir(proc, Path::new(file))
        .or_else(|| read_in_proc_dir(proc, Path::new(file.strip_suffix(".quorate")?)))
}

fn is_configured_to_join(
    argv: &[String],
    environment: &[String],
    read: impl Fn(&Path) -> Option<String>,
) -> Option<bool> {
    const CLUSTER_STATE_SETTING: &str = "initial-cluster-state";
    let said = if let Some(file) = config_file(argv, environment) {
        // Unlike a `Value`, a map accepts duplicate keys, as etcd does.
        let config: BTreeMap<String, serde_yaml::Value> =
            serde_yaml::from_str(&read(Path::new(file))?).ok()?;
        config.get(CLUSTER_STATE_SETTING).and_then(serde_yaml::Value::as_str).map(str::to_owned)
    } else {
        flag_or_env_value(argv, environment, CLUSTER_STATE_SETTING).map(str::to_owned)
    };
    let is_etcd = || Path::new(argv.first()?).file_name().filter(|name| *name == "etcd");
    match said {
        Some(said) => Some(said == "existing"),
        None => is_etcd().map(|_| false),
    }
}

/// Describes where `--force-new-cluster` is set, if it is. With a configuration file, etcd ignores other arguments and
/// variables.
pub(in crate::host) fn force_new_cluster_source(
    argv: &[String],
    environment: &[String],
    read: impl Fn(&Path) -> Option<String>,
) -> Option<String> {
    if let Some(file) = config_file(argv, environment) {
        let text = read(Path::new(file))?;
        let parse = |text: &str| serde_yaml::from_str::<serde_yaml::Value>(text).ok();
        // The YAML parser rejects a duplicate key, as left by appending to the file, but etcd uses the last one. So if
        // the file does not parse, parse only the last line with this key.
        let last = || text.lines().rfind(|line| line.starts_with("force-new-cluster"));
        let config = parse(&text).or_else(|| parse(last()?))?;
        let value = config.get("force-new-cluster")?;
        // etcd reads YAML 1.1, which has more spellings of `true`.
        let is_yes = |word: &str| ["y", "yes", "on"].contains(&&*word.to_ascii_lowercase());
        let is_set = value.as_bool() == Some(true) || value.as_str().is_some_and(is_yes);
        return is_set.then(|| format!("in its configuration file {file}"));
    }
    if flag_value(argv, "force-new-cluster").is_some_and(is_true) {
        return Some("in its arguments".into());
    }
    let is_set = env_value(environment, "ETCD_FORCE_NEW_CLUSTER").is_some_and(is_true);
    is_set.then(|| "as ETCD_FORCE_NEW_CLUSTER in its environment".into())
}

pub(in crate::host) fn config_file<'a>(
    argv: &'a [String],
    environment: &'a [String],
) -> Option<&'a str> {
    flag_value(argv, "config-file").or_else(|| env_value(environment, "ETCD_CONFIG_FILE"))
}

fn env_value<'a>(environment: &'a [String], name: &str) -> Option<&'a str> {
    environment.iter().find_map(|one| one.strip_prefix(name)?.strip_prefix('='))
}

/// A flag's value, from `--flag=value` or `--flag value`. A flag without a value yields `true`.
fn flag_value<'a>(argv: &'a [String], name: &str) -> Option<&'a str> {
    let mut words = argv.iter().map(String::as_str).peekable();
    let mut given = None; // the last one counts
    while let Some(word) = words.next() {
        let bare = word.strip_prefix("--").or_else(|| word.strip_prefix('-'));
        let Some(rest) = bare.and_then(|word| word.strip_prefix(name)) else { continue };
        if let Some(value) = rest.strip_prefix('=') {
            given = Some(value);
        } else if rest.is_empty() {
            given = Some(words.next_if(|next| !next.starts_with('-')).unwrap_or("true"));
        }
    }
    given
}

/// Whether a boolean flag is set. Only Go's spellings of false and an empty value count as unset. `flag_value` may
/// return an unrelated argument that follows a bare flag, and the flag is set in that case.
fn is_true(text: &str) -> bool {
    !matches!(text, "0" | "f" | "F" | "false" | "FALSE" | "False" | "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_config_copy_uses_original() {
        let own = tempfile::NamedTempFile::new().unwrap();
        fs::write(&own, "a: 1\na: 2\npeer-transport-security: {cert-file: /crt}\n").unwrap();
        let process = Process {
            pid: std::process::id(),
            started_at: None,
            argv: vec!["etcd".into(), format!("--config-file={}.quorate", own.path().display())],
            is_not_accepting_connections: false,
            forces: None,
            clients: Vec::new(),
        };
        assert_eq!(peer_tls_setting(&process, "cert-file").as_deref(), Some("/crt"));
    }

    #[track_caller]
    fn assert_force_source(argv: &str, environment: &str, expect: Option<&str>) {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let file = |path: &Path| {
            let is_set = path.ends_with("forced.yaml");
            Some(format!("name: m1\nforce-new-cluster: {is_set}\n"))
        };
        let found = force_new_cluster_source(&words(argv), &words(environment), file);
        assert_eq!(found.is_some(), expect.is_some(), "{argv} {environment}: {found:?}");
        assert!(found.unwrap_or_default().contains(expect.unwrap_or_default()));
    }

    /// Covers requirement E8 (tests/README.md).
    #[test]
    fn force_flag_is_found_in_process() {
        assert_force_source("etcd --name m1", "HOME=/", None);
        assert_force_source("etcd --force-new-cluster", "", Some("arguments"));
        assert_force_source("etcd -force-new-cluster=true --name m1", "", Some("arguments"));
        assert_force_source("etcd --force-new-cluster --name m1", "", Some("arguments"));
        assert_force_source("etcd --force-new-cluster=false", "ETCD_NAME=m1", None);
        assert_force_source("etcd --force-new-cluster --force-new-cluster=false", "", None);
        assert_force_source("etcd", "HOME=/ ETCD_FORCE_NEW_CLUSTER=true", Some("environment"));
        assert_force_source("etcd", "ETCD_FORCE_NEW_CLUSTER=false", None);
        assert_force_source("etcd --config-file /etc/forced.yaml", "", Some("/etc/forced.yaml"));
        assert_force_source("etcd", "ETCD_CONFIG_FILE=forced.yaml", Some("forced.yaml"));
        // With a configuration file, both the flag and the variable are ignored.
        let both = "etcd --config-file=/etc/plain.yaml --force-new-cluster";
        assert_force_source(both, "ETCD_FORCE_NEW_CLUSTER=true", None);
    }

    #[test]
    fn missing_quota_uses_etcd_default() {
        let argv = ["etcd", "--config-file=/etc/etcd.yaml"].map(str::to_owned);
        for (text, bytes) in [
            (Some("name: m1\n# quota-backend-bytes: 1\n"), Some(2 << 30)),
            (Some("quota-backend-bytes: 4096\n"), Some(4096)),
            (Some("quota-backend-bytes: 8e9\n"), None),
            (None, None),
        ] {
            assert_eq!(
                backend_quota_bytes(&argv, &[], |_| text.map(str::to_owned)),
                bytes,
                "{text:?}"
            );
        }
    }

    /// Covers requirement E8 (tests/README.md).
    #[test]
    fn last_duplicate_key_wins() {
        let argv = ["etcd".to_owned(), "--config-file=etcd.yaml".to_owned()];
        for (first, last) in [(false, true), (true, false)] {
            let text = format!("force-new-cluster: {first}\nforce-new-cluster: {last}\n");
            assert_eq!(
                force_new_cluster_source(&argv, &[], |_| Some(text.clone())).is_some(),
                last
            );
        }
    }

    /// Covers requirements E7, E19 (tests/README.md).
    #[test]
    fn join_setting_is_detected() {
        let check = |argv: &str, environment: &str, expect| {
            let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
            let file = |_: &Path| Some("name: m1\ninitial-cluster-state: existing\n".to_owned());
            assert_eq!(
                is_configured_to_join(&words(argv), &words(environment), file),
                expect,
                "{argv}"
            );
        };
        let last =
            "/bin/etcd --initial-cluster-state=new --name m1 --initial-cluster-state=existing";
        check(last, "", Some(true));
        check("/bin/etcd --name m1 --initial-cluster-state new", "", Some(false));
        check("/bin/etcd --name m1", "", Some(false));
        check("/bin/etcd", "ETCD_INITIAL_CLUSTER_STATE=existing", Some(true));
        check("/bin/etcd --config-file=x --initial-cluster-state=new", "", Some(true));
        check("/bin/bash /opt/run-etcd", "", None);
    }

    #[test]
    fn process_environment_is_read() {
        let mut child = std::process::Command::new("sleep")
            .arg("60")
            .env("ETCD_FORCE_NEW_CLUSTER", "true")
            .spawn()
            .unwrap();
        let pid = child.id();
        let shown = || {
            let argv = vec!["sleep".into()];
            with_force_source(Process {
                pid,
                started_at: None,
                argv,
                is_not_accepting_connections: false,
                forces: None,
                clients: Vec::new(),
            })
            .forces
        };
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
        // The child has the test's environment until it calls exec.
        while shown().is_none() {
            assert!(std::time::Instant::now() < deadline);
            std::thread::yield_now();
        }
        child.kill().unwrap();
        child.wait().unwrap();
    }
}

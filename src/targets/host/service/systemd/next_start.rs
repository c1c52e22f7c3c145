//! Works out the settings that a unit would give etcd at its next start. They may differ from those of the running
//! process.
//!
//! Scripts that the unit runs are not inspected.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use regex::{Captures, Regex};

use super::shown::UnitProperties;
use crate::host::{process::member_flags, storage::files};

/// The arguments and environment of a unit's next start.
pub(super) struct UnitStartConfig {
    shown: UnitProperties,
    argv: Vec<String>,
    environment: Vec<String>,
}

impl UnitStartConfig {
    /// Works out the arguments and environment of the unit's next start from its properties. `inherited` is the output
    /// of `systemctl show-environment`. Blocks on file I/O, as do the other methods.
    pub(super) fn from_properties(shown: UnitProperties, inherited: &str) -> Self {
        let inherited = inherited.lines().filter_map(|line| line.split_once('='));
        let inherited = inherited
            .map(|(name, value)| (name.to_owned(), value.replace("$'", "").replace('\'', "")));
        let mut variables: BTreeMap<_, _> = inherited.chain(unit_environment(&shown)).collect();
        for unset in shown.get("UnsetEnvironment").split_whitespace() {
            variables.remove(unset);
        }
        if let state @ [_, ..] =
            &shown.get("StateDirectory").split_whitespace().collect::<Vec<_>>()[..]
        {
            let dirs = format!("/var/lib/{}", state.join(":/var/lib/"));
            variables.entry("STATE_DIRECTORY".into()).or_insert(dirs);
        }
        let argv = expand_command(shown.get("ExecStart"), &mut variables);
        let environment = variables.iter().map(|(name, value)| format!("{name}={value}")).collect();
        Self { shown, argv, environment }
    }

    /// Where the next start would get `--force-new-cluster` from, if it would.
    pub(super) fn force_new_cluster_source(&self) -> Option<String> {
        let place =
            member_flags::force_new_cluster_source(&self.argv, &self.environment, |file| {
                self.read_file(file)
            })?;
        Some(format!(
            "{place} from the next start on; see `systemctl cat {}` and `systemctl show-environment`",
            self.shown.id()
        ))
    }

    /// A message if the next start would use other directories than these, as after a manual restore.
    pub(super) fn data_dir_mismatch(
        &self,
        data_dir: &Path,
        wal_dir: Option<&Path>,
    ) -> Option<String> {
        let usual = data_dir.join("member/wal");
        let places =
            [("data-dir", "data_dir", data_dir), ("wal-dir", "wal_dir", wal_dir.unwrap_or(&usual))];
        places.into_iter().find_map(|(flag, key, dir)| {
            Some(format!(
                "{} would start etcd on {}, but `{key}` in the inventory is {}. Correct the unit or the inventory",
                self.shown.id(),
                self.differing_dir(flag, dir)?.display(),
                dir.display()
            ))
        })
    }

    /// The member's `--name`, if the unit starts etcd directly so that no wrapper can change it.
    pub(super) fn member_name(&self) -> Option<String> {
        let named =
            member_flags::setting_from_args(&self.argv, &self.environment, "name", |file| {
                self.read_file(file)
            });
        named.filter(|name| self.uses_host_paths() && !matches!(name.as_str(), "" | "true"))
    }

    /// Whether etcd gets `initial-cluster-state=existing`, if the unit starts it directly.
    pub(super) fn joins_cluster(&self) -> Option<bool> {
        let read = |file: &Path| self.read_file(file);
        let is_readable = member_flags::config_file(&self.argv, &self.environment)
            .is_none_or(|file| read(Path::new(file)).is_some());
        let state = member_flags::setting_from_args(
            &self.argv,
            &self.environment,
            "initial-cluster-state",
            read,
        );
        (is_readable && self.uses_host_paths()).then(|| state.as_deref() == Some("existing"))
    }

    /// The database quota in bytes, if the unit starts etcd directly.
    pub(super) fn backend_quota_bytes(&self) -> Option<i64> {
        member_flags::backend_quota_bytes(&self.argv, &self.environment, |file| {
            self.read_file(file)
        })
        .filter(|_| self.uses_host_paths())
    }

    /// The member's peer client certificate and key.
    pub(super) fn peer_cert_and_key(&self) -> Option<(Vec<u8>, Vec<u8>)> {
        let file = |setting| {
            let read = |file: &str| self.read_file(Path::new(file));
            let named = member_flags::peer_tls_setting_from_args(
                &self.argv,
                &self.environment,
                setting,
                read,
            )?;
            self.read_file(&self.map_bind_path(self.resolve_path(Path::new(&named))))
                .map(String::into_bytes)
        };
        let certificate = file("client-cert-file").or_else(|| file("cert-file"));
        certificate.zip(file("client-key-file").or_else(|| file("key-file")))
    }

    /// The directory that `flag` names, if it differs from `dir`.
    fn differing_dir(&self, flag: &str, dir: &Path) -> Option<PathBuf> {
        let named = member_flags::setting_from_args(&self.argv, &self.environment, flag, |file| {
            self.read_file(file)
        });
        // An unset variable in `ExecStart` expands to nothing, so the flag reads as "" (`--flag=`) or "true" (bare
        // `--flag`). Neither names a directory.
        let named = named.filter(|named| !matches!(named.as_str(), "" | "true"))?;
        let named = self.map_bind_path(self.resolve_path(Path::new(&named)));
        let place = |dir: &Path| fs::metadata(dir).ok().map(|dir| (dir.dev(), dir.ino()));
        let is_same = named == dir || place(&named).is_some_and(|it| Some(it) == place(dir));
        // A path inside a container, or in a unit with its own mounts, may not be a host path. Report such a path only
        // if the host has etcd data there.
        let is_ours = self.uses_host_paths() || named.join("member").exists();
        (!is_same && is_ours).then_some(named)
    }

    /// Maps a path in the unit to the host through `BindPaths`, whose entries have the form `SOURCE:TARGET:OPTION`.
    fn map_bind_path(&self, path: PathBuf) -> PathBuf {
        let behind = |bind: &str| {
            let mut parts = bind.trim_start_matches('-').split(':');
            let (source, target) = (parts.next()?, parts.next()?);
            Some(Path::new(source).join(path.strip_prefix(target).ok()?))
        };
        let binds = self.shown.get("BindPaths").split_whitespace();
        binds.filter_map(behind).next_back().unwrap_or(path)
    }

    fn uses_host_paths(&self) -> bool {
        let program = split_shell_words(self.shown.get("ExecStart"))
            .find_map(|word| word.strip_prefix("path="));
        program.is_some_and(|program| Path::new(program).ends_with("etcd"))
            && ["RootDirectory", "RootImage", "BindPaths"]
                .iter()
                .all(|key| self.shown.get(key).is_empty())
    }

    fn resolve_path(&self, file: &Path) -> PathBuf {
        // Strip the prefix (`-` or `!`) with which systemd marks a working directory that may be missing.
        let folder = self.shown.get("WorkingDirectory").trim_start_matches(['-', '!']);
        Path::new("/").join(folder).join(file)
    }

    fn read_file(&self, file: &Path) -> Option<String> {
        files::read_lossy(&self.resolve_path(file)).ok()
    }
}

/// Splits and expands a command as `env` or a shell would. Assignments in it are added to `variables`.
fn expand_command(text: &str, variables: &mut BTreeMap<String, String>) -> Vec<String> {
    static VARIABLE_REFERENCE_PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"\$+\{?([[:word:]]+)(?::?-([^}]*)\}|\})?").expect("it is a pattern")
    });
    let mut argv = Vec::new();
    for word in split_shell_words(text) {
        let value = |named: &Captures<'_>| {
            let given = variables.get(&named[1]).filter(|given| !given.is_empty());
            given.map_or(named.get(2).map_or("", |usual| usual.as_str()), String::as_str).to_owned()
        };
        let filled = VARIABLE_REFERENCE_PATTERN.replace_all(word, value).into_owned();
        for word in split_shell_words(&filled) {
            match word.split_once('=').filter(|_| !word.starts_with('-')) {
                Some((name, value)) => {
                    variables.insert(name.into(), value.replace(QUOTES, ""));
                }
                None => argv.push(word.replace(QUOTES, "")),
            }
        }
    }
    argv
}

/// The unit's environment. Values from environment files take precedence. Blocks on file I/O.
pub(super) fn unit_environment(shown: &UnitProperties) -> BTreeMap<String, String> {
    // systemd quotes an assignment that contains spaces.
    let own = shown.get("Environment").split('"').enumerate();
    let own = own.flat_map(|(n, part)| part.split(move |c| c == ' ' && n % 2 == 0));
    // Each path may contain spaces, and is followed by `(ignore_errors=…)`.
    let files = shown.get("EnvironmentFiles").split(" (ignore_errors=");
    let files = files.filter_map(|part| part.get(part.find('/')?..));
    let texts = files.flat_map(expand_glob).filter_map(|file| files::read_lossy(&file).ok());
    let lines: Vec<String> = texts.flat_map(|text| parse_env_file(&text)).collect();
    let pairs = own.chain(lines.iter().map(String::as_str)).filter_map(|one| one.split_once('='));
    let bare = |text: &str| text.trim().trim_matches(QUOTES).to_owned();
    pairs.map(|(name, value)| (bare(name), bare(value))).collect()
}

/// The files that match a glob pattern, sorted.
fn expand_glob(name: &str) -> Vec<PathBuf> {
    let mut found = vec![PathBuf::from("/")];
    for part in name.split('/').filter(|part| !part.is_empty()) {
        let pattern = regex::escape(part).replace(r"\*", ".*").replace(r"\?", ".");
        let pattern = pattern
            .replace(r"\[!", "[^")
            .replace(r"\[", "[")
            .replace(r"\]", "]")
            .replace(r"\-", "-");
        let pattern = part.contains(['*', '?', '[']).then(|| Regex::new(&format!("^{pattern}$")));
        let Some(Ok(pattern)) = pattern else {
            found = found.iter().map(|path| path.join(part)).collect();
            continue;
        };
        let fits = |name: &str| {
            pattern.is_match(name) && (part.starts_with('.') || !name.starts_with('.'))
        };
        let entries = found.iter().flat_map(fs::read_dir).flatten().flatten();
        let entries = entries.filter(|entry| fits(&entry.file_name().to_string_lossy()));
        found = entries.map(|entry| entry.path()).collect();
        found.sort();
    }
    found
}

const QUOTES: [char; 2] = ['"', '\''];

/// The assignments in an environment file. A quoted value can span several lines.
fn parse_env_file(text: &str) -> Vec<String> {
    let is_open = |one: &&mut String| {
        let value = one.split_once('=').map_or("", |(_, value)| value.trim());
        QUOTES.iter().any(|quote| value.starts_with(*quote) && value.matches(*quote).count() == 1)
    };
    let mut all: Vec<String> = Vec::new();
    for line in super::text::logical_lines(text) {
        match all.last_mut().filter(is_open) {
            Some(open) => open.extend([" ", &line]),
            None => all.push(line),
        }
    }
    all
}

fn split_shell_words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| c.is_whitespace() || ";&|()".contains(c));
    words.map(|word| word.trim_matches(QUOTES)).filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn force_source_of(shown: &UnitProperties, inherited: &str) -> Option<String> {
        UnitStartConfig::from_properties(shown.clone(), inherited).force_new_cluster_source()
    }

    /// Covers requirement E21 (tests/README.md).
    #[test]
    fn changed_host_data_dir_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let (at, own) = (dir.path().to_str().unwrap(), dir.path().join("own"));
        fs::create_dir_all(own.join("member")).unwrap();
        fs::create_dir_all(dir.path().join("restored/member")).unwrap();
        std::os::unix::fs::symlink("own", dir.path().join("link")).unwrap();
        fs::write(dir.path().join("etcd.yml"), "data-dir: restored").unwrap();
        fs::write(dir.path().join("latin"), b"# ge\xe4ndert\nETCD_DATA_DIR=restored\n").unwrap();
        for (program, argv, more, expect) in [
            ("etcd", "", "", false),
            ("etcd", "--data-dir=@/own/", "", false),
            ("etcd", "--data-dir link", "", false),
            ("etcd", "--data-dir=@/restored", "", true),
            ("etcd", "--data-dir=@/new", "", true),
            ("etcd", "", "Environment=ETCD_DATA_DIR=@/restored", true),
            ("etcd", "--config-file=etcd.yml --data-dir=own", "", true),
            ("sh", "-c etcd --data-dir=@/restored", "", true),
            ("etcd", "--data-dir ${OF_SYSTEMD} --name m1", "", false),
            ("etcd", "--data-dir ${STATE_DIRECTORY}/own", "StateDirectory=../..@", false),
            ("etcd", "", "EnvironmentFiles=@/latin (ignore_errors=no)", true),
            ("etcd", "--data-dir=@/own --wal-dir=@/log", "", true),
            ("etcd", "--data-dir=@/own --wal-dir=@/own/member/wal", "", false),
            ("podman", "run etcd --data-dir=/etcd-data", "", false),
            ("etcd", "--data-dir=/etcd-data", "BindPaths=@/own:/etcd-data:rbind", false),
        ] {
            let shown = format!(
                "ExecStart={{ path=/bin/{program} ; argv[]=/bin/{program} {argv} ; ignore_errors=no }}\n\
                 WorkingDirectory=@\n{more}\n"
            );
            let next = UnitStartConfig::from_properties(
                UnitProperties::parse(&shown.replace('@', at)),
                "",
            );
            assert_eq!(
                next.data_dir_mismatch(&own, None).is_some(),
                expect,
                "{program} {argv} {more}"
            );
        }
    }

    #[track_caller]
    fn assert_forces_new_cluster(argv: &str, environment: &str, file: &str, expect: bool) {
        let dir = tempfile::tempdir().unwrap();
        let at = dir.path().to_str().unwrap();
        fs::write(dir.path().join("the default"), file.replace('@', at)).unwrap();
        fs::write(dir.path().join("etcd.yml"), "force-new-cluster: yes").unwrap();
        let shown = UnitProperties::parse(&format!(
            "ExecStart={{ path=/bin/etcd ; argv[]=/bin/etcd {argv} ; ignore_errors=no }}\n\
             Environment={environment}\nEnvironmentFiles=/none (ignore_errors=yes)\n\
             EnvironmentFiles={at}/the default (ignore_errors=yes)\nWorkingDirectory=!{at}\n"
        ));
        assert_eq!(force_source_of(&shown, "PATH=/bin").is_some(), expect);
    }

    /// Covers requirement E8 (tests/README.md).
    #[test]
    fn force_flag_found_inherited_or_globbed() {
        let flag = "ETCD_FORCE_NEW_CLUSTER=true";
        assert!(force_source_of(&UnitProperties::parse(""), flag).is_some());
        assert!(
            force_source_of(
                &UnitProperties::parse("Environment=ETCD_FORCE_NEW_CLUSTER=false"),
                flag
            )
            .is_none()
        );
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("10-once.env"), flag).unwrap();
        for (name, expect) in [("*.env", true), ("[0-9]?-once.*", true), ("*.conf", false)] {
            let shown =
                UnitProperties::parse(&format!("EnvironmentFiles={}/{name}", dir.path().display()));
            assert_eq!(force_source_of(&shown, "").is_some(), expect, "{name}");
        }
    }

    /// Covers requirement E8 (tests/README.md).
    #[test]
    fn force_flag_found_in_unit_settings() {
        assert_forces_new_cluster("$ARGS", "ARGS=", "#ETCD_FORCE_NEW_CLUSTER=true", false);
        assert_forces_new_cluster("--force-new-cluster", "", "", true);
        assert_forces_new_cluster(
            "$ARGS",
            "A=1 \"ARGS=--name m1 --force-new-cluster\" B=2",
            "",
            true,
        );
        assert_forces_new_cluster(
            "${ARGS}",
            "ARGS=",
            "ARGS=\"--name m1 \\\n --force-new-cluster\"",
            true,
        );
        assert_forces_new_cluster("$ARGS", "", "ARGS='--name m1\n --force-new-cluster'\nA=1", true);
        assert_forces_new_cluster("", "", "UNUSED=--force-new-cluster", false);
        assert_forces_new_cluster("", "ETCD_FORCE_NEW_CLUSTER=true", "", true);
        assert_forces_new_cluster(
            "",
            "ETCD_FORCE_NEW_CLUSTER=true",
            "ETCD_FORCE_NEW_CLUSTER=\"false\"",
            false,
        );
        assert_forces_new_cluster("", "", "ETCD_CONFIG_FILE=@/etcd.yml", true);
    }

    /// Covers requirement E8 (tests/README.md).
    #[test]
    fn force_flag_found_behind_wrappers() {
        assert_forces_new_cluster("ETCD_FORCE_NEW_CLUSTER=true etcd", "", "", true);
        assert_forces_new_cluster(
            "ETCD_FORCE_NEW_CLUSTER=false etcd",
            "ETCD_FORCE_NEW_CLUSTER=true",
            "",
            false,
        );
        assert_forces_new_cluster(
            "-c \"export ETCD_FORCE_NEW_CLUSTER='1'; exec etcd\"",
            "",
            "",
            true,
        );
        assert_forces_new_cluster("-c etcd --force-new-cluster; true", "", "", true);
        assert_forces_new_cluster("-c etcd --force-new-cluster=false&&true", "", "", false);
        assert_forces_new_cluster("--force-new-cluster=$${F:-false}", "", "", false);
        assert_forces_new_cluster("--force-new-cluster=$${F:-false}", "F=true", "", true);
        let unset = UnitProperties::parse("UnsetEnvironment=ETCD_FORCE_NEW_CLUSTER");
        assert!(force_source_of(&unset, "ETCD_FORCE_NEW_CLUSTER=true").is_none());
        assert_forces_new_cluster("--config-file=${C}/etcd.yml", "", "C=@", true);
        assert_forces_new_cluster("--config-file etcd.yml", "", "", true);
        assert_forces_new_cluster("--config-file other.yml", "", "", false);
    }

    #[test]
    fn bind_mount_counts_as_repointed() {
        let dir = tempfile::tempdir().unwrap();
        let [data, kept] = ["data", "kept"].map(|name| dir.path().join(name));
        fs::create_dir_all(kept.join("member")).unwrap();
        let (to, from) = (data.display(), kept.display());
        let shown = UnitProperties::parse(&format!(
            "Id=etcd.service\nEnvironment=ETCD_DATA_DIR={to}\nBindPaths={from}:{to}:rbind\n"
        ));
        let next = UnitStartConfig::from_properties(shown, "");
        assert!(next.data_dir_mismatch(&data, None).is_some_and(|why| why.contains("kept")));
        assert_eq!(next.data_dir_mismatch(&kept, None), None);
    }
}

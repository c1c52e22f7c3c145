//! `quorate init` describes live clusters, and `quorate doctor --config` checks the result.

mod endpoints;
mod hosts;
mod kubernetes;

use std::{fs, path::Path, process::Command};

use serde_json::Value;

use crate::harness::{LabEtcd, QUORATE_BINARY, TestDir};

/// A finished command.
#[derive(Debug)]
pub(crate) struct InitCliOutput {
    code: i32,
    stdout: String,
    stderr: String,
}

fn run_quorate(args: &[&str], env: &[(&str, &str)]) -> InitCliOutput {
    let mut command = Command::new(QUORATE_BINARY);
    command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command.envs([("ETCDCTL_DIAL_TIMEOUT", "1m"), ("ETCDCTL_COMMAND_TIMEOUT", "1m")]);
    let output = command.args(args).envs(env.iter().copied()).output().unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    eprintln!("$ quorate {}\n{stdout}{stderr}", args.join(" "));
    InitCliOutput { code: output.status.code().unwrap(), stdout, stderr }
}

pub(crate) fn run_init(args: &[&str], env: &[(&str, &str)]) -> InitCliOutput {
    run_quorate(&[&["init"], args].concat(), env)
}

/// Saves a configuration and passes its path as the last argument.
fn run_with_config_file(args: &[&str], config: &str) -> InitCliOutput {
    let dir = TestDir::new("init");
    let file = dir.join("quorate.yaml");
    fs::write(&file, config).unwrap();
    let output = run_quorate(&[args, &[path_str(&file)]].concat(), &[]);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "no store is created");
    output
}

fn run_doctor(config: &str) -> InitCliOutput {
    run_with_config_file(&["doctor", "--config"], config)
}

impl InitCliOutput {
    /// The printed clusters, which must pass `check` and be in `observe` mode.
    #[track_caller]
    pub(crate) fn checked_clusters(&self) -> Vec<Value> {
        self.checked_clusters_in_mode("observe")
    }

    #[track_caller]
    pub(crate) fn checked_clusters_in_mode(&self, mode: &str) -> Vec<Value> {
        assert_eq!(self.code, 0);
        assert_eq!(run_with_config_file(&["check", "--format=concise"], &self.stdout).code, 0);
        let config: Value = serde_yaml::from_str(&self.stdout).unwrap();
        let clusters = config["clusters"].as_array().unwrap().clone();
        assert!(clusters.iter().all(|cluster| cluster["mode"] == mode));
        for cluster in clusters.iter().filter(|cluster| cluster["etcd"].is_object()) {
            assert_eq!(cluster["schedule"]["etcd-backup"], "1h");
            assert_eq!(cluster["etcd"]["backups"]["keep"]["weekly"], 2);
        }
        clusters
    }

    /// The keys that are marked as guesses.
    #[track_caller]
    pub(crate) fn guessed_keys(&self) -> Vec<&str> {
        assert_eq!(self.code, 0);
        let marked = self.stdout.lines().filter(|line| line.contains("# GUESS"));
        marked.map(|line| line.trim().split(':').next().unwrap()).collect()
    }

    #[track_caller]
    pub(crate) fn assert_error(&self, code: i32, message: &str) {
        assert_eq!((self.code, self.stdout.as_str()), (code, ""));
        assert!(self.stderr.contains(message), "{message}");
    }

    #[track_caller]
    fn assert_failed_check(&self, message: &str) {
        assert_eq!(self.code, 1);
        assert!(
            self.stdout.lines().any(|it| it.contains("FAIL") && it.contains(message)),
            "{message}"
        );
    }
}

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// etcdctl's flags for a cluster.
fn etcdctl_flags(etcd: &LabEtcd) -> Vec<String> {
    let urls: Vec<&str> = etcd.members().iter().map(|member| member.client.as_str()).collect();
    let files = etcd.certs().into_iter().flat_map(|certs| {
        let [cert, key] = ["crt", "key"].map(|kind| certs.file("client", kind));
        [("cacert", certs.ca()), ("cert", cert), ("key", key)]
    });
    let files = files.map(|(flag, file)| format!("--{flag}={}", file.display()));
    files.chain([format!("--endpoints={}", urls.join(","))]).collect()
}

/// Runs `init` on all endpoints of a cluster.
pub(crate) fn run_init_on_etcd(etcd: &LabEtcd, more: &[&str]) -> InitCliOutput {
    let flags = etcdctl_flags(etcd);
    run_init(&flags.iter().map(String::as_str).chain(more.iter().copied()).collect::<Vec<_>>(), &[])
}

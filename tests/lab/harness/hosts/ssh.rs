//! Runs commands on the machines over SSH, with pinned host keys.
//!
//! The generated SSH configuration names the hosts `h1`, `h2` and so on. One key admits `root` and the user `quorate`,
//! who can run `sudo -n`.

use std::{
    fmt::Write as _,
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::harness::{Hosts, Tools};

/// The way onto the machines of one test.
#[derive(Clone, Debug)]
pub(crate) struct Shell {
    config: PathBuf,
}

impl Shell {
    /// Makes a host key for every machine, and the configuration that knows them.
    #[track_caller]
    pub(in crate::harness) fn write(dir: &Path, hosts: &Hosts) -> Self {
        let (config, known) = (dir.join("ssh_config"), dir.join("known_hosts"));
        let (mut names, mut keys) = (String::new(), String::new());
        for n in 1..=hosts.count() {
            let (key, address) = (dir.join(format!("h{n}.key")), hosts.address(n));
            let made = Command::new("ssh-keygen")
                .args(["-q", "-t", "ed25519", "-N", "", "-C", &format!("h{n}"), "-f"])
                .arg(&key)
                .status();
            assert!(made.unwrap().success());
            let public = fs::read_to_string(key.with_extension("key.pub")).unwrap();
            write!(keys, "{address} {public}").unwrap();
            writeln!(names, "Host h{n}\n  HostName {address}").unwrap();
        }
        fs::write(&known, keys).unwrap();
        // Made with the system that the machines boot from; users of all of them have it.
        let identity = Tools::host_root().join("home/quorate/.ssh/id_ed25519");
        // The default exchange of keys takes many times the processor of this one.
        let common = format!(
            "Host *\n  User quorate\n  IdentityFile {}\n  IdentitiesOnly yes\n  \
             UserKnownHostsFile {}\n  StrictHostKeyChecking yes\n  BatchMode yes\n  \
             ConnectTimeout 3\n  KexAlgorithms curve25519-sha256\n",
            identity.display(),
            known.display()
        );
        fs::write(&config, names + &common).unwrap();
        Self { config }
    }

    /// For `ssh -F`.
    pub(crate) fn config(&self) -> &Path {
        &self.config
    }

    /// Runs a command on machine `n` as root; what it printed. It has to succeed.
    #[track_caller]
    pub(crate) fn run(&self, n: u8, command: &str) -> String {
        self.ask(n, command).unwrap_or_else(|said| panic!("h{n}: {command}: {said}"))
    }

    /// The same where it may fail; the error is what was said on stderr.
    pub(crate) fn ask(&self, n: u8, command: &str) -> Result<String, String> {
        self.ask_as("root", n, command)
    }

    /// The same as another user.
    pub(crate) fn ask_as(&self, user: &str, n: u8, command: &str) -> Result<String, String> {
        self.feed(user, n, command, b"")
    }

    /// Writes a file on machine `n`, and the folders above it.
    #[track_caller]
    pub(crate) fn write_file(&self, n: u8, path: &str, content: impl AsRef<[u8]>) {
        let command = format!("install -D -m 644 /dev/stdin '{path}'");
        self.feed("root", n, &command, content.as_ref())
            .unwrap_or_else(|said| panic!("h{n}: {path}: {said}"));
    }

    /// Copies what is in a folder into machine `n`, from its root on, and runs a command after it.
    #[track_caller]
    pub(crate) fn unpack(&self, n: u8, folder: &Path, command: &str) {
        let packed = Command::new("tar").arg("-C").arg(folder).args(["-c", "."]).output().unwrap();
        assert!(packed.status.success(), "{}", folder.display());
        let command = format!(
            "tar -C / -x --no-same-owner --no-overwrite-dir --keep-directory-symlink && {command}"
        );
        self.feed("root", n, &command, &packed.stdout)
            .unwrap_or_else(|said| panic!("h{n}: {said}\nfrom: {command}"));
    }

    fn feed(&self, user: &str, n: u8, command: &str, input: &[u8]) -> Result<String, String> {
        let mut child = Command::new("ssh")
            .arg("-F")
            .arg(&self.config)
            .args([&format!("{user}@h{n}"), "--", command])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // A command that reads nothing may have ended: its status tells.
        drop(child.stdin.take().expect("piped").write_all(input));
        let output = child.wait_with_output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(format!("{}: {}", output.status, text(&output.stderr)))
        }
    }
}

//! The manual's trial on one machine, as it is printed, followed by "Practice a rebuild".

use std::{env, fs, path::Path, process::Command, thread, time::Duration};

use regex::Regex;

use crate::{
    deployment::POLL_INTERVAL,
    harness::{
        Daemon, HostNamespaces, LabTools, TestDir, eventually_some, program_under_test, repo_path,
    },
};

const PATIENCE: Duration = Duration::from_mins(5);
const ETCDCTL: &str = "etcdctl --endpoints=127.0.0.1:23791";

/// The reader's terminal. Its members are stopped on drop.
struct Terminal(TestDir);

impl Terminal {
    /// The output of a script, or its errors.
    fn try_run(&self, script: &str) -> Result<String, String> {
        let program = program_under_test();
        let folders = [Path::new(&program), &LabTools::find().etcdctl]
            .map(|it| it.parent().unwrap().display());
        let path = format!("{}:{}:{}", folders[0], folders[1], env::var("PATH").unwrap());
        let mut shell = Command::new("bash");
        let output = shell
            .args(["-ec", script])
            .env("PATH", path)
            .current_dir(self.0.path())
            .output()
            .unwrap();
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        if output.status.success() { Ok(stdout) } else { Err(stdout + &stderr) }
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|output| panic!("{script}\n{output}"))
    }

    /// Repeats a command until its output matches, and returns the match.
    #[track_caller]
    fn await_output(&self, script: &str, pattern: &str) -> String {
        let pattern = Regex::new(pattern).unwrap();
        eventually_some(PATIENCE, &format!("`{script}` prints {pattern}"), || {
            thread::sleep(POLL_INTERVAL);
            Some(pattern.find(&self.try_run(script).ok()?)?.as_str().to_owned())
        })
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{:?}", self.try_run("quorate why prod"));
        }
        drop(self.try_run("for m in m1 m2 m3; do ./etcd-service $PWD stop $m; done"));
    }
}

/// The section of the manual, with the paths that it tells the reader to replace.
fn documented_trial(dir: &Path) -> String {
    let page = fs::read_to_string(repo_path("docs/platforms/etcd.md")).unwrap();
    let section = page.split_once("### Three members on one machine").unwrap().1;
    let tools = LabTools::find().etcd.parent().unwrap();
    (section.split_once("\n## ").unwrap().0)
        .replace("/usr/bin/etcd", &format!("{}/etcd", tools.display()))
        .replace("/srv/etcd", dir.to_str().unwrap())
}

#[test]
#[ignore = "tier: full"]
fn practice_rebuild_gets_its_request() {
    HostNamespaces::run_test(1, "setups::one_machine::practice_rebuild_gets_its_request", |_| {
        let terminal = Terminal(TestDir::new("trial"));
        let (dir, section) = (&terminal.0, documented_trial(terminal.0.path()));
        let printed = |pattern: &str| -> Vec<String> {
            Regex::new(pattern)
                .unwrap()
                .captures_iter(&section)
                .map(|it| it[1].to_owned())
                .collect()
        };
        fs::write(dir.join("quorate.yaml"), &printed("(?s)```yaml\n(.*?)```")[0]).unwrap();
        fs::write(dir.join("members.env"), printed("(?m)^   - `(.*)`$").join("\n")).unwrap();
        fs::copy(repo_path("deploy/demo/etcd-service"), dir.join("etcd-service")).unwrap();
        fs::create_dir(dir.join("backups")).unwrap();
        terminal.run(&printed("Start the members: `([^`]*)`")[0]);
        for member in ["m1", "m2", "m3"] {
            terminal
                .await_output(&format!("{ETCDCTL} endpoint health --cluster 2>&1"), "is healthy");
            terminal.run(&format!(
                "for verb in stop start; do ./etcd-service $PWD $verb {member}; done"
            ));
        }
        terminal.await_output("quorate doctor --config quorate.yaml", ".");

        let serve = [&program_under_test(), "serve", "--config", "quorate.yaml"].map(str::to_owned);
        let mut server = Daemon::new(serve.into(), dir.path(), &dir.join("log"));
        server.start();
        terminal.run(&format!("{ETCDCTL} put greeting hello"));
        terminal.await_output("quorate clusters", "healthy +3/3 .* propose");
        terminal.run("for m in m2 m3; do ./etcd-service $PWD stop $m; rm -r $m/data; done");
        terminal.run(&terminal.await_output("quorate why prod", "quorate approve .*"));
        terminal.await_output("quorate clusters", "healthy +3/3");
        assert_eq!(terminal.run(&format!("{ETCDCTL} get greeting --print-value-only")), "hello\n");
        let loss = terminal.await_output("quorate losses", r"loss_\w+");
        terminal.run(&format!("quorate ack {loss} --reason practice"));
    });
}

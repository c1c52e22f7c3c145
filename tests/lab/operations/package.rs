//! The Debian package on a systemd machine.

use std::{fs, process::Command};

use serde_json::Value;

use crate::{
    harness::{
        AGENT_BINARY, EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder,
        LabSshClient, Machines, QUORATE_BINARY, TestDir, eventually, repo_path,
    },
    steps::REPAIR_TIMEOUT,
};

/// The example configuration with these machines' addresses, and without Prometheus, Alertmanager and TLS.
fn example_config_for_hosts(etcd: &LabEtcd, hosts: &HostNamespaces) -> String {
    let example = fs::read_to_string(repo_path("deploy/examples/quorate.yaml")).unwrap();
    let absent = ["prometheus:", "alertmanager:", "tls:"];
    let is_there = |line: &&str| !absent.iter().any(|key| line.trim_start().starts_with(key));
    let lines = example.lines().filter(is_there).map(|line| {
        let member =
            etcd.members().iter().find(|one| line.contains(&format!("name: {},", one.name)));
        let Some(member) = member else {
            let n = (1..=3).find(|n| line.contains(&format!("10.0.0.{n},")));
            let moved = |n| line.replace(&format!("10.0.0.{n}"), &hosts.address(n).to_string());
            return n.map_or_else(|| line.to_owned(), moved);
        };
        let (client, peer, name) = (&member.client, &member.peer, &member.name);
        format!(
            "        - {{name: {name}, client: '{client}', peer: '{peer}', host: h{}}}",
            &name[1..]
        )
    });
    let data = format!("data_dir: {}", etcd.member("m1").data.display());
    lines.collect::<Vec<_>>().join("\n").replace("data_dir: /var/lib/etcd", &data)
}

/// Builds a package and installs it on machine `n`, replacing the binary that the harness mounted.
fn build_and_install_package(shell: &LabSshClient, n: u8, args: &[&str]) {
    let (mut command, dir) = (Command::new(repo_path("deploy/package")), TestDir::new("package"));
    command.env("DPKG_DEB_COMPRESSOR_LEVEL", "1"); // A debug build is large, so compress it quickly.
    let built = command.args(args).arg("--out").arg(dir.path()).output().unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    let package = String::from_utf8(built.stdout).unwrap();
    shell.write_file(n, "/srv/quorate.deb", fs::read(package.trim()).unwrap());
    shell.run(n, "umount /usr/bin/quorate && dpkg --path-include='*' --install /srv/quorate.deb");
}

/// Follows a first installation: install the package, write the configuration, start the service and run `doctor`.
#[test]
#[ignore = "tier: ci"]
fn fresh_install_passes_doctor() {
    let test = "operations::package::fresh_install_passes_doctor";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd = LabEtcdBuilder::with_members(3)
            .by_systemd(EtcdInstallKind::Debian, &machines)
            .start()
            .forbid_bootstrap();
        let shell = machines.shell();
        build_and_install_package(shell, 1, &["--program", QUORATE_BINARY]);
        build_and_install_package(shell, 2, &["--agent", "--program", AGENT_BINARY]);
        let linked =
            "LICENSE docs/ui.png deploy/examples/sudoers deploy/hooks/k3s-service rules/playbooks";
        shell.run(1, &format!("cd /usr/share/doc/quorate && ls -Ld {linked}"));
        assert!(shell.try_run(2, "quorate serve --help").is_err(), "a host has no server");
        shell.run(
            2,
            "install -m 440 /usr/share/doc/quorate-agent/examples/sudoers /etc/sudoers.d/quorate",
        );
        assert!(shell.try_run_as("quorate", 2, "sudo -n true").is_err());
        let known = shell.config_path().with_file_name("known_hosts");
        shell.write_file(1, "/etc/quorate/known_hosts", fs::read(known).unwrap());
        shell.write_file(1, "/etc/quorate/quorate.yaml", example_config_for_hosts(&etcd, hosts));
        let key = "install -o quorate -m 600 /home/quorate/.ssh/id_ed25519 /etc/quorate/id_ed25519";
        shell.run(1, key);
        shell.run(1, "systemctl start quorate");
        // Send the alert that tests the routing.
        let alert = r#"{"version":"4","alerts":[{"status":"firing","labels":{"alertname":"etcdRouteTest","cluster":"prod"},"startsAt":"2026-11-21T03:33:52.24Z"}]}"#;
        let head = "POST /api/v1/webhook HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Type: application/json";
        let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{alert}", alert.len());
        shell.write_file(1, "/srv/request", request);
        let post = "bash -c 'exec 3<>/dev/tcp/127.0.0.1/9912 && cat /srv/request >&3 && cat <&3'";
        eventually(GENEROUS_TIMEOUT, "an alert is taken", || {
            shell.try_run(1, post).is_ok_and(|said| said.contains(" 200 OK"))
        });
        let log = || shell.run(1, "journalctl --no-pager --unit quorate | tail -n 30");
        eventually(GENEROUS_TIMEOUT, "the doctor finds nothing to do", || {
            let said = shell.try_run(1, "quorate doctor 2>&1");
            if let Err(why) = &said {
                println!("{why}\n{}", log());
            }
            said.is_ok()
        });
        let said = shell.run(1, "quorate clusters");
        assert!(said.contains("healthy"), "{said}\n{}", log());

        // "→ Overall exposure level for quorate.service: 1.1 OK"
        let score = shell.run(1, "systemd-analyze security --no-pager quorate.service | tail -n 1");
        let exposure = score.split_whitespace().find_map(|word| word.parse::<f32>().ok());
        assert!(exposure.unwrap() < 2.0, "{score}");
        eprintln!("{score}");
        let said = shell.run(
            1,
            "bash -c '. /usr/share/bash-completion/completions/quorate && complete -p quorate'",
        );
        assert!(said.contains("quorate"), "{said}");
        check_rebuild_from_local_member(shell, &etcd);
        shell.run(1, "dpkg --purge quorate && ! systemctl is-active quorate");
        shell.run(2, "dpkg --purge quorate-agent");
    });
}

#[test]
#[ignore = "tier: full"]
fn upgrade_with_rejected_configuration_keeps_server() {
    let test = "operations::package::upgrade_with_rejected_configuration_keeps_server";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let shell = machines.shell();
        build_and_install_package(shell, 1, &["--program", QUORATE_BINARY]);
        let (file, valid) =
            ("/etc/quorate/quorate.yaml", "store: {embedded: {path: /var/lib/quorate}}\n");
        let serving_process = || {
            eventually(GENEROUS_TIMEOUT, "the server answers", || {
                shell.try_run(1, "quorate clusters").is_ok()
            });
            shell.run(1, "systemctl show -P MainPID quorate")
        };
        shell.write_file(1, file, valid);
        shell.run(1, "systemctl start quorate");
        let before = serving_process();

        shell.write_file(1, file, format!("{valid}removed_key: true\n"));
        let output = shell.run(1, "! dpkg --install /srv/quorate.deb 2>&1");
        assert!(output.contains("unknown key `removed_key`"), "{output}");
        assert!(output.contains("dpkg --configure quorate"), "{output}");
        assert_eq!(serving_process(), before);

        shell.write_file(1, file, valid);
        shell.run(1, "dpkg --configure quorate");
        assert_ne!(serving_process(), before);
    });
}

/// Rebuilds from a member on the server's own machine, using the `local-members.conf` drop-in. The survivor is
/// unresponsive, so quorate must stop, copy and read it from inside its hardened unit.
fn check_rebuild_from_local_member(shell: &LabSshClient, etcd: &LabEtcd) {
    let local = "'/h1: /s/{.*/{transport: local}/; s/mode: observe/mode: propose/'";
    shell.run(1, &format!("sed -i {local} /etc/quorate/quorate.yaml"));
    shell.run(1, "install -D -t /etc/systemd/system/quorate.service.d /usr/share/doc/quorate/local-members.conf");
    etcd.put_many("m1", "k", 10);
    shell.run(1, "touch /dev/a-disk && systemctl daemon-reload && systemctl restart quorate");
    shell.run(1, "nsenter -m -t $(systemctl show -P MainPID quorate) test -e /dev/a-disk");
    let ask = |verb: &str| {
        shell.try_run(1, &format!("quorate {verb} 2>&1")).inspect_err(|why| eprintln!("{why}"))
    };
    eventually(GENEROUS_TIMEOUT, "the doctor finds nothing to do", || ask("doctor").is_ok());
    for name in ["m2", "m3"] {
        etcd.stop(name);
        etcd.wipe(name);
    }
    shell.run(1, "systemctl stop etcd && systemctl start --no-block etcd");
    eventually(GENEROUS_TIMEOUT, "a rebuild begins", || {
        ask("run etcd-rebuild-hosts --cluster prod --reason lost").is_ok()
    });
    eventually(REPAIR_TIMEOUT, "it is rebuilt", || {
        let runs: Value = serde_json::from_str(&ask("runs -o json").unwrap()).unwrap();
        let run = &runs["items"][0];
        if run["state"] == "awaiting_approval" {
            ask(&format!("approve {} --reason lost", run["id"])).ok();
        }
        assert!(
            run.is_object() && run["state"] != "failed" && run["state"] != "parked",
            "{runs:#}"
        );
        run["state"] == "succeeded"
    });
    assert_eq!(etcd.count_keys("m3", "k"), Some(10));
}

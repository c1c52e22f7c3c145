//! The settings with which a host is reached over SSH.

use std::fs;

use serde_json::json;

use crate::{
    harness::{EtcdInstallKind, HostNamespaces, LabEtcdBuilder, LabTools, Machines},
    steps::auto_mode_setup,
    verdicts::doctor::{await_failing_check, await_passing_check},
};

/// The files are in a folder whose name has a space, which SSH takes for a separator in the value of an option.
#[test]
#[ignore = "tier: full"]
fn agent_starts_with_the_configured_files_and_path() {
    let test = "platforms::ssh_settings::agent_starts_with_the_configured_files_and_path";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(1).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let shell = machines.shell();
        let wrapper = "#!/bin/sh\necho $SUDO_USER >/srv/user\nexec /usr/bin/quorate \"$@\"\n";
        shell.write_file(1, "/srv/agent", wrapper);
        shell.run(1, "chmod 755 /srv/agent");

        let setup = auto_mode_setup(&etcd).on_machines(&etcd, &machines);
        let dir = setup.dir().join("ssh files");
        let (key, known) = (dir.join("key"), dir.join("known_hosts"));
        fs::create_dir(&dir).unwrap();
        fs::copy(LabTools::host_root().join("home/quorate/.ssh/id_ed25519"), &key).unwrap();
        fs::write(&known, "").unwrap();
        let ssh = json!({"user": "quorate", "key_file": key, "known_hosts_file": known});
        let quorate = setup
            .set("/clusters/0/ssh", ssh)
            .set("/clusters/0/hosts/h1/address", json!(hosts.address(1)))
            .set("/clusters/0/hosts/h1/path", json!("/srv/agent"))
            .start();
        await_failing_check(&quorate, &["h1", "host key"]);
        fs::copy(shell.config_path().with_file_name("known_hosts"), &known).unwrap();
        await_passing_check(&quorate, "host");
        assert_eq!(shell.run(1, "cat /srv/user"), "quorate");
    });
}

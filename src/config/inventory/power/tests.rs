//! Tests `power` on listed hosts, on the node template and in `cluster_defaults`.

use std::{fs, path::Path, sync::Arc};

use crate::config::load;
use quorate_domain::{
    etcd::probe::source_trust::probe_config_hashes,
    inventory::{
        Cluster,
        power::{Power, PowerDriver},
        sample,
    },
    rules::secrets::mask_file,
};

/// Loads a configuration from a folder that has the file `pass`. Returns its cluster, and each code with its line.
fn load_cluster(text: &str) -> (Option<Arc<Cluster>>, Vec<(&'static str, usize)>) {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("pass"), "secret").unwrap();
    let loaded = load("quorate.yaml", text, folder.path());
    let found = loaded.found.iter().map(|one| (one.id, one.line)).collect();
    (loaded.config.map(|mut config| config.clusters.remove(0)), found)
}

/// A configuration whose hosts `h0`, `h1` and so on have these `power` settings, one a line from line 4.
fn with_hosts(powers: &[&str]) -> String {
    let host = |(n, power)| format!("      h{n}: {{transport: local, power: {{{power}}}}}");
    let hosts: Vec<_> = powers.iter().enumerate().map(host).collect();
    format!("clusters:\n  - name: c1\n    hosts:\n{}\n", hosts.join("\n"))
}

/// A configuration whose node template has these `power` settings on line 4.
fn with_template(power: &str) -> String {
    format!(
        "clusters:\n  - name: c1\n    kubernetes:\n      nodes: {{transport: ssh, power: {{{power}}}}}\n      \
         in_cluster: true\n"
    )
}

fn redfish(keys: &str) -> String {
    format!("redfish: {{username: admin, password_file: pass, {keys}}}")
}

fn agent(name: &str, options: &str) -> String {
    format!("fence_agent: {{program: /usr/sbin/fence_{name}, options: {{{options}}}}}")
}

#[test]
fn both_drivers_are_read() {
    let first = redfish("url: 'HTTPS://BMC:443/', system: 1") + ", verified: true";
    let second = "fence_agent: {program: /usr/sbin/fence_ipmilan, secret_files: {password: pass}, \
        options: {ip: bmc, ipport: 623, lanplus: true, verbose: false}}, persistent_disks: true";
    let (cluster, found) = load_cluster(&with_hosts(&[first.as_str(), second]));
    assert_eq!(found, []);
    let cluster = cluster.unwrap();
    let [first, second] =
        ["h0", "h1"].map(|name| cluster.hosts.get(name).unwrap().power.clone().unwrap());
    assert_eq!(first.controller_and_machine(), "https://bmc system 1");
    assert!(first.is_verified && !first.has_persistent_disks);
    assert!(!second.is_verified && second.has_persistent_disks);
    let PowerDriver::FenceAgent(agent) = &second.driver else { panic!("{second:?}") };
    let options: Vec<_> = agent.options.iter().map(|(key, it)| format!("{key}={it}")).collect();
    assert_eq!(options, ["ip=bmc", "ipport=623", "lanplus=1"]);
    assert!(agent.secret_files["password"].ends_with("pass"));
}

#[test]
fn unsafe_power_settings_are_rejected() {
    for (power, code) in [
        ("verified: true".to_owned(), "Q102"),
        (format!("{}, {}", redfish("url: 'https://bmc'"), agent("pve", "plug: 1")), "Q102"),
        (redfish("url: 'ftp://bmc'"), "Q403"),
        (redfish("url: 'https://admin:secret@bmc'"), "Q403"),
        (redfish("url: 'https://bmc/redfish/v1'"), "Q403"),
        (redfish("url: 'https://bmc?system=1'"), "Q403"),
        (redfish("url: 'https://bmc-${node}'"), "Q431"),
        (redfish("url: 'https://bmc', system: Systems/1"), "Q105"),
        (redfish("url: 'https://bmc', ca_file: pass, insecure_skip_verify: true"), "Q431"),
        ("fence_agent: {program: fence_pve}".to_owned(), "Q408"),
        ("fence_agent: {program: /a, secret_files: {password: absent}}".to_owned(), "Q404"),
        ("fence_agent: {program: /a, secret_files: {action: pass}}".to_owned(), "Q431"),
        ("fence_agent: {program: /a, options: {a: b}, secret_files: {a: pass}}".to_owned(), "Q402"),
        (agent("pve", "a.b: c"), "Q105"),
        (agent("pve", r#"plug: "1\naction=reboot""#), "Q431"),
        (agent("pve", "action: reboot"), "Q431"),
        (agent("pve", "option: reboot"), "Q431"),
        (agent("pve", "missing-as-off: 1"), "Q431"),
        (agent("pve", "passwd: secret"), "Q101"),
        (agent("redfish", "ip: bmc"), "Q102"),
        (agent("redfish", "systems_uri: /1, ssl_insecure: 0"), "Q431"),
    ] {
        let (cluster, found) = load_cluster(&with_hosts(&[power.as_str()]));
        assert_eq!(found, [(code, 4)], "{power}");
        assert!(cluster.is_none(), "{power}");
    }
}

#[test]
fn plain_http_warns_unless_loopback() {
    for (host, warnings) in [("bmc", 1), ("127.0.0.1:8000", 0), ("[::1]", 0), ("localhost", 0)] {
        let power = redfish(&format!("url: 'http://{host}'"));
        let (cluster, found) = load_cluster(&with_hosts(&[power.as_str()]));
        assert_eq!(found, vec![("Q430", 4); warnings], "{host}");
        assert!(cluster.is_some(), "{host}");
    }
}

#[test]
fn secret_option_is_masked() {
    let text = with_hosts(&[agent("pve", "secret_key: hunter2").as_str()]);
    let found = load("quorate.yaml", &text, Path::new("/nowhere")).found;
    let printed = format!("{found:?} {}", mask_file(&text, found.iter()));
    assert!(printed.contains("secret_files") && !printed.contains("hunter2"), "{printed}");
}

#[test]
fn hosts_cannot_share_a_machine() {
    let powers = ["url: 'https://bmc'", "url: 'https://bmc-2'", "url: 'https://BMC:443'"];
    let powers = powers.map(redfish);
    let (_, found) = load_cluster(&with_hosts(&powers.each_ref().map(String::as_str)));
    assert_eq!(found, [("Q402", 6)]);
}

#[test]
fn template_is_filled_per_node() {
    for (power, entry) in [
        (redfish("url: 'https://bmc.${node}/'"), "https://bmc.n1"),
        (redfish("url: 'https://10.0.0.${provider_id.last}'"), "https://10.0.0.7"),
        (redfish("url: 'https://bmc', system: '${provider_id.1}'"), "https://bmc system rack"),
        (agent("pve", "plug: '${provider_id.2}'"), "fence_pve plug=7"),
    ] {
        let (cluster, found) = load_cluster(&with_template(&power));
        assert_eq!(found, [], "{power}");
        let template = cluster.unwrap().node_template.clone().unwrap().power.unwrap();
        assert_eq!(
            template.for_node("n1", Some("x://rack/7")).unwrap().controller_and_machine(),
            entry
        );
    }
}

#[test]
fn template_must_tell_nodes_apart() {
    for power in [
        redfish("url: 'https://bmc'"),
        redfish("url: 'https://${address}'"),
        agent("pve", "plug: '${provider_id.0}'"),
        agent("pve", "plug: 1, username: '${node}'"),
    ] {
        assert_eq!(load_cluster(&with_template(&power)).1, [("Q431", 4)], "{power}");
    }
}

#[test]
fn inherited_secret_is_beside_main_file() {
    let folder = tempfile::tempdir().unwrap();
    let entry =
        "name: c1\nhosts: {h1: {transport: local, power: {fence_agent: {options: {plug: 1}}}}}";
    fs::create_dir(folder.path().join("clusters.d")).unwrap();
    fs::write(folder.path().join("clusters.d/c1.yaml"), entry).unwrap();
    fs::write(folder.path().join("pass"), "secret").unwrap();
    let text = "clusters: [clusters.d]\n\
        cluster_defaults: {host: {power: {fence_agent: {program: /a, secret_files: {password: pass}}}}}";
    let loaded = load("quorate.yaml", text, folder.path());
    assert_eq!(loaded.found, []);
    assert!(loaded.config.unwrap().clusters[0].has_power());
}

#[test]
fn adding_power_keeps_probe_trust() {
    let (loaded, _) = load_cluster(&with_hosts(&[agent("pve", "plug: 1").as_str()]));
    let mut cluster = sample::cluster(["m1"]);
    let before = probe_config_hashes(&cluster);
    let host = cluster.hosts.get_mut("h-m1").unwrap();
    host.power.clone_from(&loaded.unwrap().hosts.get("h0").unwrap().power);
    assert!(cluster.has_power());
    assert_eq!(probe_config_hashes(&cluster), before);
}

#[test]
fn medik8s_options_are_translated() {
    let options =
        "'--ip': bmc, '--action': reboot, '--ssl-insecure': '', lanplus: '', username: ''";
    let (cluster, found) = load_cluster(&with_hosts(&[&agent("ipmilan", options)]));
    assert_eq!(found, [(quorate_domain::rules::codes::NO_EFFECT_YET.id, 4)]);
    let power = cluster.unwrap().hosts.get("h0").unwrap().power.clone().unwrap();
    let PowerDriver::FenceAgent(read) = &power.driver else { panic!("{power:?}") };
    let options: Vec<_> = read.options.iter().map(|(key, it)| format!("{key}={it}")).collect();
    assert_eq!(options, ["ip=bmc", "lanplus=1", "ssl_insecure=1", "username="]);
    for refused in ["'-a': bmc", "ip: a, '--ip': b", "'--missing-as-off': ''", "'--password': x"] {
        assert!(load_cluster(&with_hosts(&[&agent("ipmilan", refused)])).0.is_none(), "{refused}");
    }
}

#[test]
fn each_node_takes_one_line_and_no_transport() {
    let load = |nodes: &str| {
        let text = with_template(&format!("{}, nodes: {{{nodes}}}", redfish("system: 1")));
        load_cluster(&text.replace("transport: ssh, ", ""))
    };
    let (cluster, found) = load("n1: {url: 'https://a'}, n2: {url: 'https://b', system: 2}");
    assert_eq!(found, []);
    let cluster = cluster.unwrap();
    let entries: Vec<_> = cluster.node_power.values().map(Power::controller_and_machine).collect();
    assert_eq!(entries, ["https://a system 1", "https://b system 2"]);
    assert!(cluster.has_power() && cluster.node_template.as_ref().unwrap().power.is_none());
    for refused in [
        "n1: {url: 'https://a'}, n2: {url: 'https://a'}",
        "n1: {system: 2}",
        "n1: {uri: x}",
        "n1: x",
    ] {
        assert!(load(refused).0.is_none(), "{refused}");
    }
}

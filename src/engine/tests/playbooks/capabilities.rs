//! Playbooks that need a capability which the cluster's platform lacks.

use super::manual_runs::start_manual_run_with;
use crate::harness::{EngineHarness, HarnessConfig, shipped_rules, three_member_cluster};
use quorate_domain::{
    cell::admit::suitability::{describe_etcd_repairs, second_source_warning},
    inventory::{Mode, Service, StatefulSet, sample},
    rules,
};
use quorate_targets::dispatch::catalogue::catalogue;

const NEEDS_HOSTS: &str = "{name: reset, host.service.reset_args: {member: m2}}";

fn playbook(name: &str, step: &str) -> String {
    format!(
        "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {{name: {name}, description: A test.}}\n\
         spec:\n  destroys: nothing\n  timeout: 1h\n  steps:\n    - {step}\n"
    )
}

/// A `StatefulSet` that has lost its quorum. The response's ladder has these rungs and no conditions.
async fn lose_quorum_on_pods(ladder: &str) -> EngineHarness {
    let mut files = shipped_rules();
    let (_, response) =
        files.iter_mut().find(|(name, _)| name == "responses/etcd-quorum-lost.yaml").unwrap();
    let (start, end) =
        (response.find("\n  ladder:").unwrap(), response.find("\n  approval:").unwrap());
    response.replace_range(start..end, &format!("\n  ladder: {ladder}"));
    files.push(("hosts.yaml".into(), playbook("needs-hosts", NEEDS_HOSTS)));
    files.push(("api.yaml".into(), playbook("needs-api", "{name: probe, etcd.assess: {}}")));
    let setup =
        HarnessConfig { rules: Some(files), on_pods: true, ..HarnessConfig::new(Mode::Auto) };
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.lose_majority().await;
    bed
}

#[tokio::test(start_paused = true)]
async fn rung_without_capability_is_skipped() {
    let bed = lose_quorum_on_pods("[{playbook: needs-hosts}, {playbook: needs-api}]").await;
    let first = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(first.plan.playbook.as_str(), "needs-api");
}

#[tokio::test(start_paused = true)]
async fn decision_names_missing_capability() {
    let bed = lose_quorum_on_pods("[{playbook: needs-hosts}]").await;
    bed.wait_for_decision_reason(300, "no_playbook").await;
    let incidents = format!("{:?}", bed.incidents().await);
    assert!(incidents.contains("cannot run commands on the members"), "{incidents}");
    assert!(bed.runs().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn manual_run_needs_capabilities() {
    let setup = HarnessConfig { on_pods: true, ..HarnessConfig::new(Mode::Auto) };
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    let refusal =
        format!("{:?}", start_manual_run_with(&bed, "etcd-restore-backup", &[], &[]).await);
    assert!(refusal.contains("needs the capability `host_access`"), "{refusal}");
    assert!(bed.runs().await.is_empty());
}

#[test]
fn conditions_limit_derived_needs() {
    const READS_DATA: &str = "{name: wal, etcd.log: {member: m2}}";
    let with = |step: &str, key: &str| step.replacen(", ", &format!(", {key}, "), 1);
    let in_loop = |list: &str| {
        format!("{{name: each, foreach: {{in: '{list}', as: m, do: [{READS_DATA}]}}}}")
    };
    for (step, count) in [
        (in_loop("etcd.voters"), 1),
        (in_loop(r#"etcd.voters.filter(v, "read_data" in cluster.etcd.capabilities)"#), 0),
        (with(READS_DATA, "when: 'etcd.has_quorum'"), 0),
        (with(READS_DATA, "on_error: continue"), 0),
        (with(NEEDS_HOSTS, "when: 'etcd.has_quorum'"), 2),
        (with(NEEDS_HOSTS, r#"when: '"host_access" in cluster.etcd.capabilities'"#), 0),
    ] {
        let (loaded, found) = rules::load(&[("p.yaml".into(), playbook("p", &step))], &catalogue());
        assert!(!rules::has_errors(&found), "{found:#?}");
        assert_eq!(
            loaded.playbooks["p"].platform_needs(&catalogue()).capabilities.len(),
            count,
            "{step}"
        );
    }
}

#[test]
fn repairs_are_listed_by_platform() {
    let (loaded, _) = rules::load(&shipped_rules(), &catalogue());
    let mut cluster = sample::cluster(["m1", "m2", "m3"]);
    let on_hosts = describe_etcd_repairs(&cluster, &loaded, &catalogue()).unwrap();
    assert!(on_hosts.contains("etcd-rebuild-hosts"), "{on_hosts}");
    for absent in ["etcd-rebuild-statefulset", "etcd-power-on", "node-join-revert", "would add"] {
        assert!(!on_hosts.contains(absent), "{on_hosts}");
    }

    for member in &mut cluster.etcd.members {
        let [namespace, name, agent_image] = ["etcd", "etcd", "quorate"].map(String::from);
        let set = StatefulSet { namespace, name, container: None, agent_image };
        member.service = Service::StatefulSet(Box::new(set));
    }
    let on_pods = describe_etcd_repairs(&cluster, &loaded, &catalogue()).unwrap();
    let (available, added) = on_pods.split_once("Host access would add").unwrap();
    assert!(available.contains("etcd-rebuild-statefulset"), "{on_pods}");
    assert!(added.contains("etcd-rebuild-hosts"), "{on_pods}");
}

#[test]
fn endpoints_list_backup_and_warn() {
    let (loaded, _) = rules::load(&shipped_rules(), &catalogue());
    let mut cluster = sample::cluster(["m1", "m2", "m3"]);
    cluster.prometheus = None;
    assert_eq!(second_source_warning(&cluster), None);

    for member in &mut cluster.etcd.members {
        member.service = Service::External;
    }
    assert!(second_source_warning(&cluster).unwrap().contains("`prometheus`"));
    let listed = describe_etcd_repairs(&cluster, &loaded, &catalogue()).unwrap();
    let (available, _) = listed.split_once("Host access would add").unwrap();
    assert!(available.contains("etcd-backup") && !available.contains("etcd-drill"), "{listed}");
}

//! What `preset` and `monitoring.release` render.

use serde_json::{Value, json};

use super::{
    HELM_TEMPLATE_COMMAND, HelmTestShell, RELEASED_CHART, RenderedManifests,
    render::rendered_config,
};
use crate::harness::stock_monitoring::STACK_ALERTS;

/// The cluster's entry and the rule groups for these flags.
pub(crate) fn render_settings(flags: &str) -> (Value, Value) {
    let chart = HelmTestShell::new().render_chart(flags);
    (rendered_config(&chart), chart.only_of_kind("PrometheusRule")["spec"]["groups"].clone())
}

fn alert_names(groups: &Value) -> Vec<&str> {
    let rules =
        groups.as_array().unwrap().iter().flat_map(|group| group["rules"].as_array().unwrap());
    rules.map(|rule| rule["alert"].as_str().unwrap()).collect()
}

fn host_paths(chart: &RenderedManifests) -> Vec<&str> {
    let volumes = chart.pod_spec("StatefulSet")["volumes"].as_array().unwrap();
    volumes.iter().filter_map(|volume| volume["hostPath"]["path"].as_str()).collect()
}

#[test]
#[ignore = "tier: ci"]
fn released_values_render_what_they_did() {
    let terminal = HelmTestShell::new();
    for flags in [
        "",
        "--set cluster.mode=auto,agent.enabled=true,monitoring.serviceMonitor.enabled=true,monitoring.alertmanagerConfig.enabled=true",
        "--set replicas=2,postgres.url=postgres://quorate@db/quorate,ingress.enabled=true,ingress.host=q.example",
    ] {
        let command =
            format!("{HELM_TEMPLATE_COMMAND} {flags} --set auth.existingSecret=mine,image.tag=1");
        let [released, current] = [command.replace("deploy/helm/quorate", RELEASED_CHART), command]
            .map(|command| {
                let mut objects = terminal
                    .run_for_objects(&format!("{command} | grep -v app.kubernetes.io/version"))
                    .0;
                // The role follows the playbooks.
                objects.retain(|object| object["kind"] != "ClusterRole");
                objects
            });
        assert_eq!(released, current, "{flags}");
    }
}

#[test]
#[ignore = "tier: ci"]
fn presets_mount_only_a_client_certificate() {
    let terminal = HelmTestShell::new();
    for (preset, kubelet, files) in [
        ("kubeadm", None, 3),
        ("k3s", Some("k3s-agent.service"), 3),
        ("rke2", Some("rke2-agent.service"), 3),
        ("talos", None, 3),
        ("managed", None, 0),
    ] {
        let chart = terminal.render_chart(&format!("--set preset={preset}"));
        let (config, paths) = (rendered_config(&chart), host_paths(&chart));
        let cluster = &config["clusters"][0];
        assert_eq!([&cluster["mode"], &config["notify"]["group_by"]], ["propose", "outage"]);
        assert_eq!(cluster["triggers"], json!(["alerts", "probes"]));
        assert_eq!(cluster["kubernetes"]["services"]["kubelet"].as_str(), kubelet);
        assert_eq!(cluster["schedule"]["etcd-backup"] == "1h", files > 0);
        assert_eq!(chart.all_of_kind("DaemonSet").is_empty(), preset == "talos");
        let keys: Vec<_> = paths.iter().filter(|path| path.contains(".key")).collect();
        assert!(paths.len() == files && keys.len() == files / 3, "{paths:?}");
        assert!(keys.iter().all(|path| !path.contains("ca.key")), "{paths:?}");
        let pod = chart.pod_spec("StatefulSet");
        assert_eq!(pod["securityContext"]["runAsNonRoot"], files == 0);
        assert_eq!(pod["priorityClassName"], "system-cluster-critical");
        assert!(pod["affinity"]["podAntiAffinity"].to_string().contains("alertmanager"));
        assert_eq!(chart.only_of_kind("Pod")["spec"]["containers"][0]["args"][0], "doctor");
    }
    let unknown = terminal.try_run(&format!("{HELM_TEMPLATE_COMMAND} --set preset=eks")).stderr;
    assert!(String::from_utf8_lossy(&unknown).contains("k3s, kubeadm, managed, rke2, talos"));
}

#[test]
#[ignore = "tier: ci"]
fn hourly_backups_come_only_with_tiers() {
    let tiers = json!({"hourly": 6, "daily": 7, "weekly": 2});
    let bucket = "cluster.etcd.backups.s3.bucket=b,cluster.etcd.backups.s3.credentials=ambient";
    for (values, interval, keep) in [
        (bucket, "1h", &tiers),
        (&format!("{bucket},cluster.etcd.backups.s3.keep=28"), "24h", &Value::Null),
        ("cluster.etcd.backups.keep=3", "24h", &json!(3)),
        ("config.cluster_defaults.etcd.backups.keep=3", "24h", &Value::Null),
        ("cluster.schedule.etcd-backup=7d", "7d", &Value::Null),
        ("cluster.schedule.etcd-defragment=7d", "1h", &tiers),
    ] {
        let chart = HelmTestShell::new().render_chart(&format!("--set preset=kubeadm,{values}"));
        let cluster = &rendered_config(&chart)["clusters"][0];
        assert_eq!(cluster["schedule"]["etcd-backup"], interval, "{values}");
        assert_eq!(&cluster["etcd"]["backups"]["keep"], keep, "{values}");
    }
}

#[test]
#[ignore = "tier: ci"]
fn only_kubeadm_agents_connect_to_the_server() {
    let terminal = HelmTestShell::new();
    for (flags, port) in [
        ("kubeadm", Some(9913)),
        ("kubeadm,agent.etcd.port=7000", Some(7000)),
        ("kubeadm,agent.etcd=null", Some(9913)),
        ("kubeadm,agent.etcd.enabled=false,cluster.etcd.data_dir=/data", None),
        ("kubeadm,cluster.mode=observe", None),
        ("kubeadm,cluster.etcd.endpoints[0]=https://e:2379", None),
        ("kubeadm,cluster.etcd.endpoints[0]=https://e:2379,agent.etcd.enabled=true", Some(9913)),
        ("k3s", None),
    ] {
        let chart = terminal.render_chart(&format!("--set 'preset={flags}'"));
        let listen = rendered_config(&chart)["clusters"][0]["etcd"]["agents"]["listen"].clone();
        assert_eq!(listen, json!(port.map(|port| format!("[::]:{port}"))), "{flags}");
        let Some(port) = port else {
            assert!(
                rendered_config(&chart)["clusters"][0]["etcd"]["data_dir"].is_null(),
                "{flags}"
            );
            assert!(!json!(chart.0).to_string().contains("quorate-agents"), "{flags}");
            continue;
        };
        let command = chart.pod_spec("DaemonSet")["containers"][0]["command"].to_string();
        assert!(
            command.contains(&format!(r#"=quorate-agents.quorate.svc","--port={port}""#)),
            "{command}"
        );
        let (service, set) =
            (chart.named("Service", "quorate-agents"), chart.only_of_kind("StatefulSet"));
        assert_eq!(service["spec"]["selector"], set["spec"]["selector"]["matchLabels"]);
        assert!(
            service["spec"]["clusterIP"] == "None"
                && service["spec"]["publishNotReadyAddresses"] == true
        );
        assert!(chart.pod_spec("StatefulSet")["tolerations"].to_string().contains("unreachable"));
    }
    let taken = terminal
        .try_run(&format!("{HELM_TEMPLATE_COMMAND} --set preset=kubeadm,agent.etcd.port=2379"));
    assert!(String::from_utf8_lossy(&taken.stderr).contains("2379 is in use"));
}

#[test]
#[ignore = "tier: ci"]
fn own_values_win_over_a_preset() {
    let chart = HelmTestShell::new().render_chart(
        "--set preset=k3s,cluster.mode=observe,cluster.etcd=false,agent.enabled=false \
         --set monitoring.release=stack,monitoring.dashboards.enabled=false,priorityClassName=mine",
    );
    assert_eq!(chart.pod_spec("StatefulSet")["priorityClassName"], "mine");
    let cluster = &rendered_config(&chart)["clusters"][0];
    assert!(cluster["mode"] == "observe" && cluster["etcd"].is_null(), "{cluster}");
    assert!(chart.all_of_kind("DaemonSet").is_empty() && host_paths(&chart).is_empty());
    assert_eq!(chart.all_of_kind("ConfigMap").len(), 2);
}

#[test]
#[ignore = "tier: ci"]
fn observe_mode_gets_agents_only_on_request() {
    for (flags, count) in [("", 0), (",agent.enabled=true", 1)] {
        let flags = format!("--set preset=managed,cluster.mode=observe{flags}");
        let chart = HelmTestShell::new().render_chart(&flags);
        assert_eq!(
            [chart.all_of_kind("DaemonSet").len(), chart.all_of_kind("Role").len()],
            [count; 2]
        );
    }
}

#[test]
#[ignore = "tier: ci"]
fn stack_gets_only_the_alerts_that_it_lacks() {
    let terminal = HelmTestShell::new();
    let chart = terminal
        .render_chart("--set preset=managed,monitoring.release=stack,monitoring.namespace=obs");
    assert!(chart.all_of_kind("AlertmanagerConfig").is_empty());
    assert_eq!(chart.only_of_kind("ServiceMonitor")["metadata"]["labels"]["release"], "stack");
    assert!(chart.only_of_kind("NetworkPolicy")["spec"]["ingress"].to_string().contains("obs"));
    let names = alert_names(&chart.only_of_kind("PrometheusRule")["spec"]["groups"]);
    assert!(STACK_ALERTS.iter().all(|(name, _)| !names.contains(name)), "{names:?}");
    for needless in ["QuorateHeartbeat", "KubeNodeHeartbeatLost"] {
        assert!(!names.contains(&needless), "{needless}");
    }

    // With a route to the webhook, the default groups and the stack have every alert between them.
    let routed =
        "--set monitoring.prometheusRule.enabled=true,monitoring.alertmanagerConfig.enabled=true";
    let (_, default) = render_settings(routed);
    let (_, all) = render_settings(&format!(
        "{routed} --set 'monitoring.prometheusRule.groups={{etcd,kubernetes,quorate,supplement}}'"
    ));
    let (mut names, mut all) = (alert_names(&default), alert_names(&all));
    names.extend(STACK_ALERTS.map(|(name, _)| name));
    names.sort_unstable();
    all.sort_unstable();
    assert_eq!(names, all);
}

#[test]
#[ignore = "tier: ci"]
fn added_channel_removes_no_page() {
    let stack = "--set monitoring.release=stack";
    let chat = "--set config.notify.webhook.url_file=chat";
    for channel in [chat, "--set config.notify.pagerduty.routing_key_file=key"] {
        let (config, _) = render_settings(&format!("{stack} {channel}"));
        assert_eq!(config["notify"]["alertmanager"], true, "{channel}");
    }

    // Without a channel that pages, the alert rules do it.
    let (config, groups) =
        render_settings(&format!("{stack} {chat},config.notify.alertmanager=false"));
    assert_eq!(config["notify"]["alertmanager"], false);
    assert!(alert_names(&groups).contains(&"QuorateApprovalWaiting"));
}

#[test]
#[ignore = "tier: ci"]
fn added_selector_keeps_the_stack_url() {
    let selector = r#"--set-json 'cluster.prometheus.selector="{cluster=\"prod\"}"'"#;
    let (config, _) = render_settings(&format!("--set monitoring.release=stack {selector}"));
    let prometheus = &config["clusters"][0]["prometheus"];
    assert_eq!(prometheus["url"], "http://prometheus-operated.monitoring.svc:9090");
    assert_eq!(prometheus["selector"], r#"{cluster="prod"}"#);
}

/// Argo CD renders without the cluster, so it applies whatever the defaults are.
#[test]
#[ignore = "tier: ci"]
fn default_claim_template_is_that_of_earlier_releases() {
    let terminal = HelmTestShell::new();
    let claims = |chart: RenderedManifests| {
        chart.only_of_kind("StatefulSet")["spec"]["volumeClaimTemplates"].clone()
    };
    let released = HELM_TEMPLATE_COMMAND.replace("deploy/helm/quorate", RELEASED_CHART);
    let released = claims(terminal.run_for_objects(&released));
    for preset in ["", "kubeadm", "k3s", "rke2", "talos", "managed"] {
        assert_eq!(claims(terminal.render_chart(&format!("--set preset={preset}"))), released);
    }
}

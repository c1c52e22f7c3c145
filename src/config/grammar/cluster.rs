//! The keys of a cluster's entry, and what each means.

use super::values::{
    ADDRESS, DNS_LABEL, FILE, HOST_PATH, NAME, NAME_PATTERN, SHELL_SAFE_WORD, SYSTEMD_UNIT, URL,
};
use crate::config::inventory::{conditions, etcd, hosts, schedule};
use quorate_domain::{
    inventory::{Backups, Mode, discovery::DISTRIBUTIONS},
    node::conditions::Remedy,
    rules::{
        entry::{disruption_budget_schema, loss_budget_schema, triggers_schema},
        form::{KeySchema, ValueSchema, alternative_key, optional_key, required_key},
        vocabulary::LAYOUTS,
        yaml::read::NamingConvention,
    },
};

pub(super) fn named_forms() -> Vec<(&'static str, ValueSchema)> {
    vec![
        ("cluster", ValueSchema::Keys(cluster_keys())),
        ("host", ValueSchema::Keys(host_keys())),
        ("power", super::power::form(false)),
        ("node_power", super::power::form(true)),
        ("etcd", ValueSchema::Keys(etcd_keys())),
        ("member", ValueSchema::Keys(member_keys())),
        ("service", ValueSchema::Keys(service_keys())),
        ("args", args_form()),
        ("prometheus", ValueSchema::Keys(prometheus_keys())),
        ("alertmanager", ValueSchema::Keys(alertmanager_keys())),
    ]
}

#[rustfmt::skip]
fn cluster_keys() -> Vec<KeySchema> {
    let ssh = vec![
        optional_key("user", SHELL_SAFE_WORD, "The SSH user."),
        optional_key("key_file", FILE, "The SSH private key. No other key is offered, unless the SSH configuration names one with `IdentityFile`."),
        optional_key("known_hosts_file", FILE, "The SSH known hosts file. quorate connects only to hosts that are in it, or in the system's `ssh_known_hosts`."),
        optional_key("config_file", FILE, "An SSH configuration file to use instead of the user's own."),
    ];
    let mut kubernetes = kubernetes_access_keys();
    kubernetes.extend([
        optional_key("api_port", ValueSchema::unsigned_int(crate::config::inventory::kubernetes::PORT_RANGE), "The port on which each control plane's API server listens. Default: the kubeconfig's port if it points at a control plane, otherwise 6443."),
        optional_key("nodes", ValueSchema::Keys(node_template_keys()), "How to reach the worker nodes that `hosts` does not list. If omitted, they are repaired through the API only."),
        optional_key("conditions", conditions_form(), "Changes to the default remedies for node conditions, by condition type, such as `KernelDeadlock: replace`. `Ready` is not allowed."),
        optional_key("management", ValueSchema::Keys(kubernetes_access_keys()), "The management cluster, if Cluster API or Argo CD manages this cluster from another one."),
        optional_key("services", services_form(), "The systemd units and static pod manifests for all hosts. Set this if `kubelet`, `runtime`, `api_server`, `controller_manager` or `scheduler` differs from the kubeadm default."),
    ]);
    vec![
        required_key("name", ValueSchema::name(NamingConvention::Kebab), "The cluster's name. Must be unique."),
        optional_key("match", ValueSchema::MATCHERS, "Selects the alerts that belong to this cluster. Required if there are several clusters."),
        optional_key("labels", ValueSchema::map(ValueSchema::TEXT), "Custom labels, available as `cluster.labels` in expressions."),
        optional_key("shard", NAME, "The shard that manages this cluster. Each shard needs a replica. Ignored with the embedded store.").with_default(quorate_domain::inventory::DEFAULT_SHARD),
        optional_key("mode", ValueSchema::one_of_strings(&Mode::ALL.map(Mode::label)), "`observe` only reports decisions. `propose` prepares a repair and requests approval. `auto` repairs without approval, within `loss_budget`.").with_default(Mode::Propose.label()),
        optional_key("policy", quorate_domain::rules::entry::policy_schema(), "The exceptions to `mode`, by playbook and node. The first entry that matches a run decides. It has no effect in `observe` mode."),
        optional_key("triggers", triggers_schema(), "What opens the incidents of the built-in repairs. With `probes`, they also start while monitoring is down. Responses without `watch: auto` keep their own triggers.").with_default(["alerts"]),
        optional_key("loss_budget", loss_budget_schema(), "The data loss that `auto` mode accepts without approval. If omitted, a repair that may lose data needs approval."),
        optional_key("etcd", ValueSchema::Part("etcd"), "The etcd members and their settings. Omit it if you have no access to etcd, as on managed Kubernetes."),
        optional_key("hosts", ValueSchema::Map(Some(NAME_PATTERN), Box::new(ValueSchema::Part("host"))), "The cluster's hosts, by name. Required with `etcd.members`, except with layout `statefulset`, which has no hosts."),
        optional_key("ssh", ValueSchema::Keys(ssh), "How hosts with `transport: ssh` are reached."),
        optional_key("agent", ValueSchema::one_of_strings(&["installed", "push"]), "Whether quorate is already installed on SSH hosts (`installed`) or copies itself to them (`push`).").with_default("installed"),
        optional_key("kubernetes", ValueSchema::Keys(kubernetes), "Access to the Kubernetes API, through `kubeconfig` or `in_cluster`. Required with layout `statefulset`, where it is the cluster that runs the etcd pods."),
        optional_key("disruption_budget", disruption_budget_schema(), "The limits on nodes that quorate cordons, taints, drains or deletes without approval."),
        optional_key("prometheus", ValueSchema::Part("prometheus"), "The Prometheus server that monitors this cluster."),
        optional_key("alertmanager", ValueSchema::Part("alertmanager"), "The cluster's Alertmanager, which quorate queries for firing alerts and silences."),
        optional_key("maintenance", ValueSchema::list(maintenance_window_form()), "Maintenance windows, during which no repair starts. Each is a one-off period, or recurs in the format of Alertmanager's `time_intervals`."),
        optional_key("schedule", ValueSchema::map_with_named_keys(NamingConvention::Kebab, schedule_entry_form()), "Playbooks to run periodically, each with its interval. A scheduled playbook may only read, or maintain etcd's database as `etcd-defragment` does."),
    ]
}

#[rustfmt::skip]
fn schedule_entry_form() -> ValueSchema {
    let interval = || ValueSchema::Duration(schedule::INTERVAL_RANGE);
    let keys = vec![
        required_key("every", interval(), "The interval between runs."),
        optional_key("windows", ValueSchema::non_empty_list(maintenance_window_form()), "The times at which a run may start, in the format of `maintenance`. Defaults to any time."),
    ];
    ValueSchema::Either(vec![interval(), ValueSchema::Keys(keys)])
}

#[rustfmt::skip]
fn maintenance_window_form() -> ValueSchema {
    let ranges = || ValueSchema::non_empty_list(ValueSchema::Either(vec![ValueSchema::TEXT, ValueSchema::Int(i64::MIN..=i64::MAX)]));
    let times = vec![
        required_key("start_time", ValueSchema::TEXT, "The start time, such as `09:30`."),
        required_key("end_time", ValueSchema::TEXT, "The end time on the same day, up to `24:00`."),
    ];
    ValueSchema::Either(vec![
        ValueSchema::Keys(vec![
            required_key("from", ValueSchema::TEXT, "The start of the window, such as `2027-01-09T22:00:00+01:00`."),
            required_key("to", ValueSchema::TEXT, "The end of the window."),
        ]),
        ValueSchema::Keys(vec![
            optional_key("times", ValueSchema::non_empty_list(ValueSchema::Keys(times)), "Time ranges within a day. Defaults to the whole day."),
            optional_key("weekdays", ValueSchema::non_empty_list(ValueSchema::TEXT), "Days of the week, such as `saturday` or `monday:friday`. The week starts on Sunday."),
            optional_key("days_of_month", ranges(), "Days of the month, such as `1:5`, or `-3:-1` for the last three."),
            optional_key("months", ranges(), "Months, such as `january:march` or `1:3`."),
            optional_key("years", ranges(), "Years, such as `2027:2028`."),
            optional_key("location", ValueSchema::TEXT, "The time zone, such as `Europe/Berlin` or `Local`.").with_default("UTC"),
        ]),
    ])
}

#[rustfmt::skip]
fn kubernetes_access_keys() -> Vec<KeySchema> {
    vec![
        optional_key("kubeconfig", FILE, "The kubeconfig file for the cluster."),
        optional_key("context", ValueSchema::TEXT, "The kubeconfig context to use. Required if the file has several."),
        optional_key("in_cluster", ValueSchema::Bool, "Whether quorate runs in a pod of the cluster and uses that pod's service account.").with_default(false),
    ]
}

#[rustfmt::skip]
fn conditions_form() -> ValueSchema {
    let remedy = || ValueSchema::one_of_strings(Remedy::LABELS);
    let status = ValueSchema::Either(vec![ValueSchema::one_of_strings(conditions::STATUSES), ValueSchema::Bool]);
    let keys = vec![
        optional_key("status", status, "The status that is a problem. Defaults to `False` for the conditions of EKS's node monitoring agent, otherwise to `True`."),
        required_key("remedy", remedy(), "What to do about the problem. `reboot` and `replace` drain the node first."),
    ];
    ValueSchema::map(ValueSchema::Either(vec![remedy(), ValueSchema::Keys(keys)]))
}

fn services_form() -> ValueSchema {
    ValueSchema::map_with_named_keys(
        NamingConvention::Snake,
        ValueSchema::Either(vec![SYSTEMD_UNIT, HOST_PATH]),
    )
}

/// A command: the absolute path of a program, followed by its arguments.
fn command_form() -> ValueSchema {
    ValueSchema::non_empty_list(ValueSchema::TEXT)
}

#[rustfmt::skip]
fn node_template_keys() -> Vec<KeySchema> {
    let pod = vec![optional_key("namespace", ValueSchema::TEXT, "The namespace of the agent pods.").with_default(hosts::AGENT_NAMESPACE)];
    let transport = ValueSchema::Either(vec![
        ValueSchema::one_of_strings(&["ssh"]),
        ValueSchema::Keys(vec![required_key("command", command_form(), "A local command that starts `quorate agent` on the node. `${node}` and `${address}` stand for the node's name and IP address.")]),
        ValueSchema::Keys(vec![required_key("pod", ValueSchema::Keys(pod), "Connects through the API server to the node's agent pod.")]),
    ]);
    vec![
        optional_key("transport", transport, "How quorate reaches a node. `ssh` connects to its internal IP address, with the cluster's `ssh` settings. Required unless there is `power`, which suffices for fencing."),
        optional_key("become", ValueSchema::list(SHELL_SAFE_WORD), "For SSH, a prefix for the agent's command, such as `[sudo, -n]`."),
        optional_key("path", SHELL_SAFE_WORD, "For SSH, the path of the quorate binary on the nodes.").with_default(hosts::DEFAULT_QUORATE_PATH),
        optional_key("power", ValueSchema::Part("node_power"), "How a node is switched off and on. `url`, `system` and `options` name its machine with `${node}`, `${provider_id.last}` or a numbered part of its provider ID, such as `${provider_id.1}`."),
    ]
}

#[rustfmt::skip]
fn host_keys() -> Vec<KeySchema> {
    let pod = vec![
        optional_key("namespace", ValueSchema::TEXT, "The namespace of the agent pods.").with_default(hosts::AGENT_NAMESPACE),
        optional_key("node", ValueSchema::TEXT, "The node's name, if it differs from the host's name."),
    ];
    let transport = ValueSchema::Either(vec![
        ValueSchema::one_of_strings(&["local", "ssh"]),
        ValueSchema::Keys(vec![required_key("command", command_form(), "A local command that starts `quorate agent` on the host: the absolute path of a program, followed by its arguments.")]),
        ValueSchema::Keys(vec![required_key("pod", ValueSchema::Keys(pod), "Connects through the API server to an agent pod from `deploy/kubernetes/agent`. Requires `kubernetes`.")]),
    ]);
    vec![
        optional_key("transport", transport, "How quorate reaches the host. `local` is the machine on which quorate runs. Required unless the host has `power` and no etcd member."),
        optional_key("address", SHELL_SAFE_WORD, "The host's IP address or DNS name. Required for SSH and for control plane hosts."),
        optional_key("become", ValueSchema::list(SHELL_SAFE_WORD), "For SSH, a prefix for the agent's command, such as `[sudo, -n]`."),
        optional_key("path", SHELL_SAFE_WORD, "For SSH, the path of the quorate binary on the host.").with_default(hosts::DEFAULT_QUORATE_PATH),
        optional_key("zone", ValueSchema::TEXT, "The host's zone, available as `cluster.hosts[NAME].zone` in expressions. Disruption budgets use the zone labels of nodes instead."),
        optional_key("provider_id", ValueSchema::TEXT, "The `spec.providerID` of the host's node."),
        optional_key("control_plane", ValueSchema::Bool, "Whether the host runs an API server, which quorate probes at `address`.").with_default(false),
        optional_key("services", services_form(), "The host's systemd units and static pod manifests, by the names that playbooks use. Overrides `kubernetes.services`."),
        optional_key("power", ValueSchema::Part("power"), "How the host is switched off and on. If omitted, quorate never switches it."),
    ]
}

#[rustfmt::skip]
fn tls_form() -> ValueSchema {
    ValueSchema::Keys(vec![
        required_key("ca_file", FILE, "The CA certificates that signed the server's certificate."),
        optional_key("cert_file", FILE, "quorate's client certificate. Requires `key_file`."),
        optional_key("key_file", FILE, "The client certificate's private key."),
    ])
}

#[rustfmt::skip]
fn etcd_keys() -> Vec<KeySchema> {
    let auth = vec![
        required_key("username", ValueSchema::TEXT, "The etcd user."),
        required_key("password_file", FILE, "The file that contains the password."),
    ];
    let tools = vec![
        optional_key("etcdutl", HOST_PATH, "Restores snapshots. Defaults to `/usr/bin/etcdutl`, or `/usr/local/bin/etcdutl` in a StatefulSet."),
        optional_key("etcd", HOST_PATH, "The etcd binary used to read copies of member data. Defaults to `/usr/bin/etcd`, or `/usr/local/bin/etcd` in a StatefulSet."),
    ];
    let usual = Backups::defaults_for_dir("");
    let backups = vec![
        optional_key("dir", HOST_PATH, "The directory for snapshots and data copies. Defaults to `/var/backups/etcd`, or `.quorate/copies` under `data_dir` in a StatefulSet. With `endpoints` it is on the server, and defaults to `backups/CLUSTER` beside the store, or `/var/lib/quorate/backups/CLUSTER` if the store is `/var/lib/quorate` or PostgreSQL."),
        optional_key("min_free", ValueSchema::Text("a factor, 1x to 100x", Some("^[0-9.]+x$")), "The free disk space that a repair needs in `dir`, as a multiple of the data size.").with_default(format!("{}x", usual.min_free_factor)),
        optional_key("keep", ValueSchema::unsigned_int(etcd::BACKUP_COUNT_RANGE), "The number of recent backups to keep per member, besides those that cover as many scheduled intervals. Also the number of repairs whose old data is kept.").with_default(usual.keep),
        optional_key("max_age", ValueSchema::Duration(etcd::BACKUP_AGE_RANGE), "Backups older than this are deleted, except for the newest one."),
        optional_key("s3", super::s3::form(), "An S3-compatible bucket to which `etcd-backup` uploads each verified backup."),
    ];
    vec![
        optional_key("layout", ValueSchema::one_of_strings(LAYOUTS), "How the members are deployed. Required with `members`, and each member's `service` must match it."),
        alternative_key("members", ValueSchema::non_empty_list(ValueSchema::Part("member")), "All members of the etcd cluster."),
        alternative_key("endpoints", ValueSchema::non_empty_list(ADDRESS), "Client URLs of members or of a load balancer. quorate reads the members from etcd and uses only its API, so `data_dir`, `wal_dir`, `service`, `args` and `tools` do not apply."),
        optional_key("distribution", ValueSchema::one_of_strings(DISTRIBUTIONS), "With `endpoints`, the platform whose manual recovery procedure `quorate why` links to."),
        optional_key("scrape_port", ValueSchema::unsigned_int(crate::config::inventory::kubernetes::PORT_RANGE), "With `endpoints`, the port on which Prometheus scrapes the members. Defaults to their client port."),
        optional_key("data_dir", HOST_PATH, "The default data directory of the members. `${member}` is replaced with the member's name."),
        optional_key("wal_dir", HOST_PATH, "The default WAL directory of the members, if the WAL is not in `data_dir`."),
        optional_key("service", ValueSchema::Part("service"), "The default way to start and stop the members."),
        optional_key("args", ValueSchema::Part("args"), "How quorate passes extra arguments to etcd at startup. `command` appends them to `start`. A systemd unit receives them through `drop_in` (the default) or a file. Not supported for pods."),
        optional_key("tls", tls_form(), "TLS settings for quorate's connections to the members."),
        optional_key("auth", ValueSchema::Keys(auth), "Credentials for etcd, if it uses password authentication."),
        optional_key("tools", ValueSchema::Keys(tools), "Programs on the members' hosts."),
        optional_key("backups", ValueSchema::Keys(backups), "Snapshots and data copies, which are stored on each member's own host, or on the server with `endpoints`."),
        optional_key("write_rate_max", ValueSchema::Int(etcd::WRITE_RATE_RANGE), "The maximum number of revisions per second that clients can write. Used to calculate an upper bound on lost revisions."),
        optional_key("allow", ValueSchema::list(ValueSchema::one_of_strings(etcd::ALLOWABLE_RISKS)), "Risks that you accept. `restore_without_bump` allows a restore with an `etcdutl` that cannot bump the revision. `force_new_cluster_below_fix` allows `--force-new-cluster` with an etcd version in which it has known bugs."),
    ]
}

#[rustfmt::skip]
fn member_keys() -> Vec<KeySchema> {
    vec![
        required_key("name", NAME, "The value of etcd's `--name`. In a StatefulSet, the pod name."),
        required_key("client", ADDRESS, "The member's client URL."),
        required_key("peer", ADDRESS, "The member's peer URL, which identifies it in etcd's member list."),
        optional_key("metrics", ADDRESS, "The member's metrics URL, if it has a metrics listener."),
        optional_key("instance", ValueSchema::TEXT, "The member's `instance` label in Prometheus. Defaults to the address of `client` or `metrics`."),
        optional_key("host", NAME, "One of the cluster's `hosts`. Required except in a StatefulSet."),
        optional_key("data_dir", HOST_PATH, "Overrides `etcd.data_dir`. One of the two is required."),
        optional_key("wal_dir", HOST_PATH, "Overrides `etcd.wal_dir`."),
        optional_key("service", ValueSchema::Part("service"), "Overrides `etcd.service`. One of the two is required."),
        optional_key("args", ValueSchema::Part("args"), "Overrides `etcd.args`."),
    ]
}

#[rustfmt::skip]
fn service_keys() -> Vec<KeySchema> {
    let commands = vec![
        required_key("start", command_form(), "Starts the member. Any extra etcd arguments are appended."),
        required_key("stop", command_form(), "Sends SIGTERM to the member and returns when the process has exited."),
        required_key("status", command_form(), "Prints the member's PID, or nothing if it is not running."),
        optional_key("mask", command_form(), "Blocks the member from starting. Requires `unmask`."),
        optional_key("unmask", command_form(), "Reverts `mask`."),
        optional_key("is_masked", command_form(), "Exits with 0 if the member is masked and 1 if it is not. If omitted, quorate treats every mask as its own."),
    ];
    let set = vec![
        required_key("namespace", DNS_LABEL, "The StatefulSet's namespace."),
        required_key("name", DNS_LABEL, "The StatefulSet's name."),
        optional_key("container", DNS_LABEL, "The container that runs etcd. Defaults to the first container."),
        required_key("agent_image", ValueSchema::TEXT, "The quorate image for the helper pods that access the members' volumes."),
    ];
    vec![
        alternative_key("systemd", SYSTEMD_UNIT, "A systemd unit, such as `etcd.service` or `etcd@${member}.service`."),
        alternative_key("command", ValueSchema::Keys(commands), "Custom commands. Each is the absolute path of a program, followed by its arguments, and may contain `${member}`. Commands do not run in a shell."),
        alternative_key("static_pod", HOST_PATH, "The path of the member's static pod manifest."),
        alternative_key("statefulset", ValueSchema::Keys(set), "The member runs as a pod of a StatefulSet."),
    ]
}

#[rustfmt::skip]
fn args_form() -> ValueSchema {
    let files = ValueSchema::Keys(vec![
        alternative_key("env_file", HOST_PATH, "The unit's environment file. Arguments are passed as additional environment variables, and this file is not modified."),
        alternative_key("config_file", HOST_PATH, "etcd's configuration file. Arguments are passed in a copy of this file."),
    ]);
    ValueSchema::Either(vec![ValueSchema::one_of_strings(&["drop_in", "command"]), files])
}

#[rustfmt::skip]
fn prometheus_keys() -> Vec<KeySchema> {
    let own = [
        required_key("url", URL, "The base URL of its API."),
        optional_key("selector", ValueSchema::MATCHERS, "Label matchers that select this cluster's series when several clusters share a Prometheus. A query result with another value for one of these labels is unknown. Without `match`, such an alert is ignored."),
    ];
    own.into_iter().chain(endpoint_keys()).collect()
}

#[rustfmt::skip]
fn alertmanager_keys() -> Vec<KeySchema> {
    let own = [
        alternative_key("url", URL, "The base URL of its API."),
        alternative_key("urls", ValueSchema::non_empty_list(URL), "The base URL of each instance of an HA set."),
        optional_key("poll_only", ValueSchema::Bool, "Declares that no route leads to quorate's webhook. The alerts that quorate reads every minute then count as delivered, and no heartbeat is expected.").with_default(false),
    ];
    own.into_iter().chain(endpoint_keys()).collect()
}

#[rustfmt::skip]
fn endpoint_keys() -> Vec<KeySchema> {
    vec![
        optional_key("tls", tls_form(), "A private CA, and a client certificate for mutual TLS. Without it, the system's CAs are trusted."),
        optional_key("auth", ValueSchema::Keys(vec![alternative_key("bearer_file", FILE, "The file that contains the bearer token."), super::basic_auth_key()]), "The credentials that quorate sends to this server."),
        optional_key("tenant_id", ValueSchema::TEXT, "The tenant in Mimir or Cortex; sent as `X-Scope-OrgID`."),
    ]
}

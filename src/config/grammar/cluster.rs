//! The keys of a cluster's entry, and what each means.

use super::values::{ADDRESS, FILE, HOST_PATH, LABEL, NAME, NAMES, UNIT, URL, WORD};
use crate::config::inventory::{etcd, hosts, schedule};
use quorate_domain::{
    inventory::{Backups, Mode},
    rules::{
        entry::loss_budget_form,
        form::{Form, Key, key, need, one_of},
        vocabulary::LAYOUTS,
        yaml::read::Names,
    },
};

pub(super) fn parts() -> Vec<(&'static str, Form)> {
    vec![
        ("cluster", Form::Keys(entry())),
        ("host", Form::Keys(host())),
        ("etcd", Form::Keys(etcd())),
        ("member", Form::Keys(member())),
        ("service", Form::Keys(service())),
        ("args", args()),
        ("prometheus", Form::Keys(prometheus())),
        ("alertmanager", Form::Keys(alertmanager())),
    ]
}

#[rustfmt::skip]
fn entry() -> Vec<Key> {
    let ssh = vec![
        key("user", WORD, "Who logs in."),
        key("key_file", FILE, "The only key that is offered."),
        key("known_hosts_file", FILE, "The hosts' keys; a host that is not in it is refused."),
        key("config_file", FILE, "A configuration of ssh, in the place of the user's."),
    ];
    let mut kubernetes = way();
    kubernetes.extend([
        key("api_port", Form::count(crate::config::inventory::kubernetes::PORTS), "The port on which each control plane's API server listens. Default: the kubeconfig's port if it points at a control plane, otherwise 6443."),
        key("management", Form::Keys(way()), "The cluster from which Cluster API and Argo CD manage this one, where that is another."),
        key("services", services(), "Units and static pods of all hosts, where `kubelet`, `runtime`, `api_server`, `controller_manager` and `scheduler` are not as kubeadm has them."),
    ]);
    vec![
        need("name", Form::name(Names::Kebab), "What it is called; unique."),
        key("match", Form::MATCHERS, "Which alerts are about it. Required where there are several clusters."),
        key("labels", Form::map(Form::TEXT), "Your own, as `cluster.labels` in expressions."),
        key("mode", Form::words(&Mode::ALL.map(Mode::label)), "`observe` only tells; `propose` asks before the first change; `auto` repairs by itself, within `loss_budget`.").or(Mode::Propose.label()),
        key("loss_budget", loss_budget_form(), "What `auto` may lose unasked; without it a person is asked."),
        need("etcd", Form::Part("etcd"), "Its etcd."),
        key("hosts", Form::Map(Some(NAMES), Box::new(Form::Part("host"))), "Its machines, by name. Required, save with layout `statefulset`, which has none."),
        key("ssh", Form::Keys(ssh), "How hosts with `transport: ssh` are reached."),
        key("agent", Form::words(&["installed", "push"]), "Whether quorate is on those hosts, or copies itself there.").or("installed"),
        key("kubernetes", Form::Keys(kubernetes), "What leads to its API: `kubeconfig` or `in_cluster`. With layout `statefulset` it is required, and is the cluster that runs the pods."),
        key("prometheus", Form::Part("prometheus"), "Its Prometheus."),
        key("alertmanager", Form::Part("alertmanager"), "Its Alertmanager, which is asked what fires and what is silenced."),
        key("maintenance", Form::list(window()), "Times in which no repair is begun: once, or as one of Alertmanager's `time_intervals`."),
        key("schedule", Form::named(Names::Kebab, Form::Duration(schedule::EVERY)), "Playbooks that are run unasked, with the time between two runs; none may change the cluster."),
    ]
}

#[rustfmt::skip]
fn window() -> Form {
    let ranges = || Form::some(Form::Either(vec![Form::TEXT, Form::Int(i64::MIN..=i64::MAX)]));
    let times = vec![
        need("start_time", Form::TEXT, "As `09:30`."),
        need("end_time", Form::TEXT, "Later on that day, up to `24:00`."),
    ];
    Form::Either(vec![
        Form::Keys(vec![
            need("from", Form::TEXT, "When it begins, as `2027-01-09T22:00:00+01:00`."),
            need("to", Form::TEXT, "When it ends."),
        ]),
        Form::Keys(vec![
            key("times", Form::some(Form::Keys(times)), "Times of the day; without it all day."),
            key("weekdays", Form::some(Form::TEXT), "As `saturday` or `monday:friday`; a week begins on sunday."),
            key("days_of_month", ranges(), "As `1:5`, or `-3:-1` for the last three."),
            key("months", ranges(), "As `january:march` or `1:3`."),
            key("years", ranges(), "As `2027:2028`."),
            key("location", Form::TEXT, "The time zone, as `Europe/Berlin`, or `Local`.").or("UTC"),
        ]),
    ])
}

#[rustfmt::skip]
fn way() -> Vec<Key> {
    vec![
        key("kubeconfig", FILE, "A kubeconfig that leads there."),
        key("context", Form::TEXT, "Which of its contexts; required where it has several."),
        key("in_cluster", Form::Bool, "Whether quorate runs in a pod there, and uses its service account.").or(false),
    ]
}

fn services() -> Form {
    Form::named(Names::Snake, Form::Either(vec![UNIT, HOST_PATH]))
}

/// The absolute path of a program, and its words.
fn command() -> Form {
    Form::some(Form::TEXT)
}

#[rustfmt::skip]
fn host() -> Vec<Key> {
    let pod = vec![
        key("namespace", Form::TEXT, "Where the agents' pods are.").or(hosts::AGENTS),
        key("node", Form::TEXT, "The node's name, where it is not the host's."),
    ];
    let transport = Form::Either(vec![
        Form::words(&["local", "ssh"]),
        Form::Keys(vec![need("command", command(), "Starts `quorate agent` there: the absolute path of a program of this machine, and its words.")]),
        Form::Keys(vec![need("pod", Form::Keys(pod), "Through the API server into a pod of `deploy/kubernetes/agent`; needs `kubernetes`.")]),
    ]);
    vec![
        need("transport", transport, "How quorate gets there; `local` is the machine that it runs on."),
        key("address", WORD, "Its address or name. Required for ssh, and of a control plane."),
        key("become", Form::list(WORD), "Over ssh, what stands before the agent's command, as `[sudo, -n]`."),
        key("path", WORD, "Over ssh, where quorate is there.").or(hosts::PROGRAM),
        key("zone", Form::TEXT, "The zone that it is in."),
        key("provider_id", Form::TEXT, "What its node has as `spec.providerID`."),
        key("control_plane", Form::Bool, "Whether an API server runs there; it is asked at `address`.").or(false),
        key("services", services(), "Its own units and static pods, by the names that playbooks use; they go before `kubernetes.services`."),
    ]
}

#[rustfmt::skip]
fn tls() -> Form {
    Form::Keys(vec![
        need("ca_file", FILE, "The CA certificates that signed the server's certificate."),
        key("cert_file", FILE, "quorate's client certificate. Requires `key_file`."),
        key("key_file", FILE, "The client certificate's private key."),
    ])
}

#[rustfmt::skip]
fn etcd() -> Vec<Key> {
    let auth = vec![
        need("username", Form::TEXT, "A user of etcd."),
        need("password_file", FILE, "Holds the password."),
    ];
    let tools = vec![
        key("etcdutl", HOST_PATH, "Restores snapshots. Defaults to `/usr/bin/etcdutl`, or `/usr/local/bin/etcdutl` in a StatefulSet."),
        key("etcd", HOST_PATH, "The etcd binary used to read copies of member data. Defaults to `/usr/bin/etcd`, or `/usr/local/bin/etcd` in a StatefulSet."),
    ];
    let usual = Backups::at("");
    let backups = vec![
        key("dir", HOST_PATH, "The directory for snapshots and data copies. Defaults to `/var/backups/etcd`, or `.quorate/copies` under `data_dir` in a StatefulSet."),
        key("min_free", Form::Text("a factor, 1x to 100x", Some("^[0-9.]+x$")), "The free space that a repair needs there, in sizes of the data.").or(format!("{}x", usual.min_free_factor)),
        key("keep", Form::count(etcd::KEEP), "How many backups of a member stay, and of how many repairs the old data.").or(usual.keep),
        key("max_age", Form::Duration(etcd::AGE), "A backup that is older goes, unless it is the newest."),
    ];
    vec![
        need("layout", Form::words(LAYOUTS), "How the members run; the `service` of each has to be of that kind."),
        need("members", Form::some(Form::Part("member")), "All of them."),
        key("data_dir", HOST_PATH, "The data directory of members that name none; `${member}` is the member's name."),
        key("wal_dir", HOST_PATH, "Their WAL directory, where it is not in `data_dir`."),
        key("service", Form::Part("service"), "Who starts and stops members that name none."),
        key("args", Form::Part("args"), "How a start gets other arguments: `command` appends them to `start`; a unit gets them by `drop_in`, its default, or by a file. Not for pods."),
        key("tls", tls(), "What quorate trusts, and shows to the members."),
        key("auth", Form::Keys(auth), "Where etcd knows its users by password."),
        key("tools", Form::Keys(tools), "Programs on the members' hosts."),
        key("backups", Form::Keys(backups), "Snapshots and copies, on each member's own host."),
        key("write_rate_max", Form::Int(etcd::RATE), "Revisions a second that clients can write at most; it bounds a loss in revisions."),
        key("allow", Form::list(Form::words(etcd::ALLOW)), "Risks that you accept: a restore by an `etcdutl` that cannot raise the revision; `--force-new-cluster` by an etcd that is known to harm its result."),
        key("scratch_ports", Form::Anything, "Has no effect: leave it out."),
    ]
}

#[rustfmt::skip]
fn member() -> Vec<Key> {
    vec![
        need("name", NAME, "The value of etcd's `--name`. In a StatefulSet, the pod name."),
        need("client", ADDRESS, "Where clients reach it."),
        need("peer", ADDRESS, "Where the others reach it; it is found by this in etcd's list."),
        key("metrics", ADDRESS, "Its listener for metrics, where it has one."),
        key("instance", Form::TEXT, "Its `instance` label in Prometheus. Defaults to the address of `client` or `metrics`."),
        key("host", NAME, "One of the cluster's `hosts`. Required except in a StatefulSet."),
        key("data_dir", HOST_PATH, "In the place of `etcd.data_dir`; one of the two is required."),
        key("wal_dir", HOST_PATH, "In the place of `etcd.wal_dir`."),
        key("service", Form::Part("service"), "In the place of `etcd.service`; one of the two is required."),
        key("args", Form::Part("args"), "In the place of `etcd.args`."),
    ]
}

#[rustfmt::skip]
fn service() -> Vec<Key> {
    let commands = vec![
        need("start", command(), "Starts it; the arguments in force are appended."),
        need("stop", command(), "Sends SIGTERM, and returns when the process is gone."),
        need("status", command(), "Prints the pid, or nothing."),
        key("mask", command(), "Keeps anybody from starting it; it goes with `unmask`."),
        key("unmask", command(), "Takes `mask` back."),
        key("is_masked", command(), "Exits 0 where it is masked and 1 where it is not; without it every mask counts as quorate's."),
    ];
    let set = vec![
        need("namespace", LABEL, "Its namespace."),
        need("name", LABEL, "Its name."),
        key("container", LABEL, "The container that runs etcd; without it the first."),
        need("agent_image", Form::TEXT, "quorate's image, for the pods that work on the volumes."),
    ];
    vec![
        one_of("systemd", UNIT, "A unit, as `etcd.service` or `etcd@${member}.service`."),
        one_of("command", Form::Keys(commands), "Your own commands: each the absolute path of a program and its words, which may hold `${member}`. No shell reads them."),
        one_of("static_pod", HOST_PATH, "A static pod, by its manifest."),
        one_of("statefulset", Form::Keys(set), "The member runs as a pod of a StatefulSet."),
    ]
}

#[rustfmt::skip]
fn args() -> Form {
    let files = Form::Keys(vec![
        one_of("env_file", HOST_PATH, "As variables, beside this file of them, which is not changed."),
        one_of("config_file", HOST_PATH, "By a copy of this configuration file of etcd."),
    ]);
    Form::Either(vec![Form::words(&["drop_in", "command"]), files])
}

#[rustfmt::skip]
fn prometheus() -> Vec<Key> {
    let own = [
        need("url", URL, "The base URL of its API."),
        key("selector", Form::MATCHERS, "Label matchers that select this cluster's series when several clusters share a Prometheus."),
    ];
    own.into_iter().chain(endpoint()).collect()
}

#[rustfmt::skip]
fn alertmanager() -> Vec<Key> {
    let own = [
        one_of("url", URL, "The base URL of its API."),
        one_of("urls", Form::some(URL), "The base URL of each instance of an HA set."),
    ];
    own.into_iter().chain(endpoint()).collect()
}

#[rustfmt::skip]
fn endpoint() -> Vec<Key> {
    vec![
        key("tls", tls(), "A private CA, and a client certificate for mutual TLS. Without it, the system's CAs are trusted."),
        key("auth", Form::Keys(vec![one_of("bearer_file", FILE, "Holds a bearer token."), super::basic()]), "What quorate shows there."),
        key("tenant_id", Form::TEXT, "The tenant in Mimir or Cortex; sent as `X-Scope-OrgID`."),
    ]
}

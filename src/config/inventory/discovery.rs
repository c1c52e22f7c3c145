//! Reads the keys of an `etcd` section that concern the members which it does not list.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use super::{etcd::EtcdKeys, service::read_service};
use crate::config::{
    Config,
    values::field::{canonicalize_existing, read_host_path, read_url},
};
use quorate_domain::{
    inventory::{
        Member,
        agents::MemberAgents,
        discovery::{Discovery, MemberTemplate},
        platform::ENDPOINTS_LAYOUT,
    },
    rules::{
        codes,
        yaml::{
            Node,
            read::{DiagnosticSink, first_line_span, list},
        },
    },
};

/// The keys that apply only to listed members.
const LISTED_MEMBER_KEYS: [&str; 3] = ["members", "args", "tools"];
/// The keys that apply to any member with a host or a pod.
const TEMPLATE_KEYS: [&str; 3] = ["data_dir", "wal_dir", "service"];

/// The directory that the Debian package, the image and the Helm chart make writable.
const STATE_DIR: &str = "/var/lib/quorate";

/// Reads `endpoints` and the keys that go with it from `section`. `None` if it has no `endpoints`.
pub(super) fn read(
    section: &Node,
    keys: &EtcdKeys<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Discovery> {
    let EtcdKeys { endpoints, distribution, scrape_port, .. } = *keys;
    let Some(listed) = endpoints else {
        for key in ["distribution", "scrape_port", "agents"] {
            reject_key(section, key, "applies only with `endpoints`", sink);
        }
        return None;
    };
    let has_other_layout =
        section.get("layout").is_some_and(|it| it.as_str() != Some(ENDPOINTS_LAYOUT));
    let unused = TEMPLATE_KEYS.into_iter().filter(|_| section.get("agents").is_none());
    for key in
        LISTED_MEMBER_KEYS.into_iter().chain(unused).chain(has_other_layout.then_some("layout"))
    {
        reject_key(section, key, "does not apply with `endpoints`", sink);
    }
    let items = list(listed, sink);
    if items.is_some_and(<[Node]>::is_empty) {
        sink.add(&codes::OUT_OF_RANGE, &listed.span, "expected at least one endpoint");
    }
    let endpoints = items.unwrap_or_default().iter().filter_map(|item| read_url(item, true, sink));
    let address = keys.agents.as_ref().and_then(|agents| agents.listen);
    let agents = address.map(|listen| MemberAgents { listen, hosts: BTreeMap::new() });
    Some(Discovery { endpoints: endpoints.collect(), distribution, scrape_port, agents })
}

/// Reads what `agents` needs to know about the members. `None` without that key.
pub(super) fn read_template_for_agents(
    section: &Node,
    keys: &EtcdKeys<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<MemberTemplate> {
    let at = first_line_span(sink.text(), &section.get("agents")?.span);
    let needs = [
        ("`tls` with `cert_file`", keys.tls.and_then(|tls| tls.get("cert_file"))),
        ("`data_dir`", keys.data_dir),
        (
            "`service: {static_pod: FILE}`",
            keys.service.and_then(|service| service.get("static_pod")),
        ),
    ];
    for (what, _) in needs.into_iter().filter(|(_, given)| given.is_none()) {
        sink.add(&codes::MISSING_KEY, &at, format!("`agents` needs {what} in the `etcd` section"));
    }
    read_template(keys, sink)
}

fn read_template(keys: &EtcdKeys<'_>, sink: &mut DiagnosticSink<'_>) -> Option<MemberTemplate> {
    let name = MemberTemplate::NAME;
    Some(MemberTemplate {
        data_dir: read_host_path(keys.data_dir?, name, sink)?,
        wal_dir: keys.wal_dir.and_then(|node| read_host_path(node, name, sink)),
        service: read_service(keys.service?, keys.args, name, sink)?,
    })
}

/// Reads the defaults that a discovered member takes. `None` unless they are complete, valid and of the layout of the
/// `listed` members. Their errors are reported for the listed members that use them.
pub(super) fn read_member_template(
    keys: &EtcdKeys<'_>,
    listed: &[Member],
    sink: &DiagnosticSink<'_>,
) -> Option<MemberTemplate> {
    let sink = &mut DiagnosticSink::new(sink.file(), sink.text());
    let template = read_template(keys, sink)?;
    let has_same_layout = template.service.layout() == listed.first()?.service.layout();
    (has_same_layout && sink.error_count() == 0).then_some(template)
}

fn reject_key(section: &Node, key: &str, why: &str, sink: &mut DiagnosticSink<'_>) {
    if let Some(node) = section.get(key) {
        let at = first_line_span(sink.text(), &node.span);
        let help = "remove the key, or set it to `null` if it comes from `cluster_defaults`";
        sink.add_help(&codes::NOT_SUPPORTED, &at, format!("`{key}` {why}"), help);
    }
}

/// The directory that holds a backup directory for each cluster with `endpoints`.
///
/// It is beside the embedded store. With PostgreSQL, or with the store in `STATE_DIR`, whose parent is not writable, it
/// is in `STATE_DIR`.
pub(in crate::config) fn server_backups_root(config: &Config) -> PathBuf {
    let (store, state) = (canonicalize_existing(&config.store), Path::new(STATE_DIR));
    let is_beside = config.postgres.is_none() && config.store != state;
    store.parent().filter(|_| is_beside).unwrap_or(state).join("backups")
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use crate::config::{Loaded, load, open};
    use quorate_targets::dispatch::catalogue::catalogue;

    const ENTRY: &str =
        "clusters:\n  - name: prod\n    etcd:\n      endpoints: ['http://127.0.0.1:2379']\n";

    fn load_text(text: &str) -> Loaded {
        load("quorate.yaml", text, Path::new("/nowhere"))
    }

    #[test]
    fn endpoints_are_a_complete_entry() {
        for (store, backups) in [
            ("", "/nowhere/backups/prod"),
            ("store: {embedded: {path: /var/lib/quorate}}\n", "/var/lib/quorate/backups/prod"),
        ] {
            let Loaded { config, found, .. } = load_text(&format!("{store}{ENTRY}"));
            assert_eq!(found, []);
            let cluster = config.unwrap().clusters.remove(0);
            assert!(cluster.has_etcd() && cluster.etcd.capabilities().is_empty());
            assert_eq!(cluster.etcd.layout(), "endpoints");
            assert_eq!(cluster.etcd.backups.dir, Path::new(backups));
        }
    }

    #[test]
    fn member_keys_are_rejected() {
        for (line, expected) in [
            ("layout: endpoints", None),
            ("distribution: talos", None),
            ("layout: hosts", Some("`layout` does not apply with `endpoints`")),
            ("data_dir: /var/lib/etcd", Some("`data_dir` does not apply with `endpoints`")),
            ("members: []", Some("`members` does not apply with `endpoints`")),
        ] {
            let found = load_text(&format!("{ENTRY}      {line}\n")).found;
            assert_eq!(found.first().map(|one| one.message.as_str()), expected, "{line}");
        }
        let empty = load_text(&ENTRY.replace("'http://127.0.0.1:2379'", "")).found;
        assert_eq!(empty[0].message, "expected at least one endpoint");
    }

    #[test]
    fn agents_need_a_static_pod_and_tls() {
        let agents = format!("{ENTRY}      agents: {{listen: ':9913'}}\n");
        let found = load_text(&format!("{agents}      service: {{systemd: etcd.service}}\n")).found;
        let messages: Vec<_> = found.iter().map(|one| one.message.as_str()).collect();
        assert_eq!(messages.len(), 3, "{messages:?}");
        for needed in ["`tls` with `cert_file`", "`data_dir`", "static_pod"] {
            assert!(messages.iter().any(|one| one.contains(needed)), "{messages:?}");
        }
    }

    #[test]
    fn schedule_needs_capabilities() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("quorate.yaml");
        fs::write(&file, format!("{ENTRY}    schedule: {{etcd-drill: 7d}}\n")).unwrap();
        let found = open(Some(&file), dir.path(), &catalogue()).checked.found;
        let refusal = found.iter().find(|one| one.message.contains("the playbook etcd-drill"));
        assert!(
            refusal.unwrap().message.contains("which the layout `endpoints` lacks"),
            "{found:#?}"
        );
    }
}

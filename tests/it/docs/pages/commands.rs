//! Checks the shell commands in the docs. Each one runs against a server here, or is mapped to another test that runs
//! it.

use std::collections::BTreeSet;

use quorate::store::open_embedded;
use regex::Regex;
use serde_json::json;

use super::{
    all_code_blocks, assert_no_faults, pages_below, repo_file_contains, split_code_and_prose,
    yaml::write_configuration,
};
use crate::{
    api::start_awaiting_approval,
    harness::{repo_path, run_quorate},
};

const HELM_TEST: &str = "tests/lab/operations/helm/install.rs";
const RESTORE_TEST: &str = "tests/lab/replicas/store/restarts.rs";
const HELM_BLOCK: &str = r#"documented_code_blocks("helm upgrade --install")"#;

/// Commands tested elsewhere: the command's prefix, the file that runs it or an equivalent, and a string that the file
/// must contain.
const TESTED_ELSEWHERE: &[(&str, &str, &str)] = &[
    ("deploy/demo/run", "tests/support/stages.sh", "bounded deploy/demo/run --ci"),
    // The simulated cluster has no hosts to examine.
    ("quorate doctor", "tests/lab/operations/package.rs", "quorate doctor"),
    ("quorate init ", "tests/lab/init/mod.rs", r#"&["init"]"#),
    ("quorate run etcd-backup ", "tests/lab/rebuild/bucket.rs", r#"&["etcd-backup"]"#),
    ("quorate run etcd-roll-back ", "tests/lab/rebuild/roll_back.rs", r#""etcd-roll-back""#),
    ("quorate backups ", "tests/lab/rebuild/roll_back.rs", r#""backups""#),
    (
        "quorate run etcd-save-survivor ",
        "tests/lab/rebuild/server_backups.rs",
        r#"["etcd-save-survivor", "#,
    ),
    ("quorate run etcd-defragment ", "tests/lab/platforms/endpoints.rs", r#""etcd-defragment""#),
    ("quorate accept-history ", "tests/lab/fencing/manual_restore.rs", r#"["accept-history", "#),
    // An alert starts these two playbooks.
    (
        "quorate run etcd-replace-corrupt-member ",
        "tests/lab/membership/corruption.rs",
        "etcdCorruptAlarm",
    ),
    (
        "quorate run kubeadm-renew-certificates ",
        "tests/lab/platforms/certificates.rs",
        "etcdCertificateRenewalDue",
    ),
    ("quorate run node-drain ", "tests/lab/kubernetes/managed.rs", r#"&["node-drain", "#),
    ("quorate approve RUN --reason \"reviewed\"", "tests/lab/kubernetes/managed.rs", "approve("),
    ("quorate attest prod n4 --off ", "tests/lab/benchmarks/incidents/nodes.rs", r#""--off""#),
    ("quorate approve RUN@DIGEST ", "tests/it/notices/pages.rs", "To approve these 3"),
    ("quorate deny RUN --snooze ", "tests/it/notices/pages.rs", "--snooze=4h"),
    ("quorate retry ", "tests/it/notices/pages.rs", r#"["retry", "#),
    ("quorate policy ", "tests/it/config/policy.rs", r#"["policy", "c1", "--config"]"#),
    ("quorate store copy ", "tests/lab/replicas/store.rs", r#""store", "copy""#),
    ("quorate store move ", "tests/lab/replicas/shards.rs", r#""store", "move""#),
    ("pg_dump ", RESTORE_TEST, "dump_section("),
    ("dropdb ", RESTORE_TEST, "recreate_database(&database)"),
    ("createdb ", RESTORE_TEST, "recreate_database(&database)"),
    ("psql ", RESTORE_TEST, "restore_section("),
    ("quorate simulate --prometheus ", "tests/lab/monitoring/history.rs", r#""--prometheus""#),
    ("quorate test rules", "tests/support/stages.sh", r#""$program" test "#),
    ("tests/run", ".ci/run", "tests/run"),
    ("cargo install --locked ", "tests/support/stages.sh", "cargo install --locked"),
    (
        "systemctl enable --now quorate",
        "tests/lab/operations/package.rs",
        "systemctl start quorate",
    ),
    (
        "podman build --file deploy/Containerfile ",
        "deploy/lib/image.sh",
        "--file deploy/Containerfile",
    ),
    (
        "kubectl --context prod apply -k deploy/kubernetes/patient",
        "tests/lab/operations/manifests.rs",
        r#""-k", "deploy/kubernetes/patient""#,
    ),
    (
        "deploy/kubernetes/patient/kubeconfig ",
        "tests/lab/operations/manifests.rs",
        "deploy/kubernetes/patient/kubeconfig",
    ),
    (
        "helm install quorate ",
        "tests/lab/operations/helm/kubeadm.rs",
        r#"blocks("helm install quorate")"#,
    ),
    (
        "kubectl --namespace quorate rollout status ",
        "tests/lab/operations/helm/kubeadm.rs",
        r#"blocks("helm install quorate")"#,
    ),
    ("helm test quorate ", "tests/lab/operations/helm/kubeadm.rs", r#"blocks("helm test")"#),
    (
        "kubectl --namespace quorate port-forward ",
        "tests/lab/operations/helm/kubeadm.rs",
        r#"blocks("helm test")"#,
    ),
    (
        "helm upgrade quorate ",
        "tests/lab/operations/helm/kubeadm.rs",
        r#"blocks("helm upgrade quorate")"#,
    ),
    (
        "kubectl --namespace quorate exec quorate-0 -- cat ",
        "tests/lab/operations/helm/kubeadm/cluster.rs",
        "tls/ca.crt",
    ),
    (
        "quorate why local --server https:",
        "tests/lab/operations/helm/host_network.rs",
        "--ca-file quorate/tls/ca.crt",
    ),
    ("helm upgrade --install ", HELM_TEST, HELM_BLOCK),
    ("kubectl label namespace quorate ", HELM_TEST, HELM_BLOCK),
    ("kubectl --namespace quorate get secret quorate-tokens ", HELM_TEST, HELM_BLOCK),
    ("mkdir mine ", "tests/lab/operations/manifests.rs", r#"install_doc_excerpt("mkdir mine ""#),
    ("kubectl apply -k mine", "tests/lab/operations/manifests.rs", r#""-k", mine"#),
    (
        "kubectl --namespace quorate create secret generic quorate ",
        "tests/lab/operations/manifests.rs",
        r#""create", "secret", "generic", "quorate""#,
    ),
    (
        "kubectl --namespace quorate create secret generic pager ",
        "tests/lab/operations/helm/render.rs",
        r#"documented_code_blocks("kubectl --namespace quorate create secret")"#,
    ),
    (
        "kubectl --namespace quorate create secret generic bmc ",
        "tests/lab/operations/helm/render.rs",
        r#"documented_code_blocks("kubectl --namespace quorate create secret")"#,
    ),
];

/// Subcommands that are only parsed, because they would never exit or would write to the working directory.
const PARSE_ONLY_SUBCOMMANDS: [&str; 3] = ["serve", "agent", "man"];

/// Files that `quorate init` opens while it parses its arguments.
const INIT_FILES: [&str; 6] =
    ["kubeconfig", "ca.crt", "client.crt", "client.key", "id_ed25519", "known_hosts"];

/// The commands of a code block, without comments or here-document bodies.
fn commands_in_block(text: &str) -> Vec<String> {
    let text = text.replace("\\\n", " ");
    let (mut lines, mut all) = (text.lines(), Vec::new());
    while let Some(line) = lines.next() {
        let line = line.split(" #").next().unwrap().trim();
        if let Some((_, end)) = line.split_once("<<") {
            assert!(lines.any(|line| line == end), "{line} has no end");
        }
        if !line.is_empty() && !line.starts_with('#') {
            all.push(line.to_owned());
        }
    }
    all
}

/// The arguments after `quorate`, up to a pipe or a redirection.
fn quorate_arguments(command: &str) -> Vec<&str> {
    let word = Regex::new(r#""[^"]*"|'[^']*'|\S+"#).unwrap();
    let all = word.find_iter(command).skip(1).map(|word| word.as_str());
    let own = all.take_while(|word| !word.starts_with(['|', '>']));
    own.map(|word| word.trim_matches(['"', '\''])).collect()
}

/// Checks that the program knows these subcommands and options. It parses them before it reaches the appended `--help`.
async fn check_arguments_parse(words: &[&str]) -> Result<(), String> {
    let helped = run_quorate(&[words, &["--help"]].concat(), &[]).await;
    if helped.code == 0 { Ok(()) } else { Err(helped.stderr) }
}

#[tokio::test]
async fn documented_commands_are_tested() {
    let ((app, run), dir) = (start_awaiting_approval().await, tempfile::tempdir().unwrap());
    let here = |name: &str| dir.path().join(name).display().to_string();
    open_embedded(&dir.path().join("store"), "0.0.1").unwrap().close().await.unwrap();
    let incident = app.get(&format!("/api/v1/runs/{run}")).await.json["incident"].take();
    let stand_ins = [
        ("/etc/quorate/quorate.yaml", write_configuration(&json!({}), 0, dir.path()).unwrap()),
        ("/var/lib/quorate", here("store")),
        ("/var/backups/quorate-before", here("copy")),
        ("CLUSTER", "c1".into()),
        ("prod", "c1".into()),
        ("INCIDENT", incident.as_str().unwrap().into()),
        ("RUN", run),
    ];
    let filled = |word: &str| {
        if INIT_FILES.contains(&word) {
            std::fs::File::options().create(true).append(true).open(here(word)).unwrap();
            return here(word);
        }
        let known = stand_ins.iter().find(|(written, _)| *written == word);
        known.map_or_else(|| word.to_owned(), |(_, here)| here.clone())
    };
    let (mut faults, mut ran) = (Vec::new(), 0);
    for block in all_code_blocks().filter(|block| block.language == "sh") {
        for command in commands_in_block(&block.text) {
            let words: Vec<String> = quorate_arguments(&command).into_iter().map(filled).collect();
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let mut known =
                TESTED_ELSEWHERE.iter().filter(|(begins, ..)| command.starts_with(begins));
            let is_elsewhere = known.any(|(_, file, by)| repo_file_contains(file, by));
            let result = if !command.starts_with("quorate ") {
                is_elsewhere.then_some(()).ok_or_else(|| "name its test in TESTED_ELSEWHERE".into())
            } else if is_elsewhere
                || PARSE_ONLY_SUBCOMMANDS.contains(&words[0])
                || words.contains(&"--watch")
            {
                check_arguments_parse(&words).await
            } else {
                ran += 1;
                let ended = app.cli(&words).await;
                (ended.code == 0).then_some(()).ok_or_else(|| format!("{ended:?}"))
            };
            faults.extend(
                result.err().map(|why: String| format!("{}: {command}: {why}", block.place)),
            );
        }
    }
    assert_no_faults(&faults);
    assert!(ran >= 7, "{ran}");
    app.stop().await;
}

/// An inline command may omit required arguments, but must not name an unknown subcommand or option.
#[tokio::test]
async fn inline_commands_parse() {
    let (span, mut all) = (Regex::new(r"`(quorate\s+[a-z-][^`]*)`").unwrap(), BTreeSet::new());
    for page in pages_below(&repo_path("")) {
        all.extend(span.captures_iter(&split_code_and_prose(&page).1).map(|found| {
            found[1].replace("SHELL", "bash").replace(" URL", " https://example.net")
        }));
    }
    let mut faults = Vec::new();
    for command in &all {
        let mut words = quorate_arguments(command);
        // A trailing option may need a value, so retry with one.
        let named = check_arguments_parse(&words).await;
        words.push("1");
        if named.is_err()
            && !(words[words.len() - 2].starts_with("--")
                && check_arguments_parse(&words).await.is_ok())
        {
            faults.extend(named.err().map(|why| format!("{command}: {why}")));
        }
    }
    assert_no_faults(&faults);
    assert!(all.len() > 30, "{all:?}");
    assert!(
        check_arguments_parse(&["runs", "--fuller"]).await.is_err()
            && check_arguments_parse(&["store", "mend"]).await.is_err()
    );
}

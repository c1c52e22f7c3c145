//! Checks on the source itself: layers, module docs, test names.
//!
//! They cover properties that neither crate boundaries nor lints enforce. A failure prints every offence, so one run is
//! enough to fix them all. Banned strings are built with `concat!`, because this file is checked too.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Layers inside a crate: a path below `src`, and the modules or crates that it must not use.
const LAYERS: &[(&str, &[&str])] = &[
    ("targets", &["agent"]),
    ("trial", &["config", "app", "cli", "quorate_http"]),
    ("config", &["trial", "app", "cli", "quorate_sim"]),
    ("app", &["trial", "cli", "quorate_sim"]),
    ("cli", &["quorate_sim"]),
];

/// Strings that no Rust file may contain, and what to do instead.
const BANNED_STRINGS: &[(&str, &str)] = &[
    (concat!("fn te", "st_"), "name the fact, without the prefix"),
    (concat!("to", "do!("), "finish it or leave it out"),
    (concat!("unimple", "mented!("), "finish it or leave it out"),
    (concat!("sleep(Duration::from_s", "ecs("), "wait for a condition, not for a time"),
    (concat!("sleep(Duration::from_m", "ins("), "wait for a condition, not for a time"),
];

#[test]
fn modules_respect_layers() {
    let source = repo_root().join("src");
    let mut offences = Vec::new();
    for path in rust_files(&source) {
        let module = path.strip_prefix(&source).unwrap().with_extension("");
        let Some((_, banned)) = LAYERS.iter().find(|(layer, _)| module.starts_with(layer)) else {
            continue;
        };
        for used in banned_uses(&fs::read_to_string(&path).unwrap(), banned) {
            offences.push(format!("{} must not use {used}", module.display()));
        }
    }
    assert!(offences.is_empty(), "\n{}", offences.join("\n"));
}

#[test]
fn every_rust_file_is_tidy() {
    let mut offences = Vec::new();
    for dir in ["src", "tests", "benches"] {
        for path in rust_files(&repo_root().join(dir)) {
            let text = fs::read_to_string(&path).unwrap();
            let name = path.strip_prefix(repo_root()).unwrap().display();
            if !text.starts_with("//!") {
                offences.push(format!("{name}: the file has no module doc"));
            }
            for (number, line) in text.lines().enumerate() {
                for (needle, instead) in
                    BANNED_STRINGS.iter().filter(|(needle, _)| line.contains(needle))
                {
                    offences.push(format!("{name}:{}: `{needle}`: {instead}", number + 1));
                }
            }
        }
    }
    assert!(offences.is_empty(), "\n{}", offences.join("\n"));
}

/// Where an action's name means something else. `notify` is a configuration key, a subcommand and a warning of `doctor`.
/// `escalate` is a decision and a kind of notification.
const NAMESAKES: [(&str, &str); 10] = [
    ("notify", "config/"),
    ("notify", "cli/help.rs"),
    ("notify", "explain/clusters/doctor.rs"),
    ("escalate", "domain/incident/mod.rs"),
    ("escalate", "domain/rules/response/parse/"),
    ("escalate", "domain/rules/scenario/expect.rs"),
    ("escalate", "engine/report/logs.rs"),
    ("escalate", "explain/status.rs"),
    ("escalate", "notify/conditions.rs"),
    ("escalate", "targets/monitoring/notify/kind.rs"),
];

/// An action's properties belong in its catalogue entry. Only its own file and the simulator's table may refer to it by
/// name.
#[test]
fn action_names_are_not_hardcoded() {
    let source = repo_root().join("src");
    let names = quorate::targets::dispatch::catalogue::catalogue();
    let mut offences = Vec::new();
    for path in rust_files(&source) {
        let relative = path.strip_prefix(&source).unwrap().display().to_string();
        let own = relative.contains("/actions/") || relative == "sim/model/mod.rs";
        if own || relative.contains("tests") {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let is_key = |name: &str| {
            let mut places = NAMESAKES.iter().filter(|(namesake, _)| *namesake == name);
            places.any(|(_, prefix)| relative.starts_with(prefix))
        };
        let found = names.keys().filter(|name| code.contains(&format!("\"{name}\"")));
        for name in found.filter(|name| !is_key(name)) {
            offences.push(format!("{relative}: \"{name}\": put what you ask into its row"));
        }
    }
    assert!(offences.is_empty(), "\n{}", offences.join("\n"));
}

/// Only `domain/etcd` may interpret `Quorum` variants. Other code must call that module, directly or through the
/// `Component` trait.
#[test]
fn only_etcd_module_matches_verdicts() {
    let source = repo_root().join("src");
    let mut offences = Vec::new();
    for path in rust_files(&source) {
        let relative = path.strip_prefix(&source).unwrap().display().to_string();
        if relative.starts_with("domain/etcd/") || relative.contains("tests") {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        if code.contains("Quorum::") {
            offences.push(format!("{relative}: ask the judgement, or the fault domain"));
        }
    }
    assert!(offences.is_empty(), "\n{}", offences.join("\n"));
}

/// The shipped RBAC role grants what the shipped playbooks need without a network manifest, and no more.
#[test]
fn shipped_role_has_least_privilege() {
    let command = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["rbac", "rules", "--without", "network-apply"])
        .current_dir(repo_root())
        .output();
    let printed = command.unwrap();
    assert!(printed.status.success(), "{}", String::from_utf8_lossy(&printed.stderr));
    let role = "deploy/kubernetes/patient/role.yaml";
    let kept = fs::read_to_string(repo_root().join(role)).unwrap();
    assert!(
        kept.as_bytes() == printed.stdout,
        "run: target/debug/quorate rbac rules --without network-apply >{role}"
    );
}

/// A query for a nonexistent metric is always empty, which looks as if nothing is wrong.
#[test]
fn alerts_and_dashboards_use_existing_metrics() {
    let printed: BTreeSet<String> = quorate::telemetry::metrics::metric_descriptions()
        .flat_map(|row| {
            let endings: &[&str] = match row.kind {
                "counter" => &["_total"],
                "histogram" => &["_bucket", "_count", "_sum"],
                _ => &[""],
            };
            endings.iter().map(move |ending| format!("{}{ending}", row.name))
        })
        .collect();
    let (mut offences, mut found) = (Vec::new(), 0);
    for path in
        ["dashboards", "rules/alerts"].iter().flat_map(|dir| files_below(&repo_root().join(dir)))
    {
        if path.extension().is_none_or(|ending| ending != "json" && ending != "yaml") {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for name in words.filter(|word| word.starts_with("quorate_")) {
            found += 1;
            if !printed.contains(name) {
                offences
                    .push(format!("{}: {name}", path.strip_prefix(repo_root()).unwrap().display()));
            }
        }
    }
    assert!(found > 50, "only {found} names were found");
    assert!(offences.is_empty(), "\n{}", offences.join("\n"));
}

#[test]
fn layer_violation_is_detected() {
    let used = |text| banned_uses(text, &["app", "quorate_sim"]);
    assert_eq!(used("use crate::app::App;"), ["app"]);
    assert_eq!(used("use crate::{\n    config::{a, b::{c, d}},\n    app::X,\n};"), ["app"]);
    assert_eq!(used("use quorate_sim::FakeTarget;"), ["quorate_sim"]);
    assert!(used("use crate::{config::{app, x}, application};").is_empty());
}

/// Which of these top-level modules and crates a source text uses.
fn banned_uses<'b>(text: &str, banned: &[&'b str]) -> Vec<&'b str> {
    let paths = text.split("crate::").skip(1).flat_map(leading_path_segments);
    let modules: Vec<_> = paths
        .filter_map(|path| path.split(|c: char| !c.is_alphanumeric() && c != '_').next())
        .collect();
    let is_used = |name: &&str| {
        modules.contains(name)
            || (name.starts_with("quorate_") && text.contains(&format!("{name}::")))
    };
    banned.iter().copied().filter(is_used).collect()
}

/// The paths that follow `crate::`: one, or each outermost part of a braced group.
fn leading_path_segments(rest: &str) -> Vec<&str> {
    let Some(group) = rest.strip_prefix('{') else { return vec![rest] };
    let mut parts = Vec::new();
    let (mut depth, mut from) = (0_u32, 0);
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            '}' => {
                parts.push(group[from..at].trim_start());
                break;
            }
            ',' if depth == 0 => {
                parts.push(group[from..at].trim_start());
                from = at + 1;
            }
            _ => {}
        }
    }
    parts
}

fn repo_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn rust_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = files_below(dir);
    files.retain(|path| path.extension().is_some_and(|extension| extension == "rs"));
    files
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut pending = vec![dir.to_path_buf()];
    while let Some(dir) = pending.pop() {
        // Not every repository has every folder.
        for entry in fs::read_dir(dir).into_iter().flatten() {
            let path = entry.unwrap().path();
            if !path.is_dir() {
                files.push(path);
            } else if path != repo_root().join("target") && path != repo_root().join(".git") {
                pending.push(path);
            }
        }
    }
    files.sort();
    files
}

//! Tests the diagnostics of rule files and their positions, using a small file for each case.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    Rules,
    action::{ActionSpec, ArgSpec, ArgType, Catalogue, ChangeScope, OnResume},
    codes,
    expr::Type,
    load,
};

mod calls;
mod definitions;
mod playbooks;
mod reply_values;
mod responses;
mod substitution;

/// A small catalogue with one action of each kind that the tests need.
pub(crate) fn catalogue() -> Catalogue {
    let base = |name, changes, args: &[(&'static str, ArgType, bool)]| ActionSpec {
        args: args
            .iter()
            .map(|(name, ty, required)| ArgSpec {
                name,
                ty: ty.clone(),
                required: *required,
                help: "for tests",
            })
            .collect(),
        output: Type::record([
            ("id", Type::Str),
            ("revision", Type::Int),
            ("member_id", Type::Str),
        ]),
        ..ActionSpec::new(name, changes, OnResume::Rerun, "For tests.")
    };
    let member = ("member", ArgType::Member, true);
    let rows = [
        base("etcd.look", ChangeScope::Nothing, &[]),
        base("etcd.add", ChangeScope::Membership, std::slice::from_ref(&member)),
        base("etcd.out", ChangeScope::Data, &[member.clone(), ("to", ArgType::Place, true)]),
        ActionSpec {
            has_no_rollback: true,
            ..base("etcd.remove", ChangeScope::Membership, &[("id", ArgType::Id, true)])
        },
        ActionSpec { builds_cluster: true, ..base("etcd.build", ChangeScope::OwnFiles, &[]) },
        ActionSpec {
            fences: true,
            undo: Some("etcd.add"),
            ..base("etcd.drop", ChangeScope::Membership, std::slice::from_ref(&member))
        },
        ActionSpec {
            selects_survivor: true,
            ..base("etcd.choose_survivor", ChangeScope::Nothing, &[("among", ArgType::Any, true)])
        },
        base(
            "etcd.args",
            ChangeScope::Service,
            &[
                member,
                ("args", ArgType::Map(Box::new(ArgType::Text)), true),
                ("bump", ArgType::Int, false),
            ],
        ),
        ActionSpec {
            fences: true,
            ..base(
                "host.stop",
                ChangeScope::Service,
                &[
                    ("member", ArgType::Member, false),
                    ("host", ArgType::Host, false),
                    ("service", ArgType::Text, false),
                ],
            )
        },
    ];
    Arc::new(rows.into_iter().map(|row| (row.name, row)).collect::<BTreeMap<_, _>>())
}

/// Loads one file and compares its problems: id, line, column.
#[track_caller]
pub(super) fn assert_load_problems(text: &str, expected: &[(&str, usize, usize)]) -> Rules {
    let files = [("a.yaml".to_owned(), text.to_owned())];
    let (rules, found) = load(&files, &catalogue());
    let places: Vec<_> = found.iter().map(|found| (found.id, found.line, found.column)).collect();
    assert_eq!(places, expected, "{text}\n{found:#?}");
    for found in &found {
        let known = codes::ALL.iter().find(|code| code.id == found.id);
        assert_eq!(known.map(|code| code.severity), Some(found.severity));
    }
    rules
}

#[test]
fn duplicate_name_reports_both_locations() {
    let playbook = playbooks::playbook_with_steps("    - {name: look, etcd.look: {}}\n");
    let files = [("a.yaml".to_owned(), playbook.clone()), ("b.yaml".to_owned(), playbook)];
    let (rules, found) = load(&files, &catalogue());
    assert_eq!(rules.playbooks.len(), 1);
    let found: Vec<_> =
        found.iter().map(|one| (one.id, one.file.as_str(), one.message.as_str())).collect();
    assert_eq!(found, [("Q303", "b.yaml", "the playbook `p` is already defined at a.yaml:3:18")]);
}

#[test]
fn documents_in_one_file_load_independently() {
    let good = playbooks::playbook_with_steps("    - {name: look, etcd.look: {}}\n");
    let text = format!(
        "{good}---\nkind: Playbook\n---\n# nothing\n---\n{}",
        good.replace("name: p,", "name: q,")
    );
    let rules = assert_load_problems(&text, &[("Q102", 10, 1), ("Q102", 10, 1), ("Q102", 10, 1)]);
    assert_eq!(rules.playbooks.len(), 2);
    assert!(rules.playbooks["p"].text.starts_with("apiVersion"));
    let alone = assert_load_problems(&rules.playbooks["q"].text, &[]);
    assert_eq!(alone.playbooks["q"].digest, rules.playbooks["q"].digest);
}

/// Loads several files, and returns the rules with each problem's file index and ID.
fn load_with_problems(texts: &[&str]) -> (Rules, Vec<(usize, &'static str)>) {
    let files: Vec<_> =
        (0..).zip(texts).map(|(n, text)| (format!("{n}"), (*text).to_owned())).collect();
    let (rules, found) = load(&files, &catalogue());
    (rules, found.iter().map(|one| (one.file.parse().unwrap(), one.id)).collect())
}

fn playbook_calling(own: &str, other: &str) -> String {
    let steps = format!(
        "    - {{name: look, etcd.look: {{}}}}\n    - {{name: a, call: {{playbook: {other}, with: {{m: m1}}}}}}\n    - {{name: b, record: {{note: '${{steps.a.output.look.id}}'}}}}\n"
    );
    playbooks::playbook_with_steps(&steps).replace("name: p,", &format!("name: {own},"))
}

#[test]
fn unreadable_document_causes_no_cascade() {
    let good = playbooks::playbook_with_steps("    - {name: look, etcd.look: {}}\n");
    let (caller, outer) = (playbook_calling("q", "p"), playbook_calling("r", "q"));
    assert_eq!(load_with_problems(&[&good, &caller, &outer]).1, []);
    for (broken, id) in [
        (format!("{good}  ]\n"), "Q001"),
        (format!("]\n{good}"), "Q001"),
        (format!("{good}  ]\n").replace("name: p,", "\"name\" : p,"), "Q001"),
        (format!("{good}  verify: {}{}\n", "[".repeat(40), "]".repeat(40)), "Q006"),
        (good.replace("{name: p,", "{name: [p,"), "Q001"),
        (good.replace("name: p,", ""), "Q102"),
        (good.replace("kind: Playbook", "kind: Playbok"), "Q109"),
    ] {
        let (rules, found) = load_with_problems(&[&broken, &caller, &outer]);
        assert_eq!(found, [(0, id)], "{broken}");
        assert!(rules.playbooks.is_empty(), "none is loaded without a step of its own");
    }
}

#[test]
fn unreadable_document_hides_no_missing_reference() {
    let broken =
        format!("{}  ]\n", playbooks::playbook_with_steps("    - {name: look, etcd.look: {}}\n"));
    // The missing playbook must still be reported in both cases: `look` is only a step of the broken playbook, and a
    // broken response cannot be the playbook `p`.
    assert_eq!(
        load_with_problems(&[&broken, &playbook_calling("q", "look")]).1,
        [(0, "Q001"), (1, "Q301")]
    );
    let response = broken.replace("kind: Playbook", "kind: Response");
    assert_eq!(
        load_with_problems(&[&response, &playbook_calling("q", "p")]).1,
        [(0, "Q001"), (1, "Q301")]
    );
}

#[test]
fn document_header_is_validated() {
    let good = playbooks::playbook_with_steps("    - {name: look, etcd.look: {}}\n");
    assert_load_problems(&good.replace("quorate/v1", "quorate/v2"), &[("Q109", 1, 13)]);
    assert_load_problems(&good.replace("kind: Playbook", "kind: Playbok"), &[("Q109", 2, 7)]);
    assert_load_problems(&good.replace("kind: Playbook", "kind: Senario"), &[("Q109", 2, 7)]);
    assert_load_problems(&good.replace("name: p,", "name: P,"), &[("Q105", 3, 18)]);
    assert_load_problems(&good.replace("metadata", "metdata"), &[("Q101", 3, 1)]);
    assert_load_problems("- 1\n", &[("Q103", 1, 1)]);
    assert_load_problems("a: [\n", &[("Q001", 1, 4)]);
}

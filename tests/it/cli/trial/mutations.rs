//! Mutation test of the shipped scenarios: deleting a step of a repair must make one of them fail.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use quorate::{
    config::check_paths,
    domain::rules::{
        Rules,
        action::ChangeScope,
        has_errors,
        playbook::model::{Step, StepKind},
        scenario::{ExpectedFact, Scenario},
    },
    targets::dispatch::catalogue::catalogue,
    trial::{Coverage, RuleElementKind, run_scenario},
};

use crate::harness::repo_path;

/// Steps that the mutation test exempts, by playbook. They change something, but only in states that a scenario cannot
/// set up.
const NOT_MODELLED: &[(&str, &[&str])] = &[
    // These run only if a container runtime, kubelet or systemd unit is at fault.
    ("api-server-restart", &["runtime", "kubelet", "unit"]),
    ("node-restart-kubelet", &["runtime"]),
    // These run only if the first compaction frees too little, or the database is corrupt.
    ("etcd-free-space", &["compact_all"]),
    ("etcd-compact", &["compact_all"]),
    ("etcd-make-writable", &["disarm_corrupt"]),
    // These run only if the database fills its quota during the run.
    ("etcd-compact", &["disarm"]),
    ("etcd-defragment", &["disarm"]),
    // These run only if a member exits in the middle of a join.
    (
        "etcd-join-member",
        &[
            "start_voter",
            "start_after_add",
            "start_for_learner",
            "start_learner_again",
            "start_in_catch_up",
            "start_at_promotion",
        ],
    ),
    ("etcd-rebuild-hosts", &["start_before_join", "start_after_joins"]),
    ("etcd-join-pod", &["make_way"]),
    // These run only after the inventory is edited to move a member to another host.
    ("etcd-move-member", &["claim", "save", "hold", "remove", "remove_one", "stop", "old_data"]),
    // These run only if the database is large, a fenced member runs again, or the cluster is k3s.
    ("etcd-rebuild-hosts", &["prepare", "late_copy", "empty_stop", "cluster_reset"]),
    // These run only if the member is still listed as a voter, or its data differs after the join.
    ("etcd-rejoin-member", &["remove", "differs"]),
    // This runs only if a member hangs without being suspended.
    ("etcd-restart-majority", &["stop"]),
    // This runs only if a member exits again after a start that succeeded.
    ("etcd-start-members", &["open_exited"]),
    // These run only if an earlier run left the member masked.
    ("etcd-restart-member", &["unblock"]),
    ("etcd-start-members", &["unblock"]),
    // These run only on a cluster that has nothing but endpoints.
    ("etcd-backup", &["save"]),
    ("etcd-save-survivor", &["s3_upload"]),
    // These need the parameters of a manual run.
    ("node-replace", &["out_of_service", "in_service", "replace"]),
];

/// A playbook, and a step that is written in it or in one of its phases.
type PlaybookStepName = (String, String);

fn shipped_rules() -> Arc<Rules> {
    let checked = check_paths(&[repo_path("rules")], Path::new("."), &catalogue());
    assert!(!has_errors(&checked.found), "{:#?}", checked.found);
    Arc::new(checked.rules)
}

fn uncovered_steps(coverage: &Coverage) -> BTreeSet<PlaybookStepName> {
    let steps = coverage.missed().filter(|(part, ..)| *part == RuleElementKind::Step);
    steps.map(|(_, playbook, step)| (playbook.clone(), step.clone())).collect()
}

/// Deletes the step `id` from `steps`, which belong to the playbook `owner`, and from nested loops and calls. Returns
/// the step if it was there.
fn delete_step(steps: &mut Vec<Step>, owner: &str, id: &PlaybookStepName) -> Option<Step> {
    let index = steps.iter().position(|step| owner == id.0 && step.name == id.1);
    let mut deleted = index.map(|index| steps.remove(index));
    for step in steps {
        if let StepKind::Foreach { steps, .. } = &mut step.kind {
            deleted = delete_step(steps, owner, id).or(deleted);
        } else if let StepKind::Call { playbook, steps, .. } = &mut step.kind {
            deleted = delete_step(steps, playbook.as_str(), id).or(deleted);
        }
    }
    deleted
}

/// The rules without a step, and that step.
fn rules_without_step(rules: &Rules, id: &PlaybookStepName) -> (Arc<Rules>, Step) {
    let (mut rules, mut deleted) = (rules.clone(), None);
    for (name, playbook) in &mut rules.playbooks {
        deleted = delete_step(&mut Arc::make_mut(playbook).steps, name.as_str(), id).or(deleted);
    }
    (Arc::new(rules), deleted.unwrap())
}

fn scenario_fails(scenario: &Scenario, rules: &Arc<Rules>) -> bool {
    !run_scenario(scenario, None, rules, &mut Coverage::default()).unwrap().misses.is_empty()
}

fn scenario_expects_step(scenario: &Scenario, step: &String) -> bool {
    let mut facts = scenario.expect.iter().flat_map(|expectation| &expectation.facts);
    facts.any(|fact| matches!(fact, ExpectedFact::Steps(names) if names.contains(step)))
}

#[test]
fn scenarios_notice_unstopped_survivor() {
    let rules = shipped_rules();
    let (mutant, _) =
        rules_without_step(&rules, &("etcd-rebuild-hosts".into(), "fence_stop".into()));
    let mut larger = rules.scenarios.iter().filter(|one| one.cluster.members.len() > 3);
    assert!(
        larger
            .any(|scenario| scenario_fails(scenario, &mutant) && !scenario_fails(scenario, &rules))
    );
}

#[test]
#[ignore = "tier: full"]
fn scenarios_notice_deleted_steps() {
    let rules = shipped_rules();
    let with_unreached = |scenario: &Arc<Scenario>| {
        let mut coverage = Coverage::of(&rules);
        let played = run_scenario(scenario, None, &rules, &mut coverage).unwrap();
        assert_eq!(played.misses, [], "{}", scenario.name);
        (Arc::clone(scenario), uncovered_steps(&coverage))
    };
    let scenarios: Vec<_> = rules.scenarios.iter().map(with_unreached).collect();
    let mut unnoticed = Vec::new();
    for id in uncovered_steps(&Coverage::of(&rules)) {
        let (mutant, step) = rules_without_step(&rules, &id);
        let mut reaching: Vec<_> =
            scenarios.iter().filter(|(_, unreached)| !unreached.contains(&id)).collect();
        let is_needed = if reaching.is_empty() {
            let is_listed = |(playbook, steps): &(&str, &[&str])| {
                *playbook == id.0 && steps.contains(&id.1.as_str())
            };
            matches!(&step.kind, StepKind::Action(call) if call.traits.changes != ChangeScope::Nothing)
                && !NOT_MODELLED.iter().any(is_listed)
        } else {
            // Deleting a note or a `require` step does not have to fail a scenario. A note only informs, and the engine
            // repeats a `require` check before the action that needs it.
            !matches!(step.kind, StepKind::RecordNote(_) | StepKind::Require { .. })
        };
        reaching.sort_by_key(|(scenario, _)| !scenario_expects_step(scenario, &id.1));
        if is_needed && !reaching.iter().any(|(scenario, _)| scenario_fails(scenario, &mutant)) {
            unnoticed.push(id);
        }
    }
    assert!(unnoticed.is_empty(), "no scenario fails without these steps: {unnoticed:?}");
}

//! No single deletion from an inlined rebuild leaves two clusters or drops the survivors' data.

use serde_yaml::Value;

use super::{FIVE_MEMBERS, five_member_cluster, lose_three_members, setup_of_five};
use crate::harness::{EngineHarness, QUORUM_ALERT, inlined_shipped_rules};
use quorate_domain::rules;
use quorate_targets::dispatch::catalogue::catalogue;

/// Each variant of a list of steps that lacks one step, with that step's name.
fn variants_missing_one_step(steps: &Value) -> Vec<(String, Value)> {
    let mut variants = Vec::new();
    for (index, step) in steps.as_sequence().into_iter().flatten().enumerate() {
        let mut rest = steps.clone();
        rest.as_sequence_mut().unwrap().remove(index);
        variants.push((step["name"].as_str().unwrap().to_owned(), rest));
        for (name, inner) in variants_missing_one_step(&step["foreach"]["do"]) {
            let mut outer = steps.clone();
            outer[index]["foreach"]["do"] = inner;
            variants.push((name, outer));
        }
    }
    variants
}

/// Deletes each selected step in turn. Returns the steps whose deletion a safety check refused.
async fn refused_step_deletions(is_selected: impl Fn(&str) -> bool) -> Vec<String> {
    let mut files = inlined_shipped_rules();
    let mut playbook: Value = serde_yaml::from_str(&files[2].1).unwrap();
    let mut refused = Vec::new();
    for (name, steps) in variants_missing_one_step(&playbook["spec"]["steps"]) {
        playbook["spec"]["steps"] = steps;
        files[2].1 = serde_yaml::to_string(&playbook).unwrap();
        if !is_selected(&name) || rules::has_errors(&rules::load(&files, &catalogue()).1) {
            continue;
        }
        let bed =
            EngineHarness::start_probed(five_member_cluster(), setup_of_five(files.clone())).await;
        let old = bed.target.cluster_id_and_revision("m1").unwrap();
        lose_three_members(&bed.target);
        bed.send_alert(QUORUM_ALERT, &[], true).await;
        bed.advance_secs(600).await;
        let run = bed.runs().await.into_iter().next();
        if run.as_ref().is_some_and(|run| run.point_of_no_return.is_some()) {
            let mut members =
                FIVE_MEMBERS.iter().filter_map(|member| bed.target.cluster_id_and_revision(member));
            assert!(members.all(|data| data.0 != old.0 && data.1 >= old.1), "without {name}");
            assert_eq!(
                bed.read_cluster_state(|state| state.losses.size()).await,
                1,
                "without {name}"
            );
        } else {
            let kept =
                ["m1", "m2"].map(|member| bed.target.cluster_id_and_revision(member).unwrap());
            assert_eq!(kept, [old.clone(), old], "without {name}");
        }
        if format!("{:?}", run.map(|run| run.finished)).contains("safety check") {
            refused.push(name);
        }
    }
    refused
}

#[tokio::test(start_paused = true)]
async fn deleted_fence_is_refused() {
    assert_eq!(refused_step_deletions(|name| name == "fence_data").await, ["fence_data"]);
}

#[tokio::test(start_paused = true)]
async fn start_without_restored_data_is_refused() {
    assert_eq!(refused_step_deletions(|name| name == "swap_in").await, ["swap_in"]);
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn no_deleted_step_causes_harm() {
    assert!(!refused_step_deletions(|_| true).await.is_empty());
}

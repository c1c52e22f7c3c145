//! The rollback of a step that scales a workload.

use crate::{
    crash::termination::setup_with_steps,
    harness::{EngineHarness, three_member_cluster},
};
use quorate_domain::{rules::action::ErrorKind, run::event::Outcome};
use quorate_sim::FaultTiming;

const SCALE_STEP: &str = r#"
    - name: grow
      kubernetes.scale: {kind: deployment, namespace: shop, name: cart, replicas: 5}
      undo:
        - kubernetes.scale: {kind: deployment, namespace: shop, name: cart, replicas: "${self.output.previous}"}
"#;

/// quorate crashes between the change and its result, and the repeated call fails, so the step never has an output.
#[tokio::test(start_paused = true)]
async fn undo_has_old_value_after_crash() {
    let scale = "kubernetes.scale";
    let target = three_member_cluster().hang_nth_call(scale, 1, FaultTiming::After);
    let target = target.fail_nth_call(scale, 2, ErrorKind::Other);
    let bed = EngineHarness::start_with(target, setup_with_steps(SCALE_STEP)).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed.target.wait_for_hung_call().await;
    let bed = bed.crash_and_restart().await;
    let run = bed.wait_until_finished_or_parked(900).await;
    let restored: Vec<_> =
        run.cleanup_entries.values().map(|row| row.args["replicas"].as_i64()).collect();
    assert_eq!(restored, [Some(1)]);
    assert_eq!(run.finished.map(|end| end.0), Some(Outcome::Undone));
}

#[tokio::test(start_paused = true)]
async fn rollback_names_scale_without_undo() {
    let steps = r"
    - name: grow
      kubernetes.scale: {kind: deployment, namespace: shop, name: cart, replicas: 5}
    - name: check
      expect: {that: 'false', message: It did not help.}
";
    let bed = EngineHarness::start_with(three_member_cluster(), setup_with_steps(steps)).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let end = format!("{:?}", bed.wait_until_finished_or_parked(900).await.finished);
    assert!(end.contains("The changes of step grow cannot be rolled back"), "{end}");
}

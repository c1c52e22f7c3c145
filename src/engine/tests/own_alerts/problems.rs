//! The next step for a delayed response to the user's own alert.

use super::{RULES, send_disk_alert, start};
use crate::{
    decisions::problems::first_step,
    harness::{EngineHarness, three_member_cluster},
};
use quorate_domain::inventory::Mode;
use quorate_explain::next::Instruction;

#[tokio::test(start_paused = true)]
async fn manual_run_is_advised_unless_playbook_reads_alert() {
    let reading =
        RULES.replace(r#"/bin/clean, "${params.path}""#, r#"/bin/clean, "${alert.labels.path}""#);
    let run = "quorate run clean --cluster c1 --set host=h-m1 --set path=/var --reason";
    for (rules, is_advised) in [(RULES, true), (reading.as_str(), false)] {
        let bed = start(three_member_cluster(), Mode::Propose, rules).await;
        send_disk_alert(&bed, "/var", true).await;
        let asking = bed.wait_for_approval_request().await;
        bed.approve(&asking, None).await.unwrap();
        let waits = async |bed: &EngineHarness| {
            ["backoff", "cooldown"].contains(&&*bed.decision_reason("disk").await)
        };
        bed.wait_until(900, "the next attempt is delayed", waits).await;
        let steps = first_step(&bed).instructions;
        let advice = steps.iter().flat_map(Instruction::lines).collect::<Vec<_>>().join("\n");
        assert_eq!(advice.contains("quorate run"), is_advised, "{advice}");
        assert_eq!(advice.contains(run), is_advised, "{advice}");
        assert_eq!(advice.contains("quorate retry"), !is_advised, "{advice}");
    }
}

//! Defragmentation, compaction and leader moves, before etcd fails.

mod defragmentation;
mod schedules;

use crate::harness::{EngineHarness, HarnessConfig, shipped_rules, three_member_cluster};
use quorate_domain::{inventory::Mode, rules::scenario::state::SimulatedChange};
use quorate_sim::{FakeTarget, QuotaFullCause};

/// Makes `cause` take up most of the quota.
fn nearly_full(target: FakeTarget, cause: QuotaFullCause) -> FakeTarget {
    target.change(&SimulatedChange::NearlyFull(cause));
    target
}

fn fragmented_cluster() -> FakeTarget {
    nearly_full(three_member_cluster(), QuotaFullCause::Pages)
}

/// `auto` mode, with an override that lets the response run without approval.
fn unattended(response: &str) -> HarnessConfig {
    let text = format!(
        "apiVersion: quorate/v1\nkind: Override\nmetadata: {{name: unattended, description: No approval.}}\n\
         spec: {{response: {response}, mode: auto}}\n"
    );
    let mut files = shipped_rules();
    files.push(("unattended.yaml".to_owned(), text));
    HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Auto) }
}

/// The members that the action was called for, in order.
fn called_members(bed: &EngineHarness, action: &str) -> Vec<String> {
    let calls = bed.target.calls().into_iter();
    calls.filter(|(name, _)| name == action).map(|(_, member)| member).collect()
}

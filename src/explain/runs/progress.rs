//! Estimates the remaining time of a run and of its copies.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    base::time::Time,
    cell::Cell,
    etcd::probe::reading::ReadingValue,
    run::{forecast::forecast, state::Run},
};
use quorate_engine::report::transfers::TransferProgress;

/// A snapshot or copy in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransferView {
    /// The action's name.
    pub action: String,
    /// The member whose data is copied.
    pub member: Option<String>,
    /// Bytes copied so far.
    pub bytes: u64,
    /// The estimated total. Null if there is no estimate, or the copy has exceeded it.
    pub total_bytes: Option<u64>,
    /// The remaining time at the rate so far.
    pub remaining_seconds: Option<u64>,
}

impl TransferView {
    pub fn new(transfer: TransferProgress, total: Option<u64>) -> Self {
        let TransferProgress { action, member, bytes, elapsed } = transfer;
        let total_bytes = total.filter(|total| *total > bytes);
        let remaining_seconds = total_bytes.and_then(|total| {
            let millis =
                (elapsed.as_millis() * u128::from(total - bytes)).checked_div(bytes.into());
            u64::try_from(millis?.div_ceil(1000)).ok()
        });
        Self { action, member, bytes, total_bytes, remaining_seconds }
    }
}

/// The largest size of a member's data that the run or the last probe has seen.
pub(crate) fn largest_data_size(cell: &Cell, run: &Run) -> Option<u64> {
    let measured = run
        .steps
        .iter()
        .filter_map(|(path, row)| run.plan.step(path)?.kind.reported_data_size(row.output()?));
    let members =
        cell.last_observation().into_iter().flat_map(|look| look.evidence.members.values());
    let probed = members.filter_map(|member| match &member.client.answer {
        ReadingValue::Known(status) => u64::try_from(status.db_size).ok(),
        ReadingValue::Unknown { .. } => None,
    });
    measured.chain(probed).max()
}

/// The forecast less the time spent. `None` before the approval, and once the forecast is exceeded.
pub(crate) fn remaining_seconds(cell: &Cell, run: &Run, now: Time) -> Option<u64> {
    let approved_at = run.approval.as_ref().map(|approval| approval.at);
    let since = approved_at.or(run.point_of_no_return.as_ref().map(|_| run.started_at));
    let spent = now.since(since.filter(|_| run.state() == "running")?);
    let takes = forecast(run, cell.state.runs.values(), cell.state.routines.values()).duration?;
    Some(takes.saturating_sub(spent).as_secs()).filter(|seconds| *seconds > 0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn remaining_time_follows_the_rate() {
        let estimate = |bytes, total| {
            let (action, elapsed) = (String::new(), Duration::from_secs(6));
            let view =
                TransferView::new(TransferProgress { action, member: None, bytes, elapsed }, total);
            (view.total_bytes, view.remaining_seconds)
        };
        assert_eq!(estimate(300, Some(1000)), (Some(1000), Some(14)));
        assert_eq!(estimate(0, Some(1000)), (Some(1000), None));
        assert_eq!(estimate(1200, Some(1000)), (None, None));
    }
}

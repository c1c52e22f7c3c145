//! Parses the required series from a member's metrics page.

use std::time::Duration;

use quorate_domain::{
    base::id::EtcdId,
    etcd::{health::storage::LatencyTotals, probe::evidence::MetricsView},
};

/// Parses a metrics page. Missing series are `None`.
pub(crate) fn parse_metrics_page(page: &str) -> MetricsView {
    let mut view = MetricsView {
        member_id: None,
        revision: None,
        has_leader: None,
        learner: None,
        leader_changes: None,
        quota: None,
        fsyncs: None,
        commits: None,
    };
    let (mut fsyncs, mut commits) = (("", ""), ("", ""));
    for line in page.lines().filter(|line| line.starts_with("etcd_")) {
        let Some((series, value)) = line.rsplit_once(' ') else { continue };
        let name = series.split('{').next().unwrap_or(series);
        match name {
            "etcd_server_id" if value == "1" => {
                view.member_id = label_value(series, "server_id").and_then(EtcdId::parse);
            }
            "etcd_debugging_mvcc_current_revision" => view.revision = parse_integer(value),
            "etcd_server_has_leader" => view.has_leader = Some(value == "1"),
            "etcd_server_is_learner" => view.learner = Some(value == "1"),
            "etcd_server_leader_changes_seen_total" => view.leader_changes = parse_integer(value),
            "etcd_server_quota_backend_bytes" => view.quota = parse_integer(value),
            "etcd_disk_wal_fsync_duration_seconds_count" => fsyncs.0 = value,
            "etcd_disk_wal_fsync_duration_seconds_sum" => fsyncs.1 = value,
            "etcd_disk_backend_commit_duration_seconds_count" => commits.0 = value,
            "etcd_disk_backend_commit_duration_seconds_sum" => commits.1 = value,
            _ => {}
        }
    }
    MetricsView { fsyncs: parse_totals(fsyncs), commits: parse_totals(commits), ..view }
}

/// Parses a histogram's count and its sum in seconds.
fn parse_totals((count, sum): (&str, &str)) -> Option<LatencyTotals> {
    let sum = Duration::try_from_secs_f64(sum.parse().ok()?).ok()?;
    let count = parse_integer(count).filter(|count| *count >= 0)?;
    Some(LatencyTotals { count, millis: sum.as_millis().try_into().ok()? })
}

fn label_value<'s>(series: &'s str, name: &str) -> Option<&'s str> {
    let (_, rest) = series.split_once(&format!("{name}=\""))?;
    rest.split('"').next()
}

/// Parses an integer that may be in scientific notation, such as `1.000501e+06`.
pub(crate) fn parse_integer(text: &str) -> Option<i64> {
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    let number: f64 = text.parse().ok()?;
    // Above 2^53 a float is inexact, but the result would be compared as exact.
    #[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
    (number.abs() <= 9_007_199_254_740_992.0).then_some(number as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_member_metrics() {
        let page = "# HELP etcd_server_id x\n# TYPE etcd_server_id gauge\netcd_server_id{server_id=\"854aeda7ca0c43cd\"} 1\n\
            etcd_debugging_mvcc_current_revision 1.000501e+06\netcd_server_has_leader 0\netcd_server_is_learner 0\n\
            etcd_server_leader_changes_seen_total 3\ngo_goroutines 9\n";
        let view = parse_metrics_page(page);
        assert_eq!(view.leader_changes, Some(3));
        assert_eq!(view.member_id, EtcdId::parse("854aeda7ca0c43cd"));
        assert_eq!(
            (view.revision, view.has_leader, view.learner),
            (Some(1_000_501), Some(false), Some(false))
        );
    }

    #[test]
    fn parses_quota_and_disk_totals() {
        let page = "etcd_server_quota_backend_bytes 2.147483648e+09\n\
            etcd_disk_wal_fsync_duration_seconds_sum 1.5\netcd_disk_wal_fsync_duration_seconds_count 30\n\
            etcd_disk_backend_commit_duration_seconds_sum NaN\netcd_disk_backend_commit_duration_seconds_count 2\n";
        let view = parse_metrics_page(page);
        assert_eq!(view.quota, Some(2_147_483_648));
        assert_eq!(view.fsyncs, Some(LatencyTotals { count: 30, millis: 1500 }));
        assert_eq!(view.commits, None);
    }

    #[test]
    fn parses_only_exact_numbers() {
        for (text, number) in [
            ("7", Some(7)),
            ("1e+09", Some(1_000_000_000)),
            ("NaN", None),
            ("1e+300", None),
            ("x", None),
        ] {
            assert_eq!(parse_integer(text), number, "{text}");
        }
    }
}

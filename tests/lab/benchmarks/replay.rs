//! Measures the time and memory of `quorate simulate --prometheus`.

use std::{
    fs::{self, File},
    io::Read as _,
    process::Stdio,
    time::Instant,
};

use serde_json::Value;

use super::{peak_memory_kb, report_duration, report_figure};
use crate::{
    harness::TestDir,
    monitoring::history::{MONTH_MINUTES, backlog_samples, replay_command, start_with_history},
};

/// The number of series that fire once, spread evenly over the month. Every other one is confirmed.
const SHORT_ALERTS: i64 = 10_000;
const SHORT_ALERT_MINUTES: i64 = 15;
/// The number of series that fire all month, and are confirmed.
const LONG_ALERTS: i64 = 10;

#[test]
#[ignore = "tier: all"]
fn of_a_month() {
    let short = (0..SHORT_ALERTS).map(|nth| {
        let (start, depth) = (nth * (MONTH_MINUTES - 60) / SHORT_ALERTS, nth % 2 * 5000);
        backlog_samples(&format!("short-{nth}"), start..start + SHORT_ALERT_MINUTES, depth)
    });
    let long =
        (0..LONG_ALERTS).map(|nth| backlog_samples(&format!("long-{nth}"), 0..MONTH_MINUTES, 5000));
    let prometheus = start_with_history(short.chain(long).collect(), &[]);
    let (dir, began) = (TestDir::new("replay"), Instant::now());
    let mut command = replay_command(&prometheus, &dir);
    command.stdout(Stdio::piped()).stderr(File::create(dir.join("log")).unwrap());
    let mut replay = command.spawn().unwrap();
    let (mut stdout, mut text) = (replay.stdout.take().unwrap(), vec![0_u8]);
    // The report is complete before its first byte is written, and too large for the pipe, so the process still exists.
    let peak = stdout.read_exact(&mut text).map(|()| peak_memory_kb(&replay.id().to_string()));
    stdout.read_to_end(&mut text).unwrap();
    assert!(replay.wait().unwrap().success(), "{}", fs::read_to_string(dir.join("log")).unwrap());
    report_duration("replay_ms", began.elapsed());
    report_figure("peak_kb", &peak.unwrap().to_string());
    let report: Value = serde_json::from_slice(&text).unwrap();
    let incidents = report["incidents"].as_array().unwrap();
    let confirmed = incidents.iter().filter(|one| !one["confirmed_at"].is_null()).count();
    assert_eq!(
        [incidents.len(), confirmed].map(|count| i64::try_from(count).unwrap()),
        [SHORT_ALERTS + LONG_ALERTS, SHORT_ALERTS / 2 + LONG_ALERTS]
    );
}

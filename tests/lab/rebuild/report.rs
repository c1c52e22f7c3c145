//! The report of a real rebuild matches what a client saw.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use quorate::domain::base::time::Time;
use serde_json::{Value, json};

use crate::{
    harness::{
        AckedWrite, BackgroundEtcdWriter, GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabQuorate,
        QuorateSetup, eventually, eventually_some,
    },
    steps::{
        CLUSTER, assert_rebuilt, await_healthy_at_revision, await_incident_closed, await_revision,
        await_run, cli_stdout, send_quorum_alert,
    },
};

const RESPONSE: &str = "etcd-quorum-lost";
const APPROVER: &str = "alice";
const REASON: &str = "the disks of m1 and m2 are destroyed";

/// How long the approver takes. It exceeds [`TOLERANCE`], so a report that omits the wait cannot match the client.
const APPROVAL_DELAY: Duration = Duration::from_secs(15);

/// How far the report and the client may differ on each end of the outage. A probe of a cluster without quorum takes up
/// to 2 s and starts up to 2 s late, and the client waits 3 s for a member that does not answer.
const TOLERANCE: Duration = Duration::from_secs(8);

/// The fewest writes that are acknowledged while the survivor is down.
const LOST_WRITES_MIN: usize = 40;

fn start_with_approver(etcd: &LabEtcd) -> LabQuorate {
    let secret = "a-secret-for-the-report-test";
    let setup = QuorateSetup::for_cluster(etcd, CLUSTER)
        .with_grace_period("{for: 4s, samples: 3, max_gap: 4s}")
        .set("/watch/timeout", json!("1s"))
        .set("/clusters/0/etcd/write_rate_max", json!(100));
    let file = setup.dir().join("approver.token");
    fs::write(&file, secret).unwrap();
    let tokens = json!([{"name": APPROVER, "role": "approver", "file": file}]);
    let mut quorate = setup.set("/api/tokens", tokens).start();
    quorate.set_token(secret);
    quorate
}

/// Stops m3, lets the client write to the others, then destroys those and starts m3.
fn lose_recent_writes(etcd: &LabEtcd, quorate: &LabQuorate, client: &BackgroundEtcdWriter) {
    etcd.stop("m3");
    // One write may have been in flight when m3 stopped.
    let nth = client.acks().len() + LOST_WRITES_MIN;
    let newest = eventually_some(GENEROUS_TIMEOUT, "the client writes without m3", || {
        client.acks().get(nth).map(|ack| ack.revision)
    });
    await_revision(quorate, newest);
    etcd.destroy("m1");
    etcd.destroy("m2");
    etcd.start("m3");
}

/// Approves the rebuild after [`APPROVAL_DELAY`], and returns the ID of its incident.
fn approve_after_delay(quorate: &LabQuorate) -> String {
    await_run(quorate, &["awaiting_approval"]);
    let asked = Instant::now();
    eventually(GENEROUS_TIMEOUT, "the approver answers", || asked.elapsed() >= APPROVAL_DELAY);
    let run = await_run(quorate, &["awaiting_approval"]);
    let (id, digest) = (run["id"].as_str().unwrap(), run["ask"]["digest"].as_str().unwrap());
    cli_stdout(quorate, &["approve", id, "--digest", digest, "--reason", REASON]);
    run["incident"].as_str().unwrap().to_owned()
}

/// Saves the Markdown report as `target/tmp/incident-report.md`, and prints it with the client's figures.
#[test]
#[ignore = "tier: ci"]
fn report_matches_what_client_saw() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 100);
    let quorate = start_with_approver(&etcd);
    let (incident, acks) = BackgroundEtcdWriter::write_during(&etcd, |client| {
        await_healthy_at_revision(&quorate, revision + 10);
        lose_recent_writes(&etcd, &quorate, client);
        send_quorum_alert(&quorate);
        let incident = approve_after_delay(&quorate);
        await_run(&quorate, &["succeeded"]);
        assert_eq!(await_incident_closed(&quorate, RESPONSE), "recovered");
        (incident, client.acks())
    });
    let markdown = cli_stdout(&quorate, &["report", &incident]);
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("incident-report.md");
    fs::write(&file, &markdown).unwrap();
    eprintln!("{markdown}\nsaved as {}", file.display());

    let printed = cli_stdout(&quorate, &["report", &incident, "-o", "json"]);
    let report: Value = serde_json::from_str(&printed).unwrap();
    let (before, after) = acks.split_at(acks.partition_point(|ack| ack.cluster == acks[0].cluster));
    assert_outage_matches(&report, before.last().unwrap(), &after[0]);
    assert_loss_matches(&report, &etcd, before);
    assert_stages_match(&report, &quorate);
    let summary = markdown.split("\n## ").nth(1).unwrap();
    for part in [
        "etcd had no quorum and accepted no writes",
        "m1 (",
        "m2 (",
        report["summary"]["duration"].as_str().unwrap(),
        format!("{APPROVER} approved etcd-rebuild-hosts").as_str(),
        REASON,
        format!("At least {} revisions", report["losses"][0]["lower"]).as_str(),
    ] {
        assert!(summary.contains(part), "the summary lacks {part:?}");
    }
    assert_rebuilt(&etcd, &quorate, 100);
}

fn parse_time(value: &Value) -> Time {
    value.as_str().unwrap().parse().unwrap()
}

/// `last` is the last write that the old cluster acknowledged, and `first` the first that the new one did.
fn assert_outage_matches(report: &Value, last: &AckedWrite, first: &AckedWrite) {
    let gap = first.acked.since(last.acked);
    eprintln!("the client could not write for {gap:?}, from {} to {}", last.acked, first.acked);
    let impact = &report["impact"];
    let periods = impact["periods"].as_array().unwrap();
    let outages: Vec<_> = periods.iter().filter(|period| period["condition"] == "down").collect();
    let (began, ended) =
        (parse_time(&outages[0]["from"]), parse_time(&outages.last().unwrap()["until"]));
    assert!(parse_time(&impact["first_failed_at"]) <= began, "{impact:#}");
    assert!(parse_time(&impact["last_quorum_at"]) <= began && last.sent <= began, "{impact:#}");
    for (reported, seen) in [(began, last.acked), (ended, first.acked)] {
        assert!(reported.since(seen).max(seen.since(reported)) <= TOLERANCE, "{seen}: {impact:#}");
    }
    let outage = Duration::from_secs_f64(impact["outage_seconds"].as_f64().unwrap());
    assert!(outage.abs_diff(gap) <= TOLERANCE, "{gap:?}: {impact:#}");
}

/// `acks` are the writes that the old cluster acknowledged.
fn assert_loss_matches(report: &Value, etcd: &LabEtcd, acks: &[AckedWrite]) {
    let keys = etcd.keys("m3", "").unwrap();
    let missing: Vec<_> = acks.iter().filter(|ack| !keys.contains(&ack.key)).collect();
    let (oldest, newest) = (missing[0], missing[missing.len() - 1]);
    let count = missing.len();
    eprintln!(
        "the client lost {count} writes, acknowledged from {} to {}",
        oldest.acked, newest.acked
    );
    assert_eq!(report["losses"].as_array().unwrap().len(), 1, "{report:#}");
    let loss = &report["losses"][0];
    let number = |field: &str| loss[field].as_i64().unwrap();
    let kept = number("retained_revision");
    assert_eq!(count, acks.iter().filter(|ack| ack.revision > kept).count(), "{loss:#}");
    // A write that was committed as its member died was never acknowledged, but a probe may have seen it.
    let lower_bounds = i64::try_from(LOST_WRITES_MIN).unwrap()..=newest.revision + 1 - kept;
    assert!(lower_bounds.contains(&number("lower")), "{count} are missing: {loss:#}");
    assert!(newest.revision - kept <= number("upper"), "{count} are missing: {loss:#}");
    let (from, until) = (parse_time(&loss["from"]), parse_time(&loss["until"]));
    assert!(from <= oldest.acked && newest.sent <= until, "{loss:#}");
}

/// The stages cover the time from the outage to the end of the run, and the metrics have the same values.
fn assert_stages_match(report: &Value, quorate: &LabQuorate) {
    let stages = report["stages"].as_array().unwrap();
    let mut total = 0.0;
    for stage in stages {
        let (name, seconds) =
            (stage["stage"].as_str().unwrap(), stage["seconds"].as_f64().unwrap());
        let labels = [("response", RESPONSE), ("stage", name)];
        let measured = eventually_some(GENEROUS_TIMEOUT, "the stage is measured", || {
            quorate.metric("quorate_repair_stage_duration_seconds_sum", &labels)
        });
        assert!((measured - seconds).abs() < 0.001, "{measured}: {stage}");
        assert!(name != "approval" || seconds >= APPROVAL_DELAY.as_secs_f64(), "{stage}");
        total += seconds;
    }
    let periods = report["impact"]["periods"].as_array().unwrap();
    let outage = periods.iter().find(|period| period["condition"] == "down").unwrap();
    let finished = parse_time(&report["runs"].as_array().unwrap().last().unwrap()["finished_at"]);
    let whole = finished.since(parse_time(&outage["from"])).as_secs_f64();
    assert!(stages.len() == 5 && (total - whole).abs() < 0.01, "{whole}: {stages:#?}");
}

//! The figures of the period report, on cluster states that are built from records.

use std::time::Duration;

use serde_json::json;

use super::{
    PeriodReport, RepairTimes,
    tally::{Period, PeriodTally, ROWS_MAX},
};
use quorate_domain::{
    alert::labels::Labels,
    base::{id::IncidentId, time::Time},
    incident::{
        IncidentEvent, IncidentOutcome, IncidentRecord,
        backoff::Subject,
        observation::{SubjectCondition, SubjectObservation},
    },
    inventory::Cluster,
    journal::{cluster::ClusterState, record::Record, snapshot::Snapshot},
    run::event::Outcome,
};

const DAY: i64 = 86_400_000;
const PERIOD: Period = Period { from: Time(100 * DAY), until: Time(130 * DAY + 1) };
const RETENTION: Duration = Duration::from_hours(90 * 24);

struct ClusterHistory {
    cluster: Cluster,
    state: ClusterState,
    /// The time of the next record.
    now: Time,
}

impl ClusterHistory {
    fn new(name: &str) -> Self {
        let cluster = Cluster::placeholder(name.into());
        Self { cluster, state: ClusterState::default(), now: PERIOD.from }
    }

    fn record(&mut self, incident: IncidentId, event: IncidentEvent) {
        self.state.apply(&Record::Incident(IncidentRecord { incident, event }), self.now).unwrap();
    }

    fn open(&mut self, response: &str, node: &str) -> IncidentId {
        let id = format!("inc_{:016x}{:016x}", self.now.0, self.state.next_position);
        let id = IncidentId::parse(&id).unwrap();
        let subject = Subject {
            cluster: self.cluster.name.clone(),
            response: response.into(),
            labels: vec![("node".to_owned(), node.to_owned())],
        };
        let alert = Labels::new([("alertname", "NodeDown"), ("node", node)]);
        self.record(id, IncidentEvent::IncidentOpened { subject, alert });
        id
    }

    fn confirm(&mut self, id: IncidentId) {
        let (verdict, text) = ("down".to_owned(), String::new());
        self.record(id, IncidentEvent::IncidentConfirmed { verdict, text });
    }

    fn close(&mut self, id: IncidentId, outcome: IncidentOutcome) {
        self.record(id, IncidentEvent::IncidentClosed { outcome, why: None });
    }

    /// Adds a confirmed incident that lasts for `seconds`.
    fn add_fault(&mut self, node: &str, outcome: IncidentOutcome, seconds: u64) -> IncidentId {
        let id = self.open("node-down", node);
        self.confirm(id);
        self.now = self.now.after(Duration::from_secs(seconds));
        self.close(id, outcome);
        id
    }

    fn add_to(&self, tally: &mut PeriodTally) {
        tally.add_cluster(PERIOD, &self.cluster, &self.state);
    }

    fn report(&self) -> PeriodReport {
        let mut tally = PeriodTally::new(PERIOD, RETENTION);
        self.add_to(&mut tally);
        tally.into_report(PERIOD, None, Vec::new())
    }
}

#[test]
fn outcomes_partition_the_incidents() {
    let mut history = ClusterHistory::new("c1");
    history.now = Time(PERIOD.from.0 - 1);
    history.add_fault("before", IncidentOutcome::Recovered, 60);
    let cause = history.add_fault("n1", IncidentOutcome::Recovered, 10);
    history.now = Time(102 * DAY);
    history.add_fault("n2", IncidentOutcome::RecoveredByItself, 10);
    history.add_fault("n3", IncidentOutcome::Escalated, 10);
    history.add_fault("n4", IncidentOutcome::Deleted, 10);
    let rejected = history.open("node-down", "n5");
    history.close(rejected, IncidentOutcome::NotConfirmed);
    let symptom = history.open("node-down", "n6");
    history.record(symptom, IncidentEvent::IncidentLinked { cause: Some(cause) });
    history.close(symptom, IncidentOutcome::NotConfirmed);
    history.open("node-down", "n7");

    let report = history.report();
    assert_eq!((report.incidents.total, report.incidents.by_outcome()), (7, [1; 7]));
    assert_eq!(report.headline()[1].1, "25% (1 of 4)");
    assert_eq!(report.false_alert_count, 1);
    let daily: Vec<_> = report.intervals.iter().map(|one| one.incidents.total).collect();
    assert_eq!((daily.len(), daily[0], daily[1], daily[2]), (31, 1, 0, 6));
}

#[test]
fn repair_is_timed_from_first_failed_probe() {
    let mut history = ClusterHistory::new("c1");
    let observation = SubjectObservation {
        condition: SubjectCondition::Unhealthy,
        verdict: "degraded".into(),
        text: String::new(),
        since: history.now,
        unhealthy_since: None,
        last_quorum_at: None,
    };
    history.now = history.now.after(Duration::from_mins(20));
    let id = history.open("member-down", "n1");
    history.record(id, IncidentEvent::IncidentObserved(observation));
    history.confirm(id);
    history.now = history.now.after(Duration::from_mins(5));
    history.close(id, IncidentOutcome::Recovered);
    let longest = |it: &ClusterHistory| it.report().incidents.time_to_repair.unwrap().max_seconds;
    assert_eq!(longest(&history), 25 * 60);

    let stored = Snapshot::capture(&history.state, history.now).encode().unwrap();
    history.state = Snapshot::decode(&stored).unwrap().restore(ClusterState::default(), 0);
    assert_eq!(longest(&history), 25 * 60);
}

#[test]
fn diagnosed_incident_is_not_unrepaired() {
    let mut history = ClusterHistory::new("c1");
    history.add_fault("n1", IncidentOutcome::Recovered, 10);
    history.add_fault("n2", IncidentOutcome::Escalated, 10);
    let id = history.open("node-slow", "n3");
    history.confirm(id);
    let (playbook, output) = ("node-diagnose".into(), String::new());
    history.record(
        id,
        IncidentEvent::DiagnosticEnded { playbook, outcome: Outcome::Succeeded, output },
    );
    history.close(id, IncidentOutcome::Escalated);

    let report = history.report();
    assert_eq!((report.incidents.escalated, report.incidents.only_diagnosed), (2, 1));
    assert_eq!(report.headline()[1].1, "50% (1 of 2)");
}

#[test]
fn false_alerts_count_once() {
    let mut history = ClusterHistory::new("c1");
    for (node, is_real) in [("n1", false), ("n2", true)] {
        let [first, second] = ["node-down", "node-slow"].map(|name| history.open(name, node));
        history.close(first, IncidentOutcome::NotConfirmed);
        if is_real {
            history.confirm(second);
        } else {
            history.close(second, IncidentOutcome::NotConfirmed);
        }
    }
    let unread = history.open("node-down", "n3");
    let decision = json!({"event": "decided", "action": "skip", "reason": "unknown", "text": ""});
    history.record(unread, serde_json::from_value(decision).unwrap());
    history.close(unread, IncidentOutcome::NotConfirmed);

    let report = history.report();
    assert_eq!(report.incidents.not_confirmed, 4);
    assert_eq!(json!(report.false_alerts), json!([{"alert": "NodeDown", "count": 1}]));
}

#[test]
fn shards_merge_exactly() {
    let (mut east, mut west) = (ClusterHistory::new("east"), ClusterHistory::new("west"));
    west.now = Time(110 * DAY);
    for seconds in 1..=120 {
        let history = if seconds <= 110 { &mut east } else { &mut west };
        history.add_fault(&format!("n{}", (seconds - 1) / 2), IncidentOutcome::Recovered, seconds);
    }
    let latest = east.add_fault("n0", IncidentOutcome::Escalated, 1);

    let [mut whole, mut own, mut other] = [(); 3].map(|()| PeriodTally::new(PERIOD, RETENTION));
    east.add_to(&mut whole);
    west.add_to(&mut whole);
    west.add_to(&mut own);
    east.add_to(&mut other);
    own.merge(serde_json::from_str(&serde_json::to_string(&other).unwrap()).unwrap());
    let [whole, merged] = [whole, own].map(|tally| tally.into_report(PERIOD, None, Vec::new()));
    assert_eq!(json!(merged), json!(whole));

    let times = RepairTimes { count: 120, median_seconds: 60, p90_seconds: 108, max_seconds: 120 };
    assert_eq!(merged.incidents.time_to_repair, Some(times));
    let offenders = &merged.repeat_offenders;
    assert_eq!((offenders.len(), merged.omitted.repeat_offenders), (ROWS_MAX, 10));
    assert_eq!((offenders[0].count, offenders[0].last_incident), (3, latest));
}

#[test]
fn shortest_retention_cuts_period() {
    let mut tally = PeriodTally::new(PERIOD, RETENTION);
    tally.merge(PeriodTally::new(PERIOD, Duration::from_hours(24)));
    let report = tally.into_report(PERIOD, None, Vec::new());
    assert_eq!(report.retained_from, Some(Time(PERIOD.until.0 - DAY)));

    let exact = PeriodTally::new(PERIOD, PERIOD.until.since(PERIOD.from));
    assert_eq!(exact.into_report(PERIOD, None, Vec::new()).retention_warning(), None);
}

//! Tests which subjects are indexed, refused and dropped.

use super::*;
use crate::{
    alert::{AlertBatch, Alerts, Incoming, OwnerId, labels::Labels},
    incident::bounds::{CardinalityLimit, INCIDENTS_MAX},
    rules::{self, action::Catalogue},
};

const NOW: Time = Time(1_800_000_000_000);

const QUORUM_RESPONSE_YAML: &str = "apiVersion: quorate/v1
kind: Response
metadata: {name: quorum-lost, description: No quorum.}
spec:
  about: etcd
  subject: [cluster]
  signals: {quorum: '{alertname=\"etcdInsufficientMembers\"}', nodes: '{alertname=\"KubeNodeNotReady\"}'}
  when: 'signals.quorum.firing > 0'
  confirm: 'etcd.verdict == \"lost\"'
  grace: {for: 60s, samples: 6, max_gap: 15s}
  ladder: []
";

fn responses() -> BTreeMap<ResponseName, Arc<Response>> {
    let node = include_str!("../../../../rules/responses/node-not-ready.yaml");
    let (node, _) = node.split_once("  ladder:").unwrap();
    let files =
        [("a.yaml", QUORUM_RESPONSE_YAML.to_owned()), ("b.yaml", format!("{node}  ladder: []\n"))];
    let files = files.map(|(name, text)| (name.to_owned(), text));
    let (loaded, found) = rules::load(&files, &Catalogue::default());
    assert!(!rules::has_errors(&found), "{found:#?}");
    loaded.responses
}

/// An index with its alerts.
struct AlertIndexFixture {
    responses: BTreeMap<ResponseName, Arc<Response>>,
    alerts: Alerts,
    index: BTreeMap<ClusterName, Correlation>,
}

impl AlertIndexFixture {
    fn new() -> Self {
        let alerts = Alerts::default();
        Self { responses: responses(), alerts, index: BTreeMap::new() }
    }

    fn send_alert(
        &mut self,
        cluster: &str,
        labels: &[(&str, &str)],
        firing: bool,
        now: Time,
    ) -> IndexedSubjects {
        let incoming = Incoming {
            labels: Labels::new([("cluster", cluster)].into_iter().chain(labels.iter().copied())),
            firing,
            starts_at: now,
            ends_at: (!firing).then_some(now),
            silenced: None,
            annotations: None,
        };
        let mut delivery = AlertBatch::at(now);
        let fold = self.alerts.observe(&mut delivery, incoming, |_| OwnerId::NONE).unwrap();
        let alert = &fold.alert;
        let cluster = ClusterName::from(cluster);
        let index = self.index.entry(cluster.clone()).or_default();
        index.index_alert(&cluster, &self.responses, alert, now)
    }

    fn send_node_alert(
        &mut self,
        cluster: &str,
        node: usize,
        firing: bool,
        now: Time,
    ) -> IndexedSubjects {
        let node = format!("n{node}");
        self.send_alert(cluster, &[("alertname", "KubeNodeNotReady"), ("node", &node)], firing, now)
    }

    fn cluster_index(&self, cluster: &str) -> &Correlation {
        &self.index[&ClusterName::from(cluster)]
    }

    fn prune_all(&mut self, now: Time) {
        for index in self.index.values_mut() {
            index.prune(&self.responses, now);
        }
    }
}

fn count_labelled(filed: &[Subject]) -> usize {
    filed.iter().filter(|subject| is_subject_to_limits(subject)).count()
}

#[test]
fn subject_limit_spares_cluster_subjects() {
    let mut bed = AlertIndexFixture::new();
    for node in 0..SUBJECTS_MAX {
        assert_eq!(bed.send_node_alert("c1", node, true, NOW).refused, []);
    }
    let one_more = bed.send_node_alert("c1", SUBJECTS_MAX, true, NOW);
    assert_eq!((count_labelled(&one_more.refused), one_more.refused.len()), (1, 1));
    assert_eq!(one_more.touched.len(), 1, "the cluster's own subject takes it all the same");
    assert_eq!(bed.send_node_alert("c1", 7, true, NOW).refused, [], "who is known is not refused");
    for cluster in ["c1", "c2"] {
        let filed = bed.send_alert(cluster, &[("alertname", "etcdInsufficientMembers")], true, NOW);
        assert_eq!((filed.touched.len(), filed.refused.len()), (1, 0), "{cluster}");
        let (subject, response) = (&filed.touched[0], &bed.responses["quorum-lost"]);
        let signals = bed.cluster_index(cluster).signals(subject, response, NOW);
        assert_eq!(signals.iter().find(|s| s.name == "quorum").unwrap().firing, 1);
    }
    let other = bed.send_node_alert("c2", 0, true, NOW);
    assert_eq!((count_labelled(&other.touched), other.refused.len()), (1, 0));
}

#[test]
fn resolved_subject_expires_after_memory() {
    let mut bed = AlertIndexFixture::new();
    for node in 0..SUBJECTS_MAX {
        bed.send_node_alert("c1", node, true, NOW);
    }
    for node in 1..SUBJECTS_MAX {
        bed.send_node_alert("c1", node, false, NOW.after(Duration::from_secs(1)));
    }
    let memory = bed.responses["node-not-ready"].memory;
    let response = ResponseName::from("node-not-ready");
    bed.prune_all(NOW.after(memory));
    assert_eq!(bed.cluster_index("c1").labelled_subject_count(&response), SUBJECTS_MAX);
    let later = NOW.after(memory + Duration::from_secs(1));
    bed.prune_all(later);
    assert_eq!(
        bed.cluster_index("c1").labelled_subject_count(&response),
        1,
        "the one that fires stays, repeated or not"
    );
    assert_eq!(bed.send_node_alert("c1", SUBJECTS_MAX, true, later).refused, []);
    assert_eq!(
        bed.cluster_index("c1").subjects().filter(|subject| !is_subject_to_limits(subject)).count(),
        1
    );
}

#[test]
fn old_resolved_alert_creates_no_subject() {
    let mut bed = AlertIndexFixture::new();
    bed.send_node_alert("c1", 0, false, NOW);
    let alert = bed.alerts.iter().next().unwrap().clone();
    let later = NOW.after(Duration::from_hours(24));
    let mut index = Correlation::default();
    let filed = index.index_alert(&"c1".into(), &bed.responses, &alert, later);
    assert_eq!((filed.touched.len(), count_labelled(&filed.touched)), (1, 0));
    assert_eq!(filed.refused, []);
}

#[test]
fn limit_is_reported_with_hysteresis() {
    let mut limit = CardinalityLimit::default();
    let mut bed = AlertIndexFixture::new();
    let filed = bed.send_node_alert("c1", 0, true, NOW);
    let subject = filed.touched.iter().find(|subject| is_subject_to_limits(subject)).unwrap();
    let (response, max) = (&subject.response, INCIDENTS_MAX);
    assert!(limit.record_refusal(response));
    assert!(!limit.record_refusal(response));
    assert!(
        !limit.clear_if_below_limit(response, max - 1, max)
            && limit.responses_at_limit().count() == 1
    );
    assert!(!limit.record_refusal(response));
    assert!(
        limit.clear_if_below_limit(response, max - max / 10, max)
            && limit.responses_at_limit().count() == 0
    );
    assert!(!limit.clear_if_below_limit(response, 0, max));
    assert!(limit.record_refusal(response));
}

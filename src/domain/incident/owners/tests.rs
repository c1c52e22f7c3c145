//! Tests that the index gives the same result as trying every cluster.

use proptest::prelude::*;

use super::*;

/// Finds the owner by trying every cluster.
fn owner_by_linear_scan(clusters: &[(ClusterName, Matchers)], labels: &Labels) -> Owner {
    let hits = clusters.iter().filter(|(_, matches)| matches.matches(labels));
    let mut names: Vec<_> = hits.map(|(name, _)| name.clone()).collect();
    match names.len() {
        0 => Owner::Unmatched,
        1 => Owner::Cluster(names.remove(0)),
        _ => Owner::Ambiguous(names),
    }
}

fn clusters(matches: &[String]) -> Vec<(ClusterName, Matchers)> {
    let named = matches.iter().enumerate();
    named.map(|(n, text)| (format!("c{n}").into(), Matchers::parse(text).unwrap())).collect()
}

#[track_caller]
fn check_owner(matches: &[&str], labels: &[(&str, &str)], expected: &Owner) {
    let matches: Vec<String> = matches.iter().map(ToString::to_string).collect();
    let owners = ClusterMatcherIndex::new(clusters(&matches));
    assert_eq!(
        owners.owner(&Labels::new(labels.iter().copied())),
        *expected,
        "{matches:?} {labels:?}"
    );
}

#[test]
fn own_alert_belongs_to_the_cluster_that_it_names() {
    let all = [r#"{cluster="eu-prod"}"#, r#"{job="etcd", env="test"}"#];
    for (label, name) in [("c0", "c0"), ("c1", "c1"), ("eu-prod", "c0")] {
        let labels = [("alertname", RENEWAL_ALERT), ("cluster", label)];
        check_owner(&all, &labels, &Owner::Cluster(name.into()));
    }
    check_owner(&all, &[("alertname", "etcdNoLeader"), ("cluster", "c1")], &Owner::Unmatched);
}

#[test]
fn alert_belongs_to_single_matching_cluster() {
    let all =
        [r#"{env="prod", cluster="a"}"#, r#"{env="prod", cluster="b"}"#, r#"{cluster=~"x.*"}"#];
    let (one, two) = (ClusterName::from("c0"), ClusterName::from("c1"));
    check_owner(&all, &[("env", "prod"), ("cluster", "a")], &Owner::Cluster(one.clone()));
    check_owner(&all, &[("env", "test"), ("cluster", "a")], &Owner::Unmatched);
    check_owner(&all, &[("cluster", "x1")], &Owner::Cluster("c2".into()));
    check_owner(&all, &[], &Owner::Unmatched);
    let both = [r#"{a="1"}"#, r#"{b="2"}"#, "{}"];
    check_owner(&both[..2], &[("a", "1"), ("b", "2")], &Owner::Ambiguous(vec![one.clone(), two]));
    check_owner(&both[2..], &[("any", "thing")], &Owner::Cluster(one));
    check_owner(&[], &[("a", "1")], &Owner::Unmatched);
    check_owner(&[r#"{a="1", a="2"}"#], &[("a", "2")], &Owner::Unmatched);
}

fn arbitrary_matcher() -> impl Strategy<Value = String> {
    let name = prop::sample::select(vec!["a", "b", "c"]);
    let sign = prop::sample::select(vec!["=", "=", "=", "!=", "=~", "!~"]);
    let value = prop::sample::select(vec!["", "1", "2", "3"]);
    (name, sign, value).prop_map(|(name, sign, value)| format!("{name}{sign}\"{value}\""))
}

proptest! {
    #[test]
    fn index_agrees_with_linear_search(
        all in prop::collection::vec(prop::collection::vec(arbitrary_matcher(), 0..3), 0..12),
        labels in prop::collection::btree_map("[abc]", "[123]", 0..3),
    ) {
        let texts: Vec<_> = all.iter().map(|one| format!("{{{}}}", one.join(", "))).collect();
        let clusters = clusters(&texts);
        let labels = Labels::new(labels);
        let owners = ClusterMatcherIndex::new(clusters.clone());
        let expected = owner_by_linear_scan(&clusters, &labels);
        let place = match &expected {
            Owner::Cluster(name) => owners.cluster_names().position(|one| one == name),
            Owner::Unmatched | Owner::Ambiguous(_) => None,
        };
        prop_assert_eq!(owners.owner_position(&labels), place);
        prop_assert_eq!(owners.owner(&labels), expected);
    }
}

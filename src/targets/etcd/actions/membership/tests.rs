//! Tests quorum arithmetic, `--initial-cluster`, and the checks of whether an interrupted membership change took
//! effect.

use std::{collections::BTreeMap, path::Path};

use super::*;
use crate::testing::{
    ProbedKind::{self, Done, NotDone, Unknown},
    missing_tools, mk_cluster,
};

#[test]
fn removal_needs_quorum_before_and_after() {
    let cases = [
        ((3, 3, true), true),
        ((3, 2, false), true),
        ((3, 2, true), false),
        ((2, 1, false), false),
        ((2, 2, true), true),
        ((1, 1, true), false),
        ((5, 3, false), true),
        ((5, 3, true), false),
        ((4, 3, false), true),
        ((4, 2, false), false),
    ];
    for ((voters, live, removed_lives), may) in cases {
        assert_eq!(
            removal_keeps_quorum(voters, live, removed_lives),
            may,
            "{voters} voters, {live} live"
        );
    }
}

#[test]
fn reused_member_id_is_a_conflict() {
    let cluster = mk_cluster(Path::new("/x"), &[1, 2, 3, 4, 5, 6], missing_tools());
    let detail = "etcdserver: member not found";
    let (cause, kind) = crate::etcd::client::classify(5, detail);
    let error = EtcdCallError::new(cause, kind, detail);
    let failure = add_learner_failure("adding m3", &member_names(&cluster), &[], &error);
    assert_eq!(failure.kind, ErrorKind::Conflict, "{}", failure.message);
}

#[test]
fn initial_cluster_names_every_member() {
    let cluster = mk_cluster(Path::new("/x"), &[1, 2, 3, 4, 5, 6], missing_tools());
    let listed = |id, name: &str, port, learner| ListedMember {
        id: EtcdId(id),
        name: name.into(),
        peer_urls: vec![format!("http://127.0.0.1:{port}")],
        client_urls: Vec::new(),
        learner,
    };
    let done = add_learner_output(
        &member_names(&cluster),
        EtcdId(2),
        &[listed(1, "m1", 2, false), listed(2, "", 5, true)],
        true,
    );
    let text = done.output.get("initial_cluster").and_then(Value::as_str).unwrap();
    assert_eq!(text, "m1=http://127.0.0.1:2,m2=http://127.0.0.1:5");
}

const CLUSTER_ID: EtcdId = EtcdId(7);
const M2_ID: EtcdId = EtcdId(2);

/// A function that checks in a member list whether an interrupted membership change took effect.
type MembershipProbeFn = fn(&Cluster, &Value, &ClusterMemberList) -> InterruptedCallStatus;

fn member_names(cluster: &Cluster) -> MemberNameResolver {
    MemberNameResolver::new(cluster, BTreeMap::new())
}

fn listed_member(cluster: &Cluster, member: usize, id: u64, learner: bool) -> ListedMember {
    let member = &cluster.etcd.members[member];
    ListedMember {
        id: EtcdId(id),
        name: member.name.to_string(),
        peer_urls: vec![member.peer.clone()],
        client_urls: Vec::new(),
        learner,
    }
}

/// Covers requirements E4, E22, A20 (tests/README.md).
#[test]
fn membership_probe_trusts_only_same_cluster() {
    let cluster = mk_cluster(Path::new("/x"), &[1, 2, 3, 4, 5, 6], missing_tools());
    let m1 = listed_member(&cluster, 0, 1, false);
    let learner = listed_member(&cluster, 1, 2, true);
    let voter = listed_member(&cluster, 1, 2, false);
    let (add, promote, remove): (MembershipProbeFn, MembershipProbeFn, MembershipProbeFn) = (
        |cluster, before, list| probe_add_learner(&cluster.etcd.members[1], before, list),
        |_, before, list| probe_promote(M2_ID, before, list),
        |_, before, list| probe_remove(M2_ID, before, list),
    );
    let rows = [
        (add, CLUSTER_ID, vec![&m1, &learner], Done),
        (add, CLUSTER_ID, vec![&m1], NotDone),
        (add, CLUSTER_ID, vec![&m1, &voter], Unknown),
        (add, EtcdId(8), vec![&m1], Unknown),
        (promote, CLUSTER_ID, vec![&m1, &voter], Done),
        (promote, CLUSTER_ID, vec![&m1, &learner], NotDone),
        (promote, CLUSTER_ID, vec![&m1], Unknown),
        (promote, EtcdId(8), vec![&m1, &learner], Unknown),
        (remove, CLUSTER_ID, vec![&m1], Done),
        (remove, CLUSTER_ID, vec![&m1, &learner], NotDone),
        (remove, EtcdId(8), vec![&m1], Unknown),
    ];
    for (row, (change, asked, members, expected)) in rows.into_iter().enumerate() {
        let before = Value::map([("cluster_id", Value::str(CLUSTER_ID.to_string()))]);
        let members: Vec<ListedMember> = members.into_iter().cloned().collect();
        let list = ClusterMemberList { cluster_id: asked, members, names: member_names(&cluster) };
        let probed = list.probe_change(&before, || change(&cluster, &before, &list));
        assert_eq!(ProbedKind::of(&probed), expected, "row {row}: {probed:?}");
    }
}

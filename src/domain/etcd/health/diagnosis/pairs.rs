//! Groups faulty connections between members, so that a diagnosis can describe several in one sentence.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use crate::base::id::MemberName;

/// A connection, as `(from, to)`.
pub(super) type MemberPair = (MemberName, MemberName);

/// Connections that one sentence can describe.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ConnectionGroup {
    /// Every member to every other member.
    All,
    /// One member and these others, in both directions.
    Between(MemberName, Vec<MemberName>),
    /// From the first members to the second, in that direction only.
    Towards(Vec<MemberName>, Vec<MemberName>),
}

/// Groups connections that share a member, so that one sentence can describe each group. Pairs that are listed in both
/// directions come first, and larger groups before smaller ones.
pub(super) fn group_connections(
    pairs: &BTreeSet<MemberPair>,
    cluster_size: usize,
) -> Vec<ConnectionGroup> {
    if cluster_size > 2 && pairs.len() == cluster_size * (cluster_size - 1) {
        return vec![ConnectionGroup::All];
    }
    let is_mutual = |(from, to): &MemberPair| pairs.contains(&(to.clone(), from.clone()));
    let (mut mutual, mut one_way): (BTreeSet<MemberPair>, BTreeSet<MemberPair>) =
        pairs.iter().cloned().partition(is_mutual);
    let mut groups = Vec::new();
    while let Some((_, hub)) = most_frequent_name(mutual.iter().map(|(from, _)| from)) {
        let others = mutual.iter().filter(|(from, _)| *from == hub).map(|(_, to)| to.clone());
        groups.push(ConnectionGroup::Between(hub.clone(), others.collect()));
        mutual.retain(|(from, to)| *from != hub && *to != hub);
    }
    while let Some((outgoing, from)) = most_frequent_name(one_way.iter().map(|(from, _)| from)) {
        let to = most_frequent_name(one_way.iter().map(|(_, to)| to))
            .filter(|(incoming, _)| *incoming > outgoing);
        let is_in_group = |(source, target): &MemberPair| match &to {
            Some((_, to)) => *target == *to,
            None => *source == from,
        };
        let (group, rest): (BTreeSet<MemberPair>, _) = one_way.into_iter().partition(is_in_group);
        one_way = rest;
        let (from, to): (BTreeSet<_>, BTreeSet<_>) = group.into_iter().unzip();
        groups.push(ConnectionGroup::Towards(from.into_iter().collect(), to.into_iter().collect()));
    }
    groups
}

/// The most frequent name, with its count. Ties go to the first name in sort order.
fn most_frequent_name<'n>(
    names: impl Iterator<Item = &'n MemberName>,
) -> Option<(usize, MemberName)> {
    let mut counts = BTreeMap::<&MemberName, usize>::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    let most = counts.into_iter().max_by_key(|(name, count)| (*count, Reverse(*name)));
    most.map(|(name, count)| (count, name.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_grouping(pairs: &[&str], expected: &[ConnectionGroup]) {
        let pair = |text: &&str| {
            let (from, to) = text.split_once('>').unwrap();
            (from.into(), to.into())
        };
        assert_eq!(group_connections(&pairs.iter().map(pair).collect(), 3), expected, "{pairs:?}");
    }

    #[test]
    fn groups_pairs_by_commonest_member() {
        let names = |all: &[&str]| all.iter().map(|name| (*name).into()).collect::<Vec<_>>();
        check_grouping(&[], &[]);
        check_grouping(&["a>b", "b>a", "a>c", "c>a", "b>c", "c>b"], &[ConnectionGroup::All]);
        check_grouping(
            &["a>c", "c>a", "b>c", "c>b"],
            &[ConnectionGroup::Between("c".into(), names(&["a", "b"]))],
        );
        check_grouping(
            &["a>c", "b>c"],
            &[ConnectionGroup::Towards(names(&["a", "b"]), names(&["c"]))],
        );
        check_grouping(
            &["b>a", "b>c"],
            &[ConnectionGroup::Towards(names(&["b"]), names(&["a", "c"]))],
        );
        let both = ConnectionGroup::Between("a".into(), names(&["b"]));
        check_grouping(
            &["a>b", "b>a", "b>c"],
            &[both, ConnectionGroup::Towards(names(&["b"]), names(&["c"]))],
        );
    }
}

//! The problems of a node that may still be ready, and the remedy for each.

use std::{collections::BTreeMap, sync::Arc};

use super::evidence::Node;
use crate::base::time::Time;

/// The name under which the table lists a node that keeps changing between ready and not ready. quorate detects this
/// itself. It is not a condition of the node.
pub const FLAPPING: &str = "ReadinessFlapping";

/// The conditions that call for a remedy by default. A cluster's [`ConditionTable`] can override them.
pub const DEFAULT_REMEDIES: &[(&str, Remedy)] = &[
    ("AcceleratedHardwareReady", Remedy::Reboot),
    ("ContainerRuntimeReady", Remedy::Replace),
    ("CorruptDockerOverlay2", Remedy::Replace),
    ("CperHardwareErrorFatal", Remedy::Replace),
    ("DiskBadBlock", Remedy::Diagnose),
    ("DiskPressure", Remedy::Diagnose),
    ("FrequentContainerdRestart", Remedy::Diagnose),
    ("FrequentDockerRestart", Remedy::Diagnose),
    ("FrequentKubeletRestart", Remedy::Diagnose),
    ("FrequentUnregisterNetDevice", Remedy::Reboot),
    ("KernelDeadlock", Remedy::Reboot),
    ("KernelReady", Remedy::Replace),
    ("NetworkingReady", Remedy::Replace),
    (FLAPPING, Remedy::Reboot),
    ("ReadonlyFilesystem", Remedy::Reboot),
    ("StorageReady", Remedy::Replace),
    ("XfsShutdown", Remedy::Reboot),
];

/// Whether a condition is, by default, a problem when its status is `True`. Those of EKS's node monitoring agent are
/// problems when it is `False`.
pub fn is_problem_when_true_by_default(name: &str) -> bool {
    !(name.ends_with("Ready") && DEFAULT_REMEDIES.iter().any(|(known, _)| *known == name))
}

/// One entry of a node's `status.conditions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCondition {
    /// The condition's type, such as `DiskPressure`.
    pub name: Arc<str>,
    /// Whether the status is `True`. `None` is `Unknown`.
    pub is_true: Option<bool>,
    /// The machine-readable reason.
    pub reason: Arc<str>,
    /// When the status last changed, by the clock of whoever reported it.
    pub since: Option<Time>,
}

impl NodeCondition {
    /// The status as Kubernetes writes it.
    pub fn status(&self) -> &'static str {
        self.is_true.map_or("Unknown", |is_true| if is_true { "True" } else { "False" })
    }
}

/// What to do about a problem, mildest first.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, strum::VariantNames,
)]
#[strum(serialize_all = "snake_case")]
pub enum Remedy {
    /// The condition is not a problem.
    Ignore,
    /// Collect logs and report them.
    Diagnose,
    /// Drain the node and reboot it.
    Reboot,
    /// Drain the node and replace its machine.
    Replace,
}

impl Remedy {
    /// All remedies.
    pub const ALL: [Self; 4] = [Self::Ignore, Self::Diagnose, Self::Reboot, Self::Replace];

    /// The name used in YAML, JSON and expressions.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// A cluster's changes to [`DEFAULT_REMEDIES`]: for each condition, whether it is a problem when `True` (or else when
/// `False`), and its remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConditionTable(pub BTreeMap<String, (bool, Remedy)>);

/// A condition that calls for a remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeProblem {
    /// The condition's type.
    pub name: Arc<str>,
    /// What to do about it.
    pub remedy: Remedy,
}

impl ConditionTable {
    /// The node's problems, the most serious first.
    pub fn problems_of(&self, node: &Node, is_flapping: bool) -> Vec<NodeProblem> {
        let reported = node.conditions.iter().filter_map(|one| Some((&*one.name, one.is_true?)));
        let all = reported.chain(is_flapping.then_some((FLAPPING, true)));
        let mut problems: Vec<_> = all
            .filter_map(|(name, is_true)| {
                Some((name, self.remedy(name, is_true).filter(|one| *one != Remedy::Ignore)?))
            })
            .map(|(name, remedy)| NodeProblem { name: name.into(), remedy })
            .collect();
        problems.sort_by_key(|problem| std::cmp::Reverse(problem.remedy));
        problems
    }

    fn remedy(&self, name: &str, is_true: bool) -> Option<Remedy> {
        let default = || {
            let (_, remedy) = DEFAULT_REMEDIES.iter().find(|(known, _)| *known == name)?;
            Some((is_problem_when_true_by_default(name), *remedy))
        };
        let (is_problem_when_true, remedy) = self.0.get(name).copied().or_else(default)?;
        (is_problem_when_true == is_true).then_some(remedy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::verdict::fixtures::ready_node;

    fn problems(table: &ConditionTable, conditions: &[(&str, Option<bool>)]) -> Vec<String> {
        let conditions = conditions.iter().map(|(name, holds)| NodeCondition {
            name: (*name).into(),
            is_true: *holds,
            reason: "".into(),
            since: None,
        });
        let node = Node { conditions: conditions.collect(), ..ready_node() };
        let found = table.problems_of(&node, false);
        found.iter().map(|one| format!("{} {}", one.name, one.remedy.label())).collect()
    }

    #[test]
    fn most_serious_problem_comes_first() {
        let conditions = [
            ("DiskPressure", Some(true)),
            ("KernelDeadlock", Some(true)),
            ("ReadonlyFilesystem", Some(false)),
            ("XfsShutdown", None),
        ];
        let found = problems(&ConditionTable::default(), &conditions);
        assert_eq!(found, ["KernelDeadlock reboot", "DiskPressure diagnose"]);
    }

    #[test]
    fn eks_conditions_are_bad_when_false() {
        let conditions =
            [("KernelReady", Some(true)), ("StorageReady", Some(false)), ("NetworkingReady", None)];
        assert_eq!(problems(&ConditionTable::default(), &conditions), ["StorageReady replace"]);
    }

    #[test]
    fn cluster_table_overrides_the_defaults() {
        let table = ConditionTable(BTreeMap::from([
            ("KernelDeadlock".to_owned(), (true, Remedy::Ignore)),
            ("StorageReady".to_owned(), (false, Remedy::Replace)),
        ]));
        let found =
            problems(&table, &[("KernelDeadlock", Some(true)), ("StorageReady", Some(false))]);
        assert_eq!(found, ["StorageReady replace"]);
    }
}

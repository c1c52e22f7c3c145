//! The built-in phases: step lists that a playbook includes with `use: NAME`.

use std::sync::LazyLock;

use crate::rules::yaml::{Node, YamlValue, documents};

macro_rules! sources {
    ($folder:literal: $($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../", $folder, "/", $name, ".yaml")))),*]
    };
}

#[rustfmt::skip]
const PHASE_SOURCES: &[(&str, &str)] = sources![
    "phases":
    "add-cleared-member", "add-cleared-pod", "add-learner", "add-learner-pod", "add-member", "add-new-member",
    "apply-manifest", "back-up-members", "back-up-old-data", "check-certificates", "check-defragmentation",
    "check-drain", "check-failed-join", "check-fencing", "check-held-set", "check-join", "check-logs", "check-manifest",
    "check-move", "check-place", "check-pod", "check-power-cycle", "check-reboot", "check-rebuild-readiness",
    "check-rejoin", "check-replacement", "check-restart", "choose-backup", "choose-corrupt-member", "choose-pod",
    "choose-survivor", "clean-up-node", "clear-member", "clear-pod", "compact-history", "confirm-restored",
    "defragment-members", "diagnose-api-servers", "diagnose-kubelet", "disarm-corrupt-alarm", "drain-node", "fence-all",
    "fence-all-pods", "fence-node", "fence-others", "fence-pods", "find-backup", "find-network", "find-pod-backup",
    "grow-set", "inspect-members", "inspect-pods", "join-node", "power-cycle-members", "power-on-members",
    "power-on-node", "promote-learner", "promote-learner-pod", "reboot-node", "rehearse-rebuild", "rejoin-members",
    "rejoin-pods", "release-volumes", "remove-joined-member", "renew-certificates", "replace-machine", "report-sizes",
    "restart-api-servers", "restart-hung-members", "restart-kubelet", "restart-member", "restart-network",
    "restore-backup", "restore-pod", "restore-pod-backup", "restore-survivor", "retire-member", "retire-old-member",
    "retire-pod", "snapshot-pods", "snapshot-survivors", "start-in-order", "start-restored", "start-restored-pod",
    "stop-blank-members", "stop-cluster", "stop-pods", "swap-data", "verify-cluster",
];

/// Steps that several phases share. Only a phase can `use` them.
const PART_SOURCES: &[(&str, &str)] =
    sources!["phases/parts": "check-source", "gather-backups", "keep-state", "try-backup"];

static PHASES: LazyLock<Vec<Phase>> =
    LazyLock::new(|| PHASE_SOURCES.iter().map(|(name, text)| Phase::parse(name, text)).collect());

/// One built-in phase.
#[derive(Debug)]
pub struct Phase {
    /// The name after `use`.
    pub name: &'static str,
    /// The phase's title, shown as a heading.
    pub title: String,
    /// One of these phases must come earlier, if any is listed.
    pub(crate) after: Vec<String>,
    /// One of these phases must come later, if any is listed.
    pub(crate) before: Vec<String>,
    /// Whether an `approve` step must come earlier.
    pub(crate) needs_approval: bool,
    /// The boolean parameters that it reads if the playbook has them.
    pub(crate) switches: Vec<String>,
    /// Likewise, the string parameters.
    pub(crate) options: Vec<String>,
    pub(crate) steps: Node,
    pub(crate) text: String,
}

impl Phase {
    fn parse(name: &'static str, text: &str) -> Self {
        let text = replace_use_lines(text, |used| {
            PART_SOURCES.iter().find(|(part, _)| *part == used).map(|(_, steps)| *steps)
        });
        let (documents, problems) = documents(&text);
        assert!(problems.is_empty(), "the built-in phase {name} is not valid YAML: {problems:?}");
        let root = &documents[0].root;
        let names = |key| {
            list_items(root.get(key)).iter().filter_map(Node::as_str).map(str::to_owned).collect()
        };
        Self {
            name,
            title: root.get("title").and_then(Node::as_str).unwrap_or(name).to_owned(),
            after: names("after"),
            before: names("before"),
            switches: names("switches"),
            options: names("options"),
            needs_approval: root.get("needs_approval").is_some(),
            steps: root.get("steps").expect("every built-in phase has steps").clone(),
            text,
        }
    }

    /// The steps as YAML, indented so that they can replace the `use` line of a playbook.
    pub fn source(&self) -> &str {
        self.text.split_once("\nsteps:\n").map_or("", |(_, steps)| steps)
    }
}

/// All phases, sorted by name.
pub fn all() -> &'static [Phase] {
    &PHASES
}

pub(crate) fn find(name: &str) -> Option<&'static Phase> {
    all().iter().find(|phase| phase.name == name)
}

/// The phase that a step includes.
pub(crate) fn phase_included_by(step: &Node) -> Option<&'static Phase> {
    find(step.get("use")?.as_str()?)
}

/// Replaces each `use` line of a shipped playbook with the steps of its phase.
pub fn inline_phases(playbook: &str) -> String {
    replace_use_lines(playbook, |name| find(name).map(Phase::source))
}

fn replace_use_lines(text: &str, steps_of: impl Fn(&str) -> Option<&'static str>) -> String {
    let lines = text.split_inclusive('\n').map(|line| {
        line.strip_prefix("    - use: ").and_then(|name| steps_of(name.trim_end())).unwrap_or(line)
    });
    lines.collect()
}

/// The items of a list node. Empty for any other node.
pub(crate) fn list_items(list: Option<&Node>) -> &[Node] {
    if let Some(YamlValue::Seq(items)) = list.map(|node| &node.kind) { items } else { &[] }
}

/// Every step of a list as it is written, including the steps in loops and phases.
pub(crate) fn all_step_nodes(list: Option<&Node>) -> Vec<&Node> {
    let mut found = Vec::new();
    for step in list_items(list) {
        found.push(step);
        found.extend(all_step_nodes(phase_included_by(step).map(|phase| &phase.steps)));
        found.extend(all_step_nodes(step.get("foreach").and_then(|foreach| foreach.get("do"))));
    }
    found
}

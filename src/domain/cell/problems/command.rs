//! The commands that a next step can advise. The CLI prints one as a command line, and the UI as a button.

use super::ManualStart;
use crate::{
    base::id::{ClusterName, IncidentId, LossId, MemberName, NodeName, RunId},
    rules::expr::Value,
};

const REASON_FLAG: &str = "--reason '…'";

/// Something that an operator can do.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Start a playbook.
    Run(ManualStart),
    /// Approve a run's request, which has this short digest.
    Approve(RunId, String),
    /// Approve several requests, each with its short digest.
    ApproveAll(Vec<(RunId, String)>),
    /// Deny several requests.
    DenyAll(Vec<RunId>),
    /// Delete the data that a run has kept.
    Clean(RunId),
    /// Deny a run's request.
    Deny(RunId),
    /// Deny a run's request, and suspend its incident's repairs for a while.
    Snooze(RunId),
    /// Try an incident's repair again now.
    Retry(IncidentId),
    /// Continue a parked run.
    Resume(RunId),
    /// End a parked run.
    Abandon(RunId),
    /// State that a member is permanently lost.
    Attest {
        /// The cluster.
        cluster: ClusterName,
        /// The member.
        member: MemberName,
        /// Whether its data may still exist.
        despite_data: bool,
    },
    /// State that a node's machine is off.
    AttestOff(ClusterName, NodeName),
    /// Accept a cluster that was restored or recreated.
    AcceptHistory(ClusterName),
    /// Acknowledge a data loss.
    Acknowledge(LossId),
    /// Pause a cluster's repairs.
    Pause(ClusterName),
    /// End a pause.
    Unpause(ClusterName),
    /// Close the circuit breaker.
    ResetBreaker(ClusterName),
    /// See a cluster's problems, and the next step for each.
    ReviewCluster(ClusterName),
    /// See what holds an incident's repair back.
    ReviewIncident(IncidentId),
    /// See why a run waits, and the commands that answer it.
    ReviewRun(RunId),
    /// See a loss record, and the command that acknowledges it.
    ReviewLoss(LossId),
    /// See a run's progress.
    FollowRun(RunId),
    /// Keep showing a run's progress.
    WatchRun(RunId),
    /// See every step of a run.
    InspectRun(RunId),
    /// List a cluster's runs.
    ListRuns(ClusterName),
    /// See every probe of a cluster.
    InspectCluster(ClusterName),
    /// Check the prerequisites of repairs.
    Doctor(ClusterName),
    /// Lines for a shell, which run other programs than quorate.
    Shell(Vec<String>),
}

impl Command {
    /// The name used in JSON.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Run(_) => "run",
            Self::Approve(..) | Self::ApproveAll(_) => "approve",
            Self::Clean(_) => "clean",
            Self::Deny(_) | Self::DenyAll(_) | Self::Snooze(_) => "deny",
            Self::Retry(_) => "retry",
            Self::Resume(_) => "resume",
            Self::Abandon(_) => "abandon",
            Self::Attest { .. } | Self::AttestOff(..) => "attest",
            Self::Acknowledge(_) => "acknowledge",
            Self::AcceptHistory(_) => "accept_history",
            Self::Pause(_) => "pause",
            Self::Unpause(_) => "unpause",
            Self::ResetBreaker(_) => "reset_breaker",
            Self::ReviewCluster(_)
            | Self::ReviewIncident(_)
            | Self::ReviewRun(_)
            | Self::ReviewLoss(_) => "review",
            Self::FollowRun(_)
            | Self::WatchRun(_)
            | Self::InspectRun(_)
            | Self::ListRuns(_)
            | Self::InspectCluster(_) => "inspect",
            Self::Doctor(_) => "doctor",
            Self::Shell(_) => "shell",
        }
    }

    /// The text to paste into a shell. Only [`Command::Shell`] can have several lines.
    pub fn line(&self) -> String {
        match self {
            Self::Run(ManualStart { cluster, playbook, params, overrides }) => {
                let settings = params
                    .iter()
                    .map(|(name, value)| format!("--set {}", quote(&setting(name, value))));
                let overrides = overrides.iter().map(|reason| format!("--override {reason}"));
                let options: Vec<_> =
                    settings.chain(overrides).chain([REASON_FLAG.to_owned()]).collect();
                format!("quorate run {playbook} --cluster {cluster} {}", options.join(" "))
            }
            Self::Approve(run, digest) => {
                format!("quorate approve {} --digest {digest} {REASON_FLAG}", run.short())
            }
            Self::ApproveAll(all) => {
                let each: Vec<_> =
                    all.iter().map(|(run, digest)| format!("{}@{digest}", run.short())).collect();
                format!("quorate approve {} {REASON_FLAG}", each.join(" "))
            }
            Self::DenyAll(runs) => {
                let each: Vec<_> = runs.iter().map(|run| run.short()).collect();
                format!("quorate deny {} {REASON_FLAG}", each.join(" "))
            }
            Self::Clean(run) => format!("quorate runs {} --clean {REASON_FLAG}", run.short()),
            Self::Deny(run) => format!("quorate deny {} {REASON_FLAG}", run.short()),
            Self::Snooze(run) => format!("quorate deny {} --snooze 4h {REASON_FLAG}", run.short()),
            Self::Retry(incident) => format!("quorate retry {} {REASON_FLAG}", incident.short()),
            Self::Resume(run) => format!("quorate resume {} {REASON_FLAG}", run.short()),
            Self::Abandon(run) => format!("quorate abandon {} {REASON_FLAG}", run.short()),
            Self::Attest { cluster, member, despite_data } => {
                let despite = if *despite_data { " --despite-data" } else { "" };
                format!(
                    "quorate attest {cluster} {} --gone{despite} {REASON_FLAG}",
                    quote(member.as_str())
                )
            }
            Self::AttestOff(cluster, node) => {
                format!("quorate attest {cluster} {} --off {REASON_FLAG}", quote(node.as_str()))
            }
            Self::Acknowledge(loss) => format!("quorate ack {} {REASON_FLAG}", loss.short()),
            Self::AcceptHistory(cluster) => {
                format!("quorate accept-history {cluster} {REASON_FLAG}")
            }
            Self::Pause(cluster) => format!("quorate pause {cluster} {REASON_FLAG}"),
            Self::Unpause(cluster) => format!("quorate unpause {cluster} {REASON_FLAG}"),
            Self::ResetBreaker(cluster) => format!("quorate reset-breaker {cluster} {REASON_FLAG}"),
            Self::ReviewCluster(cluster) => format!("quorate why {cluster}"),
            Self::ReviewIncident(incident) => format!("quorate why {}", incident.short()),
            Self::ReviewRun(run) => format!("quorate why {}", run.short()),
            Self::ReviewLoss(loss) => format!("quorate why {}", loss.short()),
            Self::FollowRun(run) => format!("quorate runs {}", run.short()),
            Self::WatchRun(run) => format!("quorate runs {} --watch", run.short()),
            Self::InspectRun(run) => format!("quorate runs {} --full", run.short()),
            Self::ListRuns(cluster) => format!("quorate runs --cluster {cluster}"),
            Self::InspectCluster(cluster) => format!("quorate clusters {cluster}"),
            Self::Doctor(cluster) => format!("quorate doctor {cluster}"),
            Self::Shell(lines) => lines.join("\n"),
        }
    }
}

/// A parameter as `--set` takes it. The CLI reads a value as JSON if it can, so a string that is valid JSON is quoted.
fn setting(name: &str, value: &Value) -> String {
    let json = value.to_json();
    match json.as_str().filter(|text| serde_json::from_str::<serde_json::Value>(text).is_err()) {
        Some(text) => format!("{name}={text}"),
        None => format!("{name}={json}"),
    }
}

/// Quotes a word for a POSIX shell if it needs that. Parameters can come from the labels of alerts.
fn quote(word: &str) -> String {
    if word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.,:/=@+".contains(c)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_survive_shell_and_cli() {
        for (value, expected) in [
            (Value::str("m1"), "x=m1"),
            (Value::str("007"), "x=007"),
            (Value::str("7"), r#"'x="7"'"#),
            (Value::str("it's $HOME"), r"'x=it'\''s $HOME'"),
            (Value::Bool(true), "x=true"),
            (Value::list(vec![Value::str("a,b")]), r#"'x=["a,b"]'"#),
        ] {
            assert_eq!(quote(&setting("x", &value)), expected);
        }
    }
}

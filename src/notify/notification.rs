//! A notification, and the deduplication key that is made from its fields.

use std::fmt::Display;

use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId, LossId, PlaybookName, RunId},
        text,
        time::Time,
    },
    cell::{Cell, problems::Command},
    incident::Incident,
    inventory::Endpoint,
    run::state::Run,
};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// The most items that a message lists.
const LISTED_MAX: usize = 10;

/// What a notification is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Cluster,
    /// The database that replicas share.
    Database,
    /// The embedded store.
    Store,
    Run(RunId),
    Incident(IncidentId),
    Loss(LossId),
    /// The nodes that alerted together with this incident.
    Group(IncidentId),
    /// The check of `doctor` with this name.
    Check(String),
    /// A scheduled playbook.
    Playbook(PlaybookName),
    /// A problem, named by its kind and subject, and the incident that handles it now.
    Problem {
        name: String,
        incident: Option<IncidentId>,
    },
}

/// A condition or event that needs an operator's attention.
#[derive(Clone, Debug)]
pub(crate) struct Notification {
    /// The deduplication key. It stays the same for the same condition, also across restarts and upgrades.
    pub(crate) key: String,
    pub(crate) kind: Kind,
    pub(crate) subject: Subject,
    /// It never changes while the notification is active, because Alertmanager would take that for a new alert.
    pub(crate) severity: Severity,
    pub(crate) cluster: ClusterName,
    pub(crate) alertmanager: Option<Endpoint>,
    /// The only channel that it goes to, if a playbook's message names one.
    pub(crate) only_channel: Option<String>,
    /// The message. It names the cluster and can be understood by itself.
    pub(crate) text: String,
    /// The command for the operator to run.
    pub(crate) command: String,
}

/// The deduplication key of a notification about a cluster, or about something in it.
pub(crate) fn key_of(kind: Kind, subject: &Subject, cluster: &ClusterName, epoch: Time) -> String {
    let id = match subject {
        Subject::Cluster | Subject::Database | Subject::Store => format!("{cluster}/{}", epoch.0),
        Subject::Check(name) | Subject::Problem { name, .. } => {
            format!("{cluster}/{}/{name}", epoch.0)
        }
        Subject::Playbook(name) => format!("{cluster}/{}/{name}", epoch.0),
        Subject::Run(id) => id.to_string(),
        Subject::Incident(id) | Subject::Group(id) => id.to_string(),
        Subject::Loss(id) => id.to_string(),
    };
    format!("quorate/{}/{id}", kind.label())
}

/// The cluster that notifications are made for.
#[derive(Clone, Copy)]
pub(crate) struct Source<'c> {
    pub(crate) cell: &'c Cell,
    /// Identifies the notifications whose subject has no ID.
    pub(crate) epoch: Time,
    pub(crate) now: Time,
}

impl Source<'_> {
    pub(crate) fn key(self, kind: Kind, subject: &Subject) -> String {
        key_of(kind, subject, self.cell.name(), self.epoch)
    }

    /// A notification with the usual severity of its kind.
    pub(crate) fn notification(
        self,
        kind: Kind,
        subject: Subject,
        text: String,
        command: &Command,
    ) -> Notification {
        Notification {
            key: self.key(kind, &subject),
            kind,
            subject,
            severity: kind.usual_severity(),
            cluster: self.cell.name().clone(),
            alertmanager: self.cell.inventory().alertmanager.clone(),
            only_channel: None,
            text,
            command: command.line(),
        }
    }

    /// The command that explains the cluster's problems.
    pub(crate) fn review(self) -> Command {
        Command::ReviewCluster(self.cell.name().clone())
    }
}

impl Notification {
    /// Tells it apart from others of its kind and subject, such as an earlier request of the same run.
    pub(crate) fn with_instance(mut self, instance: impl Display) -> Self {
        self.key = format!("{}/{instance}", self.key);
        self
    }

    pub(crate) fn is_for_channel(&self, channel: &str) -> bool {
        self.only_channel.as_ref().is_none_or(|only| only == channel)
    }

    /// Whether it is one run's request for approval.
    pub(crate) fn is_request(&self) -> bool {
        self.kind == Kind::Ask && matches!(self.subject, Subject::Run(_))
    }

    /// The run that it is about.
    pub(crate) fn run<'c>(&self, cell: &'c Cell) -> Option<&'c Run> {
        if let Subject::Run(id) = &self.subject { cell.state.runs.get(id) } else { None }
    }

    /// The incident that it or its run is about.
    pub(crate) fn incident<'c>(&self, cell: &'c Cell) -> Option<&'c Incident> {
        let id = match self.subject {
            Subject::Incident(id) => id,
            Subject::Problem { incident, .. } => incident?,
            _ => self.run(cell)?.incident?,
        };
        cell.state.incidents.get(&id)
    }

    /// The path of its page in the web UI.
    pub(crate) fn ui_path(&self) -> String {
        match &self.subject {
            Subject::Database | Subject::Store => "/ui".to_owned(),
            Subject::Run(id) => format!("/ui/runs/{id}"),
            Subject::Incident(id) => format!("/ui/incidents/{id}"),
            Subject::Loss(id) => format!("/ui/losses/{id}"),
            Subject::Cluster
            | Subject::Group(_)
            | Subject::Check(_)
            | Subject::Playbook(_)
            | Subject::Problem { .. } => {
                format!("/ui/clusters/{}", self.cluster)
            }
        }
    }
}

/// Lists the first few items, and counts the rest.
pub(crate) fn short_list(items: impl ExactSizeIterator<Item = String>) -> String {
    let more = items.len().saturating_sub(LISTED_MAX);
    text::list(items.take(LISTED_MAX).chain((more > 0).then(|| format!("{more} more"))))
}

/// Cuts a text to about `bytes_max`.
pub(crate) fn clip(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        text.to_owned()
    } else {
        format!("{}…", &text[..text.floor_char_boundary(bytes_max)])
    }
}

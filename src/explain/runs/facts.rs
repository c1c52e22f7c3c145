//! What an approver is told about a request. The CLI, the UI and notifications only lay these facts out.

use crate::{ApprovalRequestView, DenialView};
use quorate_domain::etcd::backups::PrefixChanges;

/// The topic of a fact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FactKind {
    Effect,
    Reason,
    PastDenial,
    Subject,
    Query,
    Verdict,
    NotServing,
    Survivor,
    RestoredOn,
    Backup,
    Keys,
    Warning,
    DataLoss,
    Alternative,
    Duration,
}

impl FactKind {
    pub fn label(self) -> &'static str {
        match self {
            Self::Effect => "Effect",
            Self::Reason => "Asks because",
            Self::PastDenial => "Past denial",
            Self::Subject => "Subject",
            Self::Query => "Query",
            Self::Verdict => "etcd",
            Self::NotServing => "Not serving",
            Self::Survivor => "Survivor",
            Self::RestoredOn => "Restored on",
            Self::Backup => "Backup",
            Self::Keys => "Keys",
            Self::Warning => "Warning",
            Self::DataLoss => "Data loss",
            Self::Alternative => "Alternative",
            Self::Duration => "Duration",
        }
    }
}

/// One fact about a request.
#[derive(Clone, Debug)]
pub struct RequestFact {
    pub kind: FactKind,
    pub text: String,
    /// The fields or objects that an effect does not quote, the changed keys by prefix, or the caveats of a loss.
    pub details: Vec<String>,
}

impl ApprovalRequestView {
    /// The facts that an approver needs in order to decide, in the order in which they are shown.
    pub fn facts(&self) -> Vec<RequestFact> {
        let (mut all, gist) = (Vec::new(), self.gist.clone().unwrap_or_default());
        let mut add = |kind, texts: Vec<String>, details: &[String]| {
            let texts = texts.into_iter().filter(|text| !text.is_empty());
            all.extend(texts.map(|text| RequestFact { kind, text, details: details.to_vec() }));
        };
        for change in &self.changes {
            add(FactKind::Effect, vec![change.text.clone()], &change.unquoted_details());
        }
        add(FactKind::Reason, Vec::from_iter(self.why.clone()), &[]);
        add(
            FactKind::PastDenial,
            self.earlier_denials.iter().map(DenialView::describe).collect(),
            &[],
        );
        // The statement of the problem has the subject and the readings of a user's own alert.
        if gist.alerts.is_empty() {
            add(FactKind::Subject, Vec::from_iter(gist.subject), &[]);
            add(FactKind::Query, gist.queries, &[]);
        }
        add(FactKind::Verdict, vec![gist.verdict], &[]);
        add(FactKind::NotServing, vec![gist.down_members.join("; ")], &[]);
        let revision = gist.survivor_revision.map_or_default(|it| format!(", at revision {it}"));
        let member = self.survivor.iter().map(|name| format!("{name}{revision}")).collect();
        add(
            if self.restores_backup { FactKind::RestoredOn } else { FactKind::Survivor },
            member,
            &[],
        );
        add(FactKind::Backup, Vec::from_iter(gist.backup), &[]);
        if let Some(changes) = &gist.key_changes {
            let by_prefix = changes.iter().map(|one| {
                let prefix = if one.prefix.is_empty() { "other keys" } else { &one.prefix };
                format!("{prefix}: {}", one.describe_counts())
            });
            let total = if changes.is_empty() {
                "No key would change. `quorate backups CLUSTER` lists the older backups.".to_owned()
            } else {
                PrefixChanges::sum(changes).describe_counts()
            };
            add(FactKind::Keys, vec![total], &by_prefix.collect::<Vec<_>>());
        }
        add(FactKind::Warning, gist.warnings, &[]);
        add(
            FactKind::DataLoss,
            self.loss.iter().map(|loss| loss.text.clone()).collect(),
            &self.caveats,
        );
        add(FactKind::Alternative, Vec::from_iter(gist.instead), &[]);
        add(FactKind::Duration, Vec::from_iter(self.takes.clone()), &[]);
        all
    }
}

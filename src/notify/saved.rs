//! The format in which open notifications are saved, and the only code that reads a key back into fields.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    announcements::Announcements,
    faults::Fault,
    notification::{Notification, Subject},
    outages::Outages,
    server::STORE_KEY_PREFIX,
    slack::SavedPosts,
};
use quorate_domain::base::{
    id::{ClusterName, IncidentId, LossId, RunId},
    time::Time,
};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// The version of the format. Version 1 has no `version`. Version 2 adds outages, announcements and Slack's messages.
/// Version 3 adds the kind `problem` and relapses, and keeps a group of nodes in its outage instead of in `groups`.
pub(crate) const FORMAT_VERSION: u16 = 3;

const ETCD_FAULT: &str = "etcd";
const SCHEDULE_FAULT_PREFIX: &str = "schedule/";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SavedNotifications {
    #[serde(default)]
    pub(crate) version: Option<u16>,
    pub(crate) epoch: Time,
    pub(crate) open: Vec<SavedNotification>,
    /// Versions 1 and 2 have the group of each node's incident here.
    #[serde(default, skip_serializing)]
    pub(crate) groups: BTreeMap<ClusterName, BTreeMap<IncidentId, IncidentId>>,
    #[serde(flatten)]
    pub(crate) state: SavedState,
}

/// What the next process needs to give the same notifications the same keys and labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedState {
    #[serde(skip_serializing_if = "Outages::is_empty")]
    pub(crate) outages: Outages,
    pub(crate) announcements: Announcements,
    #[serde(skip_serializing_if = "SavedPosts::is_empty")]
    pub(crate) slack: SavedPosts,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SavedNotification {
    pub(crate) channel: String,
    pub(crate) key: String,
    kind: Kind,
    cluster: ClusterName,
    text: String,
}

impl SavedNotifications {
    pub(crate) fn empty(epoch: Time) -> Self {
        Self {
            version: None,
            epoch,
            open: Vec::new(),
            groups: BTreeMap::new(),
            state: SavedState::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.state.slack.is_empty()
    }
}

impl SavedNotification {
    pub(crate) fn new(channel: &str, notification: &Notification) -> Self {
        let Notification { key, kind, cluster, text, .. } = notification.clone();
        Self { channel: channel.into(), key, kind, cluster, text }
    }

    /// The notification, with its channel's label.
    pub(crate) fn restore(self) -> (String, Notification) {
        let Self { channel, key, kind, cluster, text } = self;
        (channel, Notification { text, ..restore_notification(kind, &key, &cluster) })
    }
}

/// Enough of a saved notification to send its resolution. It has no Alertmanager, which expires alerts by itself.
pub(crate) fn restore_notification(kind: Kind, key: &str, cluster: &ClusterName) -> Notification {
    let (id, last) = (key.split('/').nth(2), key.rsplit('/').next().unwrap_or_default());
    let subject = match kind {
        Kind::Database if key.starts_with(STORE_KEY_PREFIX) => Some(Subject::Store),
        Kind::Database => Some(Subject::Database),
        Kind::Capability => Some(Subject::Check(last.into())),
        Kind::Backup => Some(Subject::Playbook(last.into())),
        _ if id == Some("group") => IncidentId::parse(last).map(Subject::Group),
        _ => (id.and_then(RunId::parse).map(Subject::Run))
            .or_else(|| id.and_then(IncidentId::parse).map(Subject::Incident))
            .or_else(|| id.and_then(LossId::parse).map(Subject::Loss)),
    };
    let severity = Severity::ALL.into_iter().find(|it| kind == Kind::Outage && it.label() == last);
    Notification {
        key: key.to_owned(),
        kind,
        subject: subject.unwrap_or(Subject::Cluster),
        severity: severity.unwrap_or(Severity::Warning),
        cluster: cluster.clone(),
        alertmanager: None,
        only_channel: None,
        text: String::new(),
        command: String::new(),
    }
}

/// The request for approval that was saved with this key. `None` if the key is that of anything else.
pub(crate) fn restore_request(key: &str, cluster: &ClusterName) -> Option<Notification> {
    let is_ask = key.split('/').nth(1) == Some(Kind::Ask.label());
    Some(restore_notification(Kind::Ask, key, cluster)).filter(|it| is_ask && it.is_request())
}

impl From<Fault> for String {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Etcd => ETCD_FAULT.to_owned(),
            Fault::History => Kind::History.label().to_owned(),
            Fault::Incident(id) => id.to_string(),
            Fault::Run(id) => id.to_string(),
            Fault::Schedule(playbook) => format!("{SCHEDULE_FAULT_PREFIX}{playbook}"),
            Fault::SelfCheck(key) | Fault::Other(key) => key,
        }
    }
}

impl From<String> for Fault {
    fn from(text: String) -> Self {
        let self_checks = [Kind::Capability, Kind::Deaf].map(|kind| Some(kind.label()));
        if text == ETCD_FAULT {
            Self::Etcd
        } else if [Some(&*text), text.split('/').nth(1)].contains(&Some(Kind::History.label())) {
            Self::History
        } else if let Some(id) = IncidentId::parse(&text) {
            Self::Incident(id)
        } else if let Some(id) = RunId::parse(&text) {
            Self::Run(id)
        } else if let Some(playbook) = text.strip_prefix(SCHEDULE_FAULT_PREFIX) {
            Self::Schedule(playbook.into())
        } else if self_checks.contains(&text.split('/').nth(1)) {
            Self::SelfCheck(text)
        } else {
            Self::Other(text)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{by_event::GroupTopic, notification::key_of};

    const UUID: &str = "019a0000-0000-7000-8000-000000000001";

    fn incident() -> IncidentId {
        IncidentId::parse(&format!("inc_{UUID}")).unwrap()
    }

    fn run() -> RunId {
        RunId::parse(&format!("run_{UUID}")).unwrap()
    }

    #[test]
    fn every_format_version_is_read() {
        let read = |text| serde_json::from_str::<SavedNotifications>(text).unwrap();
        let first = read(include_str!("../../tests/fixtures/notices/v1.json"));
        assert!(first.open.len() == 1 && !first.groups.is_empty());
        for text in [
            include_str!("../../tests/fixtures/notices/v2.json"),
            include_str!("../../tests/fixtures/notices/v3.json"),
        ] {
            assert_eq!(serde_json::to_string(&read(text)).unwrap(), text.trim_end());
        }
    }

    /// Pagers hold these keys across upgrades.
    #[test]
    fn released_keys_are_made_and_read() {
        let (cluster, loss) = ("c1".into(), LossId::parse(&format!("loss_{UUID}")).unwrap());
        for (kind, subject, key) in [
            (Kind::Down, Subject::Cluster, "down/c1/7"),
            (Kind::Capability, Subject::Check("tools".into()), "capability/c1/7/tools"),
            (Kind::Backup, Subject::Playbook("etcd-backup".into()), "backup/c1/7/etcd-backup"),
            (Kind::Failed, Subject::Run(run()), "failed/run_ID"),
            (Kind::Escalate, Subject::Incident(incident()), "escalate/inc_ID"),
            (Kind::Loss, Subject::Loss(loss), "loss/loss_ID"),
        ] {
            let key = format!("quorate/{}", key.replace("ID", UUID));
            assert_eq!(key_of(kind, &subject, &cluster, Time(7)), key);
            assert_eq!(restore_notification(kind, &key, &cluster).subject, subject);
        }
        let group = GroupTopic::Requests.key(incident());
        let restored = restore_notification(Kind::Ask, &group, &cluster);
        assert_eq!(restored.subject, Subject::Group(incident()));
        for (kind, is_request) in [("ask", true), ("park", false)] {
            let key = format!("quorate/{kind}/run_{UUID}/7");
            assert_eq!(restore_request(&key, &cluster).is_some(), is_request);
        }
    }

    #[test]
    fn faults_are_read_as_written() {
        for fault in [
            Fault::Etcd,
            Fault::Incident(incident()),
            Fault::Run(run()),
            Fault::Schedule("deaf".into()),
            Fault::SelfCheck("quorate/deaf/c1/7".into()),
            Fault::History,
            Fault::Other("quorate/breaker/c1/7".into()),
        ] {
            assert_eq!(Fault::from(String::from(fault.clone())), fault);
        }
    }
}

//! Whether alerts of a cluster find their way here. A route that nobody tried is found broken in the night.

use super::table::AlertTable;
use crate::domain::{
    alert::OwnerId,
    etcd::capability::{Capability, Finding},
    inventory::Cluster,
};

impl AlertTable {
    /// What `quorate doctor` says of it: an alert that is only listed by the Alertmanager proves no route.
    pub(in crate::engine) fn route(&self, cluster: &Cluster) -> Finding {
        let owner = self.roll().of(&cluster.name);
        let found = if owner.is_some_and(|owner| self.has_arrived(owner)) {
            Ok("have arrived".to_owned())
        } else {
            let labels =
                cluster.matches.equalities().map(|(name, value)| format!(" {name}={value}"));
            let labels: String = labels.collect();
            Err(format!(
                "none has arrived as far as the store reaches back: route them to /api/v1/webhook here (`webhook_configs` of the \
                 Alertmanager), then try it: amtool alert add etcdRouteTest{labels}"
            ))
        };
        Finding::new(Capability::Alerts, &cluster.name, found)
    }

    /// Whether a webhook has told of any alert of this owner; its end is by the sender's own word, too.
    fn has_arrived(&self, owner: OwnerId) -> bool {
        let mut after = None;
        loop {
            let piece = self.piece(Some(owner), after);
            if piece.iter().any(|alert| alert.delivered || alert.ends_at.is_some()) {
                return true;
            }
            let Some(last) = piece.last() else { return false };
            after = Some(last.id);
        }
    }
}

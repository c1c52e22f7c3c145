//! Decides when an open notification is sent again, because it now stands for a new request or failure.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use quorate_domain::base::time::Time;

/// How long a new item waits for others, so that they are announced together.
const BATCH_DELAY: Duration = Duration::from_secs(10);

/// What has been announced under one deduplication key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Announced {
    /// The `outage` label. It never changes, because Alertmanager would take that for a new alert.
    pub(crate) outage: String,
    /// How many batches have followed the first message.
    pub(crate) updates: u32,
    /// The keys of the requests and failures that are announced and still open.
    items: BTreeSet<String>,
    /// Since when an item has been waiting.
    pending_since: Option<Time>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Announcements(BTreeMap<String, Announced>);

impl Announcements {
    /// Notes that the notification `key` now stands for `items`. `outage` applies if it is new.
    pub(crate) fn update(
        &mut self,
        key: &str,
        outage: &str,
        items: BTreeSet<String>,
        now: Time,
    ) -> &Announced {
        let announced = self.0.entry(key.to_owned()).or_insert_with(|| Announced {
            outage: outage.to_owned(),
            updates: 0,
            items: items.clone(),
            pending_since: None,
        });
        announced.items.retain(|item| items.contains(item));
        let has_news = announced.items.len() < items.len();
        announced.pending_since = has_news.then(|| announced.pending_since.unwrap_or(now));
        if announced.pending_since.is_some_and(|since| now.since(since) >= BATCH_DELAY) {
            (announced.items, announced.pending_since) = (items, None);
            announced.updates += 1;
        }
        announced
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.0.retain(|key, _| keep(key));
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Announced> {
        self.0.get(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_items_are_announced_in_batches() {
        let mut all = Announcements::default();
        for (second, items, updates) in [
            (0, "a", 0),
            (20, "a b", 0),
            (25, "a b c", 0),
            (30, "a b c", 1),
            (60, "c", 1),
            (70, "c d", 1),
            (75, "c", 1),
            (90, "a c", 1),
            (100, "a c", 2),
        ] {
            let items = items.split(' ').map(str::to_owned).collect();
            let announced = all.update("key", &format!("o{second}"), items, Time(second * 1000));
            assert_eq!((&*announced.outage, announced.updates), ("o0", updates), "at {second}");
        }
    }
}

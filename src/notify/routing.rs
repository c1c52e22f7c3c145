//! Decides which channels get each message.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

use crate::{
    NotifySettings,
    outbox::{Message, Outbox},
};
use quorate_targets::monitoring::notify::{Channel, NotificationKind as Kind, Severity};

/// How long `PagerDuty` must fail before Alertmanager takes over. It allows for several retries.
const FAILOVER_DELAY: Duration = Duration::from_secs(20);

/// Matches the outboxes to the configured channels. A channel that a reload did not change keeps its outbox, so
/// nothing is sent twice.
pub(crate) fn sync_outboxes(
    outboxes: &mut Vec<(Channel, Outbox)>,
    channels: &[Channel],
    new_outbox: impl Fn(&Channel) -> Outbox,
) {
    outboxes.retain(|(channel, _)| channels.contains(channel));
    for channel in channels {
        if outboxes.iter().all(|(known, _)| known != channel) {
            outboxes.push((channel.clone(), new_outbox(channel)));
        }
    }
}

/// Makes `messages` the active ones of the channels that they are for.
///
/// With a page for each outage, only one channel may wake people. Alertmanager then gets a page only if `PagerDuty` is
/// absent or failing, and keeps it until it is resolved. It gets no success, which it would route like any other alert.
pub(crate) fn route<'m>(
    messages: &(impl Iterator<Item = &'m Message> + Clone),
    outboxes: &mut [(Channel, Outbox)],
    settings: &NotifySettings,
) {
    let pagerduty = outboxes.iter().find(|(it, _)| matches!(it, Channel::PagerDuty { .. }));
    let pagerduty = pagerduty.map(|(_, outbox)| outbox);
    let pagerduty_works = pagerduty
        .is_some_and(|it| it.longest_failure().is_none_or(|(lasted, _)| lasted < FAILOVER_DELAY));
    let accepted: BTreeSet<_> =
        pagerduty.into_iter().flat_map(Outbox::accepted).map(|it| it.key.clone()).collect();
    for (channel, outbox) in outboxes {
        let is_fallback = settings.pages_by_outage && *channel == Channel::Alertmanager;
        let is_for_channel = |Message { notification, .. }: &&Message| {
            let pagerduty_pages = (pagerduty_works || accepted.contains(&notification.key))
                && notification.severity != Severity::Info
                && notification.is_for_channel("pagerduty");
            let is_repeat = pagerduty_pages && !outbox.contains(&notification.key);
            let is_withheld = is_fallback && (is_repeat || notification.kind == Kind::Finished);
            notification.is_for_channel(channel.label()) && !is_withheld
        };
        let own: Vec<_> = messages.clone().filter(is_for_channel).collect();
        outbox.set_active(own, Instant::now());
    }
}

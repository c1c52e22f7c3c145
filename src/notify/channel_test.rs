//! Sends a test message through each channel.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::json;

use crate::{
    NotifySettings, notification::Notification, outbox::Message, server::database_notification,
};
use quorate_domain::inventory::Cluster;
use quorate_engine::clock::Clock;
use quorate_targets::monitoring::notify::{
    Channel, DeliveryError, NotificationKind as Kind, Severity,
};

const TEXT: &str =
    "This is a test of quorate's notifications. Nothing is wrong, and you can resolve it.";

/// Each channel's name, and whether it accepted the message. Each Alertmanager counts as a channel.
pub async fn send_test(
    settings: &NotifySettings,
    clusters: &[Arc<Cluster>],
) -> Vec<(String, Result<(), DeliveryError>)> {
    let (now, mut results) = (Clock::start().wall(), Vec::new());
    let note = database_notification(
        format!("quorate/test/{}", now.0),
        None,
        TEXT.into(),
        "quorate notify --test",
    );
    let note = Notification { kind: Kind::Note, severity: Severity::Warning, ..note };
    let by_url = clusters
        .iter()
        .rev()
        .map(|it| (it.alertmanager.as_ref().map(|it| it.urls().collect::<Vec<_>>()), it));
    let by_url: BTreeMap<_, _> = by_url.collect();
    for channel in &settings.channels {
        let mut each = vec![(channel.label().to_owned(), note.clone())];
        if *channel == Channel::Alertmanager && !by_url.is_empty() {
            each = by_url
                .values()
                .map(|it| {
                    let (cluster, alertmanager) = (it.name.clone(), it.alertmanager.clone());
                    (
                        format!("alertmanager of {cluster}"),
                        Notification { cluster, alertmanager, ..note.clone() },
                    )
                })
                .collect();
        }
        for (name, note) in each {
            let message = Message::from(note);
            results.push((
                name,
                channel.deliver(&message.outgoing(true, &settings.runbook_url, None), now).await,
            ));
        }
    }
    if let Some(slack) = &settings.slack {
        let result =
            slack.call("chat.postMessage", &json!({"channel": slack.channel, "text": TEXT})).await;
        results.push(("slack".into(), result.map(drop)));
    }
    results
}

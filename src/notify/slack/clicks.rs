//! Holds the Socket Mode connection, and passes the clicks that arrive on it to the API.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures::future::join3;
use serde_json::{Value as Json, json};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};

use super::{
    SlackStatus,
    post::{SECTION_BYTES_MAX, shorten},
    status::Part,
};
use crate::{NotifySettings, outbox::retry_delay};
use quorate_http::{
    ApiState,
    chat::{ChatAction, ChatDecision},
};
use quorate_targets::monitoring::{
    notify::DeliveryError,
    slack::{SlackSettings, SlackSocket, SocketEvent},
};

/// The most clicks that wait while another is carried out.
const QUEUED_CLICKS_MAX: usize = 100;
/// The wait before a new connection doubles from a second up to this.
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(30);
/// How long a connection is still read after Slack has asked for a new one.
const DRAIN_TIME: Duration = Duration::from_secs(15);
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The most characters of a user's name that are recorded.
const USER_NAME_CHARS_MAX: usize = 80;

/// Runs until it is dropped, and connects again when the settings change.
pub(crate) async fn listen(
    api: Arc<ApiState>,
    mut settings: watch::Receiver<NotifySettings>,
    status: SlackStatus,
) -> Infallible {
    loop {
        let slack = settings.borrow_and_update().slack.clone();
        status.reset(slack.is_some());
        let serve = async {
            let Some(slack) = &slack else { return std::future::pending().await };
            let (sender, clicks) = mpsc::channel(QUEUED_CLICKS_MAX);
            join3(
                stay_connected(slack, &status, &sender),
                watch_bot_token(slack, &status),
                answer_clicks(&api, slack, clicks),
            )
            .await
        };
        let changed = async {
            if settings.wait_for(|new| new.slack != slack).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            _ = serve => {}
            () = changed => {}
        }
    }
}

async fn stay_connected(slack: &SlackSettings, status: &SlackStatus, clicks: &mpsc::Sender<Json>) {
    let (mut delay, mut previous) = (Duration::ZERO, None::<SlackSocket>);
    loop {
        let connect = async {
            sleep(delay).await;
            let mut socket = SlackSocket::open(slack).await?;
            status.report(Part::Connection, None);
            delay = Duration::ZERO;
            read_clicks(&mut socket, clicks).await.map(|()| socket)
        };
        let drain = async {
            if let Some(socket) = &mut previous {
                drop(
                    timeout(DRAIN_TIME, async {
                        while read_clicks(socket, clicks).await.is_ok() {}
                    })
                    .await,
                );
            }
            previous = None;
            std::future::pending().await
        };
        let ended = tokio::select! { ended = connect => ended, never = drain => never };
        delay = (delay * 2).clamp(Duration::from_secs(1), RECONNECT_DELAY_MAX);
        if let Err(error) = &ended {
            status.report(Part::Connection, Some(error));
            delay = delay.max(requested_pause(error));
        }
        previous = ended.ok();
    }
}

/// How long Slack has asked quorate to wait.
fn requested_pause(error: &DeliveryError) -> Duration {
    if matches!(error, DeliveryError::Throttled(..)) {
        retry_delay(error, 0)
    } else {
        Duration::ZERO
    }
}

/// Reads until Slack asks for a new connection.
async fn read_clicks(
    socket: &mut SlackSocket,
    clicks: &mpsc::Sender<Json>,
) -> Result<(), DeliveryError> {
    while let SocketEvent::Interaction(payload) = socket.next_event().await? {
        if clicks.try_send(payload).is_err() {
            tracing::warn!(
                channel = "slack",
                "a click was dropped, because {QUEUED_CLICKS_MAX} others are waiting"
            );
        }
    }
    Ok(())
}

async fn watch_bot_token(slack: &SlackSettings, status: &SlackStatus) {
    loop {
        let error = slack.check_bot_token().await.err();
        status.report(Part::BotToken, error.as_ref());
        sleep(error.as_ref().map_or_default(requested_pause).max(TOKEN_CHECK_INTERVAL)).await;
    }
}

/// Carries out each click. Only its user sees why a request was left unchanged.
async fn answer_clicks(api: &ApiState, slack: &SlackSettings, mut clicks: mpsc::Receiver<Json>) {
    while let Some(click) = clicks.recv().await {
        let Some(decision) = parse_click(slack, &click).await else { continue };
        let refusals = api.decide_from_chat(&decision).await;
        if refusals.is_empty() {
            continue;
        }
        let text = shorten(&format!("Left unchanged: {}", refusals.join("\n")), SECTION_BYTES_MAX);
        let channel = click["channel"]["id"].as_str().unwrap_or(&slack.channel);
        let reply = json!({"channel": channel, "user": click["user"]["id"], "text": text, "mrkdwn": false, "parse": "none"});
        if let Err(error) = slack.call("chat.postEphemeral", &reply).await {
            tracing::warn!(channel = "slack", %error, "the reply to a click was not accepted");
        }
    }
}

/// `None` for anything but a click on one of quorate's buttons.
async fn parse_click(slack: &SlackSettings, click: &Json) -> Option<ChatDecision> {
    let (user, button) = (&click["user"], &click["actions"][0]);
    let action: ChatAction = serde_json::from_value(button["action_id"].clone()).ok()?;
    let id = user["id"].as_str().filter(|_| click["type"] == "block_actions")?;
    // In a shared channel, the user may belong to another workspace than the message. On Enterprise Grid, users belong
    // to the workspace's organization.
    let team = user["team_id"].as_str().or(click["team"]["id"].as_str()).unwrap_or_default();
    let mut role = slack.users.get(id);
    if role.is_some() && team != slack.workspace {
        let organization = slack.check_bot_token().await.ok().flatten();
        role = role.filter(|_| organization.is_some_and(|id| id == team));
    }
    let name = user["username"].as_str().unwrap_or("user").chars().filter(|c| !c.is_control());
    let mut words = button["value"].as_str()?.split(' ');
    Some(ChatDecision {
        by: format!("{} (Slack {id})", name.take(USER_NAME_CHARS_MAX).collect::<String>()),
        role: role.map(|role| role.label().to_owned()),
        action,
        cluster: words.next()?.to_owned(),
        requests: words
            .filter_map(|word| word.split_once('@'))
            .map(|(run, token)| (run.into(), token.into()))
            .collect(),
    })
}

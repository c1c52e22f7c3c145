//! `alertmanager.silence` and `alertmanager.expire`, which mute the alerts that a repair causes.
//!
//! A silence is identified by its author and the run ID in its comment, so no silence ID has to survive a crash.
//! Neither action fails a run: a missing silence only causes noise, and one that is not expired ends by itself.

use std::time::Duration;

use reqwest::{Method, Url};
use serde_json::{Value as Json, json};

use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, optional_arg, required_arg},
    host::process::command::format_shell_command,
    net::http,
};
use quorate_domain::{
    base::time::format_duration,
    inventory::Endpoint,
    rules::{
        action::{
            ActionSpec, ArgType, Call, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume,
        },
        expr::{Type, Value},
    },
};

/// The longest that one action waits for Alertmanager.
const ALERTMANAGER_TIMEOUT: Duration = Duration::from_secs(3);
/// The default and maximum durations of a silence.
const DEFAULT_SILENCE_MINUTES: i64 = 30;
const SILENCE_MINUTES_MAX: i64 = 240;
/// The response size limit, enough for a list of about ten thousand silences.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
const AUTHOR: &str = "quorate";
/// The name prefix of quorate's own alerts, including its notifications and heartbeat. These are never silenced.
const OWN_ALERT_PREFIX: &str = "Quorate";

pub(super) fn create_silence_action() -> Action {
    let names = "Exact alert names. quorate's own alerts, and alerts that a response matches, are never silenced.";
    let lasts = "The duration of the silence in minutes, from 1 to 240. Defaults to 30.";
    let spec = ActionSpec::new(
        "alertmanager.silence",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Silences the given alerts in the cluster's Alertmanager. The cluster must have a `match`, and \
         Alertmanager must respond within 3s. The run continues even if no silence is created.",
    )
    .with_args(vec![
        required_arg("alerts", ArgType::list(ArgType::Text), names),
        optional_arg("minutes", ArgType::Int, lasts),
    ])
    .with_output(Type::record([("id", Type::Str), ("why_not", Type::Str)]))
    .undone_by("alertmanager.expire")
    .affects_only_notifications()
    .silences_alerts();
    Action::new(spec, create_silence).with_commands(create_silence_commands)
}

async fn create_silence(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let result =
        |field, text: String, changed| Ok(CallSuccess::new([(field, Value::str(text))], changed));
    let Some(manager) = &on.cluster.alertmanager else {
        return result("why_not", "the cluster has no Alertmanager configured".into(), false);
    };
    if !has_label_matchers(on) {
        let why =
            "the cluster has no `match`, so the silence would also cover other clusters' alerts";
        return result("why_not", why.into(), false);
    }
    let Some(wanted) = desired_silence(on) else {
        return result("why_not", "none of these alerts may be silenced".into(), false);
    };
    match with_alertmanager_timeout(on, upsert_silence(manager, on.call, &wanted)).await {
        Ok(id) => result("id", id, true),
        // The silence may exist despite the error. Report a change, so that it is expired later.
        Err(why) => result("why_not", why, true),
    }
}

fn create_silence_commands(on: ActionContext<'_>) -> Vec<String> {
    let line = |names: String| {
        let (lasts, of) = (format_duration(silence_duration(on.call)), &on.cluster.matches);
        let matchers = format_shell_command(&[format!("alertname=~\"{names}\""), of.to_string()]);
        format!("amtool silence add --duration={lasts} {matchers}")
    };
    let manager = on.cluster.alertmanager.as_ref().filter(|_| has_label_matchers(on));
    manager.and(alert_name_regex(on.call)).map(line).into_iter().collect()
}

pub(super) fn expire_silences_action() -> Action {
    let spec = ActionSpec::new(
        "alertmanager.expire",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Expires the silences that this run created, and no others. The run continues even if this fails.",
    )
    .affects_only_notifications();
    Action::new(spec, expire_silences)
}

async fn expire_silences(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let Some(manager) = &on.cluster.alertmanager else {
        return Ok(done_without_output(false));
    };
    let stays = |why| {
        let message =
            format!("cannot expire the silence, so it stays active until its end time: {why}");
        Failure::new(ErrorKind::Unavailable, message)
    };
    with_alertmanager_timeout(on, expire_run_silences(manager, on.call))
        .await
        .map(done_without_output)
        .map_err(stays)
}

/// Whether the cluster has label matchers. Without them, a silence would also mute other clusters' alerts. Even if
/// quorate manages only one cluster, others may share its Alertmanager.
fn has_label_matchers(on: ActionContext<'_>) -> bool {
    on.cluster.matches.names().next().is_some()
}

/// A regex that matches the call's alert names literally, except for quorate's own alerts.
fn alert_name_regex(call: &Call) -> Option<String> {
    let names = call.args.get("alerts")?.as_list()?.iter().filter_map(Value::as_str);
    let names = names.filter(|name| !name.is_empty() && !name.starts_with(OWN_ALERT_PREFIX));
    names.map(regex::escape).reduce(|all, name| format!("{all}|{name}"))
}

fn silence_duration(call: &Call) -> Duration {
    Duration::from_mins(
        call.int("minutes")
            .unwrap_or(DEFAULT_SILENCE_MINUTES)
            .clamp(1, SILENCE_MINUTES_MAX)
            .unsigned_abs(),
    )
}

/// The comment prefix by which a run finds its silences. It must stay the same across upgrades.
fn comment_prefix(call: &Call) -> String {
    format!("The noise of a repair: quorate runs {}", call.run)
}

/// The silence to create. It is identical on every attempt.
fn desired_silence(on: ActionContext<'_>) -> Option<Json> {
    let (names, from) = (alert_name_regex(on.call)?, on.call.started_at);
    let all = on.cluster.matches.as_tuples().chain([("alertname", names.as_str(), true, false)]);
    let matchers = all.map(|(name, value, is_pattern, is_negated)| {
        json!({"name": name, "value": value, "isRegex": is_pattern, "isEqual": !is_negated})
    });
    Some(json!({
        "matchers": matchers.collect::<Json>(), "startsAt": from, "endsAt": from.after(silence_duration(on.call)),
        "createdBy": AUTHOR, "comment": format!("{} ({names})", comment_prefix(on.call)),
    }))
}

async fn with_alertmanager_timeout<T>(
    on: ActionContext<'_>,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let late = |_| Err(format!("no answer within {}", format_duration(ALERTMANAGER_TIMEOUT)));
    tokio::time::timeout(ALERTMANAGER_TIMEOUT, work).await.unwrap_or_else(late).inspect_err(|error| {
        tracing::warn!(cluster = %on.cluster.name, run.id = %on.call.run, action = on.call.action,
            error, "Alertmanager silence request failed; the run continues");
    })
}

async fn call_alertmanager(
    at: &Endpoint,
    method: Method,
    path: &str,
    body: Option<&Json>,
) -> Result<Json, String> {
    let client = http::client_for(at, ALERTMANAGER_TIMEOUT).await.map_err(|it| it.detail)?;
    let url = Url::parse(&format!("{}/api/v2/{path}", at.url)).map_err(|it| it.to_string())?;
    let mut request = client.request(method, url);
    if let Some(body) = body {
        request = request.json(body);
    }
    let request = http::with_credentials(request, at).await.map_err(|it| it.to_string())?;
    match http::fetch_status_and_body(request, RESPONSE_BYTES_MAX).await.map_err(|it| it.detail)? {
        (200..300, body) => Ok(serde_json::from_slice(&body).unwrap_or_default()),
        (status, _) => Err(format!("Alertmanager returned HTTP {status}")),
    }
}

/// The ids and comments of the run's silences that have not ended.
async fn active_silences_of_run(
    at: &Endpoint,
    call: &Call,
) -> Result<Vec<(String, String)>, String> {
    let (all, mark) =
        (call_alertmanager(at, Method::GET, "silences", None).await?, comment_prefix(call));
    let all = all.as_array().ok_or("cannot parse Alertmanager's list of silences")?.iter();
    let ours = all.filter(|silence| {
        silence["createdBy"] == AUTHOR && silence["status"]["state"] != "expired"
    });
    let found =
        ours.filter_map(|silence| Some((silence["id"].as_str()?, silence["comment"].as_str()?)));
    let found = found.filter(|(_, comment)| comment.starts_with(&mark));
    Ok(found.map(|(id, comment)| (id.to_owned(), comment.to_owned())).collect())
}

/// The first instance of an HA set that answers. Alertmanager's gossip copies a silence to the other instances.
async fn first_responsive_instance(set: &Endpoint) -> Result<Endpoint, String> {
    if set.replicas.is_empty() {
        return Ok(set.clone());
    }
    let each = set.urls().map(|url| {
        let instance = Endpoint { url: url.clone(), ..set.clone() };
        Box::pin(async move {
            call_alertmanager(&instance, Method::GET, "status", None)
                .await
                .map(|_| instance.clone())
        })
    });
    Ok(futures::future::select_ok(each).await?.0)
}

async fn upsert_silence(at: &Endpoint, call: &Call, wanted: &Json) -> Result<String, String> {
    let at = &first_responsive_instance(at).await?;
    let mut own = active_silences_of_run(at, call).await?.into_iter();
    if let Some((id, _)) = own.find(|(_, comment)| wanted["comment"] == *comment) {
        return Ok(id);
    }
    let made = call_alertmanager(at, Method::POST, "silences", Some(wanted)).await?;
    Ok(made["silenceID"].as_str().ok_or("Alertmanager returned no silence ID")?.to_owned())
}

/// Expires the run's silences. Returns whether there were any.
async fn expire_run_silences(at: &Endpoint, call: &Call) -> Result<bool, String> {
    let at = &first_responsive_instance(at).await?;
    let own = active_silences_of_run(at, call).await?;
    for (id, _) in &own {
        call_alertmanager(at, Method::DELETE, &format!("silence/{id}"), None).await?;
    }
    Ok(!own.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{mk_call, run_action};
    use quorate_domain::{alert::labels::Matchers, inventory::sample};

    #[tokio::test]
    async fn cluster_without_match_silences_nothing() {
        let mut cluster = sample::cluster(["m1"]);
        cluster.matches = Matchers::parse("{}").unwrap();
        cluster.alertmanager = Some(Endpoint::unauthenticated("http://127.0.0.1:1"));
        let call =
            mk_call("alertmanager.silence", &[("alerts", Value::list(vec![Value::str("Slow")]))]);
        let done = run_action(&cluster, &call).await.unwrap();
        let why = done.output.get("why_not").and_then(Value::as_str).unwrap();
        assert!(why.contains("no `match`") && !done.changed, "{why}");
        assert_eq!(
            create_silence_commands(ActionContext { cluster: &cluster, call: &call }),
            [""; 0]
        );
    }
}

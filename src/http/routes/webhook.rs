//! The alert webhook. It answers only after the alerts are durable.
//!
//! Whether an alert is firing is read from its own status, not from the group's. Valid alerts are kept even if others
//! in the body are invalid. Alertmanager repeats a refused request every `group_interval`, so refusing must be cheap:
//! credentials and the declared size are checked before the body is read.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use futures::future::BoxFuture;
use tokio::{runtime, time::Instant};
use tokio_util::task::TaskTracker;

use super::payload;
use crate::{
    ApiState, RESPONSE_TIMEOUT, error::Refusal, replicas::alerts::distribute,
    server::serve::ClientIp,
};
use quorate_domain::alert::Incoming;
use quorate_explain::DeliveryReceipt;

/// The webhook path for Alertmanager and Grafana.
pub(crate) const WEBHOOK_PATH: &str = "/api/v1/webhook";
/// Alertmanager's own API path, to which Prometheus and vmalert post directly.
pub(crate) const ALERTMANAGER_API_PATH: &str = "/api/v2/alerts";

/// The details of a webhook request that go into its metrics and log lines.
struct WebhookRequestStats {
    source: &'static str,
    bytes: u64,
    client: Option<ClientIp>,
}

impl WebhookRequestStats {
    fn from_request(request: &Request) -> Self {
        let source = if request.uri().path() == ALERTMANAGER_API_PATH {
            "prometheus"
        } else {
            "alertmanager"
        };
        Self { source, bytes: 0, client: request.extensions().get().copied() }
    }
}

/// Receive an Alertmanager or Grafana webhook.
#[utoipa::path(
    method(post, put), path = WEBHOOK_PATH, security(("sender" = [])),
    request_body = Object, responses((status = OK, body = DeliveryReceipt))
)]
pub(crate) async fn receive(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let began = Instant::now();
    let mut measured = WebhookRequestStats::from_request(&request);
    let answer =
        tokio::time::timeout(RESPONSE_TIMEOUT, ingest_request(&api, request, &mut measured)).await;
    let late =
        || Err(Refusal::Unavailable("timed out reading the body or writing the journal".into()));
    let response = match answer.unwrap_or_else(|_| late()) {
        Ok(receipt) => Json(receipt).into_response(),
        Err(refusal) => return log_and_refuse(&api, refusal, began, &measured),
    };
    api.metrics.webhook(
        measured.source,
        response.status().as_u16(),
        began.elapsed(),
        measured.bytes,
    );
    response
}

/// Receive alerts directly from Prometheus or vmalert.
#[utoipa::path(
    post, path = ALERTMANAGER_API_PATH, security(("sender" = [])),
    request_body = Vec<Object>, responses((status = OK, body = DeliveryReceipt))
)]
pub(crate) async fn receive_posted(api: State<Arc<ApiState>>, request: Request) -> Response {
    receive(api, request).await
}

/// Logs, counts and answers a webhook that the middleware refused or that was sent to a wrong path.
pub(crate) fn reject_unhandled_request(
    api: &ApiState,
    refusal: Refusal,
    request: &Request,
) -> Response {
    log_and_refuse(api, refusal, Instant::now(), &WebhookRequestStats::from_request(request))
}

fn log_and_refuse(
    api: &ApiState,
    refusal: Refusal,
    began: Instant,
    measured: &WebhookRequestStats,
) -> Response {
    let status = refusal.status().0.as_u16();
    api.refusal_log.log("webhook", None, measured.client, &refusal);
    api.metrics.webhook(measured.source, status, began.elapsed(), measured.bytes);
    refusal.into_response()
}

async fn ingest_request(
    api: &ApiState,
    request: Request,
    measured: &mut WebhookRequestStats,
) -> Result<DeliveryReceipt, Refusal> {
    let (parts, body) = request.into_parts();
    let settings = api.settings();
    let (most, now) = (settings.webhook_body_max, api.clock.now());
    let mut held =
        api.body_budget.read_body(&parts.headers, body, most, &mut measured.bytes).await?;
    let signed = settings.sender.check_body(&parts.headers, &held.bytes, &api.signatures)?;
    let signed = signed.map(Arc::new);
    let parse = if parts.uri.path() == ALERTMANAGER_API_PATH {
        payload::parse_prometheus_alerts
    } else {
        payload::parse
    };
    let delivery = parse(&held.bytes, now)?;
    held.free_bytes_keep_reservation();
    if delivery.version == payload::GRAFANA_FORMAT_VERSION {
        measured.source = "grafana";
    }
    let delivery = delivery.validate()?;
    api.metrics.alerts_truncated(delivery.truncated);
    let invalid = delivery.invalid.len();
    api.metrics.alerts_invalid(invalid as u64);
    if let Some(first) = delivery.invalid.into_iter().next() {
        let first = Refusal::from(first);
        if delivery.alerts.is_empty() {
            return Err(first);
        }
        api.refusal_log.log("invalid alert in a webhook", None, measured.client, &first);
    }
    let accepted = delivery.alerts.len();
    if accepted == 0 {
        return Ok(DeliveryReceipt { accepted, unmatched: 0, unheard: 0, invalid });
    }
    let guard = (held, signed.clone());
    let receipt = if let Some(replica) = api.replica() {
        Box::pin(distribute(api, replica, delivery.alerts, signed.as_deref(), guard)).await?
    } else {
        store_alerts(api, delivery.alerts, guard).await?
    };
    if let Some(signed) = signed {
        signed.mark_used(api.clock.wall());
    }
    Ok(DeliveryReceipt { invalid, ..receipt })
}

/// Makes alerts durable in this server's store. `guard` holds the request's resources, such as its memory reservation.
/// It is dropped only when the store answers, even if the client disconnects earlier.
pub(crate) async fn store_alerts(
    api: &ApiState,
    mut alerts: Vec<Incoming>,
    guard: impl Send + 'static,
) -> Result<DeliveryReceipt, Refusal> {
    super::alert_names::drop_unused_annotations(api.handle.state(), &mut alerts);
    let (accepted, unheard) =
        (alerts.len(), api.alert_names.record_delivery(api.handle.state(), &alerts));
    api.metrics.count_alerts_without_response(unheard as u64);
    let handle = api.handle.clone();
    let durable = async move {
        let _guard = guard;
        handle.submit_alerts(alerts).await
    };
    let kept = run_to_completion(&api.tasks, durable).await?;
    if kept.refused > 0 {
        let text =
            format!("alert limit reached: {} of {accepted} alerts were not stored", kept.refused);
        return Err(Refusal::Unavailable(text));
    }
    Ok(DeliveryReceipt { accepted, unmatched: kept.unmatched, unheard, invalid: 0 })
}

/// Runs `work` to completion. It runs in the current task, and moves to a tracked task if this future is dropped.
async fn run_to_completion<T: Send + 'static>(
    tasks: &TaskTracker,
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    struct SpawnOnDrop<'t, T: Send + 'static>(&'t TaskTracker, Option<BoxFuture<'static, T>>);

    impl<T: Send + 'static> Drop for SpawnOnDrop<'_, T> {
        fn drop(&mut self) {
            if let Some(work) = self.1.take()
                && let Ok(runtime) = runtime::Handle::try_current()
            {
                self.0.spawn_on(work, &runtime);
            }
        }
    }

    let (_under_way, mut rest) = (tasks.token(), SpawnOnDrop(tasks, None));
    let done = rest.1.insert(Box::pin(work)).await;
    rest.1 = None;
    done
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn delivery_completes_after_client_disconnects() {
        let (tasks, (answer, disk)) = (TaskTracker::new(), oneshot::channel());
        assert!(run_to_completion(&tasks, disk).now_or_never().is_none());
        assert_eq!((tasks.len(), answer.send(())), (1, Ok(())));
        tasks.close();
        tasks.wait().await;
    }
}

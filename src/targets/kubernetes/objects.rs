//! Reads, patches, creates and deletes single Kubernetes objects.
//!
//! Each request has a timeout. It is repeated only when the server throttles it, and so has not acted on it. A patch
//! carries the UID that was read, so it can never change a different object.

use std::{
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use futures::future::select_ok;
use hyper::Method;
use kube::{Client, client::Body, core::Status};
use serde_json::{Value as Json, json};
use tokio::time::timeout;

use super::{access::KubeApiAccess, client::classify_request_error};
use crate::net::http::{RequestFailure, retry_after};
use quorate_domain::{
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

/// The longest valid object name.
const NAME_MAX: usize = 253;
/// The JSON nesting limit. It is far deeper than any field that quorate reads, and half of the parser's limit.
const DEPTH_MAX: usize = 64;
/// The most attempts to patch an object that others update at the same time. Every conflict means that another write
/// succeeded, so this is enough for twenty runs that each join and leave a shared pause.
const MAX_PATCH_ATTEMPTS: u32 = 48;
/// The longest delay after the first conflict. It doubles with each further one, up to `CONFLICT_DELAY_MAX`.
const CONFLICT_DELAY_FIRST: Duration = Duration::from_millis(20);
const CONFLICT_DELAY_MAX: Duration = Duration::from_millis(500);

/// The objects in one page of a list, and the most pages.
const PAGE_SIZE: &str = "250";
const PAGES_MAX: usize = 1000;

/// Total time that one request may wait for a server that answers 429.
const THROTTLED_WAIT_MAX: Duration = Duration::from_mins(1);
/// The delay after a 429 without `Retry-After`, and the shortest delay.
const THROTTLED_DELAY: Duration = Duration::from_secs(1);

/// A client for an API server that has answered.
#[derive(Clone)]
pub(super) struct KubeObjectClient {
    pub(super) client: Client,
    limit: Duration,
}

/// A failed API request.
#[derive(Clone, Debug)]
pub(super) struct KubeRequestError {
    /// The server's status response, if it answered.
    pub(super) status: Option<Box<Status>>,
    /// The error to show to operators.
    pub(super) failure: Failure,
}

impl KubeRequestError {
    fn from_no_response(silence: &RequestFailure, what: &str) -> Self {
        Self { status: None, failure: silence.to_failure(what) }
    }

    /// An error that did not come from a server's response.
    pub(super) fn from_local_failure(failure: Failure) -> Self {
        Self { status: None, failure }
    }

    /// The HTTP status code, or 0 if there was no response.
    pub(super) fn code(&self) -> u16 {
        self.status.as_ref().map_or(0, |status| status.code)
    }

    /// Whether the status lists a cause with this reason.
    pub(super) fn has_cause(&self, reason: &str) -> bool {
        let details = self.status.as_ref().and_then(|status| status.details.as_ref());
        details.is_some_and(|details| details.causes.iter().any(|cause| cause.reason == reason))
    }

    /// The message of an admission webhook that refused the request.
    pub(super) fn webhook_refusal(&self) -> Option<&str> {
        let status = self.status.as_deref().filter(|status| is_from_webhook(status))?;
        Some(&status.message)
    }

    /// Whether the object does not exist.
    pub(super) fn is_not_found(&self) -> bool {
        self.code() == 404
    }
}

impl From<KubeRequestError> for Failure {
    fn from(refusal: KubeRequestError) -> Self {
        refusal.failure
    }
}

fn to_request_error(error: kube::Error, what: &str) -> KubeRequestError {
    let kube::Error::Api(status) = error else {
        return KubeRequestError::from_no_response(&classify_request_error(&error), what);
    };
    let kind = match status.code {
        401 | 403 => ErrorKind::Denied,
        404 => ErrorKind::NotFound,
        409 => ErrorKind::Conflict,
        429 if is_throttled(&status) => ErrorKind::Unavailable,
        429 => ErrorKind::RefusedByGuard,
        400..=499 => ErrorKind::Invalid,
        504 => ErrorKind::Timeout,
        _ => ErrorKind::Unavailable,
    };
    let message = format!("{what}: the API server returned {}: {}", status.code, status.message);
    KubeRequestError { failure: Failure::new(kind, message), status: Some(status) }
}

/// Whether the server is shedding load. A disruption budget or a webhook can refuse with the same status code.
fn is_throttled(status: &Status) -> bool {
    status.code == 429 && !status.message.contains("disruption budget") && !is_from_webhook(status)
}

/// Whether an admission webhook refused the request, or had to be asked and did not answer. A webhook chooses its own
/// status code and reason, so only the API server's prefix of the message shows this.
fn is_from_webhook(status: &Status) -> bool {
    ["admission webhook \"", "Internal error occurred: failed calling webhook \""]
        .iter()
        .any(|prefix| status.message.starts_with(prefix))
}

/// A random delay before a patch is repeated, so that writers that collided do not collide again.
fn conflict_delay(earlier_conflicts: u32) -> Duration {
    let longest = CONFLICT_DELAY_FIRST.saturating_mul(2_u32.saturating_pow(earlier_conflicts));
    let random = RandomState::new().hash_one(earlier_conflicts);
    longest.min(CONFLICT_DELAY_MAX) * u32::try_from(random % 1000).unwrap_or_default() / 1000
}

/// Replaces JSON nested deeper than `DEPTH_MAX` with `null`. The API server accepts any depth in `managedFields` but
/// the parser does not, so one tenant's object could make a cluster-wide list unreadable.
fn limit_json_depth(json: &str) -> Vec<u8> {
    let (mut kept, mut depth) = (Vec::with_capacity(json.len()), 0_usize);
    let (mut is_text, mut is_escaped) = (false, false);
    for byte in json.bytes() {
        if !is_text && matches!(byte, b'{' | b'[') {
            depth += 1;
            if depth == DEPTH_MAX + 1 {
                kept.extend(b"null");
            }
        }
        if depth <= DEPTH_MAX {
            kept.push(byte);
        }
        if !is_text && matches!(byte, b'}' | b']') {
            depth = depth.saturating_sub(1);
        }
        is_text ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
    }
    kept
}

/// Validates an object name for use in a URL path, so that it cannot redirect the request.
pub(super) fn validate_object_name(text: &str) -> Result<&str, Failure> {
    let is_fit = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
    let is_name = !text.is_empty()
        && text.len() <= NAME_MAX
        && text.chars().all(is_fit)
        && !text.starts_with(['.', '-'])
        && !text.ends_with(['.', '-']);
    let wrong = || {
        Failure::new(
            ErrorKind::Invalid,
            format!("{text:?} is not a valid name of a Kubernetes object"),
        )
    };
    is_name.then_some(text).ok_or_else(wrong)
}

/// Reads an object, from whichever API server answers first.
pub(super) async fn get_from_any_server(
    cluster: &Cluster,
    path: &str,
) -> Result<(KubeObjectClient, Json), KubeRequestError> {
    let Some(access) = KubeApiAccess::for_cluster(cluster) else {
        let message =
            format!("cluster {} has no `kubernetes` section in the inventory", cluster.name);
        return Err(KubeRequestError::from_local_failure(Failure::new(
            ErrorKind::Invalid,
            message,
        )));
    };
    get_via_access(&access, path).await
}

/// Like `get_from_any_server`, but reads from the management cluster if one is configured.
pub(super) async fn get_from_management_cluster(
    cluster: &Cluster,
    path: &str,
) -> Result<(KubeObjectClient, Json), KubeRequestError> {
    match cluster.management.clone() {
        Some(way) => {
            get_via_access(&KubeApiAccess::for_kubeconfig(way, cluster.probe_timeout), path).await
        }
        None => get_from_any_server(cluster, path).await,
    }
}

/// Like `get_from_any_server`, through the given API access.
pub(super) async fn get_via_access(
    access: &KubeApiAccess,
    path: &str,
) -> Result<(KubeObjectClient, Json), KubeRequestError> {
    let ways = access
        .clients()
        .await
        .map_err(|silence| KubeRequestError::from_no_response(&silence, path))?;
    let asked = ways.all().map(|way| {
        let server = KubeObjectClient { client: way.client.clone(), limit: access.limit };
        Box::pin(async move {
            let object = server.get(path).await;
            match object {
                // A 404 counts as an answer too.
                Err(refusal) if !refusal.is_not_found() => Err(refusal),
                answer => Ok((server, answer)),
            }
        })
    });
    let ((server, answer), _) = select_ok(asked).await.inspect_err(|refusal| {
        if refusal.code() == 401 {
            access.invalidate_clients();
        }
    })?;
    answer.map(|object| (server, object))
}

/// The response to one request.
enum KubeHttpReply {
    Accepted(String),
    Rejected { status: Box<Status>, retry_after: Option<Duration> },
}

impl KubeObjectClient {
    /// Sends one request. kube's typed helpers drop the response headers, and `Retry-After` with them.
    async fn send(&self, request: hyper::Request<Body>) -> kube::Result<KubeHttpReply> {
        let (head, body) = self.client.send(request).await?.into_parts();
        // A pod's log may contain any bytes.
        let text = String::from_utf8(body.collect_bytes().await?.into());
        let text =
            text.unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned());
        if !head.status.is_client_error() && !head.status.is_server_error() {
            return Ok(KubeHttpReply::Accepted(text));
        }
        // Proxies and the server's own flow control answer in plain text.
        let status =
            serde_json::from_str(&text).unwrap_or_else(|_| Status::failure(text.trim(), ""));
        let status = Box::new(status.with_code(head.status.as_u16()));
        Ok(KubeHttpReply::Rejected { status, retry_after: retry_after(&head.headers) })
    }

    async fn request_text(
        &self,
        method: &Method,
        path: &str,
        body: Option<(&str, &Json)>,
    ) -> Result<String, KubeRequestError> {
        let what = format!("{method} {path}");
        let (kind, body) =
            body.map_or(("json", Vec::new()), |(kind, body)| (kind, body.to_string().into_bytes()));
        let mut waited = Duration::ZERO;
        loop {
            let request = hyper::Request::builder().method(method.clone()).uri(path);
            let request = request.header("content-type", format!("application/{kind}"));
            let request = request.body(Body::from(body.clone())).map_err(|error| {
                KubeRequestError::from_local_failure(Failure::new(
                    ErrorKind::Invalid,
                    format!("{what}: {error}"),
                ))
            })?;
            let reply = timeout(self.limit, self.send(request)).await;
            let reply = reply.map_err(|_| {
                KubeRequestError::from_no_response(&RequestFailure::timed_out(self.limit), &what)
            })?;
            let (status, delay) = match reply.map_err(|error| to_request_error(error, &what))? {
                KubeHttpReply::Accepted(text) => return Ok(text),
                KubeHttpReply::Rejected { status, retry_after } => {
                    (status, retry_after.unwrap_or_default().max(THROTTLED_DELAY))
                }
            };
            waited = waited.saturating_add(delay);
            if !is_throttled(&status) || waited > THROTTLED_WAIT_MAX {
                return Err(to_request_error(kube::Error::Api(status), &what));
            }
            tokio::time::sleep(delay).await;
        }
    }

    async fn request_json(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, &Json)>,
    ) -> Result<Json, KubeRequestError> {
        let text = self.request_text(&method, path, body).await?;
        let read = serde_json::from_str(&text)
            .or_else(|_| serde_json::from_slice(&limit_json_depth(&text)));
        read.map_err(|error| {
            let message = format!("{method} {path}: cannot parse the response: {error}");
            KubeRequestError::from_local_failure(Failure::new(ErrorKind::Other, message))
        })
    }

    /// Reads an object.
    pub(super) async fn get(&self, path: &str) -> Result<Json, KubeRequestError> {
        self.request_json(Method::GET, path, None).await
    }

    /// Reads a subresource that is plain text.
    pub(super) async fn get_text(&self, path: &str) -> Result<String, KubeRequestError> {
        self.request_text(&Method::GET, path, None).await
    }

    /// Reads a short list, without pagination.
    pub(super) async fn list(&self, path: &str) -> Result<Vec<Json>, KubeRequestError> {
        let mut list = self.get(path).await?;
        Ok(list["items"].as_array_mut().map_or_default(std::mem::take))
    }

    /// Passes each object of a list to `take`, until that fails. Only one page is in memory at a time.
    pub(super) async fn list_in_pages(
        &self,
        path: &str,
        query: &[(&str, &str)],
        mut take: impl FnMut(Json) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut next = String::new();
        for _ in 0..PAGES_MAX {
            let own = [("limit", PAGE_SIZE), ("continue", next.as_str())];
            let pairs = query.iter().chain(&own).filter(|(_, value)| !value.is_empty());
            let mut url = reqwest::Url::parse("http://server/").expect("a valid URL");
            url.query_pairs_mut().extend_pairs(pairs);
            let mut page = self.get(&format!("{path}?{}", url.query().unwrap_or_default())).await?;
            let items = page["items"].as_array_mut().map_or_default(std::mem::take);
            items.into_iter().try_for_each(&mut take)?;
            page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut next);
            if next.is_empty() {
                return Ok(());
            }
        }
        let message =
            format!("{path} has more than {PAGES_MAX} pages. Narrow the list with a selector");
        Err(Failure::new(ErrorKind::Invalid, message))
    }

    /// Lists a custom resource that may not be installed. Returns the path of its group's preferred version, and the
    /// objects. The group is read first, because a list without permission is denied even if the resource does not
    /// exist.
    pub(super) async fn list_custom(
        &self,
        group: &str,
        resource: &str,
    ) -> Result<(String, Vec<Json>), KubeRequestError> {
        let listed = async {
            let known = self.get(&format!("/apis/{group}")).await?;
            let version = known["preferredVersion"]["version"].as_str().unwrap_or_default();
            let path = format!(
                "/apis/{group}/{}",
                validate_object_name(version).map_err(KubeRequestError::from_local_failure)?
            );
            let all = self.list(&format!("{path}/{resource}")).await?;
            Ok((path, all))
        };
        listed.await.or_else(|refusal: KubeRequestError| {
            if refusal.is_not_found() { Ok(Default::default()) } else { Err(refusal) }
        })
    }

    /// Creates an object.
    pub(super) async fn create(&self, path: &str, object: &Json) -> Result<Json, KubeRequestError> {
        self.request_json(Method::POST, path, Some(("json", object))).await
    }

    /// Performs a server-side apply and returns the resulting object.
    pub(super) async fn apply(&self, path: &str, object: &Json) -> Result<Json, KubeRequestError> {
        self.request_json(Method::PATCH, path, Some(("apply-patch+yaml", object))).await
    }

    /// Sends one patch in a format such as `merge-patch+json`, and returns the resulting object.
    pub(super) async fn patch(
        &self,
        path: &str,
        format: &str,
        body: &Json,
    ) -> Result<Json, KubeRequestError> {
        self.request_json(Method::PATCH, path, Some((format, body))).await
    }

    /// Deletes the object only if it has this UID. It keeps its grace period, and what it owns is deleted afterwards.
    pub(super) async fn delete(&self, path: &str, uid: &str) -> Result<(), KubeRequestError> {
        let options = json!({
            "apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid},
            "propagationPolicy": "Background",
        });
        self.request_text(&Method::DELETE, path, Some(("json", &options))).await.map(drop)
    }

    /// Applies the merge patch that `change` computes from `object`, and returns whether there was one. On a conflict,
    /// it waits briefly, reads the object again and calls `change` again.
    pub(super) async fn patch_with_retry(
        &self,
        path: &str,
        mut object: Json,
        change: impl Fn(&Json) -> Result<Option<Json>, Failure>,
    ) -> Result<bool, Failure> {
        let uid = object["metadata"]["uid"].clone();
        for conflicts in 0..MAX_PATCH_ATTEMPTS {
            if object["metadata"]["uid"] != uid {
                let message = format!(
                    "{path} was replaced by a different object with the same name, which was left unchanged"
                );
                return Err(Failure::new(ErrorKind::Conflict, message));
            }
            let Some(mut wanted) = change(&object)? else { return Ok(false) };
            for key in ["uid", "resourceVersion"] {
                wanted["metadata"][key] = object["metadata"][key].clone();
            }
            match self.request_json(Method::PATCH, path, Some(("merge-patch+json", &wanted))).await
            {
                Ok(_) => return Ok(true),
                Err(refusal) if refusal.code() == 409 => {
                    tokio::time::sleep(conflict_delay(conflicts)).await;
                    object = self.get(path).await?;
                }
                Err(refusal) => return Err(refusal.into()),
            }
        }
        let message =
            format!("{path} could not be updated because another client keeps modifying it");
        Err(Failure::new(ErrorKind::Conflict, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_only_deeply_nested_json() {
        let deep = format!(r#"{}"]\"}}"{}"#, r#"{"[\\":["#.repeat(500), "]}".repeat(500));
        let text = format!(r#"{{"a": "{{\\", "deep": {deep}, "z": ["\"["]}}"#);
        let read: Json = serde_json::from_slice(&limit_json_depth(&text)).unwrap();
        assert_eq!((&read["a"], &read["z"]), (&json!("{\\"), &json!(["\"["])));
    }

    #[test]
    fn conflict_delays_vary_within_bounds() {
        assert!(conflict_delay(0) <= CONFLICT_DELAY_FIRST);
        let delays = [MAX_PATCH_ATTEMPTS; 20].map(conflict_delay);
        assert!(delays.iter().all(|delay| *delay <= CONFLICT_DELAY_MAX), "{delays:?}");
        assert!(delays.iter().any(|delay| *delay != delays[0]), "{delays:?}");
    }

    /// A name from an alert or an API must not be able to alter the request path.
    /// Covers requirements C15, C(l) (tests/README.md).
    #[test]
    fn rejects_unsafe_object_names() {
        for good in ["n1", "ip-10-0-0-1.eu.internal", "0"] {
            assert_eq!(validate_object_name(good), Ok(good));
        }
        let long = "a".repeat(NAME_MAX + 1);
        for bad in
            ["", "-n1", "../pods", "a/b", "a?x", "a%2fb", "a b", "$(id)", "a;b", "N1", "a\n", &long]
        {
            assert_eq!(validate_object_name(bad).unwrap_err().kind, ErrorKind::Invalid, "{bad}");
        }
    }
}

//! The `http.request` action, which calls an external API as a step of a repair.
//!
//! The request is sent once, follows no redirects, and trusts the system's CAs unless it names its own. Secrets come
//! from files and appear in neither the journal nor the log.

use std::{path::Path, time::Duration};

use reqwest::{
    Method, RequestBuilder, Url,
    header::{CONTENT_TYPE, HeaderName, HeaderValue},
};

use crate::{
    dispatch::{
        action::{Action, ActionContext, optional_arg, required_arg},
        deadline,
    },
    host::process::command::format_shell_command,
    net::{
        http::{self, TrustedCas},
        tls_files,
    },
};
use quorate_domain::{
    inventory::Tls,
    rules::{
        action::{
            ActionSpec, ArgType, Call, CallSuccess, ChangeScope, ErrorKind, Failure,
            InterruptedCallStatus, OnResume,
        },
        expr::{
            Type, Value,
            reply::{JSON_ERROR_FIELD, JSON_FIELD, REPLY_BYTES_MAX},
        },
    },
};

const METHODS: &[&str] = &["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"];
/// The most bytes of a response body that are kept for operators to read.
const RESPONSE_BYTES_KEPT_MAX: usize = REPLY_BYTES_MAX;
/// The request timeout if the step has no deadline.
const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// The request times out this long before the step's deadline, so that it can report its own error.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

pub(super) fn action() -> Action {
    let texts = || ArgType::map(ArgType::Text);
    let files = ArgType::map(ArgType::ServerFile);
    let changes = "What the request may change. `nothing` declares it safe to repeat, so it is sent again if its \
                   result is lost.";
    let spec = ActionSpec::new(
        "http.request",
        ChangeScope::Data,
        OnResume::Park,
        "Sends one HTTP request to your own API. Up to 16 KiB of the response body is stored with the run, and \
         the output `json` is that body parsed as JSON.",
    )
    .with_args(vec![
        required_arg("method", ArgType::Word(METHODS), "The HTTP method."),
        required_arg("url", ArgType::Text, "The `http://` or `https://` URL, without credentials."),
        optional_arg("query", texts(), "Query parameters. quorate URL-encodes them."),
        optional_arg("headers", texts(), "Request headers. Use `headers_from` for secrets."),
        optional_arg("headers_from", files, "Headers whose values are read from these files. Relative paths start at the directory of `quorate.yaml`."),
        optional_arg("body", ArgType::Text, "The request body."),
        optional_arg(
            "body_from",
            ArgType::ServerFile,
            "A file to send as the request body, instead of `body`.",
        ),
        optional_arg(
            "json",
            ArgType::Any,
            "A value to send as a JSON body, instead of `body`.",
        ),
        required_arg("changes", ArgType::Word(ChangeScope::DECLARABLE_LABELS), changes),
        optional_arg(
            "expect",
            ArgType::list(ArgType::Int),
            "The status codes that count as success. Defaults to 200 to 299.",
        ),
        optional_arg("ca_file", ArgType::ServerFile, "A PEM file with the CAs to trust instead of the system's."),
        optional_arg("cert_file", ArgType::ServerFile, "A PEM client certificate. It needs `key_file` and `ca_file`."),
        optional_arg("key_file", ArgType::ServerFile, "The client certificate's private key."),
    ])
    .with_output(Type::record([("code", Type::Int), ("body", Type::Str), (JSON_FIELD, Type::Any), (JSON_ERROR_FIELD, Type::Str)]))
    .replies_with_json_in("body")
    .changes_declared_in("changes");
    Action::new(spec, http_request).with_probe(probe_effect).with_commands(commands)
}

async fn http_request(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    send_request(on.call, &on.cluster.config_dir, on.may_change()?).await
}

async fn probe_effect(on: ActionContext<'_>) -> Result<InterruptedCallStatus, Failure> {
    let url = on.call.text("url").unwrap_or_default().to_owned();
    Ok(InterruptedCallStatus::Unknown(format!(
        "the response from {url} was lost, and quorate cannot check whether the request took effect"
    )))
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let text = |name| on.call.text(name);
    let mut words: Vec<String> = ["curl", "-X"].map(str::to_owned).into();
    words.push(text("method").unwrap_or("<method>").to_owned());
    for (name, flag) in [("ca_file", "--cacert"), ("cert_file", "--cert"), ("key_file", "--key")] {
        words.extend(text(name).into_iter().flat_map(|file| [flag.to_owned(), file.to_owned()]));
    }
    for (name, value) in string_map_arg(on.call, "headers") {
        words.extend(["-H".into(), format!("{name}: {value}")]);
    }
    for (name, file) in string_map_arg(on.call, "headers_from") {
        words.extend(["-H".into(), format!("{name}: <{file}>")]);
    }
    let body = text("body").map(str::to_owned);
    let body = text("body_from").map(|file| format!("@{file}")).or(body);
    words.extend(body.into_iter().flat_map(|body| ["--data-binary".into(), body]));
    if let Some(json) = on.call.args.get("json") {
        words.extend(["--json".into(), json.to_json().to_string()]);
    }
    let url = text("url").unwrap_or("<url>").to_owned();
    words.push(request_url(on.call).map_or(url, |full| with_readable_placeholders(full.as_str())));
    vec![format_shell_command(&words)]
}

/// Decodes the brackets of each placeholder, such as `<id>`, in a URL for display.
fn with_readable_placeholders(url: &str) -> String {
    let names = url.split("%3C").skip(1).filter_map(|rest| Some(rest.split_once("%3E")?.0));
    let names = names.filter(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'));
    names.fold(url.to_owned(), |text, name| {
        text.replace(&format!("%3C{name}%3E"), &format!("<{name}>"))
    })
}

/// The entries of an argument that is a map of strings.
fn string_map_arg<'c>(call: &'c Call, name: &str) -> impl Iterator<Item = (&'c str, &'c str)> {
    let map = call.args.get(name).and_then(Value::as_map).into_iter().flatten();
    map.filter_map(|(name, value)| Some((&**name, value.as_str()?)))
}

fn invalid_argument(message: impl Into<String>) -> Failure {
    Failure::new(ErrorKind::Invalid, message)
}

/// The validated request URL, with its query parameters.
fn request_url(call: &Call) -> Result<Url, Failure> {
    let text = call.text("url").unwrap_or_default();
    let mut url = Url::parse(text)
        .map_err(|error| invalid_argument(format!("{text:?} is not a URL: {error}")))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(invalid_argument(
            "The URL must not contain credentials, because it is displayed and stored. Use `headers_from` instead.",
        ));
    }
    if !matches!(url.scheme(), "http" | "https") {
        return Err(invalid_argument(format!("{text:?} must begin with http:// or https://")));
    }
    if string_map_arg(call, "query").next().is_some() {
        url.query_pairs_mut().extend_pairs(string_map_arg(call, "query"));
    }
    Ok(url)
}

/// The validated TLS files of a call, if it names any. Relative paths start at `dir`.
fn tls_arguments(call: &Call, dir: &Path, url: &Url) -> Result<Option<Tls>, Failure> {
    let [ca_file, cert_file, key_file] =
        ["ca_file", "cert_file", "key_file"].map(|name| call.text(name).map(|file| dir.join(file)));
    if cert_file.is_some() != key_file.is_some() {
        return Err(invalid_argument(
            "A client certificate needs both `cert_file` and `key_file`.",
        ));
    }
    if cert_file.is_some() && ca_file.is_none() {
        return Err(invalid_argument(
            "A client certificate needs `ca_file`. For a public CA, name the system's bundle, such as \
             /etc/ssl/certs/ca-certificates.crt.",
        ));
    }
    if ca_file.is_some() && url.scheme() != "https" {
        return Err(invalid_argument("`ca_file` needs a URL that begins with https://."));
    }
    Ok(ca_file.map(|ca_file| Tls { ca_file, cert_file, key_file }))
}

async fn read_secret_file(file: &Path) -> Result<Vec<u8>, Failure> {
    tls_files::read_credential_file(file).await.map_err(|error| invalid_argument(error.to_string()))
}

async fn add_headers_and_body(
    mut request: RequestBuilder,
    call: &Call,
    dir: &Path,
) -> Result<RequestBuilder, Failure> {
    let named = |name: &str| {
        name.parse::<HeaderName>()
            .map_err(|_| invalid_argument(format!("{name:?} is not a valid header name")))
    };
    for (name, value) in string_map_arg(call, "headers") {
        let value = HeaderValue::from_bytes(value.as_bytes());
        let value = value.map_err(|_| {
            invalid_argument(format!(
                "invalid value for the header {name}: it must not contain a line break or another control character"
            ))
        })?;
        request = request.header(named(name)?, value);
    }
    for (name, file) in string_map_arg(call, "headers_from") {
        let value = read_secret_file(&dir.join(file)).await?;
        let value = HeaderValue::from_bytes(value.trim_ascii());
        let value =
            value.map_err(|_| invalid_argument(format!("invalid header value in {file}")))?;
        request = request.header(named(name)?, value);
    }
    if let Some(json) = call.args.get("json") {
        if call.text("body").or(call.text("body_from")).is_some() {
            return Err(invalid_argument("`json` cannot be combined with `body` or `body_from`"));
        }
        if !string_map_arg(call, "headers").any(|(name, _)| CONTENT_TYPE == name) {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        return Ok(request.body(json.to_json().to_string()));
    }
    Ok(match (call.text("body_from"), call.text("body")) {
        (Some(file), _) => request.body(read_secret_file(&dir.join(file)).await?),
        (None, Some(text)) => request.body(text.to_owned()),
        (None, None) => request,
    })
}

async fn send_request(call: &Call, dir: &Path, changed: bool) -> Result<CallSuccess, Failure> {
    let url = request_url(call)?;
    let method = call.text("method").unwrap_or_default();
    let method = Method::from_bytes(method.as_bytes())
        .map_err(|error| invalid_argument(error.to_string()))?;
    let what = request_label(call, &url);
    let limit = deadline::effect_time_remaining()
        .map_or(DEFAULT_REQUEST_TIMEOUT, |left| left.saturating_sub(DEADLINE_MARGIN));
    let to_failure = |silence: http::RequestFailure| silence.to_failure(&what);
    let client = if let Some(files) = tls_arguments(call, dir, &url)? {
        let client = http::client(TrustedCas::Files(&files), limit).await;
        client.map_err(|unusable| invalid_argument(format!("{what}: {}", unusable.detail)))?
    } else {
        let trust = TrustedCas::for_urls([&String::from(url.clone())]);
        http::client(trust, limit).await.map_err(to_failure)?
    };
    let request = add_headers_and_body(client.request(method, url), call, dir).await?;
    let (code, body) =
        http::fetch_status_and_body(request, RESPONSE_BYTES_KEPT_MAX).await.map_err(to_failure)?;
    interpret_response(call, code, &body, changed)
}

/// A request's method and URL for messages, without the query string.
fn request_label(call: &Call, url: &Url) -> String {
    let method = call.text("method").unwrap_or_default();
    format!("{method} {}{}", url.origin().ascii_serialization(), url.path())
}

/// A request's method and whole URL.
pub fn describe_request(call: &Call) -> String {
    let [method, written] = ["method", "url"].map(|name| call.text(name).unwrap_or_default());
    format!("{method} {}", request_url(call).map_or_else(|_| written.to_owned(), String::from))
}

/// The result of a request whose response has this status and body.
pub fn interpret_response(
    call: &Call,
    code: u16,
    body: &[u8],
    changed: bool,
) -> Result<CallSuccess, Failure> {
    let what = request_label(call, &request_url(call)?);
    let body =
        String::from_utf8_lossy(&body[..body.len().min(RESPONSE_BYTES_KEPT_MAX)]).into_owned();
    let expected = call.args.get("expect").and_then(Value::as_list).unwrap_or_default();
    let is_expected = if expected.is_empty() {
        (200..300).contains(&code)
    } else {
        expected.contains(&Value::Int(code.into()))
    };
    if !is_expected {
        let message = format!("{what}: unexpected HTTP status {code}");
        return Err(Failure { output: body, ..Failure::new(error_kind_for_status(code), message) });
    }
    Ok(CallSuccess::new([("code", Value::Int(code.into())), ("body", Value::str(body))], changed))
}

/// Maps an HTTP status to the error kind that `retry.on` matches.
fn error_kind_for_status(code: u16) -> ErrorKind {
    match code {
        401 | 403 => ErrorKind::Denied,
        404 => ErrorKind::NotFound,
        409 => ErrorKind::Conflict,
        429 | 502..=504 => ErrorKind::Unavailable,
        _ => ErrorKind::Other,
    }
}

#[cfg(test)]
mod tls_tests;

#[cfg(test)]
mod tests {
    use std::fs;

    use axum::{
        Router,
        extract::Request as Asked,
        http::StatusCode,
        response::{IntoResponse as _, Redirect, Response},
        routing::any,
    };
    use tokio::net::TcpListener;

    use super::*;
    use crate::{
        Deadline,
        cluster::create_target,
        testing::{missing_tools, mk_call, mk_cluster},
    };
    use quorate_domain::inventory::Cluster;

    #[test]
    fn preview_shows_placeholders() {
        let shown = with_readable_placeholders("http://api/jobs/%3Cid%3E?q=a%3Cb%20c%3E");
        assert_eq!(shown, "http://api/jobs/<id>?q=a%3Cb%20c%3E");
    }

    async fn echo_request(asked: Asked) -> Response {
        let (parts, body) = asked.into_parts();
        let body = axum::body::to_bytes(body, 100).await.unwrap();
        let header = |name| str::from_utf8(parts.headers.get(name)?.as_bytes()).ok();
        let summary = format!(
            "{} {} {:?} {:?} {}",
            parts.method,
            parts.uri,
            header("x-run"),
            header("authorization"),
            String::from_utf8_lossy(&body)
        );
        match parts.uri.path() {
            "/away" => Redirect::permanent("/hook").into_response(),
            "/busy" => (StatusCode::SERVICE_UNAVAILABLE, "later").into_response(),
            "/hangs" => futures::future::pending().await,
            "/long" => "x".repeat(2 * RESPONSE_BYTES_KEPT_MAX).into_response(),
            _ => summary.into_response(),
        }
    }

    async fn start_test_server() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let router = Router::new().fallback(any(echo_request));
        drop(tokio::spawn(axum::serve(listener, router).into_future()));
        url
    }

    pub(super) fn http_request_call(url: &str, more: &[(&str, Value)]) -> Call {
        let given = [("method", "POST"), ("url", url), ("changes", "service")];
        let given = given.map(|(name, text)| (name, Value::str(text)));
        mk_call("http.request", &[&given, more].concat())
    }

    pub(super) fn sample_cluster() -> Cluster {
        mk_cluster(Path::new("/x"), &[1, 2, 3], missing_tools())
    }

    pub(super) async fn run_call(call: &Call, limit: Duration) -> Result<CallSuccess, Failure> {
        let (target, nothing) = (create_target(sample_cluster().into()), Value::Null);
        target.act(call, &nothing, &Deadline::after(limit)).await
    }

    pub(super) const GENEROUS_TIMEOUT: Duration = Duration::from_secs(30);

    /// Covers requirement E16 (tests/README.md).
    #[tokio::test]
    async fn sends_request_and_hides_secrets() {
        let (url, dir) = (start_test_server().await, tempfile::tempdir().unwrap());
        let file = dir.path().join("token");
        fs::write(&file, "Bearer s3cret\n").unwrap();
        let map = |name: &str, value: &str| Value::map([(name, Value::str(value))]);
        let call = http_request_call(
            &format!("{url}/hook?a=1"),
            &[
                ("query", map("node", "n1&all=yes; $(id)")),
                ("headers", map("x-run", "r1")),
                ("headers_from", map("authorization", file.to_str().unwrap())),
                ("body", Value::str("{}")),
            ],
        );
        let done = run_call(&call, GENEROUS_TIMEOUT).await.unwrap();
        let body = done.output.get("body").and_then(Value::as_str).unwrap();
        let expected = "POST /hook?a=1&node=n1%26all%3Dyes%3B+%24%28id%29 Some(\"r1\") Some(\"Bearer s3cret\") {}";
        assert_eq!((body, done.changed), (expected, true));
        let shown = create_target(sample_cluster().into()).commands(&call).remove(0).text;
        assert!(shown.contains("n1%26all") && !shown.contains("s3cret"), "{shown}");
    }

    #[tokio::test]
    async fn relative_file_is_beside_configuration() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("api.token"), "s3cret").unwrap();
        let files = Value::map([("authorization", Value::str("api.token"))]);
        let call = http_request_call(&start_test_server().await, &[("headers_from", files)]);
        let cluster = Cluster { config_dir: dir.path().to_owned(), ..sample_cluster() };
        let (target, deadline) = (create_target(cluster.into()), Deadline::after(GENEROUS_TIMEOUT));
        let done = target.act(&call, &Value::Null, &deadline).await.unwrap();
        assert!(done.output.get("body").and_then(Value::as_str).unwrap().contains("s3cret"));
    }

    #[tokio::test]
    async fn header_value_may_be_any_language() {
        let headers = Value::map([("x-run", Value::str("nœud arrêté"))]);
        let call = http_request_call(&start_test_server().await, &[("headers", headers)]);
        let done = run_call(&call, GENEROUS_TIMEOUT).await.unwrap();
        assert!(done.output.get("body").and_then(Value::as_str).unwrap().contains("nœud arrêté"));
    }

    #[tokio::test]
    async fn value_cannot_add_a_header() {
        let headers = Value::map([("x-run", Value::str("r1\r\nauthorization: other"))]);
        let call = http_request_call(&start_test_server().await, &[("headers", headers)]);
        let refused = run_call(&call, GENEROUS_TIMEOUT).await.unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Invalid);
        assert!(refused.message.contains("x-run: it must not contain a line break"), "{refused}");
    }

    #[tokio::test]
    async fn unexpected_status_fails_without_retry() {
        let url = start_test_server().await;
        let codes = |codes: &[i64]| Value::list(codes.iter().copied().map(Value::Int).collect());
        let fails = async |path: &str, more: &[(&str, Value)]| {
            let call = http_request_call(&format!("{url}{path}"), more);
            run_call(&call, Duration::from_secs(3)).await.unwrap_err()
        };
        let busy = fails("/busy", &[]).await;
        assert_eq!((busy.kind, busy.output.as_str()), (ErrorKind::Unavailable, "later"));
        assert!(busy.message.contains("status 503") && !busy.message.contains("later"));
        assert!(fails("/away", &[]).await.message.contains("status 308"), "it follows nobody");
        assert_eq!(fails("/hangs", &[]).await.kind, ErrorKind::Timeout);
        assert_eq!(fails("/hook", &[("expect", codes(&[201]))]).await.kind, ErrorKind::Other);
        let busy = http_request_call(&format!("{url}/busy"), &[("expect", codes(&[200, 503]))]);
        assert!(run_call(&busy, GENEROUS_TIMEOUT).await.is_ok());
        let long = run_call(&http_request_call(&format!("{url}/long"), &[]), GENEROUS_TIMEOUT)
            .await
            .unwrap();
        assert_eq!(
            long.output.get("body").and_then(Value::as_str).unwrap().len(),
            RESPONSE_BYTES_KEPT_MAX
        );
        for bad in ["http://me:pass@127.0.0.1/", "file:///etc/passwd", "127.0.0.1"] {
            let refused =
                run_call(&http_request_call(bad, &[]), GENEROUS_TIMEOUT).await.unwrap_err();
            assert_eq!(refused.kind, ErrorKind::Invalid, "{bad}: {refused}");
            assert!(!refused.message.contains("pass@"));
        }
    }
}

//! The HTTP client for the server's API.

use std::{fs, net::IpAddr, path::Path, time::Duration};

use reqwest::{Certificate, Client, Method, RequestBuilder, StatusCode, Url, header::CONTENT_TYPE};
use serde_json::Value as Json;

use super::{CliError, contexts::ServerContext};
use quorate_domain::base::{id::RunId, secret::SecretFormat, tls::TlsErrorContext};
use quorate_explain::ErrorBody;
use quorate_http::{FRESH_PROBE_TIMEOUT, auth::local_token};

/// The request timeout. A server responds within 9 s or not at all.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout of requests for which the server first probes the cluster.
const PLAN_TIMEOUT: Duration = FRESH_PROBE_TIMEOUT.saturating_add(TIMEOUT);

/// A blocking API client for one server.
pub(crate) struct BlockingApiClient {
    client: Client,
    base: Url,
    token: Option<String>,
    /// A random challenge for a server on loopback, whose answer proves that it knows the token in the local token
    /// file. `None` for a remote server.
    nonce: Option<String>,
    runtime: tokio::runtime::Runtime,
}

impl BlockingApiClient {
    pub(super) fn new(server: &ServerContext) -> Result<Self, CliError> {
        let usage = |text: String| CliError::Usage(text);
        let base: Url = server
            .server
            .parse()
            .map_err(|error| usage(format!("--server {:?}: {error}", server.server)))?;
        if !matches!(base.scheme(), "http" | "https") || base.cannot_be_a_base() {
            return Err(usage(format!("--server {:?} is not an http or https URL", server.server)));
        }
        let is_exposed = base.scheme() == "http" && !is_loopback(&base);
        if is_exposed && server.token_file.is_some() && !server.allow_plain_http {
            return Err(usage(format!(
                "The token was not sent, because {base} is not encrypted. Use https:// or a port forward to \
                 localhost. If you trust the network, pass --allow-plain-http."
            )));
        }
        let token = match &server.token_file {
            None => None,
            Some(path) => {
                let unusable = |why: String| usage(format!("{}: {why}", path.display()));
                let contents = fs::read(path).map_err(|error| unusable(error.to_string()))?;
                let token = SecretFormat::Tokens.parse(&contents);
                Some(token.map_err(|error| unusable(error.to_string()))?.to_owned())
            }
        };
        let mut client = Client::builder().timeout(TIMEOUT);
        if is_loopback(&base) {
            client = client.no_proxy(); // a proxy would see the token, and connect to its own loopback
        }
        if let Some(path) = &server.ca_file {
            let pem =
                fs::read(path).map_err(|error| usage(format!("{}: {error}", path.display())))?;
            let certs = Certificate::from_pem_bundle(&pem);
            let certs = certs.map_err(|error| usage(format!("{}: {error}", path.display())))?;
            client = client.tls_certs_only(certs);
        } else if base.scheme() == "http" {
            // Plain HTTP must work on a machine that has no CA certificates.
            client = client.tls_certs_only([]);
        }
        let client = client.build().map_err(|error| usage(error.to_string()))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| usage(error.to_string()))?;
        let nonce = is_loopback(&base).then(local_token::random_hex::<16>).transpose();
        let nonce = nonce.map_err(|error| usage(error.to_string()))?;
        Ok(Self { client, base, token, nonce, runtime })
    }

    /// Sends `GET /api/v1/<path>`. Each element of `path` is one URL segment.
    pub(crate) fn get(&self, path: &[&str], query: &[(&str, &str)]) -> Result<Json, CliError> {
        self.send(Method::GET, path, query, None)
    }

    /// Sends `POST /api/v1/<path>`.
    pub(crate) fn post(&self, path: &[&str], body: &Json) -> Result<Json, CliError> {
        self.send(Method::POST, path, &[], Some(body))
    }

    fn send(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
        body: Option<&Json>,
    ) -> Result<Json, CliError> {
        let mut url = self.base.clone();
        if let Ok(mut parts) = url.path_segments_mut() {
            parts.pop_if_empty().extend(["api", "v1"]).extend(path);
        }
        let mut request = self.client.request(method, url.clone()).query(query);
        // Like a plan, `doctor` probes the cluster first and changes nothing.
        let only_looks = path == ["plans"] || path.first() == Some(&"doctor");
        if only_looks || matches!(path, ["runs"] | ["clusters", _, "backups"]) {
            request = request.timeout(PLAN_TIMEOUT);
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        let (status, text) = match self.nonce.as_deref().filter(|_| self.token.is_none()) {
            Some(nonce) if body.is_some() && !only_looks => {
                self.send_local_command(request, url, nonce)?
            }
            Some(nonce) => self.send_local_read(request, nonce)?,
            None => self.execute_request(request, self.token.as_deref())?,
        };
        let base = &self.base;
        if status.is_success() {
            let read = serde_json::from_str(&text);
            return read
                .map_err(|_| CliError::Unreachable(format!("{base} is not a quorate server")));
        }
        Err(error_from_response(base, status, &text))
    }

    /// Sends a command with the local token, after asking for that token's path at `url`.
    fn send_local_command(
        &self,
        request: RequestBuilder,
        url: Url,
        nonce: &str,
    ) -> Result<(StatusCode, String), CliError> {
        let question = self.client.post(url).header(CONTENT_TYPE, "application/json");
        let (_, answer) = self.execute_request(question.header(local_token::NONCE, nonce), None)?;
        let found = read_local_token(&self.base, &answer, nonce);
        // Send the request even without a token, so that the server's audit log records the attempt.
        let answer = self.execute_request(request, found.as_ref().ok().and_then(Option::as_deref));
        found.and(answer)
    }

    /// Reads with the local token if this user can use it. Otherwise the server withholds the output of steps, and
    /// says so in its place.
    fn send_local_read(
        &self,
        request: RequestBuilder,
        nonce: &str,
    ) -> Result<(StatusCode, String), CliError> {
        let Some(question) = request.try_clone() else {
            return self.execute_request(request, None);
        };
        let answer = self.execute_request(question.header(local_token::NONCE, nonce), None)?;
        if answer.0 != StatusCode::UNAUTHORIZED {
            return Ok(answer);
        }
        match read_local_token(&self.base, &answer.1, nonce) {
            Ok(None) => Ok(answer),
            found => self.execute_request(request, found.ok().flatten().as_deref()),
        }
    }

    fn execute_request(
        &self,
        mut request: RequestBuilder,
        token: Option<&str>,
    ) -> Result<(StatusCode, String), CliError> {
        if let Some(token) = token {
            request = request.bearer_auth(token);
        }
        let answer = self.runtime.block_on(async {
            let response = request.send().await?;
            Ok::<_, reqwest::Error>((response.status(), response.text().await?))
        });
        answer.map_err(|error| {
            let is_there = !error.is_connect() && !error.is_timeout();
            let why = quorate_engine::format_error_chain(&error.without_url());
            let explained =
                TlsErrorContext::server("a file, and pass it with --ca-file").explain(&why);
            if explained != why {
                return CliError::Unreachable(format!(
                    "{} cannot be reached: {explained}.",
                    self.base
                ));
            }
            let advice = if is_there && self.base.scheme() == "http" {
                "The port is open. If the server uses TLS, use https:// in --server."
            } else {
                "Start the server with `quorate serve`, or select one with --server or --context."
            };
            CliError::Unreachable(format!("{} cannot be reached: {why}\n{advice}", self.base))
        })
    }
}

/// Reads the token from the file that a loopback server names in its error response, `answer`. The response must also
/// prove that the server knows the token, because any local process could be listening on that port.
fn read_local_token(base: &Url, answer: &str, nonce: &str) -> Result<Option<String>, CliError> {
    let Ok(body) = serde_json::from_str::<ErrorBody>(answer) else { return Ok(None) };
    let Some(file) = body.error.token_file else { return Ok(None) };
    let token = local_token::read(Path::new(&file)).map_err(|error| {
        CliError::Denied(format!(
            "This command needs the token in {file}, which cannot be used ({error}). Run the command as the server's \
             user or as root, or pass --token-file."
        ))
    })?;
    let port = base.port_or_known_default().unwrap_or_default();
    if body.error.proof != Some(local_token::expected_proof(&token, nonce, port)) {
        return Err(CliError::Denied(format!(
            "The token in {file} was not sent, because it belongs to a server other than {base}. Pass the correct \
             token with --token-file."
        )));
    }
    Ok(Some(token))
}

fn is_loopback(base: &Url) -> bool {
    let host = base.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn error_from_response(base: &Url, status: StatusCode, text: &str) -> CliError {
    let Ok(body) = serde_json::from_str::<ErrorBody>(text) else {
        return CliError::Unreachable(format!(
            "{base} is not a quorate server (it answered {status})"
        ));
    };
    let message = match body.error.run.as_deref().and_then(RunId::parse).map(RunId::short) {
        Some(run) if !body.error.message.contains(&run) => {
            format!("{} ({run})", body.error.message)
        }
        _ => body.error.message,
    };
    match status {
        StatusCode::BAD_REQUEST => CliError::Usage(message),
        StatusCode::UNAUTHORIZED => {
            CliError::Denied(format!("{message}\nPass your token with --token-file."))
        }
        StatusCode::FORBIDDEN => CliError::Denied(message),
        status if status.is_server_error() => CliError::Unreachable(message),
        _ => CliError::No(message),
    }
}

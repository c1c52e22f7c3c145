//! Authenticates as an etcd user and caches its tokens.
//!
//! A login goes through Raft, so it times out without a leader. Tokens are therefore kept and used at every probe: etcd
//! expires one 300 s after its last use on that member, or when the member restarts. They stay in memory, and never
//! appear in the journal, logs or `Debug` output.
//!
//! A user who authenticates by certificate needs no token.

use std::{
    collections::BTreeMap,
    fmt,
    future::Future,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use etcd_client::{Channel, Client, Error, GetOptions};
use hyper::{Request, header::HeaderValue};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tonic::body::Body;
use tower::{BoxError, ServiceExt as _, util::BoxCloneSyncService};

use crate::net::tls_files;
use quorate_domain::{
    base::secret::SecretFormat,
    inventory::{Auth, Cluster, Etcd},
};

/// The header that etcd reads a token from.
const TOKEN_HEADER: &str = "token";

/// The age at which a JWT is replaced. It expires after five minutes even if it is used, and a login needs a leader, so
/// it is replaced early.
const JWT_REFRESH_AGE: Duration = Duration::from_mins(1);

/// A token is renewed before a call if it expires within this many seconds.
const EXPIRY_MARGIN_SECONDS: i64 = 2;

/// The timeout of the local read that tests a token. A slower read counts as a rejection.
const TOKEN_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// etcd's error messages for an expired or missing token.
pub(super) const INVALID_TOKEN_MESSAGES: &[&str] =
    &["invalid auth token", "revision of auth store is old", "user name is empty"];

/// The key of a cached token: the member's client URL and the user name.
type TokenCacheKey = (String, String);

/// A cache of auth tokens, which several clusters can share.
#[derive(Clone, Default)]
pub(crate) struct EtcdTokenCache(Arc<Mutex<BTreeMap<TokenCacheKey, EtcdAuthToken>>>);

#[derive(Clone)]
struct EtcdAuthToken {
    header: HeaderValue,
    since: Instant,
}

impl fmt::Debug for EtcdTokenCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").finish_non_exhaustive()
    }
}

tokio::task_local! {
    /// The current token cache. It is task-local because any nested call in a probe or action may need it.
    static KNOWN: EtcdTokenCache;
}

impl EtcdTokenCache {
    /// Runs `work` with this token cache as the current one.
    pub(crate) fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        KNOWN.scope(self.clone(), work)
    }

    /// Drops the tokens of the member at this URL, after a restart has invalidated them.
    pub(crate) fn invalidate_member(&self, url: &str) {
        self.lock().retain(|(of, _), _| of != url);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TokenCacheKey, EtcdAuthToken>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A token sent to a host's agent, which queries the same member as the same user.
#[derive(Serialize, Deserialize)]
pub(crate) struct ForwardedToken {
    owner: TokenCacheKey,
    token: String,
}

impl fmt::Debug for ForwardedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Given").finish_non_exhaustive()
    }
}

impl ForwardedToken {
    /// The cached tokens for this cluster's members.
    pub(crate) fn cached_for_cluster(cluster: &Cluster) -> Vec<Self> {
        let mut all = KNOWN.try_with(|tokens| tokens.lock().clone()).unwrap_or_default();
        all.retain(|(url, _), _| cluster.etcd.members.iter().any(|member| member.client == *url));
        let texts = all.into_iter().filter_map(|(owner, token)| {
            Some(Self { owner, token: token.header.to_str().ok()?.to_owned() })
        });
        texts.collect()
    }
}

impl EtcdTokenCache {
    /// Builds a cache from the tokens sent with an agent request.
    pub(crate) fn from_forwarded(given: Vec<ForwardedToken>) -> Self {
        let all = given.into_iter().filter_map(|ForwardedToken { owner, token }| {
            let mut header = HeaderValue::from_str(&token).ok()?;
            header.set_sensitive(true);
            Some((owner, EtcdAuthToken { header, since: Instant::now() }))
        });
        Self(Arc::new(Mutex::new(all.collect())))
    }
}

impl EtcdAuthToken {
    /// Whether this is a JWT that is old enough to replace. A JWT has three parts, and etcd's simple tokens have two.
    fn is_due_for_refresh(&self) -> bool {
        let parts = self.header.as_bytes().split(|byte| *byte == b'.').count();
        parts == 3 && self.since.elapsed() > JWT_REFRESH_AGE
    }

    /// Whether the token's `exp` claim is near, by the local clock.
    fn expires_soon(&self) -> bool {
        let end = || {
            let claims =
                URL_SAFE_NO_PAD.decode(self.header.to_str().ok()?.split('.').nth(1)?).ok()?;
            serde_json::from_slice::<serde_json::Value>(&claims).ok()?.get("exp")?.as_i64()
        };
        end().is_some_and(|end| end <= jiff::Timestamp::now().as_second() + EXPIRY_MARGIN_SECONDS)
    }
}

/// The etcd user of one connection.
#[derive(Clone, Debug)]
pub(crate) struct EtcdUser {
    auth: Auth,
    owner: TokenCacheKey,
    tokens: EtcdTokenCache,
    /// Attaches the current token to this connection's requests.
    badge: TokenInjector,
}

impl EtcdUser {
    /// The configured user for the member at this URL, with any cached token.
    pub(crate) fn for_member(etcd: &Etcd, url: &str) -> Option<Self> {
        let auth = etcd.auth.clone()?;
        let owner = (url.to_owned(), auth.username.clone());
        let tokens = KNOWN.try_with(Clone::clone).unwrap_or_default();
        let user = Self { auth, owner, tokens, badge: TokenInjector::default() };
        user.badge.set_token(user.token().map(|token| token.header));
        Some(user)
    }

    /// The handle that attaches this user's token to requests.
    pub(crate) fn token_injector(&self) -> TokenInjector {
        self.badge.clone()
    }

    /// Reads the password from its file.
    pub(crate) async fn password(&self) -> Result<String, tls_files::CredentialError> {
        tls_files::read_secret(&self.auth.password_file, SecretFormat::Password).await
    }

    /// Wraps a channel so that it renews the token before it expires, because a step may outlast a token.
    pub(crate) fn with_token_renewal(self, channel: tonic::transport::Channel) -> Channel {
        Channel::Custom(BoxCloneSyncService::new(tower::service_fn(
            move |request: Request<Body>| {
                let (user, channel) = (self.clone(), channel.clone());
                async move {
                    let is_login = request.uri().path().ends_with("/Authenticate");
                    if !is_login && user.token().is_some_and(|token| token.expires_soon()) {
                        // If the renewal fails, the call itself reports the error.
                        Box::pin(user.renew(channel.clone())).await;
                    }
                    // Another connection may have renewed the token.
                    if let Some(token) = user.token() {
                        user.badge.set_token(Some(token.header));
                    }
                    channel
                        .oneshot(user.badge.add_token_header(request))
                        .await
                        .map_err(BoxError::from)
                }
            },
        )))
    }

    async fn renew(&self, channel: tonic::transport::Channel) -> Option<()> {
        let mut client = Client::from_channel(TokenInjector::default().wrap_channel(channel), None)
            .await
            .ok()?;
        self.log_in(&mut client, self.password().await.ok()?).await.ok()
    }

    fn token(&self) -> Option<EtcdAuthToken> {
        self.tokens.lock().get(&self.owner).cloned()
    }

    /// Whether the member still accepts the cached token. Using the token also keeps it alive. The read is local, so it
    /// needs no leader.
    pub(crate) async fn is_token_accepted(&self, client: &mut Client) -> Result<bool, Error> {
        if self.token().is_none() {
            return Ok(false);
        }
        let options = GetOptions::new().with_serializable().with_count_only();
        match timeout(TOKEN_CHECK_TIMEOUT, client.get("\0", Some(options))).await {
            Ok(Ok(_)) => Ok(true),
            // The token is valid, although its user may not read this key.
            Ok(Err(error)) if message_contains_any(&error, &["permission denied"]) => Ok(true),
            Ok(Err(error)) if message_contains_any(&error, INVALID_TOKEN_MESSAGES) => Ok(false),
            Ok(Err(error)) => Err(error),
            // Treat a timeout as a rejection. A token contains a Raft index, and a restored cluster blocks a request
            // with an old token until it reaches that index.
            Err(_) => Ok(false),
        }
    }

    /// Whether the cached token is a JWT that is due for replacement.
    pub(crate) fn is_token_refresh_due(&self) -> bool {
        self.token().is_some_and(|token| token.is_due_for_refresh())
    }

    /// Logs in with the password, through Raft, and caches the token. Does nothing if authentication is disabled.
    pub(crate) async fn log_in(&self, client: &mut Client, password: String) -> Result<(), Error> {
        let mut auth = client.auth_client();
        let answer = match auth.authenticate(self.auth.username.clone(), password).await {
            Err(error) if message_contains_any(&error, &["authentication is not enabled"]) => {
                return Ok(());
            }
            answer => answer?,
        };
        let mut header = HeaderValue::from_str(answer.token()).map_err(|_| {
            Error::InvalidArgs("etcd returned a token that is not a valid HTTP header value".into())
        })?;
        header.set_sensitive(true);
        self.badge.set_token(Some(header.clone()));
        self.tokens
            .lock()
            .insert(self.owner.clone(), EtcdAuthToken { header, since: Instant::now() });
        Ok(())
    }
}

fn message_contains_any(error: &Error, texts: &[&str]) -> bool {
    match error {
        Error::GRpcStatus(status) => texts.iter().any(|text| status.message().contains(text)),
        _ => false,
    }
}

/// Attaches a connection's token to every request.
///
/// The client library only logs in by password and accepts no existing token, so the header is set in the underlying
/// channel.
#[derive(Clone, Default)]
pub(crate) struct TokenInjector(Arc<Mutex<Option<HeaderValue>>>);

impl TokenInjector {
    /// Wraps a channel so that every request carries the token.
    pub(crate) fn wrap_channel(self, channel: tonic::transport::Channel) -> Channel {
        let shown = channel
            .map_err(|error| Box::new(error) as BoxError)
            .map_request(move |request| self.add_token_header(request));
        Channel::Custom(BoxCloneSyncService::new(shown))
    }

    fn set_token(&self, token: Option<HeaderValue>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = token;
    }

    fn add_token_header(&self, mut request: Request<Body>) -> Request<Body> {
        let token = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(token) = token {
            request.headers_mut().insert(TOKEN_HEADER, token);
        }
        request
    }
}

impl fmt::Debug for TokenInjector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Badge").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::testing::{missing_tools, mk_cluster};

    /// Covers requirement E16 (tests/README.md).
    #[tokio::test]
    async fn tokens_are_private_per_member() {
        let mut etcd = mk_cluster(Path::new("/x"), &[1, 2, 3], missing_tools()).etcd;
        assert!(EtcdUser::for_member(&etcd, "http://a").is_none(), "no user is configured");
        etcd.auth = Some(Auth { username: "root".into(), password_file: "/x/password".into() });
        let tokens = EtcdTokenCache::default();
        let secret = HeaderValue::from_static("secret.77");
        let owner = ("http://a".to_owned(), "root".to_owned());
        tokens
            .lock()
            .insert(owner, EtcdAuthToken { header: secret.clone(), since: Instant::now() });
        let shown = async |url: &str| {
            let user = tokens.scope(async { EtcdUser::for_member(&etcd, url).unwrap() }).await;
            assert!(!format!("{user:?}").contains("secret"), "{user:?}");
            user.token_injector()
                .add_token_header(Request::new(Body::empty()))
                .headers()
                .get(TOKEN_HEADER)
                .cloned()
        };
        assert_eq!(shown("http://a").await, Some(secret));
        assert_eq!(shown("http://b").await, None);
        tokens.invalidate_member("http://a");
        assert_eq!(shown("http://a").await, None, "its restart ended it");
    }

    #[test]
    fn only_jwts_need_replacement() {
        let old = Instant::now().checked_sub(JWT_REFRESH_AGE * 2).unwrap();
        let is_worn = |text, since| {
            EtcdAuthToken { header: HeaderValue::from_static(text), since }.is_due_for_refresh()
        };
        assert!(is_worn("header.claims.signature", old));
        assert!(!is_worn("header.claims.signature", Instant::now()));
        assert!(!is_worn("SssTTwjSZeEREDAe.2", old));
    }
}

//! Connects to one member's API and classifies its errors.
//!
//! Each action uses a new connection, so renewed certificates and passwords take effect. The library
//! connects lazily: only an answer proves that the member was reached. Every call has a timeout.

pub(crate) mod auth;
mod channel;
pub(super) mod endpoint_choice;
pub(super) mod handshake;
pub(super) mod hedge;
mod leadership;
pub(super) mod member_names;
pub(super) mod scan;

use std::{future::Future, time::Duration};

use etcd_client::{Client, GetOptions, Member as ApiMember};
use futures::{StreamExt as _, stream::FuturesUnordered};
use tonic::transport::{Channel, Endpoint};

use self::{auth::EtcdUser, channel::ChannelError, handshake::LastHandshake};
use super::snapshot::scratch_tls;
use crate::{
    kubernetes::forward::{self, ForwardError},
    net::{
        error_chain::{append_causes, format_error_chain},
        http::{Origin, RequestFailure, find_source, find_tls_error},
        tls_files::CredentialError,
    },
};
use quorate_domain::{
    base::id::EtcdId,
    etcd::probe::{
        evidence::{ListedMember, MemberStatus},
        reading::UnknownReadingCause,
    },
    inventory::Etcd,
    rules::action::{ErrorKind, Failure},
};

/// The timeout of a call that waits for Raft. etcd itself gives up after 7 s.
pub(crate) const RAFT_CALL_TIMEOUT: Duration = Duration::from_secs(9);

/// The slowest hashing rate assumed, in bytes per second. A cached database takes 1.0 to 1.6 s per gigabyte, and a cold
/// one is limited by its disk.
const MIN_HASH_BYTES_PER_SECOND: u64 = 32 * 1024 * 1024;

/// `etcd grpc-proxy` lists only proxies, without IDs.
pub(crate) const GRPC_PROXY_MESSAGE: &str =
    "the endpoint is an etcd gRPC proxy, which hides the members";

/// etcd's message for a user who is logged in, but lacks a role.
pub(crate) const PERMISSION_DENIED_MESSAGE: &str = "etcdserver: permission denied";

/// The advice to append to an error's text if it shows that the user lacks a role, or else nothing.
pub(crate) fn root_role_advice(detail: &str) -> &'static str {
    if detail.contains(PERMISSION_DENIED_MESSAGE) { ROOT_ROLE_ADVICE } else { "" }
}

pub(crate) const ROOT_ROLE_ADVICE: &str = ". Grant the root role to quorate's etcd user.";

/// A failed etcd call, classified both for a probe reading (`cause`) and for an action (`kind`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EtcdCallError {
    pub(crate) cause: UnknownReadingCause,
    pub(crate) kind: ErrorKind,
    pub(crate) origin: Origin,
    pub(crate) detail: String,
}

impl EtcdCallError {
    /// Converts to a `Failure`, prefixed with the operation `what`.
    pub(crate) fn to_failure(&self, what: &str) -> Failure {
        Failure::new(self.kind, format!("{what}: {}", self.detail))
    }

    /// Whether etcd refused the call because its token is missing or has expired.
    pub(crate) fn lacks_valid_token(&self) -> bool {
        auth::INVALID_TOKEN_MESSAGES.iter().any(|text| self.detail.contains(text))
    }

    pub(crate) fn new(
        cause: UnknownReadingCause,
        kind: ErrorKind,
        detail: impl Into<String>,
    ) -> Self {
        Self { cause, kind, origin: Origin::Other, detail: detail.into() }
    }

    /// The error for an unusable file or URL in quorate's own configuration. It is not evidence about the member.
    fn misconfigured(origin: Origin, detail: String) -> Self {
        Self { cause: UnknownReadingCause::Tls, kind: ErrorKind::Denied, origin, detail }
    }
}

impl From<CredentialError> for EtcdCallError {
    fn from(error: CredentialError) -> Self {
        Self::misconfigured((&error).into(), error.to_string())
    }
}

impl From<ChannelError> for EtcdCallError {
    fn from(error: ChannelError) -> Self {
        match error {
            ChannelError::Credentials(error) => error.into(),
            ChannelError::Host { .. } | ChannelError::Url { .. } => {
                Self::misconfigured(Origin::Other, error.to_string())
            }
        }
    }
}

impl From<etcd_client::Error> for EtcdCallError {
    fn from(error: etcd_client::Error) -> Self {
        let (code, detail) = match &error {
            etcd_client::Error::GRpcStatus(status) => {
                (status.code() as i32, append_causes(status.message().to_owned(), status))
            }
            etcd_client::Error::TransportError(inner) => (UNAVAILABLE, format_error_chain(inner)),
            other => (UNKNOWN, other.to_string()),
        };
        let (cause, kind) = match find_tls_error(&error) {
            Some(_) => (UnknownReadingCause::Tls, ErrorKind::Denied),
            None if is_forward_failure(&error) => {
                (UnknownReadingCause::LocalFault, ErrorKind::Unavailable)
            }
            None => classify(code, &detail),
        };
        // A connection that is forwarded through Kubernetes can also break without the member's doing.
        if cause != UnknownReadingCause::LocalFault
            && CUT_CONNECTION_MESSAGES.iter().any(|part| detail.contains(part))
        {
            let detail = "the member stopped answering: the connection was closed unexpectedly";
            return Self::new(cause, kind, detail);
        }
        Self::new(cause, kind, crate::net::http::ETCD_MEMBER_PEER.explain(&detail))
    }
}

/// Parts of the errors of rustls and h2 for a connection that ends during a call.
const CUT_CONNECTION_MESSAGES: [&str; 2] =
    ["without sending TLS close_notify", "closed because of a broken pipe"];

/// Whether Kubernetes failed to forward the connection. The library's error does not expose its sources.
fn is_forward_failure(error: &etcd_client::Error) -> bool {
    match error {
        etcd_client::Error::GRpcStatus(status) => find_source::<ForwardError>(status).is_some(),
        etcd_client::Error::TransportError(inner) => find_source::<ForwardError>(inner).is_some(),
        _ => false,
    }
}

const CANCELLED: i32 = 1;
const UNKNOWN: i32 = 2;
const DEADLINE_EXCEEDED: i32 = 4;
const NOT_FOUND: i32 = 5;
const PERMISSION_DENIED: i32 = 7;
const OUT_OF_RANGE: i32 = 11;
const UNIMPLEMENTED: i32 = 12;
const UNAVAILABLE: i32 = 14;
const UNAUTHENTICATED: i32 = 16;

/// Classifies a gRPC error by etcd's messages first, then by transport messages, then by its code. Messages are matched
/// by a stable substring.
pub(crate) fn classify(code: i32, message: &str) -> (UnknownReadingCause, ErrorKind) {
    let sentences = [
        (
            "learner member which is in sync with leader",
            UnknownReadingCause::Conflicting,
            ErrorKind::NotInSync,
        ),
        ("too many learner members", UnknownReadingCause::Conflicting, ErrorKind::TooManyLearners),
        ("unhealthy cluster", UnknownReadingCause::Conflicting, ErrorKind::UnhealthyCluster),
        (
            "not enough started members",
            UnknownReadingCause::Conflicting,
            ErrorKind::UnhealthyCluster,
        ),
        ("member not found", UnknownReadingCause::Vanished, ErrorKind::NotFound),
        (NOT_LEARNER_MESSAGE, UnknownReadingCause::Conflicting, ErrorKind::Conflict),
        ("Peer URLs already exists", UnknownReadingCause::Conflicting, ErrorKind::Conflict),
        ("member ID already exist", UnknownReadingCause::Conflicting, ErrorKind::Conflict),
        (LEARNER_UNSUPPORTED_MESSAGE, UnknownReadingCause::Unsupported, ErrorKind::Unavailable),
        ("required revision", UnknownReadingCause::Vanished, ErrorKind::Moved),
        ("no leader", UnknownReadingCause::Timeout, ErrorKind::Unavailable),
        ("leader changed", UnknownReadingCause::Timeout, ErrorKind::Unavailable),
        ("not capable", UnknownReadingCause::Unsupported, ErrorKind::Unavailable),
        ("request timed out", UnknownReadingCause::Timeout, ErrorKind::Timeout),
        ("deadline has elapsed", UnknownReadingCause::Timeout, ErrorKind::Timeout),
        ("authentication", UnknownReadingCause::Auth, ErrorKind::Denied),
        ("auth token", UnknownReadingCause::Auth, ErrorKind::Denied),
        ("user name is empty", UnknownReadingCause::Auth, ErrorKind::Denied),
        ("user not found", UnknownReadingCause::Auth, ErrorKind::Denied),
        ("permission denied", UnknownReadingCause::Auth, ErrorKind::Denied),
        ("certificate", UnknownReadingCause::Tls, ErrorKind::Denied),
        ("handshake", UnknownReadingCause::Tls, ErrorKind::Denied),
        ("received corrupt message", UnknownReadingCause::Tls, ErrorKind::Denied),
        ("fatal alert", UnknownReadingCause::Tls, ErrorKind::Denied),
        ("refused", UnknownReadingCause::Refused, ErrorKind::Unavailable),
        ("reset", UnknownReadingCause::Refused, ErrorKind::Unavailable),
        ("broken pipe", UnknownReadingCause::Refused, ErrorKind::Unavailable),
        ("connection closed", UnknownReadingCause::Refused, ErrorKind::Unavailable),
    ];
    if let Some((_, cause, kind)) = sentences.iter().find(|(part, ..)| message.contains(part)) {
        return (*cause, *kind);
    }
    match code {
        CANCELLED | DEADLINE_EXCEEDED => (UnknownReadingCause::Timeout, ErrorKind::Timeout),
        NOT_FOUND => (UnknownReadingCause::Vanished, ErrorKind::NotFound),
        PERMISSION_DENIED | UNAUTHENTICATED => (UnknownReadingCause::Auth, ErrorKind::Denied),
        OUT_OF_RANGE => (UnknownReadingCause::Vanished, ErrorKind::Moved),
        UNIMPLEMENTED => (UnknownReadingCause::Unsupported, ErrorKind::Invalid),
        UNAVAILABLE => (UnknownReadingCause::Timeout, ErrorKind::Unavailable),
        _ => (UnknownReadingCause::Refused, ErrorKind::Other),
    }
}

/// Part of etcd's error for promoting a member that is not a learner.
pub(crate) const NOT_LEARNER_MESSAGE: &str = "can only promote a learner member";

/// Part of a learner's error for a request that only voters serve.
const LEARNER_UNSUPPORTED_MESSAGE: &str = "rpc not supported for learner";

/// The transport to one member's API. Clones share a connection, which is opened on first use.
#[derive(Clone, Debug)]
pub(crate) struct MemberChannel {
    grpc: Channel,
    pub(crate) handshake: LastHandshake,
}

impl MemberChannel {
    /// Creates a channel with the client certificate. `url` may be `unix:` and a socket path on this host.
    pub(crate) async fn open(
        etcd: &Etcd,
        url: &str,
        limit: Duration,
    ) -> Result<Self, EtcdCallError> {
        let handshake = LastHandshake::default();
        let is_copy = url.strip_prefix(scratch_tls::TLS_SOCKET_SCHEME).zip(etcd.tls.as_ref());
        let grpc = if let Some((socket, files)) = is_copy {
            scratch_tls::channel(files, socket, limit).await.map_err(|error| {
                let detail = format!("cannot load quorate's client certificate: {error}");
                let origin =
                    find_source::<CredentialError>(&error).map_or(Origin::Other, Origin::from);
                EtcdCallError::misconfigured(origin, detail)
            })?
        } else if let Some(port) = forward::pod_port_for_url(url) {
            channel::port_forward_channel(port, etcd.tls.as_ref(), url, limit).await?
        } else if url.starts_with("https://") {
            channel::tls_channel(etcd.tls.as_ref(), url, limit, handshake.clone()).await?
        } else {
            let unusable = |error| EtcdCallError::from(etcd_client::Error::TransportError(error));
            let endpoint = Endpoint::from_shared(url.to_owned()).map_err(unusable)?;
            let endpoint = endpoint.connect_timeout(limit);
            if url.starts_with("http://") {
                channel::plain_channel(&endpoint, limit, handshake.clone())
            } else {
                endpoint.connect_lazy()
            }
        };
        Ok(Self { grpc, handshake })
    }
}

/// A connection to one member's API.
pub(crate) struct EtcdConnection {
    client: Client,
    limit: Duration,
    user: Option<EtcdUser>,
}

impl EtcdConnection {
    /// Connects with the client certificate and any cached token. `url` may be `unix:` and a socket path on this host.
    ///
    /// If `signed_in` is true, this also ensures a valid token by logging in if necessary, which may need a leader.
    /// Reads that must work without a leader pass `false`.
    pub(crate) async fn connect(
        etcd: &Etcd,
        url: &str,
        signed_in: bool,
        limit: Duration,
    ) -> Result<Self, EtcdCallError> {
        Self::over(MemberChannel::open(etcd, url, limit).await?, etcd, url, signed_in, limit).await
    }

    /// Like `connect`, over an existing channel to `url`.
    pub(crate) async fn over(
        channel: MemberChannel,
        etcd: &Etcd,
        url: &str,
        signed_in: bool,
        limit: Duration,
    ) -> Result<Self, EtcdCallError> {
        let channel = channel.grpc;
        let user = EtcdUser::for_member(etcd, url);
        let channel = match &user {
            Some(user) if signed_in => user.clone().with_token_renewal(channel),
            Some(_) | None => {
                user.as_ref().map_or_default(EtcdUser::token_injector).wrap_channel(channel)
            }
        };
        // Always use our own channel, because each channel that the library creates reserves 20 kB for 32 endpoints.
        let client = call_with_timeout(limit, Client::from_channel(channel, None)).await?;
        let mut api = Self { client, limit, user };
        if signed_in {
            api.sign_in().await?;
        }
        Ok(api)
    }

    /// Ensures a valid token. Uses the cached one if possible, or else logs in, which needs a leader.
    async fn sign_in(&mut self) -> Result<(), EtcdCallError> {
        let Some(user) = &self.user else { return Ok(()) };
        if !user.is_token_refresh_due()
            && call_with_timeout(self.limit, user.is_token_accepted(&mut self.client)).await?
        {
            return Ok(());
        }
        let password = user.password().await?;
        call_with_timeout(self.limit, user.log_in(&mut self.client, password)).await
    }

    /// Keeps a member's token valid for a later outage, when logins are impossible. Every probe calls this. It uses the
    /// token to keep it alive, and replaces it if necessary while there is a leader.
    pub(crate) async fn keep_token_alive(&mut self, has_leader: bool) {
        // Login errors are reported by the calls that need the login.
        if has_leader {
            self.sign_in().await.ok();
        } else if let Some(user) = &self.user {
            call_with_timeout(self.limit, user.is_token_accepted(&mut self.client)).await.ok();
        }
    }

    /// Calls `Maintenance.Status`, and logs in if the member requires it, as 3.6 and newer do.
    pub(crate) async fn status_as_user(&mut self) -> Result<MemberStatus, EtcdCallError> {
        match self.status().await {
            Err(error) if self.needs_login(&error) && self.sign_in().await.is_ok() => {
                self.status().await
            }
            status => status,
        }
    }

    /// Like `status_as_user`, but also works for a learner. A learner refuses logins, but accepts tokens from other
    /// members because logins go through Raft.
    pub(crate) async fn status_with_login_fallback(
        &mut self,
        etcd: &Etcd,
    ) -> Result<MemberStatus, EtcdCallError> {
        let error = match self.status().await {
            Err(error) if self.needs_login(&error) => error,
            status => return status,
        };
        let signed_in = match self.sign_in().await {
            Err(refusal) if refusal.detail.contains(LEARNER_UNSUPPORTED_MESSAGE) => {
                Box::pin(self.sign_in_via_other_member(etcd)).await
            }
            signed_in => signed_in.ok(),
        };
        signed_in.ok_or(error)?;
        self.status().await
    }

    fn needs_login(&self, error: &EtcdCallError) -> bool {
        error.cause == UnknownReadingCause::Auth && self.user.is_some()
    }

    async fn sign_in_via_other_member(&mut self, etcd: &Etcd) -> Option<()> {
        let (user, limit) = (self.user.as_ref()?, self.limit);
        let password = user.password().await.ok()?;
        let logins = etcd.members.iter().map(async |member| {
            let mut other = Self::connect(etcd, &member.client, false, limit).await?;
            call_with_timeout(limit, user.log_in(&mut other.client, password.clone())).await
        });
        let mut logins: FuturesUnordered<_> = logins.collect();
        while logins.next().await?.is_err() {}
        Some(())
    }

    /// Calls `Maintenance.Status`.
    pub(crate) async fn status(&mut self) -> Result<MemberStatus, EtcdCallError> {
        let answer = call_with_timeout(self.limit, self.client.status()).await?;
        let header = answer
            .header()
            .map(|header| (header.member_id(), header.cluster_id(), header.revision()));
        let (member, cluster, revision) = header.unwrap_or_default();
        Ok(MemberStatus {
            member_id: EtcdId(member),
            cluster_id: EtcdId(cluster),
            leader: Some(answer.leader()).filter(|id| *id != 0).map(EtcdId),
            learner: answer.is_learner(),
            revision,
            raft_term: answer.raft_term(),
            raft_index: answer.raft_index(),
            applied_index: answer.raft_applied_index(),
            version: answer.version().into(),
            db_size: answer.db_size(),
            db_used: Some(answer.raft_used_db_size()).filter(|bytes| *bytes > 0),
            db_quota: Some(answer.db_size_quota()).filter(|bytes| *bytes > 0),
            errors: answer.errors().to_vec(),
        })
    }

    /// The member's local member list. It is linearizable only right after a linearizable read on the same connection.
    pub(crate) async fn members(&mut self) -> Result<Vec<ListedMember>, EtcdCallError> {
        let answer = call_with_timeout(self.limit, self.client.member_list()).await?;
        if answer.members().iter().any(|member| member.id() == 0) {
            return Err(EtcdCallError {
                cause: UnknownReadingCause::Unsupported,
                kind: ErrorKind::Unavailable,
                origin: Origin::Other,
                detail: format!(
                    "{GRPC_PROXY_MESSAGE}; configure the members' own client URLs instead"
                ),
            });
        }
        Ok(answer.members().iter().map(to_listed_member).collect())
    }

    /// Performs a linearizable read and returns its revision.
    pub(crate) async fn linearizable_read(&mut self) -> Result<i64, EtcdCallError> {
        Ok(self.linearizable_position().await?.0)
    }

    /// Performs a linearizable read and returns its revision and raft term.
    pub(crate) async fn linearizable_position(&mut self) -> Result<(i64, u64), EtcdCallError> {
        let options = GetOptions::new().with_count_only();
        let answer = call_with_timeout(self.limit, self.client.get("\0", Some(options))).await?;
        Ok(answer.header().map_or((0, 0), |header| (header.revision(), header.raft_term())))
    }

    /// The committed member list, obtained by a linearizable read followed by `members`.
    pub(crate) async fn linearizable_members(
        &mut self,
    ) -> Result<Vec<ListedMember>, EtcdCallError> {
        self.linearizable_read().await?;
        self.members().await
    }

    /// Tests for the root role, which a snapshot needs. Always succeeds if authentication is disabled.
    pub(crate) async fn check_root_role(&mut self) -> Result<(), EtcdCallError> {
        call_with_timeout(self.limit, self.client.user_list()).await.map(drop)
    }

    /// The hash of all keys at a revision, and the compaction revision. `status` must be this member's.
    ///
    /// When asked for the hash at its last compaction revision, etcd returns one that it cached before the compaction,
    /// until it restarts. Members with equal data could then report different hashes. So if `revision` is the member's
    /// current one, this asks for revision 0 (the latest), which etcd always hashes afresh.
    pub(crate) async fn hash_kv(
        &mut self,
        revision: i64,
        status: &MemberStatus,
    ) -> Result<(i64, i64), EtcdCallError> {
        let limit = hash_timeout(status.db_size);
        if status.revision == revision {
            let answer = call_with_timeout(limit, self.client.hash_kv(0)).await?;
            if answer.header().is_some_and(|header| header.revision() == revision) {
                return Ok((answer.hash().into(), answer.compact_version()));
            }
        }
        let answer = call_with_timeout(limit, self.client.hash_kv(revision)).await?;
        Ok((answer.hash().into(), answer.compact_version()))
    }

    /// Whether the member has applied the Raft log up to `index` but lacks `revision`, which another member had by
    /// then. `None` if it has not reached `index`. The status is read twice, because etcd does not read its index and
    /// revision atomically.
    pub(crate) async fn lacks_revision_at_index(
        &mut self,
        revision: i64,
        index: u64,
    ) -> Result<Option<bool>, EtcdCallError> {
        if self.status_as_user().await?.applied_index < index {
            return Ok(None);
        }
        Ok(Some(self.status_as_user().await?.revision < revision))
    }

    /// Fails with `ErrorKind::Moved` if `revision - 1` has been compacted away. Other errors are ignored.
    pub(crate) async fn ensure_history_before(
        &mut self,
        revision: i64,
    ) -> Result<(), EtcdCallError> {
        let options =
            GetOptions::new().with_serializable().with_count_only().with_revision(revision - 1);
        match call_with_timeout(self.limit, self.client.get("\0", Some(options))).await {
            Err(error) if error.kind == ErrorKind::Moved => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// The underlying client, for calls that only one action makes. Bound them with [`call_with_timeout`].
    pub(crate) fn client(&mut self) -> &mut Client {
        &mut self.client
    }
}

/// The timeout for hashing all keys, which reads the whole database.
fn hash_timeout(bytes: i64) -> Duration {
    let read = u64::try_from(bytes).unwrap_or(0) / MIN_HASH_BYTES_PER_SECOND;
    RAFT_CALL_TIMEOUT + Duration::from_secs(read)
}

/// Runs an etcd call with a timeout and classifies its error.
pub(crate) async fn call_with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, etcd_client::Error>>,
) -> Result<T, EtcdCallError> {
    // Boxed: the client's futures are large, and every action holds several.
    if let Ok(answer) = tokio::time::timeout(limit, Box::pin(call)).await {
        return answer.map_err(EtcdCallError::from);
    }
    let RequestFailure { cause, origin, detail } = RequestFailure::timed_out(limit);
    Err(EtcdCallError { cause, kind: ErrorKind::Timeout, origin, detail })
}

/// Converts an entry of etcd's member list.
pub(crate) fn to_listed_member(member: &ApiMember) -> ListedMember {
    ListedMember {
        id: EtcdId(member.id()),
        name: member.name().into(),
        peer_urls: member.peer_urls().to_vec(),
        client_urls: member.client_urls().to_vec(),
        learner: member.is_learner(),
    }
}

#[cfg(test)]
mod tests;

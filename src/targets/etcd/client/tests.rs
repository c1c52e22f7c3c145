//! Tests the classification of etcd's errors.

use std::path::Path;

use super::*;

/// The gRPC code and message, and the expected cause and error kind.
const CLASSIFICATION_CASES: &[(i32, &str, UnknownReadingCause, ErrorKind)] = &[
    (
        9,
        "etcdserver: can only promote a learner member which is in sync with leader",
        UnknownReadingCause::Conflicting,
        ErrorKind::NotInSync,
    ),
    (
        9,
        "etcdserver: can only promote a learner member",
        UnknownReadingCause::Conflicting,
        ErrorKind::Conflict,
    ),
    (
        9,
        "etcdserver: too many learner members in cluster",
        UnknownReadingCause::Conflicting,
        ErrorKind::TooManyLearners,
    ),
    (
        14,
        "etcdserver: unhealthy cluster",
        UnknownReadingCause::Conflicting,
        ErrorKind::UnhealthyCluster,
    ),
    (
        9,
        "etcdserver: re-configuration failed due to not enough started members",
        UnknownReadingCause::Conflicting,
        ErrorKind::UnhealthyCluster,
    ),
    (5, "etcdserver: member not found", UnknownReadingCause::Vanished, ErrorKind::NotFound),
    (
        9,
        "etcdserver: Peer URLs already exists",
        UnknownReadingCause::Conflicting,
        ErrorKind::Conflict,
    ),
    (
        14,
        "etcdserver: rpc not supported for learner",
        UnknownReadingCause::Unsupported,
        ErrorKind::Unavailable,
    ),
    (
        14,
        "retrying of unary invoker failed: etcdserver: rpc not supported for learner",
        UnknownReadingCause::Unsupported,
        ErrorKind::Unavailable,
    ),
    (
        11,
        "etcdserver: mvcc: required revision has been compacted",
        UnknownReadingCause::Vanished,
        ErrorKind::Moved,
    ),
    (
        11,
        "etcdserver: mvcc: required revision is a future revision",
        UnknownReadingCause::Vanished,
        ErrorKind::Moved,
    ),
    (14, "etcdserver: no leader", UnknownReadingCause::Timeout, ErrorKind::Unavailable),
    (14, "etcdserver: request timed out", UnknownReadingCause::Timeout, ErrorKind::Timeout),
    (4, "context deadline exceeded", UnknownReadingCause::Timeout, ErrorKind::Timeout),
    (2, "transport error: deadline has elapsed", UnknownReadingCause::Timeout, ErrorKind::Timeout),
    (1, "Timeout expired", UnknownReadingCause::Timeout, ErrorKind::Timeout),
    (7, "etcdserver: permission denied", UnknownReadingCause::Auth, ErrorKind::Denied),
    (3, "etcdserver: user name is empty", UnknownReadingCause::Auth, ErrorKind::Denied),
    (16, "etcdserver: invalid auth token", UnknownReadingCause::Auth, ErrorKind::Denied),
    (
        14,
        "tcp connect error: Connection refused (os error 111)",
        UnknownReadingCause::Refused,
        ErrorKind::Unavailable,
    ),
    (
        14,
        "transport error: invalid peer certificate: UnknownIssuer",
        UnknownReadingCause::Tls,
        ErrorKind::Denied,
    ),
    (
        14,
        "tcp connect error: No route to host (os error 113)",
        UnknownReadingCause::Timeout,
        ErrorKind::Unavailable,
    ),
    (
        14,
        "transport error: received fatal alert: CertificateRequired",
        UnknownReadingCause::Tls,
        ErrorKind::Denied,
    ),
    (
        2,
        "h2 protocol error: error reading: received fatal alert: UnknownCA",
        UnknownReadingCause::Tls,
        ErrorKind::Denied,
    ),
    (2, "auth: user not found", UnknownReadingCause::Auth, ErrorKind::Denied),
    (
        14,
        "transport error: connection closed",
        UnknownReadingCause::Refused,
        ErrorKind::Unavailable,
    ),
    (12, "unknown method", UnknownReadingCause::Unsupported, ErrorKind::Invalid),
    (
        8,
        "etcdserver: mvcc: database space exceeded",
        UnknownReadingCause::Refused,
        ErrorKind::Other,
    ),
];

#[test]
fn classifies_etcd_errors() {
    for (code, message, cause, kind) in CLASSIFICATION_CASES.iter().copied() {
        assert_eq!(classify(code, message), (cause, kind), "{message}");
    }
}

#[tokio::test]
async fn distinguishes_refusal_from_timeout() {
    let etcd =
        crate::testing::mk_cluster(Path::new("/nowhere"), &[], crate::testing::missing_tools())
            .etcd;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    for (at, cause) in [
        (closed, UnknownReadingCause::Refused),
        (silent.local_addr().unwrap(), UnknownReadingCause::Timeout),
    ] {
        let limit = Duration::from_millis(500);
        let mut api =
            EtcdConnection::connect(&etcd, &format!("http://{at}"), false, limit).await.unwrap();
        let error = api.status().await.unwrap_err();
        assert_eq!(error.cause, cause, "{at}");
        assert!(error.detail.matches("tcp connect error").count() <= 1, "{error:?}");
    }
}

#[test]
fn cut_connection_is_explained() {
    let message = "transport error: peer closed connection without sending TLS close_notify: https://docs.rs/rustls";
    let error = etcd_client::Error::GRpcStatus(tonic::Status::unknown(message));
    assert!(EtcdCallError::from(error).detail.starts_with("the member stopped answering"));
}

/// A failed port forward must be classified as quorate's own lack of access, even after the gRPC client has wrapped the
/// error. Otherwise a Kubernetes outage would count as a failure of the member.
#[tokio::test]
async fn forward_failure_is_a_local_fault() {
    let connect = tower::service_fn(|_: tonic::codegen::http::Uri| async {
        let error =
            ForwardError(RequestFailure::new(UnknownReadingCause::Refused, "Connection refused"));
        Err::<hyper_util::rt::TokioIo<tokio::io::DuplexStream>, _>(std::io::Error::other(error))
    });
    let limit = Duration::from_secs(5);
    let endpoint = Endpoint::from_static("http://member").connect_timeout(limit);
    let channel =
        auth::TokenInjector::default().wrap_channel(endpoint.connect_with_connector_lazy(connect));
    let client = Client::from_channel(channel, None).await.unwrap();
    let trouble = EtcdConnection { client, limit, user: None }.status().await.unwrap_err();
    assert_eq!(
        (trouble.cause, trouble.kind),
        (UnknownReadingCause::LocalFault, ErrorKind::Unavailable)
    );
    assert!(trouble.detail.contains("cannot reach the pod through Kubernetes"), "{trouble:?}");
}

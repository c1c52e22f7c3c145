//! Queries the container runtime through CRI (`runtime.v1`), without `crictl`.
//!
//! The runtime's answers are used only to shorten waits and to improve messages. If it does not answer, no operation
//! fails, and no pod is assumed to be gone.

use std::{collections::BTreeMap, fmt::Debug, path::Path, time::Duration};

use hyper_util::rt::TokioIo;
use prost::Message;
use tokio::net::UnixStream;
use tonic::{Request, client::Grpc, transport::Endpoint};
use tonic_prost::ProstCodec;

/// The CRI sockets that kubeadm also tries, and that of k3s and RKE2.
const CRI_SOCKETS: [&str; 4] = [
    "/run/containerd/containerd.sock",
    "/run/k3s/containerd/containerd.sock",
    "/var/run/crio/crio.sock",
    "/var/run/cri-dockerd.sock",
];
/// The timeout of one call. It is short because member probes wait for it.
const CRI_CALL_TIMEOUT: Duration = Duration::from_secs(1);

const SANDBOX_READY: i32 = 0;
const CONTAINER_EXITED: i32 = 2;

/// A CRI response that consists of one list.
#[derive(Message)]
struct CriListResponse<T: Message + Default + Debug> {
    #[prost(message, repeated, tag = "1")]
    items: Vec<T>,
}

/// The CRI message `PodSandbox`.
#[derive(Message)]
struct CriPodSandbox {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(int32, tag = "3")]
    state: i32,
    #[prost(btree_map = "string, string", tag = "5")]
    labels: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "6")]
    annotations: BTreeMap<String, String>,
}

/// The CRI message `Container`.
#[derive(Message)]
struct CriContainer {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    sandbox: String,
    #[prost(int32, tag = "6")]
    state: i32,
}

/// Whether a container runtime responds.
pub(in crate::host) async fn is_responsive() -> bool {
    list_pod_sandboxes("").await.is_some()
}

/// Whether the runtime confirms that this static pod has no ready sandbox, which means that the kubelet saw the
/// manifest's removal.
pub(in crate::host) async fn has_no_ready_sandbox(pod: &str) -> bool {
    list_pod_sandboxes(pod)
        .await
        .is_some_and(|all| all.iter().all(|one| one.state != SANDBOX_READY))
}

/// Removes the pod's exited containers, from which the kubelet calculates its restart backoff. Their logs stay.
pub(in crate::host) async fn remove_exited_containers(pod: &str) {
    let sandboxes = list_pod_sandboxes(pod).await.unwrap_or_default();
    let all: CriListResponse<CriContainer> =
        call_cri("ListContainers", ()).await.unwrap_or_default();
    let is_its = |container: &CriContainer| sandboxes.iter().any(|one| one.id == container.sandbox);
    for ended in all.items.into_iter().filter(|one| one.state == CONTAINER_EXITED && is_its(one)) {
        // prost encodes a string as a message with that string in field 1.
        call_cri::<_, ()>("RemoveContainer", ended.id).await;
    }
}

/// The sandboxes of static pods whose names start with `pod`. The prefix allows for the node name suffix and for
/// quorate's copies of the pod.
async fn list_pod_sandboxes(pod: &str) -> Option<Vec<CriPodSandbox>> {
    let mut all: CriListResponse<CriPodSandbox> = call_cri("ListPodSandbox", ()).await?;
    all.items.retain(|one| {
        one.annotations.get("kubernetes.io/config.source").is_some_and(|source| source == "file")
            && one.labels.get("io.kubernetes.pod.name").is_some_and(|name| name.starts_with(pod))
    });
    Some(all.items)
}

/// Tries each runtime socket until one answers. Docker's containerd has a socket but does not serve CRI.
async fn call_cri<Q, A>(method: &str, question: Q) -> Option<A>
where
    Q: Message + Clone + 'static,
    A: Message + Default + 'static,
{
    for socket in CRI_SOCKETS.map(Path::new) {
        let asked = async {
            let connect =
                move |_| async move { UnixStream::connect(socket).await.map(TokioIo::new) };
            let endpoint = Endpoint::from_static("http://runtime");
            let channel = endpoint.connect_with_connector(tower::service_fn(connect)).await.ok()?;
            let mut runtime = Grpc::new(channel);
            runtime.ready().await.ok()?;
            let path = format!("/runtime.v1.RuntimeService/{method}").parse().ok()?;
            runtime.unary(Request::new(question.clone()), path, ProstCodec::default()).await.ok()
        };
        if let Ok(Some(answer)) = tokio::time::timeout(CRI_CALL_TIMEOUT, asked).await {
            return Some(answer.into_inner());
        }
    }
    None
}

//! Queries the container runtime through CRI (`runtime.v1`), without `crictl`.
//!
//! An answer can only shorten a wait. Without one, nothing fails and nothing counts as proven.

use std::{collections::BTreeMap, fmt::Debug, path::Path, time::Duration};

use hyper_util::rt::TokioIo;
use prost::Message;
use tokio::net::UnixStream;
use tonic::{Request, client::Grpc, transport::Endpoint};
use tonic_prost::ProstCodec;

/// Where kubeadm looks for one, too.
const SOCKETS: [&str; 3] =
    ["/run/containerd/containerd.sock", "/var/run/crio/crio.sock", "/var/run/cri-dockerd.sock"];
/// Limit of one call: a look at a member waits for it.
const ANSWER: Duration = Duration::from_secs(1);

const SANDBOX_READY: i32 = 0;
const CONTAINER_EXITED: i32 = 2;

/// Any answer that is one list.
#[derive(Message)]
struct List<T: Message + Default + Debug> {
    #[prost(message, repeated, tag = "1")]
    items: Vec<T>,
}

/// `PodSandbox`.
#[derive(Message)]
struct Sandbox {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(int32, tag = "3")]
    state: i32,
    #[prost(btree_map = "string, string", tag = "5")]
    labels: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "6")]
    annotations: BTreeMap<String, String>,
}

/// `Container`.
#[derive(Message)]
struct Container {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    sandbox: String,
    #[prost(int32, tag = "6")]
    state: i32,
}

/// Whether it answers.
pub(in crate::host) async fn answers() -> bool {
    sandboxes("").await.is_some()
}

/// Whether the static pod of this name is known to have ended as a whole: its kubelet has seen the manifest go.
pub(in crate::host) async fn has_ended(pod: &str) -> bool {
    sandboxes(pod).await.is_some_and(|all| all.iter().all(|one| one.state != SANDBOX_READY))
}

/// Removes the containers of that pod that have ended: by them a kubelet reckons how long the next start waits.
/// Their logs stay.
pub(in crate::host) async fn forget_crashes(pod: &str) {
    let sandboxes = sandboxes(pod).await.unwrap_or_default();
    let all: List<Container> = call("ListContainers", ()).await.unwrap_or_default();
    let is_its = |container: &Container| sandboxes.iter().any(|one| one.id == container.sandbox);
    for ended in all.items.into_iter().filter(|one| one.state == CONTAINER_EXITED && is_its(one)) {
        // a text is a message with that text as its first field
        call::<_, ()>("RemoveContainer", ended.id).await;
    }
}

/// Those of the static pods whose names begin so: our copies are among them, and the node's name follows.
async fn sandboxes(pod: &str) -> Option<Vec<Sandbox>> {
    let mut all: List<Sandbox> = call("ListPodSandbox", ()).await?;
    all.items.retain(|one| {
        one.annotations.get("kubernetes.io/config.source").is_some_and(|source| source == "file")
            && one.labels.get("io.kubernetes.pod.name").is_some_and(|name| name.starts_with(pod))
    });
    Some(all.items)
}

/// Asks each runtime that is there, until one answers: Docker's containerd has a socket, and no CRI behind it.
async fn call<Q, A>(method: &str, question: Q) -> Option<A>
where
    Q: Message + Clone + 'static,
    A: Message + Default + 'static,
{
    for socket in SOCKETS.map(Path::new) {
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
        if let Ok(Some(answer)) = tokio::time::timeout(ANSWER, asked).await {
            return Some(answer.into_inner());
        }
    }
    None
}

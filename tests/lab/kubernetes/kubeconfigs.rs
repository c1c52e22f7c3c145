//! Kubeconfigs and environments that kubectl accepts, against a real API server.

use std::{
    fs,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabKubernetes, LabQuorate, QuorateSetup,
        block_on_shared_runtime, eventually,
    },
    kubernetes::rbac::role_without_verb,
    steps::{CLUSTER, await_revision, cluster_view, write_script},
    verdicts::doctor::{await_failing_check, await_passing_check, await_warning},
};

mod oidc;

/// An API server, and a kubeconfig of its administrator that a test can edit.
struct KubeconfigFixture {
    kubernetes: LabKubernetes,
    etcd: LabEtcd,
    kubeconfig: Value,
}

impl KubeconfigFixture {
    fn start() -> Self {
        let etcd = LabEtcdBuilder::with_members(1).start();
        let kubernetes = LabKubernetes::start_api_server_only(&etcd);
        let kubeconfig =
            serde_yaml::from_slice(&fs::read(kubernetes.kubeconfig()).unwrap()).unwrap();
        Self { kubernetes, etcd, kubeconfig }
    }

    fn cluster_entry_mut(&mut self) -> &mut Value {
        &mut self.kubeconfig["clusters"][0]["cluster"]
    }

    fn user_entry_mut(&mut self) -> &mut Value {
        &mut self.kubeconfig["users"][0]["user"]
    }

    fn port(&mut self) -> u16 {
        self.cluster_entry_mut()["server"]
            .as_str()
            .unwrap()
            .rsplit_once(':')
            .unwrap()
            .1
            .parse()
            .unwrap()
    }

    fn quorate_setup(&self) -> QuorateSetup {
        let setup = QuorateSetup::for_cluster(&self.etcd, CLUSTER);
        let file: PathBuf = setup.dir().join("kubeconfig");
        fs::write(&file, self.kubeconfig.to_string()).unwrap();
        setup.set("/clusters/0/kubernetes/kubeconfig", json!(file))
    }

    fn start_quorate_with_env(&self, env: &[(&str, &str)]) -> LabQuorate {
        let mut quorate = self.quorate_setup().write_without_starting();
        for (name, value) in [("NO_PROXY", ""), ("no_proxy", "")].iter().chain(env) {
            quorate.daemon().set_env(name, value);
        }
        quorate.start();
        quorate
    }
}

#[track_caller]
fn await_api_verdict(quorate: &LabQuorate, verdict: &str) {
    eventually(GENEROUS_TIMEOUT, &format!("the API is {verdict}"), || {
        cluster_view(quorate)["api"]["verdict"] == verdict
    });
}

/// Starts an HTTP proxy that tunnels every CONNECT to a loopback port, for as long as the returned flag is set.
fn start_connect_proxy(port: u16) -> (String, Arc<AtomicBool>) {
    let works = Arc::new(AtomicBool::new(true));
    let flag = works.clone();
    let url = block_on_shared_runtime(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if flag.load(Ordering::Relaxed) {
                    tokio::spawn(tunnel(client, port));
                }
            }
        });
        url
    });
    (url, works)
}

async fn tunnel(client: TcpStream, port: u16) -> std::io::Result<(u64, u64)> {
    let mut client = BufReader::new(client);
    while client.read_line(&mut String::new()).await? > "\r\n".len() {}
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    copy_bidirectional(&mut client, &mut TcpStream::connect(("127.0.0.1", port)).await?).await
}

#[test]
#[ignore = "tier: full"]
fn proxies_work_as_in_kubectl() {
    let mut api = KubeconfigFixture::start();
    let (proxy, works) = start_connect_proxy(api.port());
    await_api_verdict(
        &api.start_quorate_with_env(&[("HTTPS_PROXY", "http://127.0.0.1:1"), ("NO_PROXY", "*")]),
        "up",
    );

    // Only the proxy can reach this name.
    api.cluster_entry_mut()["server"] = json!("https://api.lab.invalid");
    api.cluster_entry_mut()["tls-server-name"] = json!("kubernetes");
    await_api_verdict(
        &api.start_quorate_with_env(&[("HTTPS_PROXY", &proxy), ("NO_PROXY", "other.example,")]),
        "up",
    );

    api.cluster_entry_mut()["proxy-url"] = json!(proxy);
    let quorate = api.start_quorate_with_env(&[("NO_PROXY", "*")]);
    await_api_verdict(&quorate, "up");
    works.store(false, Ordering::Relaxed);
    await_api_verdict(&quorate, "unknown");
    await_failing_check(&quorate, &["kubernetes", "through the proxy"]);
}

#[test]
#[ignore = "tier: full"]
fn credential_plugin_runs_only_once() {
    let mut api = KubeconfigFixture::start();
    let (dir, token) = (api.kubernetes.dir().to_owned(), api.user_entry_mut()["token"].take());
    let version = "client.authentication.k8s.io/v1";
    let status = json!({"token": token, "expirationTimestamp": "2999-01-01T00:00:00Z"});
    let reply = json!({"apiVersion": version, "kind": "ExecCredential", "status": status});
    let plugin =
        write_script(&dir, "plugin", &format!("echo >>\"$0.runs\"; sleep 1; echo '{reply}'"));
    *api.user_entry_mut() =
        json!({"exec": {"apiVersion": version, "command": plugin, "interactiveMode": "Never"}});
    let mut setup = api.quorate_setup();
    for (host, address) in [("h1", "127.0.0.1"), ("h2", "localhost"), ("h3", "::ffff:127.0.0.1")] {
        let entry = json!({"address": address, "transport": "local", "control_plane": true});
        setup = setup.set(&format!("/clusters/0/hosts/{host}"), entry);
    }
    let quorate = setup.start();
    await_api_verdict(&quorate, "up");
    await_passing_check(&quorate, "kubernetes");
    await_revision(&quorate, 1);
    assert_eq!(fs::read_to_string(dir.join("plugin.runs")).unwrap().lines().count(), 1);

    api.user_entry_mut()["exec"]["command"] = json!("no-such-plugin");
    await_failing_check(
        &api.quorate_setup().start(),
        &["kubernetes", "credential plugin `no-such-plugin`"],
    );
}

#[test]
#[ignore = "tier: full"]
fn impersonation_and_user_agent_are_sent() {
    let mut api = KubeconfigFixture::start();
    api.user_entry_mut()["as"] = json!("a-guest");
    await_failing_check(&api.quorate_setup().start(), &["kubernetes", "User \"a-guest\""]);

    api.kubernetes.set_account_role(&LabKubernetes::role_for(&["node-drain"]));
    let setup = api
        .quorate_setup()
        .set("/clusters/0/kubernetes/kubeconfig", json!(api.kubernetes.write_account_kubeconfig()));
    let _quorate = setup.start();
    eventually(GENEROUS_TIMEOUT, "the audit log names quorate", || {
        fs::read_to_string(api.kubernetes.dir().join("audit"))
            .unwrap()
            .contains("\"userAgent\":\"quorate/")
    });
}

#[test]
#[ignore = "tier: full"]
fn doctor_names_missing_permission() {
    let api = KubeconfigFixture::start();
    let playbooks = [
        "node-drain",
        "node-fence",
        "node-reboot",
        "node-replace",
        "network-apply",
        "network-restart",
        "node-join-revert",
    ];
    let role = LabKubernetes::role_for(&playbooks);
    api.kubernetes.set_account_role(&role_without_verb(&role, "create", "pods/eviction"));
    let quorate = api
        .quorate_setup()
        .set("/clusters/0/kubernetes/kubeconfig", json!(api.kubernetes.write_account_kubeconfig()))
        .start();
    await_failing_check(&quorate, &["kubernetes", "does not allow: create pods/eviction."]);
    // Without power control, only an attested release lists these.
    api.kubernetes.set_account_role(&role_without_verb(&role, "list", "volumeattachments"));
    await_passing_check(&quorate, "kubernetes");
    await_warning(&quorate, &["attested nodes", "does not allow: list volumeattachments"]);
}

#[test]
#[ignore = "tier: full"]
fn doctor_suggests_setting_api_port() {
    let mut api = KubeconfigFixture::start();
    let port = api.port();
    // Give the kubeconfig a name that matches no host, as with a load balancer. quorate then cannot take the API
    // server's own port from it.
    api.cluster_entry_mut()["server"] = json!(format!("https://localhost:{port}"));
    api.cluster_entry_mut()["tls-server-name"] = json!("kubernetes");
    let wrong = crate::harness::free_port();
    let setup = api.quorate_setup().set("/clusters/0/hosts/h1/control_plane", json!(true));
    let quorate = setup.set("/clusters/0/kubernetes/api_port", json!(wrong)).start();
    await_failing_check(&quorate, &["h1", &format!("127.0.0.1:{wrong}"), "`kubernetes.api_port`"]);
    quorate.edit_config(|config| config["clusters"][0]["kubernetes"]["api_port"] = json!(port));
    await_api_verdict(&quorate, "up");
    await_passing_check(&quorate, "kubernetes");
}

#[test]
#[ignore = "tier: full"]
fn self_managing_statefulset_is_refused() {
    let api = KubeconfigFixture::start();
    let file = crate::harness::repo_path("tests/fixtures/setups/self-managing-statefulset.yaml");
    let set = serde_yaml::from_slice(&fs::read(file).unwrap()).unwrap();
    api.kubernetes.create_object("/apis/apps/v1/namespaces/default/statefulsets", &set);
    let members = [0, 1, 2].map(|n| {
        let url = |offset| format!("http://127.0.0.1:{}", offset + n);
        json!({"name": format!("kv-{n}"), "client": url(1), "peer": url(4)})
    });
    let service = json!({"statefulset": {"namespace": "default", "name": "kv", "agent_image": "lab.example/quorate:1"}});
    let etcd = json!({"layout": "statefulset", "members": members, "service": service, "data_dir": "/bitnami/etcd/data"});
    let quorate =
        api.quorate_setup().unset("/clusters/0/hosts").set("/clusters/0/etcd", etcd).start();
    await_failing_check(
        &quorate,
        &["docker.io/bitnami/etcd", "`command`", "Remove `lifecycle.preStop`"],
    );
}

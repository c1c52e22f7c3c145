//! The manifests in `deploy/kubernetes` on a real API server.

use std::{
    env,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::json;

use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabEtcdBuilder, LabKubernetes, LabQuorate, LabTools,
        Machines, QUORATE_BINARY, QuorateSetup, TestDir, eventually, eventually_some, repo_path,
    },
    steps::{CLUSTER, cluster_view, write_script},
};

/// Runs `kubectl` as the cluster's administrator.
struct Kubectl {
    kubeconfig: PathBuf,
    cache: TestDir,
}

impl Kubectl {
    fn for_cluster(kubernetes: &LabKubernetes) -> Self {
        Self { kubeconfig: kubernetes.kubeconfig().clone(), cache: TestDir::new("kubectl") }
    }

    /// Runs a program with `kubectl` on its `PATH`. Returns its standard output and standard error, including warnings.
    fn try_run_program(&self, program: &Path, args: &[&str]) -> Result<String, String> {
        let path = env::split_paths(&env::var_os("PATH").unwrap()).collect::<Vec<_>>();
        let path: OsString =
            env::join_paths([LabTools::kubernetes_bin_dir()].iter().chain(&path)).unwrap();
        let mut command = Command::new(program);
        command.args(args).env("PATH", path).env("KUBECONFIG", &self.kubeconfig);
        let output = command.env("KUBECACHEDIR", self.cache.path()).output().unwrap();
        let said = [output.stdout, output.stderr].concat();
        let said = String::from_utf8_lossy(&said).into_owned();
        if output.status.success() { Ok(said) } else { Err(said) }
    }

    #[track_caller]
    fn run(&self, args: &[&str]) -> String {
        let said = self.try_run_program(&LabTools::kubernetes_bin_dir().join("kubectl"), args);
        said.unwrap_or_else(|why| panic!("kubectl {args:?}: {why}"))
    }

    #[track_caller]
    fn apply(&self, how: &str, path: &str) -> String {
        let path = repo_path(path);
        self.run(&["apply", "--validate=strict", how, path.to_str().unwrap()])
    }
}

/// The namespace admits only `restricted` pods, and the real `StatefulSet` controller creates quorate's pod there.
#[test]
#[ignore = "tier: full, kubernetes"]
fn manifests_apply_and_pod_is_admitted() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    let kubectl = Kubectl::for_cluster(&kubernetes);
    kubectl.apply("-f", "tests/fixtures/kubernetes/monitoring.yaml");
    kubectl.run(&["wait", "--for=condition=Established", "customresourcedefinitions", "--all"]);

    let said = kubectl.apply("-k", "deploy/kubernetes");
    assert!(!said.contains("Warning"), "{said}");
    let pod = ["get", "--namespace=quorate", "pod", "quorate-0"];
    let program = LabTools::kubernetes_bin_dir().join("kubectl");
    eventually(GENEROUS_TIMEOUT, "the pod is let in", || {
        kubectl.try_run_program(&program, &pod).is_ok()
    });

    let dir = TestDir::new("readme");
    std::os::unix::fs::symlink(repo_path("deploy"), dir.path().join("deploy")).unwrap();
    let script = install_doc_excerpt("mkdir mine ", "\nEND\n");
    let made = Command::new("sh").args(["-ec", &script]).current_dir(dir.path()).status();
    assert!(made.unwrap().success(), "{script}");
    let mine = dir.path().join("mine");
    kubectl.run(&["apply", "-k", mine.to_str().unwrap()]);
    let set = kubectl.run(&["get", "--namespace=quorate", "statefulset", "quorate", "-ojson"]);
    assert!(set.contains(r#""image": "registry.example/quorate:1""#), "{set}");
    let file = format!("--from-file={}", kubectl.kubeconfig.display());
    kubectl.run(&["--namespace=quorate", "create", "secret", "generic", "quorate", &file]);
}

/// The text of `docs/start/install.md` from `begins` up to and including `ends`.
fn install_doc_excerpt(begins: &str, ends: &str) -> String {
    let page = fs::read_to_string(repo_path("docs/start/install.md")).unwrap();
    let rest = &page[page.find(begins).unwrap()..];
    rest[..rest.find(ends).unwrap() + ends.len()].to_owned()
}

#[test]
#[ignore = "tier: full"]
fn installed_account_can_probe_cluster() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    let kubectl = Kubectl::for_cluster(&kubernetes);
    kubectl.apply("-k", "deploy/kubernetes/patient");
    let (dir, script) = (TestDir::new("patient"), "deploy/kubernetes/patient/kubeconfig");
    let kubeconfig = dir.join("kubeconfig");
    eventually(GENEROUS_TIMEOUT, "the account has a token", || {
        let said = kubectl.try_run_program(&repo_path(script), &[]);
        said.is_ok_and(|said| fs::write(&kubeconfig, said).is_ok())
    });

    let by = |way| {
        QuorateSetup::for_cluster(&etcd, CLUSTER)
            .set("/clusters/0/kubernetes", way)
            .write_without_starting()
    };
    let mut inside = by(json!({"in_cluster": true}));
    mount_service_account(&mut inside, &kubernetes, &kubeconfig);
    for mut quorate in [by(json!({"kubeconfig": kubeconfig})), inside] {
        quorate.start();
        eventually(GENEROUS_TIMEOUT, "the API server is up, and the node ready", || {
            let view = cluster_view(&quorate);
            view["api"]["verdict"] == "up" && view["nodes"]["n1"]["verdict"] == "ready"
        });
    }

    let mut quorate = by(json!({"kubeconfig": kubeconfig}));
    quorate.start();
    let await_told = |words| {
        eventually(GENEROUS_TIMEOUT, words, || {
            quorate.cli(&["doctor", CLUSTER]).stdout.contains(words)
        });
    };
    await_told("nodes and their leases can be read");
    kubernetes.set_account_role(&json!({"rules": []}));
    await_told("`quorate rbac` to print the required role");
}

/// Gives quorate a kubeconfig's account as a kubelet would: through environment variables and privately mounted files.
fn mount_service_account(quorate: &mut LabQuorate, kubernetes: &LabKubernetes, kubeconfig: &Path) {
    let read: serde_json::Value = serde_yaml::from_slice(&fs::read(kubeconfig).unwrap()).unwrap();
    let account = quorate.path("run/secrets/kubernetes.io/serviceaccount");
    fs::create_dir_all(&account).unwrap();
    fs::write(account.join("token"), read["users"][0]["user"]["token"].as_str().unwrap()).unwrap();
    fs::write(account.join("namespace"), "quorate").unwrap();
    fs::copy(kubernetes.dir().join("certs/apiserver.crt"), account.join("ca.crt")).unwrap();
    let server = read["clusters"][0]["cluster"]["server"].as_str().unwrap();
    let daemon = quorate.daemon();
    daemon.set_env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
    daemon.set_env("KUBERNETES_SERVICE_PORT", server.rsplit(':').next().unwrap());
    daemon.set_wrapper(&[
        "unshare",
        "--mount",
        "sh",
        "-c",
        r#"mount -n --bind run /var/run && exec "$@""#,
        "sh",
    ]);
}

/// `doctor` must report what quorate cannot do on hosts that it reaches through an agent pod. The API server and its
/// exec endpoint are real, and the simulated kubelet runs the agent on the local machine.
/// Covers requirement C19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn doctor_reports_pod_transport_limits() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    let address =
        json!({"status": {"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}]}});
    kubernetes.patch("/api/v1/nodes/n1/status", &address);
    Kubectl::for_cluster(&kubernetes).run(&["label", "node", "n1", "kubernetes.io/os=linux"]);
    write_script(
        kubernetes.dir(),
        "quorate-agent",
        &format!("PATH=/usr/bin:/bin exec {QUORATE_BINARY} agent"),
    );
    kubernetes.set_account_role(&LabKubernetes::role_for(&["node-restart-kubelet"]));
    let said = Kubectl::for_cluster(&kubernetes).apply("-k", "deploy/kubernetes/agent");
    assert!(!said.contains("Warning"), "{said}");
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .set("/clusters/0/kubernetes/kubeconfig", json!(kubernetes.write_account_kubeconfig()))
        .set("/clusters/0/hosts/h1/transport", json!({"pod": {"node": "n1"}}))
        .set("/clusters/0/hosts/n1/transport", json!({"pod": {}}))
        .start();
    let await_told = |told: &str| {
        eventually(GENEROUS_TIMEOUT, told, || {
            quorate.cli(&["doctor", CLUSTER]).stdout.contains(told)
        });
    };
    await_told("no pod of quorate-agent/quorate-agent is running on n1");
    let pods = "/api/v1/namespaces/quorate-agent/pods";
    let pod = || kubernetes.get(pods)["items"][0]["metadata"]["name"].as_str().map(str::to_owned);
    let pod = eventually_some(GENEROUS_TIMEOUT, "its pod is made", pod);
    // Bind the pod, as a scheduler would.
    kubernetes.create_object(
        &format!("{pods}/{pod}/binding"),
        &json!({"metadata": {"name": pod}, "target": {"name": "n1"}}),
    );
    await_told("a dead kubelet cannot be restarted this way");
    await_told("Lost quorum or a failure of the last API server cannot be repaired this way");
    await_told(&format!("running as process {}", etcd.pid("m1").unwrap()));

    let section = json!({"kubeconfig": kubernetes.write_account_kubeconfig(), "nodes": {"transport": {"pod": {}}}});
    let discovering = crate::kubernetes::managed::managed_cluster_setup(&etcd, &section).start();
    crate::kubernetes::managed::await_doctor(&discovering, "reachable through its agent pod");
}

/// Runs the agent pod's script in a separate mount namespace, as in a container. The agent must report the node's
/// machine id, which shows that it runs in the node's mount namespace.
#[test]
#[ignore = "tier: full"]
fn pod_command_starts_agent_on_node() {
    HostNamespaces::run_test(
        1,
        "operations::manifests::pod_command_starts_agent_on_node",
        |hosts| {
            let machines = Machines::boot_all(hosts);
            let (shell, file) =
                (machines.shell(), repo_path("deploy/kubernetes/agent/quorate-agent"));
            shell.write_file(1, "/run/command", fs::read(file).unwrap());
            let said = shell.run(1, "unshare --mount sh -c 'mount --bind /dev/null /etc/machine-id; sleep 3 | sh /run/command'");
            assert!(said.replace('-', "").contains(&shell.run(1, "cat /etc/machine-id")), "{said}");
        },
    );
}

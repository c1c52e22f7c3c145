//! `host.certificates.inspect` and `host.certificates.renew` read and renew kubeadm's certificates on a member's host.
//!
//! Neither connects to etcd or needs an API server, so both work after the certificates have expired.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    dispatch::action::{Action, ActionContext, member_arg},
    host::{
        kubeadm_pki::{self, KUBERNETES_DIR},
        node::pod,
        process::{self, command::format_shell_command},
        storage::files::run_blocking,
    },
};
use quorate_domain::{
    base::{id::HostName, text},
    inventory::platform::PlatformCapability,
    inventory::{Cluster, HostService},
    rules::{
        action::{ActionSpec, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume, string_list},
        expr::{Type, Value},
    },
};

/// Where kubeadm is looked for. It is not an argument, because a run's parameters must not select a program.
const KUBEADM_PATHS: [&str; 3] = ["/usr/bin/kubeadm", "/usr/local/bin/kubeadm", "/opt/bin/kubeadm"];
/// The static pods that must restart to use renewed certificates, in that order. etcd rereads its files for each
/// connection.
const CONTROL_PLANE_PODS: [&str; 3] =
    ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

pub(super) fn inspect_certificates_action() -> Action {
    let spec = ActionSpec::read_only(
        "host.certificates.inspect",
        "Reads when the first of kubeadm's certificates on the member's host expires, which services must \
         restart after a renewal, and whether a kubelet runs. Fails if kubeadm is missing, or a CA has expired \
         or is external.",
    )
    .with_args(vec![member_arg()])
    .needs_capabilities(&[PlatformCapability::HostAccess])
    .with_output(Type::record([
        ("expires", Type::Time),
        ("summary", Type::Str),
        ("services", Type::list(Type::Str)),
        ("kubelet", Type::Bool),
    ]));
    Action::new(spec, inspect)
        .on_host()
        // kubeadm is not run, but a host that forbids it must refuse before an approval is requested.
        .runs_programs(|_| find_kubeadm().into_iter().collect())
        .uses_paths(&[KUBERNETES_DIR])
        .optional_for_agents()
}

async fn inspect(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (host, dir) = (on.host()?, Path::new(KUBERNETES_DIR));
    let read = run_blocking(move |_| {
        let all = kubeadm_pki::read_renewable(dir)?;
        find_kubeadm()?;
        Ok((all, !process::find_by_program("kubelet").is_empty()))
    });
    let (all, has_kubelet) = read.await.map_err(|failure| with_host_name(host, failure))?;
    let services = services_to_restart(on.cluster, host, dir).await?;
    let Some(first) = all.iter().min_by_key(|certificate| certificate.until) else {
        return Err(Failure::new(ErrorKind::NotFound, format!("{host} has no certificates")));
    };
    let summary = format!(
        "{host} has {}. The earliest expiry is {}, of {}. Services to restart: {}.",
        text::count(all.len(), "certificate"),
        text::time(first.until),
        first.path.display(),
        text::list(&services)
    );
    let fields = [
        ("expires", Value::Time(first.until.0)),
        ("summary", Value::str(summary)),
        ("services", string_list(services)),
        ("kubelet", Value::Bool(has_kubelet)),
    ];
    Ok(CallSuccess::new(fields, false))
}

/// The inventory names of the control plane pods on this host. Fails if one is not in the inventory, because it would
/// keep its old certificate until that expires.
async fn services_to_restart(
    cluster: &Cluster,
    host: &HostName,
    dir: &Path,
) -> Result<Vec<String>, Failure> {
    let mut names = Vec::new();
    for program in CONTROL_PLANE_PODS {
        let manifest = dir.join(format!("manifests/{program}.yaml"));
        if pod::manifest_presence(&manifest).await? == (false, false) {
            continue;
        }
        let wanted = HostService::Pod(manifest);
        let mut services = cluster.hosts.get(host).into_iter().flat_map(|entry| &entry.services);
        let Some((name, _)) = services.find(|(_, service)| **service == wanted) else {
            let message = format!(
                "{program} on {host} must restart after a renewal, but it is not one of the host's services. List its \
                 manifest in the host's `services`, or add a `kubernetes` section and set `control_plane: true`"
            );
            return Err(Failure::new(ErrorKind::Invalid, message));
        };
        names.push(name.clone());
    }
    Ok(names)
}

pub(super) fn renew_certificates_action() -> Action {
    let spec = ActionSpec::new(
        "host.certificates.renew",
        ChangeScope::Service,
        OnResume::Rerun,
        "Copies kubeadm's certificates on the member's host, runs `kubeadm certs renew all`, and checks that \
         each was renewed. If not, it puts the old files back, unless one has expired. It refuses an expired \
         or external CA, and restarts nothing.",
    )
    .with_args(vec![member_arg()])
    .needs_capabilities(&[PlatformCapability::HostAccess])
    .with_output(Type::record([("old_files", Type::Str)]))
    .with_timeout(Duration::from_mins(5))
    .writes_survive_rollback();
    Action::new(spec, renew_certificates)
        .runs_programs(|_| find_kubeadm().into_iter().collect())
        .uses_paths(&[KUBERNETES_DIR])
        .optional_for_agents()
        .with_commands(renew_certificates_commands)
}

async fn renew_certificates(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let host = on.host()?;
    let renewed = async {
        let command = renew_command(&run_blocking(|_| find_kubeadm()).await?);
        kubeadm_pki::renew(Path::new(KUBERNETES_DIR), &command, on.call.run).await
    };
    let kept = renewed.await.map_err(|failure| with_host_name(host, failure))?;
    Ok(CallSuccess::new([("old_files", Value::str(kept.display().to_string()))], true))
}

fn renew_certificates_commands(on: ActionContext<'_>) -> Vec<String> {
    let host = on.host().map_or("<host>", HostName::as_str);
    let kept = kubeadm_pki::old_files_dir(Path::new(KUBERNETES_DIR), on.call.run);
    vec![
        format!("copy the certificates and their keys to {} [on {host}]", kept.display()),
        format!("{} [on {host}]", format_shell_command(&renew_command(Path::new("kubeadm")))),
    ]
}

fn renew_command(kubeadm: &Path) -> Vec<String> {
    vec![kubeadm.display().to_string(), "certs".into(), "renew".into(), "all".into()]
}

fn find_kubeadm() -> Result<PathBuf, Failure> {
    KUBEADM_PATHS.into_iter().map(PathBuf::from).find(|path| path.is_file()).ok_or_else(|| {
        let message =
            format!("kubeadm is not installed. quorate looked for {}", text::list(KUBEADM_PATHS));
        Failure::new(ErrorKind::NotFound, message)
    })
}

/// Names the host in a failure, because the paths are the same on all hosts.
fn with_host_name(host: &HostName, failure: Failure) -> Failure {
    Failure { message: format!("on {host}, {}", failure.message), ..failure }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use quorate_domain::inventory::sample;

    #[tokio::test]
    async fn unlisted_control_plane_pod_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = sample::cluster(["m1"]);
        let host = cluster.etcd.members[0].host.clone();
        assert_eq!(services_to_restart(&cluster, &host, dir.path()).await, Ok(Vec::new()));

        let manifest = dir.path().join("manifests/kube-scheduler.yaml");
        fs::create_dir(dir.path().join("manifests")).unwrap();
        fs::write(&manifest, "kind: Pod").unwrap();
        let failure = services_to_restart(&cluster, &host, dir.path()).await.unwrap_err();
        assert!(failure.message.contains("kube-scheduler"), "{failure}");

        let services = &mut cluster.hosts.get_mut(&host).unwrap().services;
        services.insert("scheduler".into(), HostService::Pod(manifest));
        assert_eq!(services_to_restart(&cluster, &host, dir.path()).await.unwrap(), ["scheduler"]);
    }
}

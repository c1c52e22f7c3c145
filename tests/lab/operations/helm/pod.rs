//! Stands in for the kubelet: writes the volumes of the chart's pod to a folder and starts its command.

mod polling;
pub(crate) mod release;

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
};

use serde_json::Value;

use super::{HelmTestShell, RenderedManifests};
use crate::harness::{Daemon, LabKubernetes, program_under_test};

/// Moves the pod's paths into the terminal's folder.
fn relocate_pod_paths(terminal: &HelmTestShell, text: &str) -> String {
    let folders = ["/etc/quorate", "/var/lib/quorate"];
    folders.iter().fold(text.to_owned(), |text, folder| {
        text.replace(folder, terminal.path(&folder[1..]).to_str().unwrap())
    })
}

/// Writes or updates the pod's `ConfigMap` and Secret volumes. The listener moves to a loopback port.
pub(super) fn mount_volumes(terminal: &HelmTestShell, objects: &RenderedManifests, port: u16) {
    let pod = objects.pod_spec("StatefulSet");
    let mounts = pod["containers"][0]["volumeMounts"].as_array().unwrap();
    for volume in pod["volumes"].as_array().unwrap() {
        let mount = mounts.iter().find(|mount| mount["name"] == volume["name"]).unwrap();
        let projected = volume["projected"]["sources"].as_array();
        let sources = projected.map_or(std::slice::from_ref(volume), Vec::as_slice);
        let mut files: Vec<_> = sources
            .iter()
            .flat_map(|source| volume_source_files(terminal, objects, source))
            .collect();
        for (_, text) in &mut files {
            *text = relocate_pod_paths(terminal, text)
                .replace("[::]:9912", &format!("127.0.0.1:{port}"));
        }
        let mode = ["secret", "projected"].iter().find_map(|key| volume[key].get("defaultMode"));
        // Kubernetes reads `0400` as octal, while YAML 1.2 makes it a string.
        let mode =
            u32::from_str_radix(mode.map_or("644", |mode| mode.as_str().unwrap()), 8).unwrap();
        write_volume(&terminal.path(&mount["mountPath"].as_str().unwrap()[1..]), &files, mode);
    }
}

fn volume_source_files(
    terminal: &HelmTestShell,
    objects: &RenderedManifests,
    source: &Value,
) -> Vec<(String, String)> {
    let secret = source["secret"]["secretName"].as_str().or(source["secret"]["name"].as_str());
    let object = match secret {
        Some(name) => objects.named("Secret", name),
        None => objects.named("ConfigMap", source["configMap"]["name"].as_str().unwrap()),
    };
    let decode = |text: &str| match secret {
        Some(_) => terminal.run(&format!("base64 --decode <<<{text}")),
        None => text.to_owned(),
    };
    let data = object["data"].as_object().into_iter().flatten();
    data.map(|(name, text)| (name.clone(), decode(text.as_str().unwrap()))).collect()
}

/// Uses the kubelet's layout, in which each file is a link through `..data` to a hidden folder.
fn write_volume(dir: &Path, files: &[(String, String)], mode: u32) {
    let version = format!("..{}", jiff::Timestamp::now().as_nanosecond());
    fs::create_dir_all(dir.join(&version)).unwrap();
    for (name, text) in files {
        let file = dir.join(&version).join(name);
        fs::write(&file, text).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(mode)).unwrap();
    }
    symlink(&version, dir.join("..data_tmp")).unwrap();
    fs::rename(dir.join("..data_tmp"), dir.join("..data")).unwrap();
    for (name, _) in files.iter().filter(|(name, _)| !dir.join(name).is_symlink()) {
        symlink(format!("..data/{name}"), dir.join(name)).unwrap();
    }
}

/// Starts the server with the pod's arguments and a token of its service account.
pub(super) fn start_server_as_pod(
    terminal: &HelmTestShell,
    objects: &RenderedManifests,
    kubernetes: &LabKubernetes,
) -> Daemon {
    let pod = objects.pod_spec("StatefulSet");
    assert_eq!(pod["automountServiceAccountToken"], true);
    let account = terminal.path("run/secrets/kubernetes.io/serviceaccount");
    fs::create_dir_all(&account).unwrap();
    let name = &pod["serviceAccountName"];
    let token = terminal.run(&format!("kubectl --namespace quorate create token {name}"));
    fs::write(account.join("token"), token.trim()).unwrap();
    fs::write(account.join("namespace"), "quorate").unwrap();
    fs::copy(kubernetes.dir().join("certs/apiserver.crt"), account.join("ca.crt")).unwrap();

    let args = pod["containers"][0]["args"].as_array().unwrap();
    let args = args.iter().map(|arg| relocate_pod_paths(terminal, arg.as_str().unwrap()));
    let mut server = Daemon::new(args.collect(), terminal.dir.path(), &terminal.path("log"));
    let mount = r#"mount -n --bind run /var/run && exec "$@""#;
    server.set_wrapper(&[
        "unshare",
        "--mount",
        "--propagation=slave",
        "sh",
        "-c",
        mount,
        "sh",
        &program_under_test(),
    ]);
    let url = terminal.run("kubectl config view --output 'jsonpath={.clusters[0].cluster.server}'");
    server.set_env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
    server.set_env("KUBERNETES_SERVICE_PORT", url.rsplit(':').next().unwrap());
    server.start();
    server
}

//! Recognises the pod that this server runs in.
//!
//! An evicted server could not finish its run, and with a local volume it could not start on another node either.

use std::{fs, sync::LazyLock};

use super::list_node_pods;
use crate::kubernetes::{actions::nodes::subject::FetchedObject, objects::validate_object_name};
use quorate_domain::rules::action::{ErrorKind, Failure};

/// The UID of this server's pod. The mount table has it whatever the pod's network, name and service account are.
static OWN_POD_UID: LazyLock<Option<String>> = LazyLock::new(|| {
    Some(pod_uid_in(&fs::read_to_string("/proc/self/mountinfo").ok()?)?.to_owned())
});

/// Finds the UID in the source of `/etc/hosts`, which the kubelet mounts from the pod's directory.
fn pod_uid_in(mountinfo: &str) -> Option<&str> {
    mountinfo.lines().find_map(|line| {
        let mut fields = line.split(' ').skip(3);
        let (source, target) = (fields.next()?, fields.next()?);
        source.strip_suffix("/etc-hosts").filter(|_| target == "/etc/hosts")?.rsplit('/').next()
    })
}

pub(super) fn has_uid(uid: &str) -> bool {
    OWN_POD_UID.as_deref() == Some(uid)
}

/// Fails if this server's pod is on the node.
pub(in crate::kubernetes::actions) async fn ensure_absent_from(
    node: &FetchedObject,
) -> Result<(), Failure> {
    if OWN_POD_UID.is_none() {
        return Ok(());
    }
    let pods = list_node_pods(&node.server, validate_object_name(node.name())?).await?;
    pods.iter().find(|pod| has_uid(&pod.metadata.uid)).map_or(Ok(()), |pod| {
        let message = format!(
            "quorate's own pod {} runs on {}. Move that pod first",
            pod.namespaced_name(),
            node.name()
        );
        Err(Failure::new(ErrorKind::RefusedByGuard, message))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pods_own_mount_counts() {
        let on_node = "90 30 8:1 /var/lib/kubelet/pods/u1/etc-hosts /run/other/etc/hosts rw - ext4 /dev/sda1 rw\n";
        let in_pod = "91 30 8:2 /pods/u2/etc-hosts /etc/hosts rw - ext4 /dev/sda2 rw\n";
        assert_eq!(pod_uid_in(on_node), None);
        assert_eq!(pod_uid_in(&format!("{on_node}{in_pod}")), Some("u2"));
    }
}

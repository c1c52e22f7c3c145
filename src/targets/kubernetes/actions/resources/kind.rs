//! Maps a step's `kind` to an API resource, and refuses the kinds that the general actions must not touch.

use crate::kubernetes::objects::validate_object_name;
use quorate_domain::rules::expr::nearest_name;

/// In an RBAC rule, stands for the group and the resource that a step's `kind` names.
pub(in crate::kubernetes) const NAMED_KIND: &str = "*";

/// The kinds that have a short name: that name, the API group and the resource.
const BUILT_IN_KINDS: &[(&str, &str, &str)] = &[
    ("configmap", "", "configmaps"),
    ("cronjob", "batch", "cronjobs"),
    ("daemonset", "apps", "daemonsets"),
    ("deployment", "apps", "deployments"),
    ("horizontalpodautoscaler", "autoscaling", "horizontalpodautoscalers"),
    ("ingress", "networking.k8s.io", "ingresses"),
    ("job", "batch", "jobs"),
    ("namespace", "", "namespaces"),
    ("node", "", "nodes"),
    ("persistentvolume", "", "persistentvolumes"),
    ("persistentvolumeclaim", "", "persistentvolumeclaims"),
    ("pod", "", "pods"),
    ("poddisruptionbudget", "policy", "poddisruptionbudgets"),
    ("replicaset", "apps", "replicasets"),
    ("resourcequota", "", "resourcequotas"),
    ("service", "", "services"),
    ("statefulset", "apps", "statefulsets"),
    ("storageclass", "storage.k8s.io", "storageclasses"),
];

/// The abbreviations of `kubectl`. They are only suggested, so that each kind has one spelling.
const ABBREVIATIONS: &[(&str, &str)] = &[
    ("cj", "cronjob"),
    ("cm", "configmap"),
    ("deploy", "deployment"),
    ("ds", "daemonset"),
    ("hpa", "horizontalpodautoscaler"),
    ("ing", "ingress"),
    ("ns", "namespace"),
    ("pdb", "poddisruptionbudget"),
    ("pv", "persistentvolume"),
    ("pvc", "persistentvolumeclaim"),
    ("quota", "resourcequota"),
    ("rs", "replicaset"),
    ("sc", "storageclass"),
    ("sts", "statefulset"),
    ("svc", "service"),
];

/// The API groups, with their subgroups, whose objects create and delete machines. Scaling a `MachineDeployment` or a
/// control plane removes nodes and etcd members just as deleting a Machine does.
const MACHINE_GROUPS: [&str; 4] =
    ["cluster.x-k8s.io", "karpenter.sh", "machine.openshift.io", "machine.sapcloud.io"];

/// An API resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kubernetes) struct Resource<'k> {
    /// The API group. Empty for the core group.
    pub(in crate::kubernetes) group: &'k str,
    /// The resource's name in API paths, such as `deployments`.
    pub(in crate::kubernetes) plural: &'k str,
}

impl<'k> Resource<'k> {
    /// Parses a short name such as `deployment`, or `RESOURCE.GROUP`. Secrets have neither form, because a step's
    /// arguments and output are journalled, and the API server quotes a whole object when it rejects a patch.
    pub(in crate::kubernetes) fn parse(kind: &'k str) -> Result<Self, String> {
        if let Some(&(_, group, plural)) = BUILT_IN_KINDS.iter().find(|(name, ..)| *name == kind) {
            return Ok(Self { group, plural });
        }
        if matches!(kind, "secret" | "secrets") {
            return Err("Secrets cannot be read or changed, because their data would be stored with the run".to_owned());
        }
        let parts = kind.split_once('.').filter(|_| validate_object_name(kind).is_ok());
        parts.map(|(plural, group)| Self { group, plural }).ok_or_else(|| {
            let names: Vec<&str> = BUILT_IN_KINDS.iter().map(|(name, ..)| *name).collect();
            let lower = kind.to_ascii_lowercase();
            let meant = ABBREVIATIONS.iter().find(|(short, _)| *short == lower).map(|(_, name)| *name);
            if let Some(meant) = meant.or_else(|| nearest_name(&lower, names.iter().copied())) {
                return format!("{kind:?} is not a known kind. Did you mean {meant:?}?");
            }
            format!(
                "{kind:?} is not a known kind. Write RESOURCE.GROUP, as in certificates.cert-manager.io, or one of {}",
                names.join(", ")
            )
        })
    }

    /// Like `parse`, but also refuses Nodes and Machines.
    pub(super) fn parse_changeable(kind: &'k str) -> Result<Self, String> {
        let resource = Self::parse(kind)?;
        let is_within = |group: &&str| {
            resource
                .group
                .strip_suffix(*group)
                .is_some_and(|sub| sub.is_empty() || sub.ends_with('.'))
        };
        if kind == "node" || MACHINE_GROUPS.iter().any(is_within) {
            return Err(format!(
                "{kind} cannot be patched or scaled, because changes to Nodes and Machines must pass the safety checks. \
                 Use a node action, such as kubernetes.cordon or kubernetes.delete"
            ));
        }
        Ok(resource)
    }
}

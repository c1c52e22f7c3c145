//! Reads a cluster's `kubernetes` section.

use super::{
    conditions,
    host_services::{self, HostServiceMap},
    hosts::NodeTemplateKeys,
};
use crate::config::values::forms::{FILE, PORT};
use quorate_domain::{
    inventory::Kubernetes,
    node::conditions::ConditionTable,
    rules::{
        codes,
        keys::{Keys as _, forms::Form as _, keys},
        yaml::{
            Node,
            read::{DiagnosticSink, first_line_span},
        },
    },
};

keys! {
    pub(super) struct KubernetesKeys<'n> {
        access: AccessKeys<'n> = flatten();
        /// The port on which each control plane's API server listens. Default: the kubeconfig's port if it points at a
        /// control plane, otherwise 6443.
        api_port: Option<u32> = optional(PORT);
        /// How to reach the worker nodes that `hosts` does not list. If omitted, they are repaired through the API
        /// only.
        nodes: Option<&'n Node> = optional(NodeTemplateKeys::schema);
        /// Changes to the default remedies for node conditions, by condition type, such as `KernelDeadlock: replace`.
        /// `Ready` is not allowed.
        conditions: Option<ConditionTable> = optional(parsed(conditions::schema, conditions::read));
        /// The management cluster, if Cluster API or Argo CD manages this cluster from another one.
        management: Option<Kubernetes> = optional(parsed(AccessKeys::schema, |node, sink| {
            read_api_access(AccessKeys::read(node, sink)?, node, sink)
        }));
        /// The systemd units and static pod manifests for all hosts. Set this if `kubelet`, `runtime`, `api_server`,
        /// `controller_manager` or `scheduler` differs from the kubeadm default.
        services: Option<HostServiceMap> = optional(host_services::SERVICES);
    }

    pub(super) struct AccessKeys<'n> {
        /// The kubeconfig file for the cluster.
        kubeconfig: Option<&'n Node> = optional(Unread(FILE));
        /// The kubeconfig context to use. Required if the file has several.
        context: Option<String> = optional(TEXT);
        /// Whether quorate runs in a pod of the cluster and uses that pod's service account.
        in_cluster: bool = or(BOOL, false);
    }
}

/// The parsed `kubernetes` section.
#[derive(Debug, Default)]
pub(super) struct KubernetesSection<'n> {
    pub(super) way: Option<Kubernetes>,
    pub(super) management: Option<Kubernetes>,
    pub(super) api_port: Option<u16>,
    /// The services that override the defaults on all hosts.
    pub(super) services: Option<HostServiceMap>,
    pub(super) conditions: ConditionTable,
    /// `nodes`, which needs the cluster's other settings.
    pub(super) template_at: Option<&'n Node>,
}

pub(super) fn read<'n>(
    node: &'n Node,
    sink: &mut DiagnosticSink<'_>,
) -> Option<KubernetesSection<'n>> {
    let keys = KubernetesKeys::read(node, sink)?;
    Some(KubernetesSection {
        way: read_api_access(keys.access, node, sink),
        api_port: keys.api_port.and_then(|port| u16::try_from(port).ok()),
        management: keys.management,
        services: Some(keys.services.unwrap_or_default()),
        conditions: keys.conditions.unwrap_or_default(),
        template_at: keys.nodes,
    })
}

/// How to reach an API server: `{kubeconfig: F, context: C}` or `{in_cluster: true}`. `map` has these keys.
fn read_api_access(
    keys: AccessKeys<'_>,
    map: &Node,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Kubernetes> {
    let (file, context) = (keys.kubeconfig, map.get("context"));
    let way = match (file, context, keys.in_cluster) {
        (None, None, true) => return Some(Kubernetes::InCluster),
        (Some(file), _, false) => {
            Kubernetes::Kubeconfig { file: FILE.read(file, sink)?, context: keys.context }
        }
        (Some(_), _, true) | (None, Some(_), true) | (None, _, false) => {
            let message = "expected exactly one of `kubeconfig` and `in_cluster: true`";
            let help = "set `{kubeconfig: FILE}`, with `context: NAME` if the file has several contexts; use \
                `{in_cluster: true}` if quorate runs in a pod of this cluster";
            sink.add_help(
                &codes::MISSING_KEY,
                &first_line_span(sink.text(), &map.span),
                message,
                help,
            );
            return None;
        }
    };
    let Some(file) = file.filter(|_| kubeconfig_exists(&way)) else { return Some(way) };
    let span = &context.unwrap_or(file).span;
    match quorate_targets::validate_kubeconfig(&way) {
        Ok(None) => {}
        Ok(Some(why)) => {
            let message = format!("quorate cannot use this kubeconfig here: {why}");
            let help = "quorate supports tokens, client certificates, `auth-provider: oidc`, and non-interactive \
                `exec` plugins that are installed where `quorate serve` runs";
            sink.add_help(&codes::UNSUPPORTED_KUBECONFIG, span, message, help);
        }
        Err(why) => {
            let message = format!("invalid kubeconfig: {why}");
            let help = "check that `kubectl --kubeconfig FILE --context NAME get nodes` works";
            sink.add_help(&codes::BAD_KUBECONFIG, span, message, help);
        }
    }
    Some(way)
}

/// Whether the kubeconfig file exists. A missing one has already been reported.
fn kubeconfig_exists(way: &Kubernetes) -> bool {
    matches!(way, Kubernetes::Kubeconfig { file, .. } if file.is_file())
}

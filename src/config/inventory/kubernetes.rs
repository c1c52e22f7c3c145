//! Reads a cluster's `kubernetes` section.

use super::{
    conditions,
    host_services::{self, HostServiceMap},
};
use crate::config::values::field::BaseDir;
use quorate_domain::{
    inventory::Kubernetes,
    node::conditions::ConditionTable,
    rules::{
        codes,
        yaml::{
            Node,
            read::{DiagnosticSink, MapReader, boolean, count, first_line_span, text},
        },
    },
};

/// The values of `api_port`.
pub(in crate::config) const PORT_RANGE: std::ops::RangeInclusive<u32> = 1..=65_535;

/// The parsed `kubernetes` section.
#[derive(Debug, Default)]
pub(in crate::config) struct KubernetesSection {
    pub(in crate::config) way: Option<Kubernetes>,
    pub(in crate::config) management: Option<Kubernetes>,
    pub(in crate::config) api_port: Option<u16>,
    /// The services that override the defaults on all hosts.
    pub(in crate::config) services: Option<HostServiceMap>,
    pub(in crate::config) conditions: ConditionTable,
}

/// Reads a cluster's `kubernetes` section. The section, and its optional `management` subsection, must each say how to
/// reach an API server: `{kubeconfig: F, context: C}` or `{in_cluster: true}`.
pub(in crate::config) fn read(
    node: &Node,
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> KubernetesSection {
    let Some(mut fields) = MapReader::of(node, sink) else { return KubernetesSection::default() };
    let services = fields.get("services").map(|node| host_services::read(node, sink));
    let conditions = fields.get("conditions").map(|node| conditions::read(node, sink));
    fields.get("nodes"); // `hosts::read_node_template` reads it.
    let management = fields.get("management").and_then(|node| MapReader::of(node, sink));
    let management = management.and_then(|fields| read_api_access(fields, folder, sink));
    let api_port = fields.get("api_port").and_then(|node| count(node, &PORT_RANGE, sink));
    let api_port = api_port.and_then(|port| u16::try_from(port).ok());
    KubernetesSection {
        way: read_api_access(fields, folder, sink),
        api_port,
        management,
        services: Some(services.unwrap_or_default()),
        conditions: conditions.unwrap_or_default(),
    }
}

fn read_api_access(
    mut fields: MapReader<'_>,
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Kubernetes> {
    let [file, context, in_cluster] =
        ["kubeconfig", "context", "in_cluster"].map(|key| fields.get(key));
    let span = fields.span.clone();
    fields.finish(sink);
    let in_cluster = in_cluster.and_then(|node| boolean(node, sink)).unwrap_or_default();
    let way = match (file, context, in_cluster) {
        (None, None, true) => return Some(Kubernetes::InCluster),
        (Some(file), context, false) => Kubernetes::Kubeconfig {
            file: folder.read_file_path(file, sink)?,
            context: context.and_then(|node| text(node, sink)).map(str::to_owned),
        },
        (Some(_), _, true) | (None, Some(_), true) | (None, _, false) => {
            let message = "expected exactly one of `kubeconfig` and `in_cluster: true`";
            let help = "set `{kubeconfig: FILE}`, with `context: NAME` if the file has several contexts; use \
                `{in_cluster: true}` if quorate runs in a pod of this cluster";
            sink.add_help(&codes::MISSING_KEY, &first_line_span(sink.text(), &span), message, help);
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

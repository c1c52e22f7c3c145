//! Reads the units and static pods of host services other than etcd.

use std::{collections::BTreeMap, ops::Range};

use super::service::{SYSTEMD_UNIT, read_unit_name};
use crate::config::values::{field::read_host_path, forms::HOST_PATH};
use quorate_domain::{
    base::id::HostName,
    host::{API_SERVER, KUBELET, RUNTIME},
    inventory::{Host, HostService, Member, Service},
    rules::{
        codes,
        form::ValueSchema,
        keys::forms::{Either, Form as _, Parsed, parsed},
        yaml::{
            Node,
            read::{DiagnosticSink, MapReader, NamingConvention},
        },
    },
};

/// The control plane services, with kubeadm's names for their manifests.
const CONTROL_PLANE_SERVICES: [(&str, &str); 3] = [
    (API_SERVER, "kube-apiserver"),
    ("controller_manager", "kube-controller-manager"),
    ("scheduler", "kube-scheduler"),
];

/// A host's services, keyed by the names that playbooks use.
pub(in crate::config) type HostServiceMap = BTreeMap<String, HostService>;

pub(super) const SERVICES: Parsed<HostServiceMap, fn() -> ValueSchema> = parsed(
    || {
        ValueSchema::map_with_named_keys(
            NamingConvention::Snake,
            Either(SYSTEMD_UNIT, HOST_PATH).schema(),
        )
    },
    read,
);

/// Reads `{kubelet: kubelet.service, api_server: /etc/kubernetes/manifests/kube-apiserver.yaml}`.
fn read(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<HostServiceMap> {
    let mut fields = MapReader::of(node, sink)?;
    let mut services = HostServiceMap::new();
    for (key, value) in fields.take_remaining() {
        NamingConvention::Snake.check(&key.name, &key.span, sink);
        let is_path = value.as_str().is_some_and(|text| text.starts_with('/'));
        let service = if is_path {
            read_host_path(value, "", sink).map(HostService::Pod)
        } else {
            read_unit_name(value, "", sink).map(HostService::Unit)
        };
        services.extend(service.map(|service| (key.name.clone(), service)));
    }
    Some(services)
}

/// A host's default services, as kubeadm and the distribution packages install them.
fn default_services(host: &Host) -> HostServiceMap {
    let unit = |name: &str| HostService::Unit(name.to_owned());
    let pod = |name| HostService::Pod(format!("/etc/kubernetes/manifests/{name}.yaml").into());
    let node = [(KUBELET, unit("kubelet.service")), (RUNTIME, unit("containerd.service"))];
    let plane = CONTROL_PLANE_SERVICES.map(|(name, file)| (name, pod(file)));
    let plane = plane.into_iter().filter(|_| host.control_plane);
    node.into_iter().chain(plane).map(|(name, service)| (name.to_owned(), service)).collect()
}

/// Fills in each host's services. The host's own settings override `common`, which overrides the defaults.
pub(super) fn fill_host_services<'h>(
    hosts: impl Iterator<Item = &'h mut Host>,
    common: &HostServiceMap,
) {
    for host in hosts {
        let mut all = default_services(host);
        let own = std::mem::take(&mut host.services);
        let is_here = |name: &String| {
            host.control_plane || CONTROL_PLANE_SERVICES.iter().all(|(own, _)| own != name)
        };
        let common = common.iter().filter(|(name, _)| is_here(name));
        all.extend(common.map(|(name, service)| (name.clone(), service.clone())));
        all.extend(own);
        host.services = all;
    }
}

/// Rejects a host service that also runs an etcd member. Restarting it under that name would bypass etcd's safety
/// checks.
pub(in crate::config) fn reject_etcd_services(
    hosts: &BTreeMap<HostName, Host>,
    members: &[Member],
    span: &Range<usize>,
    sink: &mut DiagnosticSink<'_>,
) {
    for member in members {
        let (own, called) = match &member.service {
            Service::Command(_) | Service::StatefulSet(_) | Service::External => continue,
            Service::Systemd(unit) => (HostService::Unit(unit.name.clone()), unit.name.clone()),
            Service::StaticPod(file) => {
                (HostService::Pod(file.clone()), file.display().to_string())
            }
        };
        let services = hosts.get(&member.host).map(|host| &host.services);
        let twice = services.into_iter().flatten().find(|(_, service)| **service == own);
        if let Some((name, _)) = twice {
            let message = format!(
                "the service `{name}` of {} is {called}, which also runs etcd member {}",
                member.host, member.name
            );
            let help = "use a different unit or manifest; restarting etcd as a host service would bypass its safety checks";
            sink.add_help(&codes::NOT_UNIQUE, span, message, help);
        }
    }
}

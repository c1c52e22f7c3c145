//! Answers a cell's probes at once, for simulations that run without an engine.

use futures::FutureExt as _;

use super::{FakeTarget, discovery::limit_to_endpoints, look};
use quorate_domain::{
    base::time::Time,
    cell::{
        effect::NodeProbeRequest,
        input::{EtcdProbeResult, Input, NodeProbeResult},
    },
};

impl FakeTarget {
    /// The result of a full etcd probe.
    pub fn answer_etcd_probe(&self, now: Time) -> Input {
        let world = self.lock_model();
        Input::EtcdProbed(Box::new(EtcdProbeResult {
            began: now,
            evidence: limit_to_endpoints(&world, look::probe_cluster(&world, now)),
            is_shallow: false,
            prometheus_max: None,
            tools: Some(Ok(look::installed_tools(&world))),
        }))
    }

    /// The result of a probe of the API servers and nodes. The API server must not be set to hang.
    pub fn answer_node_probe(&self, request: &NodeProbeRequest, now: Time) -> Input {
        let probed = self.probe_kubernetes(request.list_leases, || now).now_or_never();
        Input::NodesProbed(probed.map(|(servers, nodes)| {
            let hosts = self.probe_hosts(&request.hosts, now);
            let pods = request.pods.iter().map(|node| (node.clone(), self.pods_on(node.as_str())));
            Box::new(NodeProbeResult { began: now, servers, nodes, hosts, pods: pods.collect() })
        }))
    }
}

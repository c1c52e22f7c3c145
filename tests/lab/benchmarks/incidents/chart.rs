//! A fault of a kubeadm cluster that has only the chart: no SSH, no monitoring and no pager.

use std::time::Instant;

use super::{Case, await_start_signal, report_duration, report_figure};
use crate::{
    harness::{HostNamespaces, Machines, eventually},
    operations::helm::kubeadm::cluster::KubeadmCluster,
};

pub(super) fn member_destroyed(case: &Case, hosts: &HostNamespaces) {
    let machines = Machines::boot_for_containers(hosts);
    let cluster = KubeadmCluster::with_repairable_members(&machines, "");
    report_figure("started", "1");
    report_figure("ready", "1");
    await_start_signal();
    cluster.break_member(2, "rm -r /var/lib/etcd/member");
    let (began, mut decisions) = (Instant::now(), 0);
    eventually(case.limit, "there are three healthy voters", || {
        decisions += cluster.approve_requests(&["etcd-replace-member"]);
        decisions > 0 && cluster.has_three_voters()
    });
    report_duration("took_ms", began.elapsed());
    report_figure("decisions", &decisions.to_string());
    report_figure("announced_ms", "0");
    report_figure("pages", "0");
}

//! Checks the list of actions and the invariants of their specs.

use super::*;
use quorate_domain::rules::action::{ActionSpec, ArgSpec, ChangeScope};

/// Formats an action's spec on one line.
fn format_spec(row: &ActionSpec) -> String {
    let mark = |arg: &ArgSpec| if arg.required { "" } else { "?" };
    let args: Vec<String> =
        row.args.iter().map(|arg| format!("{}{}", arg.name, mark(arg))).collect();
    let flags = [
        (row.has_no_rollback, " final"),
        (row.takes_member_out_of_service, " quiesces"),
        (row.returns_member_to_service, " releases"),
        (row.builds_cluster, " builds"),
        (row.promotes, " promotes"),
        (row.fences, " fences"),
        (row.selects_survivor, " chooses"),
        (row.verifies_data, " proves"),
    ];
    let flags: String = flags.iter().filter(|(on, _)| *on).map(|(_, word)| *word).collect();
    let changes = row.changes.label();
    format!("{}({}) {changes}; {:?}{flags}", row.name, args.join(", "), row.on_resume)
}

const EXPECTED_SPECS: &[&str] = &[
    "alertmanager.expire() own files; Rerun",
    "alertmanager.silence(alerts, minutes?) own files; Rerun",
    "escalate(text) nothing; Rerun",
    "etcd.assess() nothing; Rerun",
    "etcd.check_data(member) own files; Rerun",
    "etcd.choose_survivor(among, unread?) nothing; Rerun chooses",
    "etcd.claim(given_up?) own files; Rerun",
    "etcd.compact(keep?) store; Rerun",
    "etcd.compare(cluster_id?, ids?, members?, sentinel_on?) nothing; Rerun proves",
    "etcd.compare_hashes(ignore?) nothing; Rerun",
    "etcd.data_copy(member, to, from?) own files; Rerun",
    "etcd.data_in(member, from) data; Probe quiesces",
    "etcd.data_out(member, to) data; Probe quiesces fences",
    "etcd.defragment(member, id?, wait_for?) store; Rerun",
    "etcd.diagnose() nothing; Rerun",
    "etcd.disarm_alarm(alarm) store; Rerun",
    "etcd.discard_prepared(member) own files; Rerun",
    "etcd.download_backup(member, backup?) own files; Rerun",
    "etcd.drill(member, voters) own files; Rerun",
    "etcd.find_corrupt() nothing; Rerun",
    "etcd.keep_backup(member, snapshot) own files; Rerun",
    "etcd.keep_state(member) own files; Rerun",
    "etcd.key_usage(member) nothing; Rerun",
    "etcd.list_backups(member) nothing; Rerun",
    "etcd.load_snapshot(member, file) own files; Rerun",
    "etcd.log(member) nothing; Rerun",
    "etcd.may_force(member) nothing; Rerun",
    "etcd.may_start(member, voters, logs, running, serving, hanging?, down, whole, heeded) nothing; Rerun",
    "etcd.member_add_learner(member, peers?) membership; Probe",
    "etcd.member_promote(id) membership; Probe promotes",
    "etcd.member_remove(id, live?) membership; Probe final",
    "etcd.move_leader(member, among?, wait_for?) store; Rerun",
    "etcd.prepare_restore(member, snapshot, bump, peers?) own files; Rerun",
    "etcd.prune_backups(member) own files; Rerun",
    "etcd.restore(member, snapshot, to, bump, peers?, by?) own files; Rerun builds",
    "etcd.save_backup(member, from?) own files; Rerun",
    "etcd.scratch_start(member) own files; Probe",
    "etcd.scratch_stop(member) own files; Rerun",
    "etcd.snapshot(member, of?) own files; Rerun",
    "etcd.space() nothing; Rerun",
    "etcd.take_backup(member, backup?) own files; Rerun",
    "etcd.try_backup(member, against?) own files; Rerun",
    "etcd.try_write() nothing; Rerun",
    "etcd.unclaim() own files; Rerun",
    "etcd.upload_backup(member, backup?) own files; Rerun",
    "etcd.verify_snapshot(member, snapshot) own files; Rerun",
    "host.certificates.inspect(member) nothing; Rerun",
    "host.certificates.renew(member) service; Rerun",
    "host.file.free_space(member, database?) nothing; Rerun",
    "host.logs(host) nothing; Rerun",
    "host.protection(host) nothing; Rerun",
    "host.reboot(host) service; Rerun",
    "host.run(host, argv, changes, expect_code?) data; Park",
    "host.service.await_ready(host, service) nothing; Rerun",
    "host.service.diagnose(host, service) nothing; Rerun",
    "host.service.halt(host, service) service; Rerun",
    "host.service.kill(member) service; Rerun quiesces fences",
    "host.service.look(member) nothing; Rerun",
    "host.service.mask(member, hung?) service; Rerun quiesces fences",
    "host.service.reset_args(member) service; Rerun",
    "host.service.restart(host, service) service; Probe",
    "host.service.set_args(member, args) service; Rerun",
    "host.service.start(member, masked?, disabled?, beside?, ended_by?) service; Probe releases",
    "host.service.stop(member) service; Probe quiesces fences",
    "host.service.unmask(member, whose?, blank?, hung?) service; Rerun",
    "host.static_pod.move_in(host, service) service; Probe",
    "host.static_pod.move_out(host, service) service; Probe",
    "http.request(method, url, query?, headers?, headers_from?, body?, body_from?, json?, changes, expect?, ca_file?, cert_file?, key_file?) data; Park",
    "kubernetes.apply(file, sha256, conflicts?, diff) nodes; Rerun",
    "kubernetes.await_pods_gone(node, uid?) nothing; Rerun",
    "kubernetes.check_drain(node, allow?) nothing; Rerun",
    "kubernetes.check_healers(node, despite?) nothing; Rerun",
    "kubernetes.cordon(node, uid?) nodes; Rerun",
    "kubernetes.delete(what, node, uid?) nodes; Probe final",
    "kubernetes.delete_jobs(namespace, selector?, field_selector?, names?, state?, older_than?) nodes; Rerun",
    "kubernetes.delete_pods(namespace, selector?, field_selector?, names?, state?, older_than?) nodes; Rerun",
    "kubernetes.diff(file, sha256, conflicts?) nothing; Rerun",
    "kubernetes.drain(node, uid?, allow?, approved?, overdue?) nodes; Rerun",
    "kubernetes.events(kind, namespace?, name) nothing; Rerun",
    "kubernetes.evict(namespace, name, allow?) nodes; Rerun",
    "kubernetes.forget_node(host, name, only?) nodes; Rerun final",
    "kubernetes.get(kind, namespace?, name) nothing; Rerun",
    "kubernetes.list(kind, namespace?, selector?, field_selector?, names?, state?, older_than?, fields?) nothing; Rerun",
    "kubernetes.logs(namespace, name, container?, lines?, instance?) nothing; Rerun",
    "kubernetes.network(also?) nothing; Rerun",
    "kubernetes.node(host, name) nothing; Rerun",
    "kubernetes.patch(kind, namespace?, name, patch?, restore?) nodes; Rerun",
    "kubernetes.pause_gitops(kind, namespace, name) nodes; Rerun",
    "kubernetes.pause_healers(node, uid?, despite?) nodes; Rerun",
    "kubernetes.pause_health_checks(despite?) nodes; Rerun",
    "kubernetes.resume_gitops() nodes; Rerun",
    "kubernetes.resume_healers(node) nodes; Rerun",
    "kubernetes.resume_health_checks() nodes; Rerun",
    "kubernetes.rollout_restart(kind, namespace, name) nodes; Rerun",
    "kubernetes.rollout_undo(kind, namespace, name, to_revision?) nodes; Rerun",
    "kubernetes.run_job(namespace, image, argv?, env?, changes, container?, pod?) data; Park",
    "kubernetes.scale(kind, namespace?, name, replicas) nodes; Rerun",
    "kubernetes.taint(node, key, value?, effect, uid?, off?) nodes; Rerun",
    "kubernetes.uncordon(node) nodes; Rerun",
    "kubernetes.untaint(node, key, value?, effect) nodes; Rerun",
    "notify(text, severity?, channel?) nothing; Rerun",
    "power.off(host, shutdown?) service; Rerun",
    "power.on(host) service; Rerun",
    "power.status(host) nothing; Rerun",
    "prometheus.query(query) nothing; Rerun",
    "statefulset.close() own files; Rerun",
    "statefulset.hold(member?) service; Rerun",
    "statefulset.look(around?, member?) nothing; Rerun",
    "statefulset.open(member) own files; Rerun",
    "statefulset.release() service; Rerun",
    "statefulset.renew(member) service; Rerun",
    "statefulset.reset_args() service; Rerun",
    "statefulset.set_args(initial_cluster) service; Rerun",
    "statefulset.start(member, beside?, state?) service; Rerun releases",
    "statefulset.stop(member) service; Rerun quiesces fences",
];

#[test]
fn catalogue_matches_golden_list() {
    let rows: Vec<String> = catalogue().values().map(format_spec).collect();
    assert_eq!(rows, EXPECTED_SPECS);
}

#[test]
fn chooses_and_proves_flags_are_unique() {
    let all = catalogue();
    assert_eq!(all.values().filter(|row| row.selects_survivor).count(), 1);
    assert_eq!(all.values().filter(|row| row.verifies_data).count(), 1);
}

#[test]
fn every_action_spec_is_complete() {
    let all = catalogue();
    for row in all.values() {
        assert!(row.help.ends_with('.'), "{} has no sentence", row.name);
        assert!(
            row.args.iter().all(|arg| arg.help.ends_with('.')),
            "{}: an argument lacks help",
            row.name
        );
        assert!(row.timeout >= std::time::Duration::from_secs(30), "{}", row.name);
        assert!(row.undo.is_none_or(|undo| all.contains_key(undo)), "{}: no such undo", row.name);
        let reads = row.changes == ChangeScope::Nothing;
        assert!(
            !(reads && (row.fences || row.takes_member_out_of_service || row.has_no_rollback)),
            "{}",
            row.name
        );
        assert!(
            !(row.selects_survivor || row.verifies_data) || reads,
            "{} judges what it changed",
            row.name
        );
        assert!(
            !row.fences || row.takes_member_out_of_service,
            "{} fences what it does not quiesce",
            row.name
        );
        let asks = row.name.starts_with("kubernetes.");
        assert_eq!(asks, !row.permissions.is_empty(), "{}: what may it ask of the API?", row.name);
        let dry_runs = [
            ("kubernetes.diff", "kubernetes.apply"),
            ("kubernetes.check_drain", "kubernetes.drain"),
        ];
        if let Some((_, real)) = dry_runs.into_iter().find(|(name, _)| *name == row.name) {
            assert_eq!(row.permissions, all[real].permissions, "a dry run needs the same rights");
            continue;
        }
        let writes = row.permissions.iter().flat_map(|rule| rule.verbs);
        let writes = writes.filter(|verb| !["get", "list", "watch"].contains(verb)).count() > 0;
        assert!(!asks || writes != reads, "{}: its verbs are not what it changes", row.name);
    }
}

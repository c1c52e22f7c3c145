//! The random fault campaign on real etcd. `docs/development/fault-campaign.md` describes the method, and `tests/campaign` runs a
//! range of seeds.

mod checker;
mod clients;
mod deployment;
mod driver;
mod faults;
mod operator;
mod plan;
mod seeds;

use std::fmt::Display;

use jiff::Timestamp;

use self::{
    clients::Clients,
    deployment::Deployment,
    driver::Driver,
    faults::FaultInjector,
    plan::{Plan, Store},
};
use crate::{
    harness::{EtcdInstallKind, HostNamespaces, LabEtcdBuilder, Machines},
    replicas::postgres::TestPostgres,
};

/// Runs a plan as the test named `test`, and fails if the checker finds a violation.
fn run_plan(test: &str, plan: &Plan) {
    HostNamespaces::run_test(plan.size, test, |hosts| {
        eprint!("{plan}");
        let machines = Machines::boot_all(hosts);
        let etcd = LabEtcdBuilder::with_members(plan.size)
            .by_systemd(EtcdInstallKind::Debian, &machines)
            .start();
        let faults = FaultInjector::new(&machines, &etcd);
        if let Some(host) = plan.unlisted_host() {
            faults.withhold_member(&etcd, host);
        }
        let database = (plan.store == Store::Postgres).then(TestPostgres::start);
        let mut deployment = Deployment::start(plan, &etcd, &machines, database.as_ref());
        let (history, outcome) = Clients::write_during(hosts, &etcd, |clients| {
            Driver::new(&etcd, &mut deployment, clients, faults).run(plan)
        });
        let violations: Vec<String> =
            history.violations().iter().map(ToString::to_string).collect();
        assert!(violations.is_empty(), "{}\n{}", violations.join("\n"), deployment.diagnosis());
        eprintln!(
            "{} writes acknowledged, {} lost, {} loss records",
            history.writes.len(),
            history.missing_writes().count(),
            history.losses.len()
        );
        // `tests/campaign` reads this line.
        eprintln!("outcome: {outcome}");
    });
}

/// Prints an event with the time, so that it can be matched with the logs of quorate and etcd.
fn log_event(event: impl Display) {
    eprintln!("{:.3} {event}", Timestamp::now());
}

/// The wall-clock time in milliseconds since the Unix epoch.
fn now_millis() -> i64 {
    Timestamp::now().as_millisecond()
}

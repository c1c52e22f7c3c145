//! Eight of 30 nodes die, one of them with its power controller. The operator does only what `quorate why` says.

use std::{fs, thread, time::Duration};

use jiff::Timestamp;
use serde_json::json;

use super::{
    Deployment, POLL_INTERVAL,
    nodes::{PowerControl, Workload, with_nodes},
    text_of,
};
use crate::{
    harness::{HostNamespaces, LabQuorate, eventually},
    steps::CLUSTER,
};

const STAGE_TIMEOUT: Duration = Duration::from_mins(10);

const SHORT_TIMERS: &str = "
apiVersion: quorate/v1
kind: Override
metadata: {name: short-timers, description: For a test.}
spec:
  response: node-not-ready
  grace: {for: 20s, samples: 3}
  guards: {tolerance: 0s, cooldown: 10s}
  approval: {timeout: 1m}
  return_to_service: 20s
";

/// Restarts the server with [`SHORT_TIMERS`].
pub(super) fn shorten_timers(quorate: &mut LabQuorate) {
    fs::write(quorate.path("timers.yaml"), SHORT_TIMERS).unwrap();
    quorate.edit_config(|config| config["rules"] = json!(["builtin", "timers.yaml"]));
    quorate.kill9();
    quorate.start();
}

/// Runs the commands that `quorate why SUBJECT` gives to approve, attest or review something.
fn follow_why(deployment: &Deployment, subject: &str) {
    for line in deployment.quorate.cli(&["why", subject]).stdout.lines() {
        let Some((_, command)) = line.split_once(": quorate ") else { continue };
        let words: Vec<_> = command.split_whitespace().collect();
        match words[0] {
            "approve" | "attest" => eprint!("{}", deployment.quorate.cli(&words).stderr),
            "why" if subject == CLUSTER => follow_why(deployment, words[1]),
            _ => {}
        }
    }
}

fn open_requests(deployment: &Deployment) -> Vec<String> {
    let runs = deployment.list("runs?state=awaiting_approval");
    runs.iter().map(|run| text_of(&run["id"]).to_owned()).collect()
}

/// Kills the machines, calls `meanwhile` once each has a request, moves their pods and brings the machines back.
fn lose_and_recover(
    workload: &Workload<'_>,
    deployment: &mut Deployment,
    victims: &[String],
    meanwhile: impl FnOnce(&mut Deployment),
) {
    let await_stage = |what: &str, is_done: &dyn Fn() -> bool| {
        eventually(STAGE_TIMEOUT, what, || {
            thread::sleep(POLL_INTERVAL);
            is_done()
        });
    };
    let pods = workload.running_pods().len();
    workload.set_controller_dead(&victims[0], true);
    for node in victims {
        workload.kill_machine(node);
    }
    await_stage("every node has a request", &|| open_requests(deployment).len() == victims.len());
    meanwhile(deployment);
    await_stage("every pod runs elsewhere", &|| {
        follow_why(deployment, CLUSTER);
        workload.running_pods().values().filter(|node| !victims.contains(node)).count() == pods
    });
    workload.set_controller_dead(&victims[0], false);
    for node in victims {
        workload.boot_machine(node);
    }
    await_stage("nothing is left behind", &|| {
        // The agent of a simulated machine stays unreachable after its boot, which can fail the `host` check.
        let is_settled = deployment.list("clusters").first().is_some_and(|cluster| {
            cluster["problems"].as_array().unwrap().iter().all(|it| it["kind"] == "check_failed")
        });
        victims.iter().all(|node| workload.is_clean(node)) && is_settled
    });
}

#[test]
#[ignore = "tier: full"]
fn rack_is_repaired_twice() {
    HostNamespaces::run_test(1, "benchmarks::incidents::rack::rack_is_repaired_twice", |_| {
        with_nodes(30, PowerControl::Present, |workload, deployment| {
            shorten_timers(&mut deployment.quorate);
            let victims = workload.victims(8);
            lose_and_recover(workload, deployment, &victims, |deployment| {
                let first = open_requests(deployment);
                let expiry = || {
                    let runs = deployment.list("runs?state=awaiting_approval");
                    let times = runs.iter().map(|run| text_of(&run["ask"]["until"]).parse());
                    times.collect::<Result<Vec<Timestamp>, _>>().unwrap().into_iter().max()
                };
                let first_expiry = expiry().unwrap();
                eventually(STAGE_TIMEOUT, "the requests' first timeout has passed", || {
                    Timestamp::now() > first_expiry
                });
                assert_eq!(open_requests(deployment), first);
                deployment.quorate.kill9();
                deployment.quorate.start();
            });
            // The scheduler moves no pod back, so the second outage needs others.
            workload.reschedule_pods_onto(&victims);
            lose_and_recover(workload, deployment, &victims, |_| {});
        });
    });
}

//! The example of docs/operate/policy.md, on real etcd and a real API server.

use std::{fs, thread, time::Duration};

use serde_json::{Value, json};

use super::{
    POLL_INTERVAL,
    nodes::{PowerControl, with_nodes},
    rack::shorten_timers,
    text_of,
};
use crate::{
    harness::{GENEROUS_TIMEOUT, HostNamespaces, eventually, repo_path},
    steps::CLUSTER,
};

/// The page's first example, with a window that is always open.
fn documented_settings() -> Value {
    let page = fs::read_to_string(repo_path("docs/operate/policy.md")).unwrap();
    let example = page.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap();
    assert!(example.lines().count() <= 6, "{example}");
    serde_yaml::from_str(&example.replace("02:00", "00:00").replace("05:00", "24:00")).unwrap()
}

#[test]
#[ignore = "tier: full"]
fn documented_policy_fences_asks_and_defragments() {
    let name = "benchmarks::incidents::policy::documented_policy_fences_asks_and_defragments";
    HostNamespaces::run_test(1, name, |_| {
        with_nodes(8, PowerControl::Present, |workload, deployment| {
            let victims = workload.victims(2);
            let (web, database) = (&victims[0], &victims[1]);
            workload.label_node(web, &json!({"pool": "web"}));
            workload.label_node(database, &json!({"pool": "web", "role": "database"}));
            workload.etcd.fragment_database("m1", 100);
            deployment.quorate.edit_config(|config| {
                config["clusters"][0]["etcd"] =
                    json!({"endpoints": [workload.etcd.member("m1").client]});
                let settings = documented_settings().as_object().unwrap().clone();
                config["clusters"][0].as_object_mut().unwrap().extend(settings);
            });
            shorten_timers(&mut deployment.quorate);

            let await_run = |playbook: &str, node: &str, is_meant: fn(&Value) -> bool| {
                eventually(Duration::from_mins(5), &format!("{playbook} {node}"), || {
                    thread::sleep(POLL_INTERVAL);
                    deployment.list("runs").iter().any(|run| {
                        let run = &deployment
                            .quorate
                            .get(&format!("runs/{}", text_of(&run["id"])))
                            .json();
                        run["playbook"] == playbook
                            && (node.is_empty() || run["params"]["node"] == node)
                            && is_meant(run)
                    })
                });
            };
            await_run("etcd-defragment", "", |run| run["state"] == "succeeded");
            let (size, used) = workload.etcd.database_bytes("m1");
            assert!(size < used / 10 * 12, "{used} of {size} bytes are in use");

            let unmatched =
                || deployment.quorate.cli(&["doctor", CLUSTER]).stdout.contains("No node matches");
            assert!(!unmatched());
            workload.label_node(database, &json!({"role": null}));
            eventually(GENEROUS_TIMEOUT, "doctor warns of the selector", unmatched);
            workload.label_node(database, &json!({"role": "database"}));

            workload.kill_machine(web);
            workload.kill_machine(database);
            await_run("node-fence", database, |run| run["state"] == "awaiting_approval");
            await_run("node-fence", web, |run| run["state"] == "running");
            eventually(Duration::from_mins(5), "the web node's pods move", || {
                thread::sleep(POLL_INTERVAL);
                workload.running_pods().values().all(|node| node != web)
            });
            assert!(workload.running_pods().values().any(|node| node == database));
            assert!(deployment.list("runs").iter().all(|run| run["approval"].is_null()));
        });
    });
}

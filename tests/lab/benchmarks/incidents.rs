//! Measures what a user waits for after a fault, with the shipped timers and a stock monitoring stack.
//!
//! `benches/incidents` runs one process for each case. `QUORATE_LAB_SERVER` can name an older release, so the
//! configuration comes from that program's own `init`.

use std::{
    collections::BTreeMap,
    env,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use super::{report_duration, report_figure};
use crate::{
    deployment::{Deployment, POLL_INTERVAL, text_of},
    harness::HostNamespaces,
};

mod chart;
mod fleet;
mod members;
mod nodes;
mod peer;
mod policy;
mod rack;

const TEST: &str = "benchmarks::incidents::of_one_case";
/// Pages are counted this long after the end of a case: a scrape, an evaluation, a rule's `for` and the group wait.
const PAGE_DELAY: Duration = Duration::from_secs(150);

/// Times each approval request until the pager next announces one, or it is answered.
#[derive(Default)]
struct AnnouncementTimer {
    /// When each run's request was first seen, and how long it waited.
    requests: BTreeMap<String, (Instant, Option<Duration>)>,
    announcements: usize,
}

impl AnnouncementTimer {
    fn poll(&mut self, deployment: &Deployment) {
        let count = deployment.announcement_count();
        for run in deployment.list("runs").iter().filter(|run| run["ask"].is_object()) {
            let (seen, waited) =
                self.requests.entry(text_of(&run["id"]).into()).or_insert((Instant::now(), None));
            if run["ask"]["open"] != true {
                waited.get_or_insert_with(|| seen.elapsed());
            }
        }
        if std::mem::replace(&mut self.announcements, count) < count {
            for (seen, waited) in self.requests.values_mut() {
                waited.get_or_insert_with(|| seen.elapsed());
            }
        }
    }

    /// A request that was never announced counts until now.
    fn longest_wait(&self) -> Duration {
        let waits = self.requests.values().map(|(seen, waited)| waited.unwrap_or(seen.elapsed()));
        waits.max().unwrap_or_default()
    }
}

/// The settings of one case.
struct Case {
    stops_monitoring: bool,
    /// The time after the fault at which the case is given up.
    limit: Duration,
}

impl Case {
    fn from_env() -> Self {
        let minutes = env::var("QUORATE_BENCH_MINUTES").map_or(10, |text| text.parse().unwrap());
        Self {
            stops_monitoring: env::var("QUORATE_BENCH_MONITORING").is_ok_and(|it| it == "stopped"),
            limit: Duration::from_mins(minutes),
        }
    }

    /// Causes the fault, and reports the time until `is_done`, the numbers of pages and decisions, and the longest wait
    /// for an announcement. `is_done` also acts as the operator.
    fn measure(
        &self,
        deployment: &mut Deployment,
        fault: impl FnOnce(),
        mut is_done: impl FnMut(&Deployment) -> bool,
    ) {
        report_figure("started", "1");
        deployment.await_monitoring();
        report_figure("ready", "1");
        await_start_signal();
        let count_pages = |it: &Deployment| it.pages().len() + it.rule_pages().len();
        let earlier_pages = count_pages(deployment);
        if self.stops_monitoring {
            deployment.stop_monitoring();
        }
        fault();
        let (began, mut timer) = (Instant::now(), AnnouncementTimer::default());
        let took = loop {
            timer.poll(deployment);
            if is_done(deployment) {
                break Some(began.elapsed());
            }
            if began.elapsed() > self.limit {
                break None;
            }
            thread::sleep(POLL_INTERVAL);
        };
        if let Some(took) = took {
            report_duration("took_ms", took);
            while began.elapsed() < took + PAGE_DELAY {
                thread::sleep(POLL_INTERVAL);
                timer.poll(deployment);
            }
        }
        report_figure("decisions", &deployment.decisions.get().to_string());
        report_duration("announced_ms", timer.longest_wait());
        report_figure("pages", &(count_pages(deployment) - earlier_pages).to_string());
        deployment.print_state();
        assert!(took.is_some(), "not finished within {:?}", self.limit);
    }
}

/// Waits for the file that `QUORATE_BENCH_START` names, so that no case is timed while another one boots.
fn await_start_signal() {
    let Some(file) = env::var_os("QUORATE_BENCH_START") else { return };
    let file = Path::new(&file);
    while !file.exists() {
        assert!(file.parent().is_some_and(Path::exists), "the benchmark has ended");
        thread::sleep(POLL_INTERVAL);
    }
}

/// Runs the row that `QUORATE_BENCH_ROW` names. `benches/incidents` lists the rows.
#[test]
#[ignore = "tier: all"]
fn of_one_case() {
    let row = env::var("QUORATE_BENCH_ROW").unwrap_or_else(|_| "two-killed".to_owned());
    let (hosts, run): (u8, fn(&Case, &HostNamespaces)) = match row.as_str() {
        "two-killed" => (3, members::two_killed),
        "two-destroyed" => (3, members::two_destroyed),
        "two-vanished" => (3, members::two_vanished),
        "one-killed" => (3, members::one_killed),
        "nospace" => (3, members::no_space),
        "torn-wal" => (3, members::torn_wal),
        "chart-member" => (3, chart::member_destroyed),
        "kubelet" => (1, nodes::kubelet_stopped),
        "node-fenced" => (1, nodes::one_fenced),
        "node-attested" => (1, nodes::one_attested),
        "eight-nodes" => (1, nodes::eight_fenced),
        "monitoring-node" => (1, fleet::monitoring_node_fenced),
        "own-response" => (1, fleet::own_response_waiting),
        _ => panic!("unknown row {row}"),
    };
    HostNamespaces::run_test(hosts, TEST, |hosts| run(&Case::from_env(), hosts));
}

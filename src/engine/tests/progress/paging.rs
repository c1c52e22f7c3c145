//! The rule that notifications keep, in a seeded simulation with the real notifier and the shipped timers.
//!
//! Once a fault has lasted for its grace period, a repair is progressing, one is due at a stated time, the pager has an
//! open page, or an operator holds it. A page resolves only when its fault is gone, and pages again only for a reason.
//! Whether there is a fault is judged by the simulated cluster, and whether it was paged by what the pager has accepted.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use tempfile::TempDir;
use tokio::time::Instant;

use super::{break_action, cell, cluster, config};
use crate::harness::{EngineHarness, HarnessConfig, sample_attribution, three_member_cluster};
use quorate_domain::{
    cell::{
        commands::types::{AttestationOptions, ManualRunRequest},
        problems::{Command, ManualStart},
    },
    inventory::Mode,
    rules::{action::ErrorKind, response::Impact, scenario::state::SimulatedChange},
};
use quorate_engine::commands::OperatorCommand;
use quorate_explain::next::{Handling, next_step};
use quorate_notify::{CHECK_INTERVAL, Notifier, NotifySettings};
use quorate_sim::{
    QuotaFullCause, SimulatedMachineState, SimulatedMemberState as Member, SimulatedNodeState,
};
use quorate_targets::monitoring::notify::{Channel, DeliveryError, NotificationKind, Severity};

const MEMBERS: [&str; 3] = ["m1", "m2", "m3"];
const WORKERS: [&str; 4] = ["n4", "n5", "n6", "n7"];

/// The seconds after which a fault must be owned: its grace period and tolerance, and the delay of its page.
const OUTAGE_GRACE: u64 = 150;
const MEMBER_GRACE: u64 = 300;
const NODE_GRACE: u64 = 600;
/// The seconds for which a repair counts as progressing after its last call.
const PROGRESS_SPAN: u64 = 300;
/// The seconds after the end of every problem within which its pages must be resolved.
const RESOLUTION_SPAN: u64 = 420;
/// The seconds after an operator's command within which the next request must be paged. The command answers the
/// previous one, and a group's page first waits for its other nodes.
const HANDOVER_SPAN: u64 = 20;
const LIFE_MAX: u64 = 3600;

/// What `init` and the chart's presets write.
#[derive(Clone, Copy, Debug, PartialEq)]
enum SetUp {
    QuickStart,
    Hosts,
    StatefulSet,
    Kubernetes,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    MemberStopped,
    MajorityStopped,
    MajorityHung,
    DatabaseFull,
    MajorityDestroyed,
    NodeNotReady,
    RackHung,
}

impl Fault {
    fn grace(self) -> u64 {
        match self {
            Self::MemberStopped => MEMBER_GRACE,
            Self::NodeNotReady | Self::RackHung => NODE_GRACE,
            _ => OUTAGE_GRACE,
        }
    }

    /// An action that its repair needs.
    fn action(self) -> &'static str {
        match self {
            Self::DatabaseFull => "etcd.compact",
            Self::MajorityDestroyed => "etcd.compare",
            Self::NodeNotReady => "host.service.restart",
            Self::RackHung => "kubernetes.cordon",
            _ => "host.service.start",
        }
    }
}

/// One seed's events, in seconds from its first fault.
#[derive(Debug)]
struct Script {
    set_up: SetUp,
    mode: Mode,
    pages_by_outage: bool,
    fault: Fault,
    /// Until when an action of the repair fails.
    broken_until: u64,
    operator_at: u64,
    /// How long after the recovery the fault returns.
    relapse_after: Option<u64>,
    /// When quorate restarts, and by how many seconds the wall clock has been set meanwhile.
    restart: Option<(u64, i64)>,
    store_fails: Range<u64>,
    channel_fails: Range<u64>,
    paused: Range<u64>,
}

impl Script {
    fn draw(seed: u64) -> Self {
        let mut state = seed;
        let mut below = |bound: u64| {
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            ((mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb) >> 32) % bound
        };
        let set_ups = [SetUp::QuickStart, SetUp::Hosts, SetUp::StatefulSet, SetUp::Kubernetes];
        let set_up = set_ups[usize::try_from(seed % 4).unwrap()];
        let faults: &[Fault] = match set_up {
            SetUp::Kubernetes => &[Fault::NodeNotReady, Fault::RackHung],
            SetUp::Hosts => &[
                Fault::MemberStopped,
                Fault::MajorityStopped,
                Fault::MajorityHung,
                Fault::DatabaseFull,
                Fault::MajorityDestroyed,
            ],
            _ => &[
                Fault::MemberStopped,
                Fault::MajorityStopped,
                Fault::MajorityHung,
                Fault::DatabaseFull,
            ],
        };
        let fault = faults[usize::try_from(below(faults.len() as u64)).unwrap()];
        let operator_at = fault.grace() + below(300);
        let mut window = |odds| {
            let start = below(operator_at);
            if below(odds) == 0 { start..start + 60 + below(180) } else { 0..0 }
        };
        let (store_fails, channel_fails, paused) = (window(4), window(3), window(6));
        Self {
            set_up,
            mode: if below(3) == 0 { Mode::Auto } else { Mode::Propose },
            pages_by_outage: below(3) > 0,
            fault,
            broken_until: below(2) * below(operator_at + 120),
            operator_at,
            relapse_after: (below(2) == 0).then(|| 20 + below(200)),
            restart: (below(2) == 0).then(|| {
                (below(operator_at + 120), [0, 7200, -7200][usize::try_from(below(3)).unwrap()])
            }),
            store_fails,
            channel_fails,
            paused,
        }
    }
}

struct Simulation {
    script: Script,
    bed: EngineHarness,
    notifier: Notifier,
    settings: NotifySettings,
    folder: TempDir,
    began: Instant,
    /// The pages that the pager holds open, by key.
    pages: BTreeMap<String, (NotificationKind, Severity)>,
    /// Since when the fault has lasted.
    faulty_since: Option<u64>,
    /// Since when nothing has kept quorate from paging.
    undisturbed_since: u64,
    /// When the operator last gave a command.
    acted_at: Option<u64>,
    /// The number of calls that repairs have made, and when it last grew.
    progress: (usize, Option<u64>),
    /// How many more outage pages are justified.
    allowance: u32,
    log: Vec<String>,
}

impl Simulation {
    async fn start(script: Script) -> Self {
        let target =
            if script.set_up == SetUp::Kubernetes { cluster(7) } else { three_member_cluster() };
        let (endpoints_only, on_pods) =
            (script.set_up == SetUp::QuickStart, script.set_up == SetUp::StatefulSet);
        let bed = EngineHarness::start_probed(
            target,
            HarnessConfig { on_pods, endpoints_only, ..config(script.mode) },
        )
        .await;
        let folder = tempfile::tempdir().unwrap();
        let settings = NotifySettings {
            channels: vec![Channel::PagerDuty { url: String::new(), key_file: "key".into() }],
            destinations: quorate_targets::monitoring::notify::Destinations::default(),
            pages_by_outage: script.pages_by_outage,
            slack: None,
            runbook_url: String::new(),
            external_url: None,
        };
        Self {
            notifier: Notifier::open(folder.path(), bed.handle.state()).await,
            script,
            bed,
            settings,
            folder,
            began: Instant::now(),
            pages: BTreeMap::new(),
            faulty_since: None,
            undisturbed_since: 0,
            acted_at: None,
            progress: (0, None),
            allowance: 0,
            log: Vec::new(),
        }
    }

    fn second(&self) -> u64 {
        self.began.elapsed().as_secs()
    }

    fn note(&mut self, line: &str) {
        self.log.push(format!("{:4} {line}", self.second()));
    }

    fn cause_fault(&mut self) {
        let target = &self.bed.target;
        let set_majority = |state| {
            for name in ["m2", "m3"] {
                target.set_member_state(name, state);
            }
        };
        match self.script.fault {
            Fault::MemberStopped => target.set_member_state("m3", Member::Stopped),
            Fault::MajorityStopped => set_majority(Member::Stopped),
            Fault::MajorityHung => set_majority(Member::Hung),
            Fault::MajorityDestroyed => set_majority(Member::Gone),
            Fault::DatabaseFull => target.change(&SimulatedChange::Full(QuotaFullCause::History)),
            Fault::NodeNotReady => target.set_node("n4", SimulatedNodeState::NotReady),
            Fault::RackHung => {
                for node in WORKERS {
                    target.set_machine_state(node, SimulatedMachineState::Hung);
                }
            }
        }
        // A page for each severity, as when the first probes show only part of the fault.
        self.allowance += 2;
        self.note("the fault begins");
    }

    /// What an operator does to a machine when quorate has no command for it.
    fn repair_by_hand(&self) {
        let target = &self.bed.target;
        match self.script.fault {
            Fault::MemberStopped | Fault::MajorityStopped | Fault::MajorityHung => {
                for name in MEMBERS {
                    target.set_member_state(name, Member::Up);
                }
            }
            Fault::NodeNotReady => target.set_node("n4", SimulatedNodeState::Ready),
            Fault::RackHung => {
                for node in WORKERS {
                    target.set_machine_state(node, SimulatedMachineState::Up);
                }
            }
            Fault::DatabaseFull | Fault::MajorityDestroyed => {}
        }
    }

    /// The severity of the page that the simulated cluster calls for now.
    fn true_severity(&self) -> Option<Severity> {
        let target = &self.bed.target;
        let has_nodes = self.script.set_up == SetUp::Kubernetes;
        let is_whole = MEMBERS.iter().all(|name| target.is_member_running(name))
            && WORKERS.iter().all(|node| !has_nodes || target.is_node_ready(node));
        if target.write_as_client(1) {
            (!is_whole).then_some(Severity::Warning)
        } else {
            Some(Severity::Critical)
        }
    }

    /// Lets the notifier check once, and the pager take what is due.
    async fn notify(&mut self) -> Result<(), String> {
        let state = self.bed.handle.state().clone();
        self.notifier.check(&state, &BTreeMap::new(), &self.settings);
        let mut resolved = Vec::new();
        for _ in 0..4 {
            for request in self.notifier.take_due(&state, &self.settings, Instant::now()) {
                if self.script.channel_fails.contains(&self.second()) {
                    self.notifier.record(&request, Err(DeliveryError::Failed("down".into())));
                    continue;
                }
                let sent = request.outgoing();
                self.note(&format!(
                    "{} {} {:?}: {}",
                    sent.is_active, sent.key, sent.severity, sent.text
                ));
                if !sent.is_active {
                    resolved.extend(self.pages.remove(sent.key));
                } else if sent.severity != Severity::Info
                    && self.pages.insert(sent.key.into(), (sent.kind, sent.severity)).is_none()
                    && sent.kind == NotificationKind::Outage
                {
                    self.allowance =
                        self.allowance.checked_sub(1).ok_or("a page without a reason")?;
                }
                self.notifier.record(&request, Ok(()));
            }
            self.notifier.save();
            tokio::time::sleep(CHECK_INTERVAL / 4).await;
        }
        self.check_resolutions(&resolved)
    }

    /// A page that stands for the whole fault lasts as long as that. A relapse can overtake its resolution.
    fn check_resolutions(&self, resolved: &[(NotificationKind, Severity)]) -> Result<(), String> {
        use NotificationKind::{Down, Outage, Problem};
        let has_lasted = self
            .faulty_since
            .is_some_and(|since| self.second() > since.max(self.script.channel_fails.end) + 90);
        let is_early = resolved.iter().any(|(kind, severity)| {
            let is_covered = self.pages.values().any(|(_, open)| open <= severity);
            matches!(kind, Outage | Down | Problem)
                && !is_covered
                && self.true_severity() == Some(*severity)
        });
        if has_lasted && is_early {
            Err("a page was resolved before its fault".into())
        } else {
            Ok(())
        }
    }

    fn check_ownership(&mut self) -> Result<(), String> {
        let (second, calls) = (self.second(), self.bed.target.effects().len());
        if calls != self.progress.0 {
            self.progress = (calls, Some(second));
        }
        let severity = self.true_severity();
        self.faulty_since = severity.map(|_| self.faulty_since.unwrap_or(second));
        let Script { store_fails, channel_fails, paused, fault, .. } = &self.script;
        let has_page = |severity| self.pages.values().any(|(_, open)| *open <= severity);
        if channel_fails.contains(&second) || paused.contains(&second) {
            self.undisturbed_since = second;
        } else if store_fails.contains(&second) {
            // The first write fails within a minute of a fault, and its page follows a minute later.
            let is_late = second > self.undisturbed_since.max(store_fails.start) + 150;
            let is_unreported = is_late
                && self.bed.handle.state().is_store_failing()
                && !has_page(Severity::Critical);
            return if is_unreported {
                Err("the store's failure did not page".into())
            } else {
                Ok(())
            };
        }
        let Some((since, severity)) = self.faulty_since.zip(severity) else { return Ok(()) };
        let store_recovered = if second < store_fails.end { 0 } else { store_fails.end };
        if second < since.max(self.undisturbed_since).max(store_recovered) + fault.grace()
            || has_page(severity)
            || self.acted_at.is_some_and(|at| second < at + HANDOVER_SPAN)
        {
            return Ok(());
        }
        let (cell, now) = (cell(&self.bed), self.bed.handle.state().now());
        let is_progressing = cell.state.open_runs().any(|run| !run.waits_for_operator())
            && self.progress.1.is_some_and(|at| second < at + PROGRESS_SPAN);
        let steps: Vec<_> =
            cell.problems(now).into_iter().map(|it| (next_step(&cell, &it, now), it)).collect();
        let is_due = steps.iter().any(|(step, _)| matches!(step.handling, Handling::Due(Some(at)) if at.after(Duration::from_mins(1)) >= now));
        if is_progressing || is_due {
            Ok(())
        } else {
            Err(format!("nobody owns the fault: {steps:#?}"))
        }
    }

    /// The first command that the advice gives, if it changes something.
    fn advised_command(&self) -> Option<OperatorCommand> {
        let (cell, now, said) =
            (cell(&self.bed), self.bed.handle.state().now(), sample_attribution());
        let steps = cell.problems(now).into_iter().map(|it| next_step(&cell, &it, now));
        let steps = steps.filter(|step| step.handling == Handling::Operator);
        steps.flat_map(|step| step.instructions).find_map(|instruction| {
            Some(match instruction.command? {
                Command::Run(ManualStart { cluster, playbook, params, overrides }) => {
                    let (playbook, said) = (playbook.to_string(), said.clone());
                    OperatorCommand::Run(Box::new(ManualRunRequest {
                        cluster,
                        playbook,
                        params,
                        attribution: said,
                        overrides,
                    }))
                }
                Command::Attest { cluster, member, despite_data } => {
                    let terms = AttestationOptions {
                        despite_data,
                        ..AttestationOptions::valid_for(Duration::from_hours(1))
                    };
                    OperatorCommand::Attest { cluster, member, attribution: said.clone(), terms }
                }
                Command::AttestOff(cluster, node) => {
                    self.bed.target.set_machine_state(node.as_str(), SimulatedMachineState::Off);
                    OperatorCommand::AttestOff(cluster, node, said.clone())
                }
                Command::ReviewRun(run) if cell.state.runs[&run].is_awaiting_approval() => {
                    OperatorCommand::Approve {
                        run,
                        attribution: said.clone(),
                        digest: None,
                        max_loss: None,
                    }
                }
                Command::ReviewRun(run) if cell.state.runs[&run].parked.is_some() => {
                    OperatorCommand::Resume(run, said.clone())
                }
                Command::ReviewLoss(loss) | Command::Acknowledge(loss) => {
                    OperatorCommand::Ack(loss, said.clone())
                }
                Command::Retry(incident) => OperatorCommand::Retry(incident, said.clone()),
                Command::ResetBreaker(cluster) => {
                    OperatorCommand::ResetBreaker(cluster, said.clone())
                }
                _ => return None,
            })
        })
    }

    async fn act_as_operator(&mut self) -> Result<(), String> {
        self.bed.command(OperatorCommand::Probe("c1".into())).await.map_err(|it| it.to_string())?;
        let is_idle = cell(&self.bed).state.open_runs().next().is_none();
        let is_late = self
            .faulty_since
            .is_some_and(|since| self.second() > since + self.script.operator_at + 120);
        match self.advised_command() {
            _ if is_idle
                && is_late
                && !matches!(self.script.fault, Fault::DatabaseFull | Fault::MajorityDestroyed) =>
            {
                self.note("repaired by hand");
                self.repair_by_hand();
            }
            Some(command) => {
                self.note(&format!("{command:?}"));
                // If the repair fails or parks, the operator is needed again.
                self.allowance += 1;
                self.acted_at = Some(self.second());
                self.bed
                    .command(command)
                    .await
                    .map_err(|it| format!("advice was refused: {it}"))?;
            }
            None => {}
        }
        Ok(())
    }

    /// Applies the script's events in the seconds `span`.
    async fn disturb(mut self, span: Range<u64>) -> Self {
        let Script { store_fails, paused, restart, broken_until, fault, .. } = &self.script;
        let (cluster, said, restart) = ("c1".into(), sample_attribution(), *restart);
        let is_store_failing = store_fails.contains(&span.end);
        if span.contains(broken_until) {
            self.bed.target.clear_action_faults(fault.action());
        }
        let is_paused = cell(&self.bed).state.pause(self.bed.handle.state().now()).is_some();
        let pause = match (paused.contains(&span.end), is_paused) {
            (true, false) => {
                Some(OperatorCommand::Pause { cluster, attribution: said, duration: None })
            }
            (false, true) => Some(OperatorCommand::Unpause(cluster, said)),
            _ => None,
        };
        self.bed.store.fail_next(if is_store_failing { u32::MAX } else { 0 });
        if let Some(command) = pause.filter(|_| !is_store_failing) {
            drop(self.bed.command(command).await);
            self.undisturbed_since = span.end;
        }
        if let Some((_, step)) = restart.filter(|(at, _)| span.contains(at)) {
            self.note("restart");
            self.bed = self.bed.crash_and_step_clock(step).await;
            self.notifier = Notifier::open(self.folder.path(), self.bed.handle.state()).await;
            // A restart begins the grace periods again.
            self.undisturbed_since = span.end;
        }
        self
    }

    async fn live(mut self) -> Result<(), String> {
        self.cause_fault();
        break_action(&self.bed, self.script.fault.action(), ErrorKind::Tool);
        let (mut played, mut acts_at) = (0, self.script.operator_at);
        let (mut healthy_since, mut quiet_since, mut relapse) =
            (None, None, self.script.relapse_after);
        while self.second() < LIFE_MAX {
            let second = self.second();
            self = self.disturb(played..second + 1).await;
            played = second + 1;
            let mut result = self.notify().await.and_then(|()| self.check_ownership());
            let is_absent = self.script.store_fails.contains(&second)
                || self.bed.handle.state().is_store_failing();
            if result.is_ok() && second >= acts_at.max(self.script.paused.end + 2) && !is_absent {
                (result, acts_at) = (self.act_as_operator().await, second + 30);
            }
            healthy_since = self.faulty_since.is_none().then(|| healthy_since.unwrap_or(second));
            let is_idle = cell(&self.bed).state.open_runs().next().is_none();
            if is_idle
                && healthy_since.zip(relapse).is_some_and(|(since, after)| second >= since + after)
            {
                (relapse, acts_at) = (None, second + self.script.operator_at);
                self.cause_fault();
                continue;
            }
            let state = self.bed.handle.state();
            let is_quiet = healthy_since.is_some()
                && state
                    .problems(&cell(&self.bed))
                    .iter()
                    .all(|it| it.impact == Impact::Upkeep && it.need.is_none());
            quiet_since = is_quiet.then(|| quiet_since.unwrap_or(second));
            if quiet_since.is_some_and(|since| second > since + RESOLUTION_SPAN)
                && !self.pages.is_empty()
            {
                result = Err(format!("pages outlast their problems: {:?}", self.pages));
            }
            if let Err(why) = result {
                return Err(format!(
                    "{why}\n{:?}\n{}\nat {second}",
                    self.script,
                    self.log.join("\n")
                ));
            }
            if is_quiet && relapse.is_none() && self.pages.is_empty() {
                return Ok(());
            }
        }
        let problems = self.bed.handle.state().problems(&cell(&self.bed));
        Err(format!(
            "the advice did not end the fault: {problems:#?}\n{:?}\n{}",
            self.script,
            self.log.join("\n")
        ))
    }
}

async fn simulate_all(seeds: impl IntoIterator<Item = u64>) {
    let mut failures = Vec::new();
    for seed in seeds {
        let life = Box::pin(Simulation::start(Script::draw(seed)).await.live());

        let life = tokio::time::timeout(Duration::from_secs(2 * LIFE_MAX), life).await;
        let result =
            life.unwrap_or_else(|_| Err(format!("a call hangs: {:?}", Script::draw(seed))));
        failures.extend(result.err().map(|why| format!("seed {seed}: {why}")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn faults_are_owned_on_each_set_up() {
    simulate_all(0..4).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn faults_are_owned_for_seeds_to_124() {
    simulate_all(4..125).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: all"]
async fn faults_are_owned_for_seeds_to_249() {
    simulate_all(125..250).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: all"]
async fn faults_are_owned_for_seeds_to_374() {
    simulate_all(250..375).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: all"]
async fn faults_are_owned_for_seeds_to_499() {
    simulate_all(375..500).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn failed_manual_repair_pages_no_longer_than_its_fault() {
    simulate_all([437]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn simulation_notices_a_missing_page() {
    let script = Script { fault: Fault::MemberStopped, paused: 0..0, ..Script::draw(0) };
    let mut simulation = Simulation::start(Script { operator_at: 1200, ..script }).await;
    simulation.settings.channels.clear();
    let why = Box::pin(simulation.live()).await.unwrap_err();
    assert!(why.starts_with("nobody owns the fault"), "{why}");
}

//! Generates random simulation scripts from a seed.
//!
//! A cluster with an open incident is probed every few seconds, so an hour of outage costs as much to simulate as forty
//! healthy hours. `Script::with_random_faults` therefore gives each cluster minor faults in every hour, but outages only in some.

use std::time::Duration;

use super::{
    super::SimulatedMemberState,
    dice::SimRng,
    script::{
        AlertStormSize, CommitFailureMode, FAULT_FREE_PERIOD, MEMBERS, ScheduledScriptEvent,
        Script, ScriptEvent, SimClusterSettings, SimRequestFault, SimRequestKind,
    },
};
use quorate_domain::rules::action::ErrorKind;

/// In `Script::with_random_faults`, one hour in this many has an outage, on average.
const HOURS_PER_OUTAGE: u64 = 80;
/// The most commits, and the most actions, that succeed before an injected fault strikes. An outage queues three such
/// faults in a row, and these limits are high enough that the last can strike at the end of a rebuild.
const COMMITS_BEFORE_FAULT_MAX: u64 = 60;
const EFFECTS_BEFORE_FAULT_MAX: u64 = 20;

const INJECTED_ERROR_KINDS: [ErrorKind; 5] = [
    ErrorKind::Timeout,
    ErrorKind::Unavailable,
    ErrorKind::Tool,
    ErrorKind::Conflict,
    ErrorKind::NotInSync,
];

impl Script {
    /// A script with random faults in every cluster in each of `hours` hours, followed by a fault-free period.
    pub(crate) fn with_random_faults(seed: u64, clusters: usize, hours: u64) -> Self {
        let mut dice = SimRng::new(seed);
        let clusters =
            (0..clusters).map(|_| random_cluster_settings(&mut dice, 600)).collect::<Vec<_>>();
        let calm_from = Duration::from_hours(hours);
        let mut events = Vec::new();
        for cluster in 0..clusters.len() {
            for hour in 0..hours {
                let mut drawn =
                    vec![random_minor_faults(&mut dice), random_minor_faults(&mut dice)];
                if dice.one_in(HOURS_PER_OUTAGE) {
                    drawn.push(random_outage(&mut dice));
                }
                for happenings in drawn {
                    let from = Duration::from_hours(hour) + dice.duration_between_secs(60, 3000);
                    let planned =
                        |(after, what)| ScheduledScriptEvent { at: from + after, cluster, what };
                    events.extend(happenings.into_iter().map(planned));
                }
            }
        }
        events.retain(|event| event.at < calm_from);
        Self { seed, clusters, length: calm_from + FAULT_FREE_PERIOD, calm_from, events }.sorted()
    }

    /// A script in which each cluster permanently loses its majority once. The other faults are those that a repair
    /// must tolerate: quorate is killed, commits fail, and replies arrive late or twice.
    pub(crate) fn with_majority_losses(seed: u64, clusters: usize) -> Self {
        let mut dice = SimRng::new(seed);
        let budget = 1_000_000;
        let clusters: Vec<SimClusterSettings> = (0..clusters)
            .map(|_| SimClusterSettings {
                budget,
                is_helped: false,
                ..random_cluster_settings(&mut dice, 300)
            })
            .collect();
        let mut events = Vec::new();
        let mut last = Duration::ZERO;
        for cluster in 0..clusters.len() {
            let mut at = dice.duration_between_secs(600, 3600);
            events.push(ScheduledScriptEvent { at, cluster, what: ScriptEvent::MajorityGone });
            for _ in 0..dice.below(6) {
                at += dice.duration_between_secs(1, 120);
                events.push(ScheduledScriptEvent {
                    at,
                    cluster,
                    what: random_tolerable_fault(&mut dice),
                });
            }
            last = last.max(at);
        }
        let calm_from = last + Duration::from_secs(1);
        let what = ScriptEvent::Trouble(calm_from);
        events.extend((0..clusters.len()).map(|cluster| ScheduledScriptEvent {
            at: Duration::ZERO,
            cluster,
            what,
        }));
        Self { seed, clusters, length: calm_from + FAULT_FREE_PERIOD, calm_from, events }.sorted()
    }

    fn sorted(mut self) -> Self {
        self.events.sort_by_key(|event| event.at);
        self
    }
}

fn random_cluster_settings(dice: &mut SimRng, look_every_s: u64) -> SimClusterSettings {
    let asks = !dice.one_in(2);
    let budget = *dice.pick(&[0, 1000, 1_000_000]);
    // Most clusters get a probe interval longer than the default of 10 s. Probes of a healthy cluster are all alike,
    // and at that rate they would dominate the simulation's run time.
    let look_every = Duration::from_secs(if dice.one_in(50) { 10 } else { look_every_s });
    SimClusterSettings { asks, budget, look_every, is_helped: true }
}

/// Generates minor faults for a healthy cluster. They occur together, so each has a time offset of zero.
fn random_minor_faults(dice: &mut SimRng) -> Vec<(Duration, ScriptEvent)> {
    let alarm = ScriptEvent::FalseAlarm(dice.duration_between_secs(30, 90));
    let together = match dice.below(48) {
        0 => vec![ScriptEvent::Delayed(dice.duration_between_secs(120, 600)), alarm],
        1 => vec![random_commit_fault(dice, 3), alarm],
        2 => vec![random_clock_jump(dice), ScriptEvent::Kill(dice.duration_between_secs(0, 300))],
        3 => vec![ScriptEvent::Suspended(dice.duration_between_secs(1, 900))],
        4 => vec![ScriptEvent::Storm(AlertStormSize { count: 10 + dice.below(50), nodes: 0 })],
        5..=9 => vec![ScriptEvent::Again(dice.duration_between_secs(0, 600)), ScriptEvent::Person],
        _ => vec![
            ScriptEvent::Write(1),
            ScriptEvent::Wrong(SimRequestKind::Look, random_request_fault(dice), 0),
        ],
    };
    together.into_iter().map(|what| (Duration::ZERO, what)).collect()
}

/// Generates a quorum loss and several minutes of random events, each with its time offset. Also queues faults that
/// strike later commits and actions, so that they hit the repair.
fn random_outage(dice: &mut SimRng) -> Vec<(Duration, ScriptEvent)> {
    let span = dice.duration_between_secs(120, 600);
    let mut first = vec![ScriptEvent::Trouble(span)];
    match dice.below(5) {
        0 | 1 => first.push(ScriptEvent::MajorityGone),
        2 => first.push(ScriptEvent::Partition(true)),
        _ => {
            let spared = random_member_index(dice);
            let others = (0..MEMBERS.len()).filter(|member| *member != spared);
            first.extend(
                others.map(|member| ScriptEvent::Member(member, SimulatedMemberState::Stopped)),
            );
        }
    }
    for _ in 0..3 {
        first.push(random_commit_fault(dice, COMMITS_BEFORE_FAULT_MAX));
        first.push(ScriptEvent::Wrong(
            SimRequestKind::Act,
            random_request_fault(dice),
            dice.below(EFFECTS_BEFORE_FAULT_MAX),
        ));
    }
    let mut all: Vec<_> = first.into_iter().map(|what| (Duration::ZERO, what)).collect();
    let mut after = dice.duration_between_secs(1, 60);
    while after < span {
        all.push((after, random_event(dice)));
        after += dice.duration_between_secs(1, 60);
    }
    all
}

/// Generates a kill or a commit failure at one of the next `within` commits.
fn random_commit_fault(dice: &mut SimRng, within: u64) -> ScriptEvent {
    let spared = dice.below(within);
    if dice.one_in(2) {
        return ScriptEvent::KillAtCommit {
            is_durable: dice.one_in(2),
            down: dice.duration_between_secs(0, 120),
            spared,
        };
    }
    ScriptEvent::Commit(
        *dice.pick(&[
            CommitFailureMode::NotDurable,
            CommitFailureMode::UnknownThere,
            CommitFailureMode::UnknownGone,
        ]),
        spared,
    )
}

fn random_clock_jump(dice: &mut SimRng) -> ScriptEvent {
    ScriptEvent::WallClock(i64::try_from(dice.below(7_200_000)).unwrap_or(0) - 3_600_000)
}

fn random_member_index(dice: &mut SimRng) -> usize {
    usize::try_from(dice.below(MEMBERS.len() as u64)).unwrap_or_default()
}

fn random_event(dice: &mut SimRng) -> ScriptEvent {
    match dice.below(32) {
        0 | 1 => ScriptEvent::Member(random_member_index(dice), SimulatedMemberState::Stopped),
        2..=4 => ScriptEvent::Member(random_member_index(dice), SimulatedMemberState::Up),
        5 if dice.one_in(3) => {
            ScriptEvent::Member(random_member_index(dice), SimulatedMemberState::Gone)
        }
        5 => ScriptEvent::Member(random_member_index(dice), SimulatedMemberState::Silent),
        6 if dice.one_in(4) => ScriptEvent::MajorityGone,
        6 => ScriptEvent::Member(random_member_index(dice), SimulatedMemberState::Unreachable),
        7 => ScriptEvent::Partition(dice.one_in(3)),
        8 => ScriptEvent::Blind(dice.one_in(3)),
        9..=11 => ScriptEvent::Write(i64::try_from(dice.below(50)).unwrap_or(1)),
        12 => ScriptEvent::Deaf(dice.one_in(3)),
        13 => {
            // Keep node alerts few, because each incident is evaluated at every probe for half an hour.
            let most = if dice.one_in(10) { 40 } else { 4 };
            ScriptEvent::Storm(AlertStormSize {
                count: 40 + dice.below(160),
                nodes: dice.below(most),
            })
        }
        14 if dice.one_in(2) => ScriptEvent::Delayed(dice.duration_between_secs(30, 900)),
        14 => ScriptEvent::Again(dice.duration_between_secs(0, 900)),
        15 => random_clock_jump(dice),
        16..=19 => ScriptEvent::Person,
        _ => random_tolerable_fault(dice),
    }
}

fn random_tolerable_fault(dice: &mut SimRng) -> ScriptEvent {
    match dice.below(12) {
        0 => ScriptEvent::Kill(dice.duration_between_secs(0, 300)),
        1..=3 => ScriptEvent::KillAtCommit {
            is_durable: dice.one_in(2),
            down: dice.duration_between_secs(0, 120),
            spared: 0,
        },
        4 => ScriptEvent::Commit(CommitFailureMode::NotDurable, 0),
        5 => ScriptEvent::Commit(CommitFailureMode::UnknownThere, 0),
        6 => ScriptEvent::Commit(CommitFailureMode::UnknownGone, 0),
        7 => ScriptEvent::Suspended(dice.duration_between_secs(1, 900)),
        _ => ScriptEvent::Wrong(random_request_kind(dice), random_request_fault(dice), 0),
    }
}

fn random_request_kind(dice: &mut SimRng) -> SimRequestKind {
    *dice.pick(&[
        SimRequestKind::Look,
        SimRequestKind::RunLook,
        SimRequestKind::Before,
        SimRequestKind::Act,
        SimRequestKind::Act,
        SimRequestKind::Probe,
    ])
}

fn random_request_fault(dice: &mut SimRng) -> SimRequestFault {
    let kind = *dice.pick(&INJECTED_ERROR_KINDS);
    match dice.below(8) {
        0 => SimRequestFault::Fails(kind),
        1 => SimRequestFault::FailsAfter(kind),
        2 => SimRequestFault::Hangs,
        3 => SimRequestFault::HangsAfter,
        4 => SimRequestFault::Lags(dice.duration_between_secs(1, 180)),
        5 => SimRequestFault::Panics,
        6 => SimRequestFault::Late,
        _ => SimRequestFault::Twice,
    }
}

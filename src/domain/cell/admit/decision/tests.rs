//! Each guard by itself, and their order.

use uuid::Uuid;

use super::*;
use crate::{
    base::id::{LossId, RunId},
    incident::backoff::Attempt,
};

const GUARDS: Guards = Guards {
    tolerance: Duration::ZERO,
    cooldown: Duration::from_mins(5),
    backoff: Backoff {
        initial: Duration::from_mins(1),
        factor: 2.0,
        max: Duration::from_hours(1),
        jitter: 0.0,
    },
    attempts: AttemptLimit { max: 3, per: Duration::from_hours(24) },
    max_unhealthy_nodes: MaxUnhealthy { cluster: None, zone: None },
};
const NOW: Time = Time(10_000_000);

/// The playbook guards, all passing.
fn passing_guards() -> Vec<Guard> {
    vec![
        Guard::Etcd(Ok(())),
        Guard::NotExcluded(Ok(())),
        Guard::Unhealthy(Ok(())),
        Guard::ControlPlane(Ok(())),
        Guard::Voter(Ok(())),
        Guard::Version(Ok(())),
        Guard::Capability(Ok(())),
        Guard::Survivor { exists: true },
        Guard::Permanence { may_return: Vec::new() },
        Guard::LossBudget(Ok(())),
        Guard::LossOpen(None),
        Guard::DailyLimit(None),
        Guard::OwnStore(None),
    ]
}

/// The playbook guards, each in a blocking state, with the action and reason that it must produce.
fn blocking_guards() -> Vec<(Guard, &'static str, Reason)> {
    let loss = LossId(Uuid::from_u128(1));
    let no = || Err("no".to_owned());
    let objects = || Err((crate::run::reasons::NodeObjection::Claimed, "no".to_owned()));
    vec![
        (Guard::Etcd(no()), "skip", Reason::Inhibited),
        (Guard::NotExcluded(objects()), "skip", Reason::Maintenance),
        (Guard::Unhealthy(no()), "ask", Reason::Budget),
        (Guard::ControlPlane(objects()), "ask", Reason::Budget),
        (Guard::Voter(objects()), "ask", Reason::Budget),
        (Guard::Version(Err("3.4".into())), "skip", Reason::Version),
        (Guard::Capability(Err("no etcdutl".into())), "skip", Reason::Capability),
        (Guard::Survivor { exists: false }, "escalate", Reason::NoSurvivor),
        (Guard::Permanence { may_return: vec!["m2: stopped".into()] }, "ask", Reason::Permanence),
        (Guard::LossBudget(Err("9 are lost".into())), "ask", Reason::LossBudget),
        (Guard::LossOpen(Some(loss)), "ask", Reason::LossOpen),
        (Guard::DailyLimit(Some(NOW)), "ask", Reason::DailyLimit),
        (Guard::OwnStore(Some("the journal is here")), "skip", Reason::OwnStore),
    ]
}

fn default_facts(ledger: &Ledger) -> Facts<'_> {
    Facts {
        now: NOW,
        ever_healthy: Some(true),
        isolation: None,
        paused: None,
        maintenance: None,
        silenced: false,
        inhibited: None,
        grace: GraceFacts {
            complete: true,
            holds: Some(true),
            until: NOW,
            is_new_incident: false,
            verdict: "lost".into(),
            missing: None,
        },
        has_rung: true,
        rung_due_at: NOW,
        conflict: None,
        ledger,
        guards: &GUARDS,
        playbook_guards: passing_guards(),
        observe_mode_playbook: None,
    }
}

fn ledger_with_outcomes(outcomes: &[(Outcome, i64)]) -> Ledger {
    let mut ledger = Ledger::default();
    for (outcome, seconds_ago) in outcomes {
        ledger.record_attempt(Attempt {
            run: RunId(Uuid::from_u128(0)),
            playbook: "p".into(),
            outcome: *outcome,
            at: Time(NOW.0 - seconds_ago * 1000),
            approved: false,
            destructive: true,
            denied: false,
        });
    }
    ledger
}

#[track_caller]
fn check_decision(facts: &Facts<'_>, action: &str, reason: Option<Reason>) {
    let decision = decide(facts);
    assert_eq!((decision.action.label(), decision.reason), (action, reason), "{}", decision.text);
}

#[test]
fn runs_when_no_guard_blocks() {
    check_decision(&default_facts(&Ledger::default()), "run", None);
}

/// Covers requirements B20, B22, E9 (tests/README.md).
#[test]
fn first_blocking_guard_gives_reason() {
    let ledger = ledger_with_outcomes(&[(Outcome::Succeeded, 10)]);
    let mut all = default_facts(&ledger);
    all.ever_healthy = Some(false);
    all.isolation = Some("no control target answers");
    all.maintenance = Some(Time::MAX);
    all.paused = Some("paused by ann: upgrade".into());
    all.silenced = true;
    all.inhibited = Some("etcd-quorum-lost goes first".into());
    all.grace.complete = false;
    all.grace.is_new_incident = true;
    all.has_rung = false;
    all.conflict = Some(Conflict { text: "a run works on it".into(), needs_operator: false });
    check_decision(&all, "skip", Some(Reason::Forming));
    all.ever_healthy = Some(true);
    check_decision(&all, "skip", Some(Reason::Isolated));
    all.isolation = None;
    check_decision(&all, "skip", Some(Reason::Paused));
    all.paused = None;
    check_decision(&all, "wait", Some(Reason::Maintenance));
    all.maintenance = None;
    check_decision(&all, "skip", Some(Reason::Silenced));
    all.silenced = false;
    check_decision(&all, "skip", Some(Reason::Inhibited));
    all.inhibited = None;
    check_decision(&all, "wait", Some(Reason::Grace));
    all.grace.complete = true;
    check_decision(&all, "skip", Some(Reason::NoPlaybook));
    all.has_rung = true;
    check_decision(&all, "skip", Some(Reason::Conflict));
    all.conflict =
        Some(Conflict { text: "a parked run is in its way".into(), needs_operator: true });
    check_decision(&all, "escalate", Some(Reason::Conflict));
    all.conflict = None;
    check_decision(&all, "wait", Some(Reason::Cooldown));
}

#[test]
fn last_sample_decides_after_first_grace() {
    let ledger = Ledger::default();
    let mut facts = default_facts(&ledger);
    facts.grace.complete = false;
    facts.grace.holds = Some(true);
    check_decision(&facts, "wait", Some(Reason::Grace));
    facts.grace.holds = Some(false);
    check_decision(&facts, "skip", Some(Reason::NotConfirmed));
    facts.grace.holds = None;
    check_decision(&facts, "skip", Some(Reason::Unknown));
    facts.grace.is_new_incident = true;
    check_decision(&facts, "wait", Some(Reason::Grace));
}

/// Covers requirements C1, C2, C18, E21 (tests/README.md).
#[test]
fn applies_cooldown_backoff_and_attempt_limit() {
    check_decision(
        &default_facts(&ledger_with_outcomes(&[(Outcome::Succeeded, 299)])),
        "wait",
        Some(Reason::Cooldown),
    );
    check_decision(
        &default_facts(&ledger_with_outcomes(&[(Outcome::Succeeded, 300)])),
        "run",
        None,
    );
    check_decision(
        &default_facts(&ledger_with_outcomes(&[(Outcome::Undone, 59)])),
        "wait",
        Some(Reason::Backoff),
    );
    check_decision(&default_facts(&ledger_with_outcomes(&[(Outcome::Undone, 60)])), "run", None);
    check_decision(
        &default_facts(&ledger_with_outcomes(&[(Outcome::Failed, 999), (Outcome::Failed, 119)])),
        "wait",
        Some(Reason::Backoff),
    );
    let three = [(Outcome::Failed, 9000), (Outcome::Abandoned, 8000), (Outcome::Undone, 7000)];
    check_decision(
        &default_facts(&ledger_with_outcomes(&three)),
        "escalate",
        Some(Reason::Attempts),
    );
    check_decision(
        &default_facts(&ledger_with_outcomes(&[(Outcome::Cancelled, 1); 5])),
        "run",
        None,
    );
    let ledger = ledger_with_outcomes(&[]);
    let mut tolerant = default_facts(&ledger);
    let guards = Guards { tolerance: Duration::from_mins(2), ..GUARDS };
    tolerant.guards = &guards;
    check_decision(&tolerant, "wait", Some(Reason::Tolerance));
}

/// A denial is not a failure. The message says when the request is repeated, and how to stop that.
#[test]
fn denial_delays_next_request() {
    let mut ledger = Ledger::default();
    let run = RunId(Uuid::from_u128(5));
    let at = Time(NOW.0 - 59_000);
    let (playbook, outcome) = ("p".into(), Outcome::Cancelled);
    let (approved, destructive) = (false, false);
    ledger.record_attempt(Attempt {
        run,
        playbook,
        outcome,
        at,
        approved,
        destructive,
        denied: true,
    });
    let mut held = default_facts(&ledger);
    check_decision(&held, "wait", Some(Reason::Approval));
    let again = Time(NOW.0 + 1000);
    check_text(&held, &[&run.short(), &text::time(again)]);
    held.now = again;
    check_decision(&held, "run", None);
}

/// In `observe` mode the decision names the playbook, unless another guard blocks first.
#[test]
fn observe_mode_only_reports() {
    let ledger = Ledger::default();
    let mut facts = default_facts(&ledger);
    facts.observe_mode_playbook = Some("etcd-start-members".into());
    check_decision(&facts, "skip", Some(Reason::Observe));
    check_text(&facts, &["etcd-start-members", "`mode: propose`"]);

    facts.playbook_guards.push(Guard::OwnStore(Some("the journal is here")));
    check_decision(&facts, "skip", Some(Reason::OwnStore));
}

/// Covers requirements E14, E15, E16, E21, E25 (tests/README.md).
#[test]
fn each_playbook_guard_gives_its_reason() {
    let ledger = Ledger::default();
    for (index, (guard, action, reason)) in blocking_guards().into_iter().enumerate() {
        let mut facts = default_facts(&ledger);
        facts.playbook_guards[index] = guard;
        check_decision(&facts, action, Some(reason));
    }
}

#[test]
fn playbook_guards_follow_general_guards() {
    let ledger = Ledger::default();
    let mut facts = default_facts(&ledger);
    let held = blocking_guards();
    facts.playbook_guards = held.iter().map(|(guard, ..)| guard.clone()).collect();
    for (_, action, reason) in &held {
        check_decision(&facts, action, Some(*reason));
        facts.playbook_guards.remove(0);
    }
    check_decision(&facts, "run", None);
    facts.playbook_guards.push(Guard::OwnStore(Some("the journal is here")));
    facts.has_rung = false;
    check_decision(&facts, "skip", Some(Reason::NoPlaybook));
}

#[test]
fn guards_pass_at_exact_limit() {
    let day_ago = Time(NOW.0 - 24 * 3600 * 1000);
    assert_eq!(Guard::DailyLimit(Some(day_ago)).blocking_decision(NOW), None);
    assert!(Guard::DailyLimit(Some(Time(day_ago.0 + 1))).blocking_decision(NOW).is_some());
    assert_eq!(Guard::LossBudget(Ok(())).blocking_decision(NOW), None);
    assert!(Guard::LossBudget(Err(String::new())).blocking_decision(NOW).is_some());
}

#[track_caller]
fn check_text(facts: &Facts<'_>, words: &[&str]) {
    let text = decide(facts).text;
    for word in words {
        assert!(text.contains(word), "no {word} in: {text}");
    }
}

/// Covers requirements E1, C2 (tests/README.md).
#[test]
fn limit_message_names_end_and_setting() {
    let clean = Ledger::default();
    let mut over = default_facts(&clean);
    over.playbook_guards = vec![Guard::LossBudget(Err("9 are lost".into()))];
    let budget = ["9 are lost", "needs approval", "`loss_budget`", "take effect within seconds"];
    check_text(&over, &budget);
    let mut daily = default_facts(&clean);
    daily.playbook_guards = vec![Guard::DailyLimit(Some(NOW))];
    check_text(&daily, &[&text::time(NOW.after(Duration::from_hours(24))), "needs approval"]);
    let tried = [
        (Outcome::Failed, 90_000),
        (Outcome::Failed, 9000),
        (Outcome::Cancelled, 8500),
        (Outcome::Abandoned, 8000),
        (Outcome::Undone, 7000),
    ];
    let tried = ledger_with_outcomes(&tried);
    let ends = text::time(Time(NOW.0 - 9_000_000).after(Duration::from_hours(24)));
    check_text(&default_facts(&tried), &[&ends, "`guards.attempts`", "take effect within seconds"]);
}

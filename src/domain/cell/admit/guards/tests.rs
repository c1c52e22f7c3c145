//! Tests which guards apply to a playbook, depending on what it declares that it `destroys`.

use super::*;
use crate::{
    cell::tests,
    etcd::{
        probe::evidence::RetainedReadings,
        verdict::fixtures::{
            MemberReadingsBuilder, NOW, VerdictCase, empty_case, member_without_data,
            quorum_read_of, running_member, stopped_member, unreachable_member,
        },
    },
    inventory::LossBudget,
};

fn cell_in_mode(mode: Mode) -> Cell {
    tests::new_cell(|cluster| {
        (cluster.mode, cluster.loss_budget) = (mode, Some(LossBudget::Revisions(2)));
    })
}

#[track_caller]
fn check_guard_names(guards: &[Guard], expected: &[&str]) {
    // Compare only the variant names. Other tests cover the results.
    let names: Vec<String> = guards
        .iter()
        .map(|guard| format!("{guard:?}").split([' ', '(', '{']).next().unwrap_or("").to_owned())
        .collect();
    assert_eq!(names, expected);
}

#[track_caller]
fn check_at_dispatch(mode: Mode, destroys: DestructionLevel, expected: &[&str]) {
    let cell = cell_in_mode(mode);
    let guards = playbook_guards(
        &cell,
        &GuardInputs::at_dispatch(destroys, Vec::new(), &[]),
        cell.last_observation(),
    );
    check_guard_names(&guards, expected);
}

/// The guard inputs for a run that destroys data and has no approval.
fn unapproved_data_loss_inputs() -> GuardInputs {
    let dispatch = GuardInputs::at_dispatch(DestructionLevel::Data, Vec::new(), &[]);
    GuardInputs { approver_decides: false, loss: LossEstimateSource::Chosen(None), ..dispatch }
}

#[test]
fn destroys_declaration_selects_guards() {
    check_at_dispatch(Mode::Auto, DestructionLevel::Nothing, &[]);
    let member = ["Version", "Capability", "Permanence", "OwnStore"];
    check_at_dispatch(Mode::Auto, DestructionLevel::Member, &member);
    check_at_dispatch(Mode::Propose, DestructionLevel::Member, &member);
}

/// Covers requirement E16 (tests/README.md).
#[test]
fn approval_replaces_only_loss_guards() {
    let data = ["Version", "Capability", "Survivor", "Permanence", "OwnStore"];
    // Before a run starts, the guards on data loss are left out in every mode. Even in `auto` mode, the run prepares
    // first and then requests approval if needed.
    for mode in Mode::ALL {
        check_at_dispatch(mode, DestructionLevel::Data, &data);
    }
    let cell = cell_in_mode(Mode::Auto);
    let alone = GuardInputs {
        approver_decides: false,
        ..GuardInputs::at_dispatch(DestructionLevel::Data, Vec::new(), &[])
    };
    let all = ["LossBudget", "LossOpen", "DailyLimit"];
    check_guard_names(
        &playbook_guards(&cell, &alone, None),
        &[&data[..4], &all, &data[4..]].concat(),
    );
    let approved = GuardInputs { approver_decides: true, ..unapproved_data_loss_inputs() };
    check_guard_names(&playbook_guards(&cell, &approved, None), &data);
}

#[test]
fn unchecked_tools_block_only_dispatch() {
    let cell = cell_in_mode(Mode::Auto);
    let dispatch = GuardInputs::at_dispatch(DestructionLevel::Data, Vec::new(), &[]);
    assert!(matches!(playbook_guards(&cell, &dispatch, None)[1], Guard::Capability(Err(_))));
    let guards = playbook_guards(&cell, &unapproved_data_loss_inputs(), None);
    assert!(matches!(guards[1], Guard::Capability(Ok(()))));
    assert!(matches!(guards[4], Guard::LossBudget(Err(_))), "what is not known is in no budget");
}

/// Checks the guard that allows destroying `m3` only if it is permanently lost, given the readings of `m2` and `m3`.
#[track_caller]
fn check_m3_permanence_guard(
    case: VerdictCase,
    m2: MemberReadingsBuilder,
    m3: MemberReadingsBuilder,
    may_return: &[&str],
) {
    let leader = running_member(100).with_leader("m1");
    let case = case.with_member("m1", leader).with_member("m2", m2).with_member("m3", m3);
    check_permanence_guard(case, "m3", may_return);
}

/// Checks the permanence guard for destroying the member `name`.
#[track_caller]
fn check_permanence_guard(case: VerdictCase, name: &str, may_return: &[&str]) {
    let probe = Observation {
        judgement: case.assess(),
        evidence: case.evidence,
        retained_readings: RetainedReadings::default(),
        survivor: None,
        loss: None,
        quarantined: Vec::new(),
    };
    let guard_inputs = GuardInputs::at_dispatch(DestructionLevel::Member, vec![name.into()], &[]);
    let Guard::Permanence { may_return: found } =
        permanence_guard(Some(&probe), &guard_inputs, &BTreeMap::new())
    else {
        panic!("another guard")
    };
    let names: Vec<&str> = found.iter().filter_map(|one| one.split(':').next()).collect();
    assert_eq!(names, may_return, "{found:?}");
}

/// Destroying `m3` must be allowed only if its own data is gone or it is attested as lost. It is not enough that `m3`
/// is unreachable, or that `m2` is lost.
/// Covers requirements E6, E23 (tests/README.md).
#[test]
fn destroying_member_needs_its_permanent_loss() {
    let all = ["m1", "m2", "m3"];
    let led = || running_member(100).with_leader("m1");
    let case = || empty_case().with_quorum_read(quorum_read_of(&all, 100));
    let lost = || member_without_data(DataState::Missing);
    check_m3_permanence_guard(case(), led(), lost(), &[]);
    check_m3_permanence_guard(case(), stopped_member(), lost(), &[]);
    check_m3_permanence_guard(case(), lost(), stopped_member(), &["m3"]);
    check_m3_permanence_guard(case(), led(), unreachable_member(), &["m3"]);
    check_m3_permanence_guard(case(), led(), led(), &["m3"]);
    let until = NOW.after(Duration::from_hours(1));
    check_m3_permanence_guard(
        case().with_attestation("m3", until),
        led(),
        unreachable_member(),
        &[],
    );
    check_m3_permanence_guard(
        case().with_attestation("m2", until),
        led(),
        unreachable_member(),
        &["m3"],
    );
}

/// The permanence guard must refuse to destroy a member with an unknown name. It must allow destroying a voter outside
/// the inventory only once that voter is attested as lost.
/// Covers requirements E11, E23 (tests/README.md).
#[test]
fn destroying_unprobed_voter_needs_attestation() {
    let led = || empty_case().with_members(&["m1", "m2"], &running_member(100).with_leader("m1"));
    let case = || led().with_quorum_read(quorum_read_of(&["m1", "m2", "m4"], 100));
    check_permanence_guard(case(), "m9", &["m9"]);
    check_permanence_guard(case(), "m4", &["m4"]);
    check_permanence_guard(
        case().with_attestation("m4", NOW.after(Duration::from_hours(1))),
        "m4",
        &[],
    );
}

//! Summarises an approval request: which members are down, and the alternatives.
//!
//! It leaves out members that serve clients, and anything that the verdict already says. It also leaves out the
//! survivor, which the request shows separately.

use crate::{
    base::{id::MemberName, text},
    etcd::{
        probe::evidence::Permanence,
        verdict::{Judgement, MemberState},
    },
    rules::playbook::model::DestructionLevel,
    run::event::ApprovalSummary,
};

/// The parts of an approval request's summary that come from the judgement.
pub(in crate::cell::executor) fn approval_summary(
    judgement: &Judgement,
    destroys: DestructionLevel,
    survivor: Option<&MemberName>,
) -> ApprovalSummary {
    let serves =
        |one: &MemberState| one.alive == Some(true) && one.serving && one.revision.is_some();
    let others = judgement
        .members
        .iter()
        .filter(|(name, member)| !serves(member) && Some(*name) != survivor);
    ApprovalSummary {
        verdict: if judgement.members.is_empty() {
            String::new()
        } else {
            format!("{}: {}", judgement.quorum, judgement.reason)
        },
        down_members: others
            .map(|(name, member)| describe_absent_member(name, member, &judgement.reason))
            .collect(),
        instead: alternative_to_rebuild(judgement).filter(|_| destroys == DestructionLevel::Data),
        ..ApprovalSummary::default()
    }
}

fn describe_absent_member(name: &MemberName, member: &MemberState, verdict: &str) -> String {
    let how = match (member.permanence, member.alive) {
        (Some(Permanence::DiskGone), _) => "is permanently lost (its disk is gone)",
        (Some(Permanence::DataGone), _) => "is permanently lost (its data is gone)",
        (Some(Permanence::Attested), _) => "is permanently lost (attested)",
        (None, Some(true)) => "is running but unresponsive",
        (None, Some(false)) => "is down and may come back",
        (None, None) => "may still be running",
    };
    let why =
        if verdict.contains(&member.why) { String::new() } else { format!(": {}", member.why) };
    let revision = member.revision.map(|revision| format!(", revision {revision}"));
    format!("{name} {how}{why}{}", revision.unwrap_or_default())
}

/// Advises which members to bring back instead of rebuilding. Any majority holds every acknowledged write.
fn alternative_to_rebuild(judgement: &Judgement) -> Option<String> {
    let unstarted = judgement.unstarted_voters();
    if !unstarted.is_empty() {
        return Some(format!(
            "The voter {} was added but has never started. If you can start it with \
             `--initial-cluster-state=existing`, do that instead. Quorum then returns without a rebuild.",
            text::list(unstarted)
        ));
    }
    let is_alive = |name: &&MemberName| {
        judgement.members.get(*name).is_some_and(|member| member.alive == Some(true))
    };
    let (alive, dead): (Vec<_>, Vec<_>) = judgement.voters.iter().partition(is_alive);
    let missing_for_quorum = (judgement.voters.len() / 2 + 1).checked_sub(alive.len());
    let missing_for_quorum = missing_for_quorum.filter(|count| *count > 0 && !dead.is_empty())?;
    let names: Vec<&str> = dead.into_iter().map(MemberName::as_str).collect();
    let which = match missing_for_quorum {
        1 => names.join(" or "),
        _ if missing_for_quorum == names.len() => text::list(names),
        _ => format!("{missing_for_quorum} of {}", text::list(names)),
    };
    Some(format!(
        "If {which} can be brought back with the data intact, do that and deny this request. Quorum then returns \
         without data loss."
    ))
}

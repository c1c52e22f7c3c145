//! One probe of a cluster with its verdict. Without quorum, it includes the likely survivor and the expected loss.

use std::collections::BTreeMap;

use super::{
    evidence::{Attestation, Evidence, Observed, Quiesced, Remembered},
    source_trust,
};
use crate::{
    base::{
        id::{EtcdId, MemberName, RunId},
        time::Time,
    },
    etcd::{
        recovery::{
            loss::{Kept, Loss, Writes},
            total_loss,
        },
        verdict::{self, Judgement, Quorum},
    },
};

/// One look and what it says.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The readings, as far as they may be heard.
    pub evidence: Evidence,
    /// What is worth remembering of the members that served.
    pub remembered: Remembered,
    /// What they say.
    pub judgement: Judgement,
    /// The best survivor among members whose revision is known, where quorum is lost.
    pub survivor: Option<String>,
    /// What a rebuild from it would lose.
    pub loss: Option<Loss>,
    /// The members whose hosts show the very log on which they last served in the place `old` of a run, whatever
    /// stands in its stead.
    pub aside: Vec<(MemberName, RunId)>,
}

/// What is known of a cluster beside one look at it.
#[derive(Clone, Copy, Debug)]
pub struct Known<'a> {
    /// What was seen while it had a leader.
    pub observed: Option<&'a Observed>,
    /// What is known of the writes beside it.
    pub writes: Writes,
    /// What people say of members.
    pub attested: &'a BTreeMap<MemberName, Attestation>,
    /// The cluster that the open run built anew.
    pub built: Option<EtcdId>,
}

impl Observation {
    /// Draws the verdict, with what a run quiesced.
    pub fn judge(evidence: Evidence, quiesced: &Quiesced, known: Known<'_>, now: Time) -> Self {
        let Known { observed, attested, built, .. } = known;
        let ours = built.or_else(|| observed.map(|row| row.voters.cluster_id));
        let evidence = evidence.about(ours);
        let heard = source_trust::hear(evidence.clone(), observed, attested);
        let mut judgement = verdict::judge(&heard, observed, attested, quiesced, built, now);
        total_loss::refine(&mut judgement, &heard, known);
        for wrong in observed.into_iter().flat_map(Observed::contradictions) {
            let text = format!(
                "; {} (ignored: also reported while {} was serving)",
                wrong.said, wrong.member
            );
            judgement.reason.push_str(&text);
        }
        // these grew by doubling, and are kept for each cluster
        judgement.reason.shrink_to_fit();
        judgement.members.values_mut().for_each(|member| member.why.shrink_to_fit());
        let mut remembered = judgement.remembered(&evidence, quiesced);
        // on other data a member may have begun anew, and would vouch for its own history from then on
        remembered.marks.retain(|name, mark| {
            observed.and_then(|row| row.marks.get(name)).is_none_or(|known| known == mark)
                || verdict::is_in_step(&evidence, name, judgement.leader.as_ref())
        });
        let aside = observed.map(|row| left_aside(&evidence, row)).unwrap_or_default();
        let (survivor, loss) = (None, None);
        let mut seen = Self { evidence: heard, remembered, judgement, survivor, loss, aside };
        seen.weigh(known);
        seen
    }

    /// Says again who survives and what a rebuild would lose, by what is known now.
    pub fn weigh(&mut self, known: Known<'_>) {
        let best = best_survivor(&self.judgement);
        self.loss = best.as_ref().and_then(|(name, revision)| {
            let read = BTreeMap::from([(name.clone(), None)]);
            known.expect_loss(&Kept { revision: *revision, read })
        });
        self.survivor = best.map(|(name, _)| name.to_string());
    }
}

impl Known<'_> {
    /// What a recovery that keeps this is expected to lose; `None` where nothing was ever seen.
    pub fn expect_loss(&self, kept: &Kept) -> Option<Loss> {
        Some(Loss::expected(self.observed?, self.writes, kept))
    }
}

fn left_aside(evidence: &Evidence, row: &Observed) -> Vec<(MemberName, RunId)> {
    let found = evidence.members.iter().filter_map(|(name, readings)| {
        let (id, mark) = (row.voters.members.get(name)?.id, row.marks.get(name)?);
        let mut logs = readings.data.value()?.aside.iter();
        let log = logs.find(|log| log.mark == *mark && log.owner.is_none_or(|it| it == id))?;
        Some((name.clone(), log.run))
    });
    found.collect()
}

fn best_survivor(judgement: &Judgement) -> Option<(MemberName, i64)> {
    if !matches!(judgement.quorum, Quorum::Lost { .. }) {
        return None;
    }
    let known = judgement.members.iter().filter(|(_, state)| state.voter && !state.gone);
    let known = known.filter_map(|(name, state)| Some((name.clone(), state.revision?)));
    known.max_by_key(|(_, revision)| *revision)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::etcd::{
        probe::{reading::Reading, source_history::Aside},
        verdict::fixtures::*,
    };

    /// Rows: E1, E25.
    #[test]
    fn the_log_that_a_member_served_on_is_found_aside_although_what_stands_there_is_not_heard() {
        let row = observed(&["m1", "m2", "m3"], 100);
        let run = RunId(Uuid::nil());
        let found = |mark: &str, owner: EtcdId| {
            let mut readings = stopped();
            let mut data = readings.0.data.value().unwrap().clone();
            data.owner = Some(EtcdId(99));
            data.aside = vec![Aside { run, owner: Some(owner), mark: mark.into() }];
            readings.0.data = Reading::known(data, NOW, 1);
            let case = evidence().member("m1", up(100)).member("m2", readings);
            let (observed, attested) = (Some(&row), &case.attested);
            let known = Known { observed, writes: Writes::default(), attested, built: None };
            let look = Observation::judge(case.evidence.clone(), &case.quiesced, known, NOW);
            assert!(look.evidence.members["m2"].data.is_anothers());
            look.aside
        };
        let (mark, id) = (&row.marks["m2"], row.voters.members["m2"].id);
        assert_eq!(found(mark, id), [("m2".into(), run)]);
        assert_eq!(found("of a copy", id), []);
        assert_eq!(found(mark, EtcdId(98)), []);
    }
}

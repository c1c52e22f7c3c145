//! One probe of a cluster with its verdict. Without quorum, it includes the likely survivor and the expected loss.

use std::collections::BTreeMap;

use super::{
    doubt::HistoryDoubt,
    evidence::{Attestation, EtcdEvidence, LastKnownState, QuiescedMembers, RetainedReadings},
    source_trust,
};
use crate::{
    base::{
        id::{EtcdId, MemberName, RunId},
        time::Time,
    },
    etcd::{
        recovery::{
            loss::{Loss, SurvivingData, WriteHints},
            total_loss,
        },
        verdict::{self, Judgement, Quorum},
    },
};

/// One probe of a cluster, with its verdict.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The readings, with untrusted ones changed to unknown.
    pub evidence: EtcdEvidence,
    /// The readings of serving voters that are to be stored.
    pub retained_readings: RetainedReadings,
    /// The verdict and the members' states.
    pub judgement: Judgement,
    /// The best survivor among members whose revision is known, where quorum is lost.
    pub survivor: Option<String>,
    /// The expected loss of a rebuild from that survivor.
    pub loss: Option<Loss>,
    /// The members whose last known WAL a run has moved aside into its `old` directory, each with that run's ID. A
    /// member is listed even if its data directory has new data.
    pub quarantined: Vec<(MemberName, RunId)>,
}

/// The stored and configured inputs for judging a probe.
#[derive(Clone, Copy, Debug)]
pub struct VerdictContext<'a> {
    /// The stored state from the last quorum.
    pub last_known: Option<&'a LastKnownState>,
    /// Other information about the cluster's writes.
    pub writes: WriteHints,
    /// The attestations, by member.
    pub attested: &'a BTreeMap<MemberName, Attestation>,
    /// The open doubts about the cluster's history.
    pub doubts: &'a [HistoryDoubt],
    /// The ID of a cluster that quorate itself created, which is trusted at any revision. It comes from the run in
    /// progress, or else from the last rebuild if no probe has read that cluster yet.
    pub rebuilt_cluster_id: Option<EtcdId>,
}

impl Observation {
    /// The voters that answer under their own IDs and report no leader. Empty if any voter reports one.
    pub fn leaderless_voters(&self) -> Vec<&MemberName> {
        let reports = self.judgement.voters.iter().filter_map(|name| {
            let status = self.evidence.members.get(name)?.client.value()?;
            let has_expected_id = self.judgement.members.get(name)?.id == Some(status.member_id);
            has_expected_id.then_some((name, status.leader))
        });
        let leaderless = reports.map(|(name, leader)| leader.is_none().then_some(name));
        leaderless
            .collect::<Option<_>>()
            .filter(|_| !self.judgement.voters_current)
            .unwrap_or_default()
    }

    /// The voters that run on their own data and answer on no port, while their host sees them accept no connections.
    pub(crate) fn hung_voters(&self) -> Vec<&MemberName> {
        let is_hung = |name: &MemberName| {
            let state = self.judgement.members.get(name)?;
            let readings = self.evidence.members.get(name)?;
            Some(
                readings.process.value()?.as_ref()?.is_not_accepting_connections
                    && !readings.has_answering_port()
                    && state.alive == Some(true)
                    && state.data_replaced_reason.is_none(),
            )
        };
        self.judgement.voters.iter().filter(|name| is_hung(name) == Some(true)).collect()
    }

    /// Discards untrusted readings, computes the verdict and estimates the loss.
    pub fn from_evidence(
        evidence: EtcdEvidence,
        quiesced: &QuiescedMembers,
        context: VerdictContext<'_>,
        now: Time,
    ) -> Self {
        let VerdictContext { last_known, attested, rebuilt_cluster_id: built, .. } = context;
        let expected_cluster_id =
            built.or_else(|| last_known.map(|stored| stored.quorum_read.cluster_id));
        let evidence = evidence.select_cluster(expected_cluster_id);
        let trusted =
            source_trust::discard_untrusted_readings(evidence.clone(), last_known, attested);
        let mut judgement = verdict::judge(&trusted, context, quiesced, now);
        total_loss::refine_forming_verdict(&mut judgement, &trusted, context);
        // These strings are kept for every cluster, so release their spare capacity.
        judgement.reason.shrink_to_fit();
        judgement.members.values_mut().for_each(|member| member.why.shrink_to_fit());
        let mut remembered = judgement.readings_to_retain(&evidence, quiesced);
        // Store the identity of a changed WAL directory only if the member is in sync with the leader. Otherwise later
        // probes would take a recreated directory for the member's old data.
        remembered.wal_identities.retain(|name, wal_identity| {
            last_known
                .and_then(|stored| stored.wal_identities.get(name))
                .is_none_or(|known| known == wal_identity)
                || verdict::is_in_sync_with_leader(&evidence, name, judgement.leader.as_ref())
        });
        let quarantined =
            last_known.map_or_default(|stored| members_with_quarantined_wal(&evidence, stored));
        let (survivor, loss) = (None, None);
        let mut observation = Self {
            evidence: trusted,
            retained_readings: remembered,
            judgement,
            survivor,
            loss,
            quarantined,
        };
        observation.update_survivor_and_loss(context);
        observation
    }

    /// Recomputes `survivor` and `loss` from `context`.
    pub fn update_survivor_and_loss(&mut self, context: VerdictContext<'_>) {
        let best = best_survivor(&self.judgement);
        self.loss = best.as_ref().and_then(|(name, revision)| {
            let read = BTreeMap::from([(name.clone(), None)]);
            context.expected_loss(&SurvivingData { revision: *revision, read })
        });
        self.survivor = best.map(|(name, _)| name.to_string());
    }
}

impl VerdictContext<'_> {
    /// The expected loss of a recovery that keeps `kept`. `None` if the cluster has no stored state.
    pub fn expected_loss(&self, kept: &SurvivingData) -> Option<Loss> {
        Some(Loss::estimate(self.last_known?, self.writes, kept))
    }
}

fn members_with_quarantined_wal(
    evidence: &EtcdEvidence,
    stored: &LastKnownState,
) -> Vec<(MemberName, RunId)> {
    let found = evidence.members.iter().filter_map(|(name, readings)| {
        let (id, wal_identity) =
            (stored.quorum_read.members.get(name)?.id, stored.wal_identities.get(name)?);
        let mut wals = readings.data.value()?.quarantined_wals.iter();
        let wal = wals
            .find(|wal| wal.wal_identity == *wal_identity && wal.owner.is_none_or(|it| it == id))?;
        Some((name.clone(), wal.run))
    });
    found.collect()
}

fn best_survivor(judgement: &Judgement) -> Option<(MemberName, i64)> {
    if !matches!(judgement.quorum, Quorum::Lost { .. }) {
        return None;
    }
    let candidates = judgement.members.iter().filter(|(_, state)| state.voter && !state.gone);
    let candidates = candidates.filter_map(|(name, state)| Some((name.clone(), state.revision?)));
    candidates.max_by_key(|(_, revision)| *revision)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::etcd::{
        probe::{reading::Reading, source_history::QuarantinedWal},
        verdict::fixtures::*,
    };

    /// Covers requirements E1, E25 (tests/README.md).
    #[test]
    fn finds_moved_wal_despite_foreign_data() {
        let row = last_known_state(&["m1", "m2", "m3"], 100);
        let run = RunId(Uuid::nil());
        let found = |mark: &str, owner: EtcdId| {
            let mut readings = stopped_member();
            let mut data = readings.0.data.value().unwrap().clone();
            data.owner = Some(EtcdId(99));
            data.quarantined_wals =
                vec![QuarantinedWal { run, owner: Some(owner), wal_identity: mark.into() }];
            readings.0.data = Reading::known(data, NOW, 1);
            let case =
                empty_case().with_member("m1", running_member(100)).with_member("m2", readings);
            let (last_known, attested) = (Some(&row), &case.attested);
            let known = VerdictContext {
                last_known,
                writes: WriteHints::default(),
                attested,
                doubts: &[],
                rebuilt_cluster_id: None,
            };
            let probe =
                Observation::from_evidence(case.evidence.clone(), &case.quiesced, known, NOW);
            assert!(probe.evidence.members["m2"].data.is_other_members_data());
            probe.quarantined
        };
        let (mark, id) = (&row.wal_identities["m2"], row.quorum_read.members["m2"].id);
        assert_eq!(found(mark, id), [("m2".into(), run)]);
        assert_eq!(found("of a copy", id), []);
        assert_eq!(found(mark, EtcdId(98)), []);
    }
}

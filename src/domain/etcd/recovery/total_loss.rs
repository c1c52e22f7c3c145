//! The verdict on a cluster that was lost together with quorate's store.
//!
//! Without a stored voter list, no probe can prove a loss. The inventory replaces that list only if an operator has
//! attested every member and nothing contradicts the attestations. The guards then allow only a restore from a backup.

use crate::etcd::{
    probe::{
        evidence::{EtcdEvidence, Permanence},
        observation::VerdictContext,
    },
    verdict::{Judgement, Quorum},
};

/// Turns the verdict `forming` into `lost` if every member is attested as lost, or into `unknown` if a run has restored
/// the cluster and no probe has read it yet. Leaves any other verdict as it is.
pub(crate) fn refine_forming_verdict(
    judgement: &mut Judgement,
    evidence: &EtcdEvidence,
    context: VerdictContext<'_>,
) {
    if judgement.quorum != Quorum::Forming {
        return;
    }
    if is_total_loss_attested(judgement, evidence, context) {
        judgement.members.values_mut().for_each(|member| member.voter = true);
        judgement.voters = judgement.members.keys().cloned().collect();
        judgement.quorum = Quorum::Lost { survivors: Vec::new(), permanent: true };
        judgement.reason =
            "quorate has no record of this cluster, and every member in the inventory is attested as lost".into();
    } else if context.rebuilt_cluster_id.is_some() {
        // No probe has read the restored cluster yet, so the `single-cluster` safety check must block. It blocks on
        // `unknown`, but not on `forming`.
        judgement.quorum = Quorum::Unknown;
        judgement.reason = "the restored cluster has not been read yet".into();
    }
}

fn is_total_loss_attested(
    judgement: &Judgement,
    evidence: &EtcdEvidence,
    context: VerdictContext<'_>,
) -> bool {
    judgement.isolation.is_none()
        && !judgement.members.is_empty()
        && evidence.members.values().all(|readings| !readings.client.has_answered())
        && judgement.members.iter().all(|(name, member)| {
            member.permanence == Some(Permanence::Attested)
                && !member.may_run
                && context.attested.get(name).is_some_and(|attestation| attestation.despite_data)
        })
}

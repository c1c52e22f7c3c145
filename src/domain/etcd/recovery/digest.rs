//! The digest that binds an approval to the state that was approved.
//!
//! The digest covers what could change an approver's mind: the voters, the survivor, the lost members with their
//! reasons, and the method. It omits ages, latencies, terms and loss estimates, which change by themselves. The loss is
//! checked against a limit separately.

use std::collections::BTreeMap;

use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::{
    base::id::{EtcdId, MemberName},
    etcd::{
        probe::evidence::{Epoch, Permanence},
        verdict::Judgement,
    },
    inventory::Mode,
};

/// The chosen survivor, as the approval shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Survivor {
    /// Its member id.
    pub id: EtcdId,
    /// Its revision.
    pub revision: i64,
}

/// The input of the digest. Keys and lists are sorted and absent values are `null`, so equal values give identical
/// JSON. Changing this shape voids every pending approval.
#[derive(Serialize)]
struct CanonicalDigestInput<'a> {
    dead: Vec<(Option<EtcdId>, Option<Permanence>)>,
    epoch: Epoch,
    mode: &'a str,
    playbook: &'a str,
    survivor: Option<(EtcdId, i64)>,
    versions: &'a BTreeMap<MemberName, String>,
    voters: Vec<Option<EtcdId>>,
}

/// The SHA-256 digest of a judgement and the chosen survivor, as 64 hex digits.
///
/// `versions` has each member's etcd version, `playbook` is the digest of the playbook's text, and `epoch` comes from
/// the stored state that the judgement used.
pub fn approval_digest(
    judgement: &Judgement,
    epoch: Epoch,
    survivor: Option<Survivor>,
    mode: Mode,
    versions: &BTreeMap<MemberName, String>,
    playbook: &str,
) -> String {
    let states = || judgement.voters.iter().filter_map(|name| judgement.members.get(name));
    let mut voters: Vec<_> = states().map(|member| member.id).collect();
    voters.sort();
    let dead = states().filter(|member| member.alive == Some(false) && !member.stranded);
    let mut dead: Vec<_> = dead.map(|member| (member.id, member.permanence)).collect();
    dead.sort();
    let canonical = CanonicalDigestInput {
        dead,
        epoch,
        mode: mode.label(),
        playbook,
        survivor: survivor.map(|survivor| (survivor.id, survivor.revision)),
        versions,
        voters,
    };
    let json = serde_json::to_vec(&canonical).expect("plain values with text keys are JSON");
    hex::encode(Sha256::digest(json))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::time::Time,
        etcd::{
            probe::evidence::DataState,
            verdict::fixtures::{
                CLUSTER_ID, NOW, VerdictCase, empty_case, member_id_of, member_without_data,
                running_member, stopped_member,
            },
        },
    };

    struct DigestFixture {
        case: VerdictCase,
        epoch: Epoch,
        survivor: Survivor,
        mode: Mode,
        versions: BTreeMap<MemberName, String>,
        playbook: &'static str,
    }

    fn default_fixture() -> DigestFixture {
        DigestFixture {
            case: lost_quorum_case(stopped_member()),
            epoch: Epoch { cluster_id: CLUSTER_ID, recoveries: 0 },
            survivor: Survivor { id: member_id_of("m1"), revision: 100 },
            mode: Mode::Propose,
            versions: [("m1".into(), "3.5.16".into())].into(),
            playbook: "aa",
        }
    }

    fn lost_quorum_case(m3: crate::etcd::verdict::fixtures::MemberReadingsBuilder) -> VerdictCase {
        empty_case()
            .with_member("m1", running_member(100))
            .with_member("m2", member_without_data(DataState::Missing))
            .with_member("m3", m3)
    }

    impl DigestFixture {
        fn digest(&self) -> String {
            let survivor = Some(self.survivor);
            let judgement = self.case.assess();
            approval_digest(
                &judgement,
                self.epoch,
                survivor,
                self.mode,
                &self.versions,
                self.playbook,
            )
        }
    }

    /// Covers requirement E25 (tests/README.md).
    #[test]
    fn each_input_changes_digest() {
        let mut seen = vec![default_fixture().digest()];
        let mut differs = |change: fn(&mut DigestFixture)| {
            let mut inputs = default_fixture();
            change(&mut inputs);
            let digest = inputs.digest();
            assert!(!seen.contains(&digest), "change {}", seen.len());
            seen.push(digest);
        };
        differs(|i| i.epoch.recoveries = 1);
        differs(|i| i.epoch.cluster_id = EtcdId(7));
        differs(|i| {
            i.case = lost_quorum_case(stopped_member())
                .with_last_known_voters(&["m1", "m2", "m3", "m4", "m5"], 100);
        });
        differs(|i| i.survivor.id = member_id_of("m2"));
        differs(|i| i.survivor.revision = 99);
        differs(|i| i.case = lost_quorum_case(member_without_data(DataState::Empty)));
        differs(|i| i.case = lost_quorum_case(member_without_data(DataState::Missing)));
        differs(|i| {
            i.case = lost_quorum_case(stopped_member()).with_attestation("m3", Time(NOW.0 + 1));
        });
        differs(|i| i.case = lost_quorum_case(running_member(100)));
        differs(|i| i.mode = Mode::Auto);
        differs(|i| _ = i.versions.insert("m1".into(), "3.5.17".into()));
        differs(|i| _ = i.versions.insert("m2".into(), "3.5.16".into()));
        differs(|i| i.playbook = "bb");
        assert_eq!(seen[0].len(), 64);
    }

    #[test]
    fn volatile_readings_keep_digest() {
        let before = default_fixture().digest();
        let mut after = default_fixture();
        let case = &mut after.case;
        case.evidence.at = Time(NOW.0 + 9000);
        for member in case.evidence.members.values_mut() {
            (member.client.at, member.client.took_ms) = (Time(NOW.0 + 9000), 777);
            if let crate::etcd::probe::reading::ReadingValue::Known(status) =
                &mut member.client.answer
            {
                status.raft_term += 5;
                status.db_size += 1;
            }
        }
        case.observed.as_mut().unwrap().highest_revision += 1;
        case.quiesced.insert("m1".into(), case.evidence.members["m1"].clone());
        assert_eq!(after.digest(), before);
    }

    /// The digest of a fixed input must not change by accident, because a new format invalidates all pending approvals.
    #[test]
    fn digest_format_is_stable() {
        let expected = "409462ce75ed071c15ab4cba7c88ae1dcffe77dc97fc35e70683cc7506c2ec04";
        assert_eq!(default_fixture().digest(), expected);
    }
}

//! Decides whether the data on a joining member's host may be moved aside.
//!
//! The data may belong to a stopped cluster that an operator built, which looks like any stale directory. The cluster
//! ID alone does not tell, because `--force-new-cluster` keeps it. That flag leaves one member that lists only itself,
//! and a majority that may have writes which this member lacks.

use serde_json::Value as Json;

use super::{SafetyCheckInput, SafetyCheckResult, facts::ServiceReading, refuse};
use crate::{base::id::EtcdId, etcd::verdict::Judgement, rules::action::Role};

/// True, false, or unknown because a reading is missing.
type Truth = Option<bool>;

pub(super) fn check_data_expendable(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let member = facts.subject_member();
    let service = match facts.history.output(Role::ReadService, member) {
        Some(output) => ServiceReading(output),
        None => facts.service(member)?,
    };
    let Some(data) = StoredData::from_reading(service.0) else { return Ok(()) };
    let etcd = facts.etcd_judgement()?;
    match data.is_expendable(etcd, member) {
        Some(true) => Ok(()),
        None => Err(facts.inconclusive(&format!(
            "It is not known whose keys the data of {member} holds: {}",
            etcd.reason
        ))),
        Some(false) => {
            let whose = if data.is_of_this_cluster(etcd) == Some(true) {
                "a cluster with the same ID but mostly different members, as after a --force-new-cluster".to_owned()
            } else {
                format!("another cluster ({})", data.cluster)
            };
            refuse(format!(
                "The data of {member} holds keys of {whose}, which may include acknowledged writes that exist nowhere \
                 else. Nothing was changed. Find out who owns the data. If it is not needed, stop {member} and move \
                 `member` out of its data directory so that it can join"
            ))
        }
    }
}

/// A data directory that has keys.
struct StoredData<'a> {
    /// The ID of the cluster that wrote the keys.
    cluster: &'a str,
    /// The ID of the member that the directory belongs to.
    owner: Option<&'a str>,
    /// The IDs in the directory's own member list.
    members: Option<Vec<&'a str>>,
}

impl<'a> StoredData<'a> {
    /// `None` if the directory has no keys, so that nothing can be lost.
    fn from_reading(service: &'a Json) -> Option<Self> {
        let members =
            service["lists"].as_array().map(|ids| ids.iter().filter_map(Json::as_str).collect());
        Some(Self {
            cluster: service["keys_of"].as_str()?,
            owner: service["owner"].as_str(),
            members,
        })
    }

    fn is_expendable(&self, etcd: &Judgement, member: &str) -> Truth {
        let is_given_up = all([self.was_given_up(etcd), self.lists_another_known_member(etcd)]);
        let is_stale_copy =
            all([self.is_of_this_cluster(etcd), self.non_voters_lack_quorum(etcd, member)]);
        any([is_given_up, is_stale_copy])
    }

    fn is_of_this_cluster(&self, etcd: &Judgement) -> Truth {
        etcd.cluster_id.map(|id| is_id(id, self.cluster))
    }

    /// Whether a repair has replaced the member that the data belongs to.
    fn was_given_up(&self, etcd: &Judgement) -> Truth {
        let of_cluster = etcd.given_up.iter().filter(|(cluster, _)| is_id(*cluster, self.cluster));
        any(of_cluster.map(|(_, id)| self.owner.map(|owner| is_id(*id, owner))))
    }

    /// Whether the member list, if known, names a former or current member besides the owner.
    fn lists_another_known_member(&self, etcd: &Judgement) -> Truth {
        let Some(members) = &self.members else { return Some(true) };
        any(members.iter().map(|id| {
            let was_member = etcd.given_up.iter().any(|(_, former)| is_id(*former, id));
            all([
                self.owner.map(|owner| owner != *id),
                any([Some(was_member), is_voter(etcd, id, None)]),
            ])
        }))
    }

    /// Whether the listed members, if known, that are not among the other voters now could not form a quorum.
    fn non_voters_lack_quorum(&self, etcd: &Judgement, member: &str) -> Truth {
        let Some(members) = &self.members else { return Some(true) };
        let mut non_voters = 0;
        for id in members {
            non_voters += usize::from(!is_voter(etcd, id, Some(member))?);
        }
        Some(non_voters <= members.len() / 2)
    }
}

fn is_id(id: EtcdId, text: &str) -> bool {
    id.to_string() == text
}

/// Whether a voter other than `except` has this ID. `None` if the voters are unknown.
fn is_voter(etcd: &Judgement, id: &str, except: Option<&str>) -> Truth {
    let voters = etcd.voters.iter().filter(|name| Some(name.as_str()) != except);
    let mut ids = voters.filter_map(|name| etcd.members.get(name)?.id);
    (!etcd.voters.is_empty()).then(|| ids.any(|voter_id| is_id(voter_id, id)))
}

/// True if one is true, even if others are unknown.
fn any(truths: impl IntoIterator<Item = Truth>) -> Truth {
    let mut result = Some(false);
    for truth in truths {
        match truth {
            Some(true) => return truth,
            Some(false) => {}
            None => result = None,
        }
    }
    result
}

/// False if one is false, even if others are unknown.
fn all(truths: impl IntoIterator<Item = Truth>) -> Truth {
    any(truths.into_iter().map(|truth| truth.map(|holds| !holds))).map(|fails| !fails)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::{collection::vec, option::weighted, prelude::*};
    use serde_json::json;

    use super::*;
    use crate::{
        base::time::Time,
        etcd::verdict::fixtures::{empty_case, quorum_read_of, running_member},
        inventory::sample,
        rules::{
            bindings::{Bindings, etcd_value},
            expr::{EvalError, Expr, Schema, Type, Value},
        },
    };

    const NAMES: [&str; 3] = ["m1", "m2", "m3"];

    /// The condition with which the playbooks of quorate 0.3.0 decide. Exported copies and stored plans still have it.
    const RELEASED_CONDITION: &str = "
        !has(steps.unit.output.keys_of)
        || (etcd.given_up.exists(g, g.cluster == steps.unit.output.keys_of && g.member == steps.unit.output.owner)
          && (!has(steps.unit.output.lists) || steps.unit.output.lists.exists(id, id != steps.unit.output.owner
            && (etcd.given_up.exists(g, g.member == id) || etcd.voters.exists(v, has(etcd.members[v].id) && etcd.members[v].id == id)))))
        || (steps.unit.output.keys_of == etcd.id && (!has(steps.unit.output.lists)
          || steps.unit.output.lists.filter(id, !etcd.voters.exists(v, v != params.member && has(etcd.members[v].id) && etcd.members[v].id == id)).size()
            < quorum(size(steps.unit.output.lists))))";

    /// Few IDs, so that they often coincide.
    fn any_id(count: u64) -> impl Strategy<Value = EtcdId> + Clone {
        (1..=count).prop_map(EtcdId)
    }

    fn any_judgement() -> impl Strategy<Value = Judgement> {
        let case = empty_case().with_members(&NAMES, &running_member(5));
        let healthy = case.with_quorum_read(quorum_read_of(&NAMES, 5)).assess();
        let members = vec((weighted(0.9, any_id(5)), prop::bool::weighted(0.7)), NAMES.len());
        (members, weighted(0.9, any_id(2)), vec((any_id(2), any_id(5)), 0..3)).prop_map(
            move |(members, cluster_id, given_up)| {
                let mut etcd =
                    Judgement { cluster_id, given_up, voters: Vec::new(), ..healthy.clone() };
                for ((name, state), (id, votes)) in etcd.members.iter_mut().zip(members) {
                    state.id = id;
                    etcd.voters.extend(votes.then(|| name.clone()));
                }
                etcd
            },
        )
    }

    fn any_reading() -> impl Strategy<Value = Json> {
        let text = |count| any_id(count).prop_map(|id| id.to_string());
        (weighted(0.95, text(2)), weighted(0.9, text(5)), weighted(0.8, vec(text(5), 0..5)))
            .prop_map(|(keys_of, owner, lists)| json!({"keys_of": keys_of, "owner": owner, "lists": lists}))
    }

    #[test]
    fn decides_like_the_released_condition() {
        let schema = ["steps", "etcd", "params"].into_iter();
        let schema = schema.fold(Schema::default(), |all, name| all.with(name, Type::Any));
        let released = Expr::compile_bool(RELEASED_CONDITION, &schema).unwrap();
        let cluster = Arc::new(sample::cluster_with_members("c1", Vec::new()));
        let results = std::cell::RefCell::new(std::collections::BTreeSet::new());
        proptest!(ProptestConfig::with_cases(3000), |(etcd in any_judgement(), reading in any_reading())| {
            let others = json!({"steps": {"unit": {"output": reading}}, "params": {"member": "m1"}});
            let others = others.as_object().unwrap().iter();
            let others = others.map(|(name, value)| (name.clone(), Value::from_json(value).unwrap()));
            let values = others.chain([("etcd".to_owned(), etcd_value(&etcd, None))]).collect();
            let expected = match released.eval_bool(&Bindings { values, cluster: cluster.clone(), now: Time(0) }) {
                Err(EvalError::Unknown { .. }) => None,
                result => Some(result.unwrap()),
            };
            let data = StoredData::from_reading(&reading);
            prop_assert_eq!(data.map_or(Some(true), |data| data.is_expendable(&etcd, "m1")), expected);
            results.borrow_mut().insert(expected);
        });
        assert_eq!(results.into_inner().len(), 3, "the cases include true, false and unknown");
    }
}

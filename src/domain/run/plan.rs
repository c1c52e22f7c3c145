//! A playbook resolved for one run and stored with it: the step tree, with typed expressions, defaults and the traits
//! of each action.
//!
//! Neither a YAML edit nor an upgrade changes a run in progress, because nothing is parsed, defaulted or looked up
//! again. The source text is kept for display.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{alert::RunAlert, path::Path, scope::RunScope};
use crate::{
    base::{
        id::{ClusterName, HostName, MemberName, NodeName, PlaybookName, ResponseName},
        time::{self, Time},
    },
    inventory::Cluster,
    node::verdict::Judgement as Nodes,
    rules::{
        expr::{Expr, Schema, Template, Value, stored::exact_map},
        playbook::{
            model::{
                DestructionLevel, Playbook, Step, StepKind, collect_action_calls, nested_steps,
            },
            params::{Param, ParamType},
        },
    },
};

/// The maximum number of items in a loop, far more than an approver can read. It is limited because each item's steps
/// are journaled, and all items are visited for every record of the run (1 ms for 200 in a debug build).
pub const LOOP_ITEMS_MAX: usize = 500;

/// The settings of a run that an operator or a schedule started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RequestedRunSettings {
    /// The operator who started the run. `None` for a schedule.
    #[serde(rename = "said", default, skip_serializing_if = "Option::is_none")]
    pub attribution: Option<crate::base::attribution::Attribution>,
    /// The response that would otherwise have started the run. Its attempt history and approval settings apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response: Option<ResponseName>,
    /// The values of that response's subject labels.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<(String, String)>,
    /// The description of the cluster pause that the operator overrode to start this run. A later pause still applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "pause")]
    pub overridden_pause: Option<String>,
    /// The end of the maintenance window that the operator overrode to start this run. A later window still applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "maintenance")]
    pub overridden_maintenance_end: Option<Time>,
    /// Whether this is a routine run, such as a backup or drill, even if it was started manually. A routine run is not
    /// a repair, and is cancelled when a repair needs the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_routine: bool,
    /// The backup that the schedule started this run to upload, instead of taking another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_upload: Option<crate::journal::routine::PendingUpload>,
}

/// What a run is going to do, fixed at dispatch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The playbook's name.
    pub playbook: PlaybookName,
    /// The cluster it repairs.
    pub cluster: ClusterName,
    /// The playbook's document, and those of the playbooks it calls.
    pub text: String,
    /// SHA-256 of [`Plan::text`], hex.
    pub digest: String,
    /// What the run may destroy.
    pub destroys: DestructionLevel,
    /// The members that the run may destroy, if the playbook destroys members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "destroyed")]
    pub members_at_risk: Vec<MemberName>,
    /// The time limit of the whole run, excluding approval waits, `undo` and finalizers.
    #[serde(with = "time::duration")]
    pub timeout: Duration,
    /// Parameters by name; those without a value are missing.
    #[serde(with = "exact_map")]
    pub params: BTreeMap<String, Value>,
    /// The alert that started the run, if a response did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alert: Option<RunAlert>,
    /// The members that a templated argument may name, in inventory order.
    pub members: Vec<MemberName>,
    /// The hosts that a templated argument may name, sorted.
    pub hosts: Vec<HostName>,
    /// The nodes that a templated argument may name: those in the parameters. Each has its UID, because a new node with
    /// the same name must not be repaired.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub nodes: BTreeMap<NodeName, Arc<str>>,
    /// A digest of the members' addresses and directories at planning time. See [`Plan::matches_inventory`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "places")]
    pub locations_digest: Option<String>,
    /// The settings of a manual or scheduled run; `None` if a response started it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "ordered")]
    pub manual_or_scheduled: Option<RequestedRunSettings>,
    /// The run's locks, and the nodes that it may disrupt.
    #[serde(default, skip_serializing_if = "RunScope::is_default")]
    pub scope: RunScope,
    /// The top-level steps.
    pub steps: Vec<Step>,
    /// The condition that must become true after the last step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<Expr>,
    /// The reason that is reported if `verify` does not hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_message: Option<Template>,
    /// Whether the run began under store schema 1 and no operator has resumed it past its point of no return since.
    /// Such a run is never continued automatically.
    #[serde(default, skip_serializing)]
    pub is_legacy: bool,
}

impl Plan {
    /// The description that the playbook had when the run started. `None` in a run's summary, which has no text.
    pub fn description(&self) -> Option<String> {
        // The text has the called playbooks too, and can be long.
        let (start, _) = self.text.split_once("\nspec:")?;
        let header = crate::rules::yaml::documents(start).0.into_iter().next()?;
        Some(header.root.get("metadata")?.get("description")?.as_str()?.to_owned())
    }

    /// Resolves a playbook for a cluster and its last known nodes. Returns one message for each invalid parameter, or
    /// the reason why the playbook is unsafe to run.
    pub fn new(
        playbook: &Playbook,
        given: BTreeMap<String, Value>,
        inventory: &Cluster,
        nodes: Option<&Nodes>,
    ) -> Result<Self, Vec<String>> {
        if let Some(why) = &playbook.summary.refusal {
            let name = &playbook.name;
            return Err(vec![format!("{name} is unsafe: {why}. `quorate check` shows the line")]);
        }
        let mut plan = Self {
            playbook: playbook.name.clone(),
            cluster: inventory.name.clone(),
            text: playbook.text.clone(),
            digest: playbook.digest.clone(),
            destroys: playbook.destroys,
            members_at_risk: Vec::new(),
            timeout: playbook.timeout,
            params: BTreeMap::new(),
            alert: None,
            members: inventory.etcd.members.iter().map(|member| member.name.clone()).collect(),
            hosts: plan_hosts(&playbook.params, &given, inventory, nodes),
            nodes: node_uids_in_params(&playbook.params, &given, nodes),
            locations_digest: None,
            manual_or_scheduled: None,
            scope: RunScope::default(),
            steps: playbook.steps.clone(),
            verify: playbook.verify.clone(),
            verify_message: playbook.verify_message.clone(),
            is_legacy: false,
        };
        // The safety checks at the end of a rebuild are part of `verify`.
        if plan.verify.is_none() && plan.is_rebuild() {
            plan.verify = Expr::compile_bool("true", &Schema::default()).ok();
        }
        plan.params = plan.validate_params(&playbook.name, &playbook.params, given)?;
        plan.members_at_risk = playbook.members_at_risk(&plan.params);
        plan.locations_digest = Some(plan.data_locations_digest(inventory));
        Ok(plan)
    }

    /// Whether the members' addresses, data directories and backup locations in `inventory` are still those that the
    /// run was planned with.
    pub fn matches_inventory(&self, inventory: &Cluster) -> bool {
        self.locations_digest
            .as_ref()
            .is_none_or(|places| *places == self.data_locations_digest(inventory))
    }

    /// Computes [`Self::locations_digest`] for this inventory entry. It hashes only plain strings, so that other versions of
    /// quorate get the same digest.
    pub fn data_locations_digest(&self, inventory: &Cluster) -> String {
        let mut digest = Sha256::new();
        let mut add = |text: &str| digest.update([text, "\0"].concat());
        add(&inventory.etcd.backups.dir.to_string_lossy());
        let member_by_name =
            |name: &MemberName| inventory.etcd.members.iter().find(|one| one.name == *name);
        // Discovered members change without a change of the configuration.
        for member in self.members.iter().filter_map(member_by_name).filter(|one| one.is_listed()) {
            let address =
                inventory.hosts.get(&member.host).and_then(|host| host.address.as_deref());
            for text in [&member.peer, member.host.as_str(), address.unwrap_or_default()] {
                add(text);
            }
            member.dirs().for_each(|dir| add(&dir.to_string_lossy()));
        }
        format!(
            "{:016x}",
            digest.finalize().first_chunk().map_or(0, |head| u64::from_be_bytes(*head))
        )
    }

    /// Validates the given parameters against the plan's members, hosts and nodes, and fills in defaults. Errors are
    /// messages for the user.
    pub fn validate_params(
        &self,
        playbook: &PlaybookName,
        params: &[Param],
        mut given: BTreeMap<String, Value>,
    ) -> Result<BTreeMap<String, Value>, Vec<String>> {
        let mut accepted = BTreeMap::new();
        let mut errors = Vec::new();
        for param in params {
            match self.validate_param(param, given.remove(&param.name)) {
                Ok(Some(value)) => drop(accepted.insert(param.name.clone(), value)),
                Ok(None) => {}
                Err(why) => errors.push(why),
            }
        }
        errors.extend(given.keys().map(|name| format!("{playbook} has no parameter `{name}`")));
        if errors.is_empty() { Ok(accepted) } else { Err(errors) }
    }

    fn validate_param(&self, param: &Param, given: Option<Value>) -> Result<Option<Value>, String> {
        let Some(value) = given else {
            if param.required {
                return Err(format!("`{}` must be given", param.name));
            }
            return Ok(param.default.clone());
        };
        let value = param.coerce_and_validate(value)?;
        let known = value.as_str().is_none_or(|name| match param.ty {
            ParamType::Member => self.members.iter().any(|member| member.as_str() == name),
            ParamType::Host => self.hosts.iter().any(|host| host.as_str() == name),
            ParamType::Node => self.nodes.contains_key(name),
            // Voters are known from probes, not from the inventory.
            ParamType::Voter
            | ParamType::Voters
            | ParamType::String
            | ParamType::Int
            | ParamType::Float
            | ParamType::Bool
            | ParamType::Duration
            | ParamType::List => true,
        });
        if known {
            return Ok(Some(value));
        }
        let name = value.as_str().unwrap_or_default();
        let (cluster, ty) = (&self.cluster, param.ty.label());
        Err(if param.ty == ParamType::Node {
            format!("`{}`: quorate has not seen a {ty} {name:?} in {cluster}", param.name)
        } else {
            format!("`{}`: {cluster} has no {ty} {name:?}", param.name)
        })
    }

    /// Whether any action in the plan builds a new cluster.
    pub(crate) fn is_rebuild(&self) -> bool {
        collect_action_calls(&self.steps).iter().any(|call| call.traits.builds_cluster)
    }

    /// Whether the run returns a running cluster to a backup.
    pub fn is_roll_back(&self) -> bool {
        self.destroys == DestructionLevel::Data
            && crate::rules::playbook::model::is_roll_back(&self.steps)
    }

    /// Whether the run is a scheduled routine that changes etcd's database. Unlike a backup, it obeys pauses and
    /// maintenance windows.
    pub(crate) fn is_scheduled_upkeep(&self) -> bool {
        self.is_routine() && crate::rules::playbook::model::changes_only_store(&self.steps)
    }

    /// Whether the run is one of the cluster's scheduled routines.
    pub fn is_routine(&self) -> bool {
        self.manual_or_scheduled.as_ref().is_some_and(|settings| settings.is_routine)
    }

    /// The step at a path; the loop for one of its iterations.
    pub fn step(&self, path: &Path) -> Option<&Step> {
        let (last, enclosing) = path.segs().split_last()?;
        let mut steps = self.steps.as_slice();
        for seg in enclosing {
            let step = steps.iter().find(|step| *step.name == *seg.name)?;
            let is_loop = matches!(step.kind, StepKind::Foreach { .. });
            steps = nested_steps(step).filter(|_| is_loop == seg.item.is_some())?;
        }
        let step = steps.iter().find(|step| *step.name == *last.name)?;
        let is_valid_path = last.item.is_none() || matches!(step.kind, StepKind::Foreach { .. });
        is_valid_path.then_some(step)
    }
}

/// The listed hosts, and the discovered hosts that parameters name.
fn plan_hosts(
    params: &[Param],
    given: &BTreeMap<String, Value>,
    inventory: &Cluster,
    nodes: Option<&Nodes>,
) -> Vec<HostName> {
    let named = params.iter().filter(|param| matches!(param.ty, ParamType::Node | ParamType::Host));
    let named = named.filter_map(|param| given.get(&param.name).or(param.default.as_ref()));
    let node_hosts = named.filter_map(|name| nodes?.nodes.get(name.as_str()?)?.host.as_ref());
    let mut hosts: Vec<HostName> = inventory.hosts.keys().chain(node_hosts).cloned().collect();
    hosts.sort();
    hosts.dedup();
    hosts
}

/// The uids of the nodes that parameters name.
fn node_uids_in_params(
    params: &[Param],
    given: &BTreeMap<String, Value>,
    nodes: Option<&Nodes>,
) -> BTreeMap<NodeName, Arc<str>> {
    let named = params.iter().filter(|param| param.ty == ParamType::Node);
    let named = named.filter_map(|param| given.get(&param.name).or(param.default.as_ref()));
    let seen = named.filter_map(|name| nodes?.nodes.get_key_value(name.as_str()?));
    seen.map(|(name, state)| (name.clone(), state.node.uid.clone())).collect()
}

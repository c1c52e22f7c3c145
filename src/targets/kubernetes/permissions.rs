//! The Kubernetes permissions that playbooks need, and whether quorate's user has them.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

use futures::future::{join3, try_join_all};
use serde_json::json;

use super::{
    actions::resources::{
        kind::{NAMED_KIND, Resource},
        protected::READ_ETCD_SET,
    },
    objects::{KubeObjectClient, KubeRequestError, get_from_any_server},
};
use crate::Target;
use quorate_domain::{
    cell::admit::coverage::MonitoringSurvey,
    etcd::health::preflight::{Capability, Finding},
    inventory::{Cluster, Mode},
    rules::{
        Rules,
        action::{ActionSpec, ArgType, Catalogue, RequiredRbacRule},
        bindings,
        expr::Value,
        playbook::model::{ActionCall, Arg, Playbook},
        response::Rung,
    },
};

const ACCESS_REVIEWS_PATH: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";

/// The permissions that one step needs.
pub fn needed_by_call<'c>(
    call: &'c ActionCall,
    catalogue: &'c Catalogue,
) -> impl Iterator<Item = RequiredRbacRule> + 'c {
    catalogue.get(call.action.as_str()).into_iter().flat_map(move |spec| {
        let rules =
            spec.permissions.iter().filter(move |verbs| !is_for_other_kind(verbs, spec, call));
        rules.filter_map(move |rule| narrow_to_named_kind(rule, call))
    })
}

/// The permissions that one step needs, and those with which it gives better results.
pub fn used_by_call<'c>(
    call: &'c ActionCall,
    catalogue: &'c Catalogue,
) -> impl Iterator<Item = RequiredRbacRule> + 'c {
    let optional =
        catalogue.get(call.action.as_str()).into_iter().flat_map(|spec| &spec.optional_permissions);
    needed_by_call(call, catalogue).chain(optional.copied())
}

/// Replaces a rule's wildcards with the group and resource that the step's `kind` names. Other rules are unchanged.
fn narrow_to_named_kind(rule: &RequiredRbacRule, call: &ActionCall) -> Option<RequiredRbacRule> {
    if rule.group != NAMED_KIND {
        return Some(*rule);
    }
    let named = Resource::parse(call.args.get("kind")?.literal_text()?).ok()?;
    let resource = intern(&rule.resource.replace(NAMED_KIND, named.plural));
    Some(RequiredRbacRule { group: intern(named.group), resource, ..*rule })
}

/// A permanent copy of `text`. Each distinct text is stored once, and all come from the literals of loaded playbooks.
fn intern(text: &str) -> &'static str {
    static TEXTS: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut all = TEXTS.lock().unwrap_or_else(PoisonError::into_inner);
    let known = all.get(text).copied();
    let stored: &'static str = known.unwrap_or_else(|| &*text.to_owned().leak());
    all.insert(stored);
    stored
}

/// True if the step does not need this rule because an argument selects another kind of object. For example, a step
/// with `kind: deployment` needs no rule for `daemonsets`. A node is never another kind, since a machine may be deleted through it.
fn is_for_other_kind(verbs: &RequiredRbacRule, spec: &ActionSpec, call: &ActionCall) -> bool {
    let kind = verbs.resource.trim_end_matches('s');
    kind != "node" && *verbs != READ_ETCD_SET && spec.args.iter().any(|arg| {
        matches!(&arg.ty, ArgType::Word(kinds) if kinds.contains(&kind))
            && matches!(call.args.get(arg.name), Some(Arg::Template(given)) if given.is_literal() && given.source() != kind)
    })
}

/// The permissions that a cluster's role must have for the playbooks that its responses can start. That leaves out the
/// rungs that its configuration rules out, such as fencing without power control, and those that no setting opts in to.
pub fn needed_for_cluster(
    rules: &Rules,
    catalogue: &Catalogue,
    cluster: &Cluster,
) -> BTreeSet<RequiredRbacRule> {
    needed_by_rungs(rules, catalogue, |rung| {
        is_possible(rung, cluster) && !is_unsolicited(rung, rules, cluster)
    })
}

/// Whether responses use the playbook, but only under conditions that the cluster's settings make false.
pub fn is_ruled_out(playbook: &Playbook, rules: &Rules, cluster: &Cluster) -> bool {
    let rungs = rules.responses.values().flat_map(|response| &response.ladder);
    let mut own = rungs.filter(|rung| rung.playbook == playbook.name).peekable();
    own.peek().is_some() && !own.any(|rung| is_possible(rung, cluster))
}

fn is_possible(rung: &Rung, cluster: &Cluster) -> bool {
    rung.when.as_ref().is_none_or(|when| {
        !bindings::is_statically_false(&bindings::cluster_value(cluster), &Value::Null, when)
    })
}

/// Whether only an attestation or Karpenter's label on a node can lead to this rung.
fn is_unsolicited(rung: &Rung, rules: &Rules, cluster: &Cluster) -> bool {
    let replaces_machine =
        |call: &&ActionCall| call.args.get("what").and_then(Arg::literal_text) == Some("machine");
    rules.playbooks.get(&rung.playbook).is_some_and(|playbook| {
        playbook.needs_attestation()
            || (!cluster.labels.contains_key("machines")
                && playbook.action_calls().iter().any(replaces_machine))
    })
}

/// The permissions that `doctor` reviews for one cluster.
#[derive(Clone, Debug, Default)]
pub struct RoleNeeds {
    /// A role without one of these fails the check.
    pub required: BTreeSet<RequiredRbacRule>,
    /// What attested repairs and Karpenter's nodes need beyond that. No setting opts in to them, so a role without these gets a warning.
    pub advised: BTreeSet<RequiredRbacRule>,
}

impl RoleNeeds {
    /// An observed cluster needs none.
    pub fn of(rules: &Rules, catalogue: &Catalogue, cluster: &Cluster) -> Self {
        if cluster.mode == Mode::Observe {
            return Self::default();
        }
        let required = needed_for_cluster(rules, catalogue, cluster);
        let unsolicited = needed_by_rungs(rules, catalogue, |rung| {
            is_unsolicited(rung, rules, cluster) && is_possible(rung, cluster)
        });
        Self { advised: &unsolicited - &required, required }
    }

    /// Surveys the cluster's monitoring and reviews its role. Returns the check of the required permissions.
    pub async fn survey(self, target: &dyn Target) -> (Option<Finding>, MonitoringSurvey) {
        let (required, advised, mut survey) = join3(
            target.review_permissions(self.required),
            target.review_permissions(self.advised),
            target.survey_monitoring(),
        )
        .await;
        survey.role_gap = advised.filter(|finding| !finding.ok).map(|finding| {
            format!("This affects only attested nodes and replacements. {}", finding.text)
        });
        (required, survey)
    }
}

fn needed_by_rungs(
    rules: &Rules,
    catalogue: &Catalogue,
    may_run: impl Fn(&Rung) -> bool,
) -> BTreeSet<RequiredRbacRule> {
    let rungs = rules.responses.values().flat_map(|response| &response.ladder);
    let playbooks =
        rungs.filter(|rung| may_run(rung)).filter_map(|rung| rules.playbooks.get(&rung.playbook));
    // A `StatefulSet` is repaired in its hosting cluster, whose role is checked separately.
    let is_hosted = |call: &&ActionCall| call.action.as_str().starts_with("statefulset.");
    let calls = playbooks
        .map(|playbook| playbook.action_calls())
        .filter(|calls| !calls.iter().any(is_hosted))
        .flatten();
    let calls = calls.filter(|call| call.action.as_str().starts_with("kubernetes."));
    calls.flat_map(|call| needed_by_call(call, catalogue)).collect()
}

/// Asks the API server whether each permission is granted. Returns `None` if it cannot be asked, which another
/// finding reports.
pub async fn review_permissions(
    cluster: &Cluster,
    needed: &BTreeSet<RequiredRbacRule>,
) -> Option<Finding> {
    cluster.kubernetes.as_ref().filter(|_| !needed.is_empty())?;
    let (server, installed) = get_from_any_server(cluster, "/apis").await.ok()?;
    let is_installed = |group: &str| {
        let mut groups = installed["groups"].as_array().into_iter().flatten();
        group.is_empty() || groups.any(|entry| entry["name"] == group)
    };
    // A permission for one named object, such as kured's DaemonSet, is checked when the object is used.
    let needed = needed.iter().filter(|verbs| verbs.name.is_none() && is_installed(verbs.group));
    let requests: BTreeSet<_> = needed
        .flat_map(|verbs| verbs.verbs.iter().map(|verb| (verbs.resource, verbs.group, *verb)))
        .collect();
    let denied =
        try_join_all(requests.into_iter().map(|request| describe_if_denied(&server, request)))
            .await;
    let denied: Vec<String> = denied.ok()?.into_iter().flatten().collect();
    let result = if denied.is_empty() {
        Ok("the role allows everything that the responses' playbooks do".to_owned())
    } else {
        Err(format!(
            "Repairs will fail because the role does not allow: {}. Run `quorate rbac` to print the required role.",
            denied.join(", ")
        ))
    };
    Some(Finding::new(Capability::Kubernetes, "role", result))
}

/// Describes the request if it is denied.
async fn describe_if_denied(
    server: &KubeObjectClient,
    (path, group, verb): (&str, &str, &str),
) -> Result<Option<String>, KubeRequestError> {
    let (resource, subresource) = path.split_once('/').unwrap_or((path, ""));
    let attributes =
        json!({"group": group, "resource": resource, "subresource": subresource, "verb": verb});
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": attributes},
    });
    let review = server.create(ACCESS_REVIEWS_PATH, &review).await?;
    Ok((review["status"]["allowed"] != true).then(|| format!("{verb} {path}")))
}

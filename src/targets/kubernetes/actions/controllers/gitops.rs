//! `kubernetes.pause_gitops` and `kubernetes.resume_gitops` keep Argo CD and Flux from reverting a run's changes.
//!
//! The workload's metadata names its deployer: the Argo CD or Flux object that manages it. If that deployer cannot be
//! found, the run is refused. Argo CD before version 3 uses a label that Helm charts also set, so the label is trusted
//! only if an application of that name lists the workload.

use serde_json::Value as Json;

use super::marks::{SUSPEND_MARKER, remove_pause_markers, set_pause_markers};
use crate::{
    dispatch::action::{Action, ActionContext, done_without_output},
    kubernetes::{
        actions::{
            nodes::subject::{FetchedObject, annotation},
            workloads::workload,
        },
        objects::{get_from_any_server, get_from_management_cluster, validate_object_name},
    },
};
use quorate_domain::{
    base::id::RunId,
    rules::{
        action::{
            ActionSpec, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume, RequiredRbacRule,
        },
        expr::{Type, Value},
    },
};

/// An object's namespace, if known, and its name.
type NamespacedName<'w> = (Option<&'w str>, &'w str);

/// A kind of Argo CD or Flux object that deploys workloads.
struct GitOpsDeployerKind {
    name: &'static str,
    /// The URL path of its API group and version.
    group: &'static str,
    resource: &'static str,
    /// The annotation or field that pauses such an object, and the value to set.
    pause: (&'static str, &'static str),
    /// Finds the deployer that a workload's metadata names.
    of: fn(&Json) -> Option<NamespacedName<'_>>,
    /// A label that may name a deployer, but also has other uses.
    hint: Option<&'static str>,
}

const DEPLOYERS: [GitOpsDeployerKind; 3] = [
    GitOpsDeployerKind {
        name: "argo-cd",
        group: "/apis/argoproj.io/v1alpha1",
        resource: "applications",
        pause: ("argocd.argoproj.io/skip-reconcile", "true"),
        of: argo_application_of,
        hint: Some("app.kubernetes.io/instance"),
    },
    GitOpsDeployerKind {
        name: "flux",
        group: "/apis/kustomize.toolkit.fluxcd.io/v1",
        resource: "kustomizations",
        pause: SUSPEND_MARKER,
        of: |workload| flux_owner_from_labels(workload, "kustomize"),
        hint: None,
    },
    GitOpsDeployerKind {
        name: "flux-helm",
        group: "/apis/helm.toolkit.fluxcd.io/v2",
        resource: "helmreleases",
        pause: SUSPEND_MARKER,
        of: |workload| flux_owner_from_labels(workload, "helm"),
        hint: None,
    },
];

const PAUSE_VERBS: &[&str] = &["get", "list", "patch"];
const REQUIRED_PERMISSIONS: &[RequiredRbacRule] = &[
    RequiredRbacRule::new("apps", "daemonsets", &["get"]),
    RequiredRbacRule::new("apps", "deployments", &["get"]),
    RequiredRbacRule::new("apps", "statefulsets", &["get"]),
    RequiredRbacRule::new("argoproj.io", "applications", PAUSE_VERBS),
    RequiredRbacRule::new("helm.toolkit.fluxcd.io", "helmreleases", PAUSE_VERBS),
    RequiredRbacRule::new("kustomize.toolkit.fluxcd.io", "kustomizations", PAUSE_VERBS),
];

fn argo_application_of(workload: &Json) -> Option<NamespacedName<'_>> {
    let label = || workload["metadata"]["labels"]["argocd.argoproj.io/instance"].as_str();
    let own =
        annotation(workload, "argocd.argoproj.io/tracking-id").or_else(label)?.split(':').next()?;
    Some(parse_argo_instance(own))
}

/// Parses an Argo CD instance name: `NAME`, or `NAMESPACE_NAME` for an application outside Argo CD's own namespace.
fn parse_argo_instance(text: &str) -> NamespacedName<'_> {
    text.split_once('_').map_or((None, text), |(namespace, own)| (Some(namespace), own))
}

/// Whether an Argo CD application lists the workload among its resources.
fn application_lists_workload(application: &Json, workload: &Json) -> bool {
    application["status"]["resources"].as_array().into_iter().flatten().any(|resource| {
        resource["kind"] == workload["kind"]
            && ["namespace", "name"].iter().all(|key| resource[key] == workload["metadata"][key])
    })
}

fn flux_owner_from_labels<'w>(workload: &'w Json, by: &str) -> Option<NamespacedName<'w>> {
    let label =
        |key| workload["metadata"]["labels"][format!("{by}.toolkit.fluxcd.io/{key}")].as_str();
    Some((label("namespace"), label("name")?))
}

impl GitOpsDeployerKind {
    /// Lists the Argo CD or Flux objects of this kind that match a query, in the cluster and in its management cluster.
    async fn list(
        &self,
        on: ActionContext<'_>,
        query: &str,
    ) -> Result<Vec<FetchedObject>, Failure> {
        let path = format!("{}/{}{query}", self.group, self.resource);
        let mut lists = vec![get_from_any_server(on.cluster, &path).await];
        if on.cluster.management.is_some() {
            lists.push(get_from_management_cluster(on.cluster, &path).await);
        }
        let mut all = Vec::new();
        for list in lists {
            let (server, mut list) = match list {
                Err(refusal) if refusal.is_not_found() => continue,
                list => list?,
            };
            for object in list["items"].as_array_mut().map_or_default(std::mem::take) {
                all.push(FetchedObject::from_list_item(
                    &server,
                    self.group,
                    self.resource,
                    object,
                )?);
            }
        }
        Ok(all)
    }

    /// Pauses the Argo CD or Flux object of this kind that manages the workload. Returns whether there is one.
    async fn pause(&self, on: ActionContext<'_>, workload: &Json) -> Result<bool, Failure> {
        let named = (self.of)(workload);
        let hinted = self.hint.and_then(|key| workload["metadata"]["labels"][key].as_str());
        let hinted =
            hinted.map(parse_argo_instance).filter(|(_, own)| validate_object_name(own).is_ok());
        let Some((namespace, own)) = named.or(hinted) else { return Ok(false) };
        let mut found = self
            .list(on, &format!("?fieldSelector=metadata.name%3D{}", validate_object_name(own)?))
            .await?;
        found.retain(|candidate| {
            namespace.is_none_or(|it| candidate.object["metadata"]["namespace"] == it)
        });
        found.retain(|candidate| {
            named.is_some() || application_lists_workload(&candidate.object, workload)
        });
        let refused = |why: &str| {
            let message = format!(
                "{} deploys the workload through {}/{own}, {why}",
                self.name, self.resource
            );
            Err(Failure::new(ErrorKind::Conflict, message))
        };
        let deployer = match &found[..] {
            [one] => set_pause_markers(one, &[self.pause], &on.call.run.to_string()).await?,
            [] if named.is_none() => return Ok(false),
            [] => {
                return refused(
                    "which was not found. Set `kubernetes.management` to the cluster that has that object",
                );
            }
            _ => return refused("but several objects have that name, so none was paused"),
        };
        // Refuse while a reconciliation is running, because a pause does not stop it. Flux's retry state is ignored,
        // because it lasts as long as the workload is unhealthy.
        let status = &deployer["status"];
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        if status["operationState"]["phase"] == "Running"
            || conditions.any(|condition| {
                condition["type"] == "Reconciling"
                    && condition["status"] == "True"
                    && condition["reason"] != "ProgressingWithRetry"
            })
        {
            return refused("and is currently reconciling it");
        }
        Ok(true)
    }
}

pub(in crate::kubernetes::actions) fn pause_gitops_action() -> Action {
    let spec = ActionSpec::new(
        "kubernetes.pause_gitops",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Pauses the Argo CD or Flux object that deploys a workload. Fails if that object is currently \
         reconciling or cannot be found.",
    )
    .with_args(workload::workload_args())
    .with_output(Type::record([("paused", Type::list(Type::Str))]))
    .undone_by("kubernetes.resume_gitops")
    .needs_permissions(REQUIRED_PERMISSIONS);
    Action::new(spec, pause_gitops).retried_during_api_outage().with_commands(pause_gitops_commands)
}

async fn pause_gitops(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (_, workload) = get_from_any_server(on.cluster, &workload::api_path(on.call)?).await?;
    let mut paused = Vec::new();
    for deployer in &DEPLOYERS {
        paused.extend(deployer.pause(on, &workload).await?.then(|| Value::str(deployer.name)));
    }
    let changed = !paused.is_empty();
    Ok(CallSuccess::new([("paused", Value::list(paused))], changed))
}

fn pause_gitops_commands(on: ActionContext<'_>) -> Vec<String> {
    vec![format!("pause Argo CD or Flux [if they deploy {:?}]", workload::kind_and_name(on.call))]
}

pub(in crate::kubernetes::actions) fn resume_gitops_action() -> Action {
    let spec = ActionSpec::new(
        "kubernetes.resume_gitops",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Reverts every `kubernetes.pause_gitops` of this run, even if the workloads have changed or are gone. \
         Pauses set by others are kept.",
    )
    .needs_permissions(&REQUIRED_PERMISSIONS[3..]);
    Action::new(spec, resume_gitops)
        .retried_during_api_outage()
        .with_commands(|_| vec!["resume Argo CD and Flux [if this run paused them]".to_owned()])
}

async fn resume_gitops(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    resume(on, on.call.run).await.map(done_without_output)
}

/// Reverts a run's pauses, continuing past failures. Returns whether there were any.
pub(in crate::kubernetes) async fn resume(
    on: ActionContext<'_>,
    run: RunId,
) -> Result<bool, Failure> {
    let (run, mut all) = (run.to_string(), Vec::new());
    for deployer in &DEPLOYERS {
        match deployer.list(on, "").await {
            Ok(found) => {
                for paused in found {
                    all.push(remove_pause_markers(&paused, &run).await);
                }
            }
            Err(failure) => all.push(Err(failure)),
        }
    }
    all.into_iter().try_fold(false, |changed, result| Ok(changed | result?))
}

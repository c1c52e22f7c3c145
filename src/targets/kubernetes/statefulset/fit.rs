//! Finds the obstacles that would make rebuilding a `StatefulSet` impossible or harmful.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::{
    entry_point,
    hold::{
        DRUID_API_GROUP, FORCE_NEW_CLUSTER_WARNING, GROW_ADVICE, HoldAnnotation,
        PVC_DELETION_WARNING, controller_reference, deletes_pvcs_when_scaled,
    },
    set::{HELD_ANNOTATION, LiveStatefulSet, array_items, ordinal_range},
    template::{self, PodStartMode},
};
use quorate_domain::{
    base::{id::RunId, text},
    etcd::health::{
        preflight::{Capability, Finding},
        versions::{MEMBER_IMAGE_VERSION, Tool, Toolset, Toolsets},
    },
    inventory::{Cluster, Member},
    rules::action::Failure,
};

const EMPTY_CLUSTER_WARNING: &str = "If several pods of the StatefulSet lose their volumes together, they form an empty cluster \
    that accepts writes. After a rebuild, this can happen even while a member is running. If it has already happened, \
    save the data they accepted, delete their PersistentVolumeClaims and volumes, and give them no new volumes until a \
    rebuild holds the StatefulSet";

const EMPTY_VOTERS_WARNING: &str = "If several pods of the StatefulSet lose their volumes together, they vote under their old \
    member IDs without data. They may elect a member that lacks acknowledged writes before any alert fires";

/// Advice for keeping pods without data from starting. Members with data are unaffected, because etcd reads
/// `initial-cluster` and `initial-cluster-state` only if it has none.
const BLOCK_EMPTY_START_ADVICE: &str = "To keep pods from starting without data, set initial-cluster-state=existing and \
    initial-cluster=nobody=http://nobody.invalid:2380 in the pod template.";

impl LiveStatefulSet<'_> {
    /// All obstacles to a rebuild, each with advice.
    pub(super) async fn rebuild_obstacles(
        &self,
        cluster: &Cluster,
    ) -> Result<Vec<String>, Failure> {
        let mut found = self.spec_obstacles(cluster.etcd.hosted_members());
        let (namespace, own) = (&self.named.namespace, &self.named.name);
        let scalers =
            format!("/apis/autoscaling/v2/namespaces/{namespace}/horizontalpodautoscalers");
        let scalers = self.server.list(&scalers).await?;
        let is_ours = |one: &&Json| {
            let target = &one["spec"]["scaleTargetRef"];
            target["kind"] == "StatefulSet" && target["name"] == **own
        };
        found.extend(scalers.iter().filter(is_ours).map(|one| {
            format!(
                "the HorizontalPodAutoscaler {} could scale the StatefulSet during a repair. Delete the autoscaler",
                one["metadata"]["name"]
            )
        }));
        for member in cluster.etcd.hosted_members() {
            found.extend(self.terminating_volume_claim(member).await?.map(|claim| {
                format!(
                    "the PersistentVolumeClaim {claim} was deleted and will disappear as soon as its pod stops. Set \
                     its volume's reclaim policy to Retain, delete the pod, and bind the volume again"
                )
            }));
            let pod = self.find_object("pods", member.name.as_str()).await?.unwrap_or_default();
            found.extend(self.node_if_unresponsive(&pod).await?.map(|node| {
                format!(
                    "the pod {} cannot be stopped because the kubelet on {node} is unresponsive. Bring that node back, \
                     or power it off and delete it",
                    member.name
                )
            }));
        }
        Ok(found)
    }

    fn spec_obstacles(&self, members: &[Member]) -> Vec<String> {
        let held = self.recorded_hold(&self.object);
        let mut found: Vec<String> =
            members.iter().filter_map(|one| self.volume_claim_name(one).err()).collect();
        found.dedup();
        let whole =
            held.as_ref().map_or_else(|| ordinal_range(&self.object), |held| held.whole.clone());
        let known: BTreeSet<u64> = members.iter().map(|member| self.ordinal(member)).collect();
        if !whole.clone().eq(known) {
            let count = whole.end - whole.start;
            found.push(format!(
                "`etcd.members` does not match the StatefulSet's {} starting at ordinal {}",
                text::count(count, "replica"),
                whole.start
            ));
        }
        found.extend(deletes_pvcs_when_scaled(&self.object).then(|| PVC_DELETION_WARNING.into()));
        if held.as_ref().is_some_and(|held| !held.matches_stateful_set(&self.object)) {
            found.push(format!(
                "someone scaled the StatefulSet or changed its updateStrategy while a run held it. Restore \
                 `updateStrategy.type: OnDelete` and the ordinals listed under `now` in the annotation {HELD_ANNOTATION}. Only if \
                 all pods are members, remove that annotation and restore the `container` and `strategy` saved in it"
            ));
        }
        let mut modes = array_items(&self.object["spec"]["volumeClaimTemplates"])
            .flat_map(|one| array_items(&one["spec"]["accessModes"]));
        if modes.any(|mode| mode == "ReadWriteOncePod") {
            found.push(
                "its PersistentVolumeClaims are ReadWriteOncePod, so a helper pod cannot read them"
                    .into(),
            );
        }
        let container = held.as_ref().map_or(self.etcd_container(), |held| &held.container);
        if template::has_flag(container, "force-new-cluster") {
            found.push(FORCE_NEW_CLUSTER_WARNING.into());
        }
        let unfit = PodStartMode::Barred.apply_to_container(container).err();
        found.extend(
            unfit.map(|why| format!("its pods cannot be configured to join a cluster: {why}")),
        );
        // Skip the entry point checks if etcd-druid owns the set. A repair pauses etcd-druid, and with it the sidecar
        // that manages membership.
        let api_version =
            controller_reference(&self.object).and_then(|owner| owner["apiVersion"].as_str());
        if !api_version.is_some_and(|version| version.starts_with(DRUID_API_GROUP)) {
            found.extend(entry_point::rebuild_obstacles(self.etcd_container()));
        }
        found.extend(controller_reference(&self.object).and_then(unpausable_owner_message));
        found
    }
}

fn unpausable_owner_message(owner: &Json) -> Option<String> {
    let [version, kind, own] =
        ["apiVersion", "kind", "name"].map(|key| owner[key].as_str().unwrap_or_default());
    let who =
        if version.starts_with("operator.etcd.io/") { "etcd-operator" } else { "its controller" };
    (!version.starts_with(DRUID_API_GROUP)).then(|| {
        format!(
            "the StatefulSet is owned by {kind} {own}, and {who} cannot be paused, so it would revert every change. \
             Stop that controller and remove the StatefulSet's ownerReference for the duration of the repair"
        )
    })
}

/// One message with all obstacles to a rebuild, if there are any.
pub(super) async fn rebuild_refusal_message(
    set: &LiveStatefulSet<'_>,
    cluster: &Cluster,
) -> Result<Option<String>, Failure> {
    let found = set.rebuild_obstacles(cluster).await?;
    Ok((!found.is_empty()).then(|| format!("StatefulSet {}: {}", set.named.name, found.join("; "))))
}

/// Why a `StatefulSet` cannot be rebuilt.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FitError {
    /// The `StatefulSet` or a related object could not be read.
    #[error(transparent)]
    Read(Failure),
    /// The obstacles, as [`rebuild_refusal_message`] lists them.
    #[error("{0}")]
    Obstacles(String),
}

/// The tools that a repair would use. Fails if there is an obstacle to a rebuild.
pub(crate) async fn read_repair_toolsets(cluster: &Cluster) -> Result<Toolsets, FitError> {
    let asked =
        async { rebuild_refusal_message(&LiveStatefulSet::fetch(cluster).await?, cluster).await };
    if let Some(why) = asked.await.map_err(FitError::Read)? {
        return Err(FitError::Obstacles(why));
    }
    let tool = |path: &std::path::Path| Tool {
        path: path.to_owned(),
        version: MEMBER_IMAGE_VERSION.into(),
    };
    let tools = &cluster.etcd.tools;
    let tools = Toolset { etcd: tool(&tools.etcd), etcdutl: tool(&tools.etcdutl) };
    Ok(tools.assign_to_members(cluster.etcd.hosted_members().iter().map(|member| &member.name)))
}

/// The preflight checks of a `StatefulSet`. The helper pod is only tested with a dry run.
pub(crate) async fn run_preflight_checks(cluster: &Cluster) -> Vec<Finding> {
    let fits = async {
        read_repair_toolsets(cluster).await.map_err(|error| error.to_string())?;
        let set = LiveStatefulSet::fetch(cluster).await.map_err(|failure| failure.message)?;
        match HoldAnnotation::from_object(&set.object) {
            None if template::bootstraps_new_cluster(set.etcd_container()) => {
                Err(format!("{EMPTY_CLUSTER_WARNING}. {BLOCK_EMPTY_START_ADVICE}"))
            }
            None if template::lists_peer_urls(
                set.etcd_container(),
                cluster.etcd.hosted_members(),
            ) =>
            {
                Err(format!("{EMPTY_VOTERS_WARNING}. {BLOCK_EMPTY_START_ADVICE}"))
            }
            None => {
                Ok("the StatefulSet can be scaled, and its pods can be configured to join".into())
            }
            Some(HoldAnnotation { run, only: Some(member), .. }) => Err(format!(
                "The StatefulSet is held by {}. Do not scale it or apply manifests to it. If that run has ended, run \
                 `quorate run etcd-rejoin-pod --cluster {} --set member={member} --reason '…'`, or \
                 etcd-grow-statefulset if {member} is already a voter.",
                run.short(),
                cluster.name
            )),
            Some(held) => Err(format!(
                "The StatefulSet is held by {}. Do not scale it or apply manifests to it. If that run has ended and \
                 the cluster has a leader, {GROW_ADVICE}.",
                held.run.short()
            )),
        }
    };
    let fits = fits.await;
    let offered = async {
        let set = LiveStatefulSet::fetch(cluster).await?;
        let Some(member) = cluster.etcd.hosted_members().first() else { return Ok(()) };
        let mut pod = set.helper_pod_manifest(member, &Json::Null, RunId(uuid::Uuid::nil()));
        pod["metadata"]["name"] = "quorate-doctor".into();
        set.server.create(&format!("{}?dryRun=All", set.collection_path("pods")), &pod).await?;
        Ok(())
    };
    let offered = offered
        .await
        .map(|()| "a helper pod can be created on a member's volume".into())
        .map_err(|failure: Failure| {
            format!("{failure}. The required roles are in deploy/kubernetes/statefulset.")
        });
    vec![
        Finding::new(Capability::Service, &cluster.name, fits),
        Finding::new(Capability::Kubernetes, &cluster.name, offered),
    ]
}

//! Stops and starts one pod of a held `StatefulSet` without scaling it, so that the other pods keep running.
//!
//! A `StatefulSet` recreates every deleted pod from its current template. A member is therefore stopped by replacing
//! its pod with one in which etcd cannot start, and started by replacing that pod again.

use std::time::Duration;

use serde_json::Value as Json;

use super::{
    hold::{GROW_ADVICE, HoldAnnotation},
    set::{LiveStatefulSet, array_items, wait_until_unblocked, why_not_running},
    template::{self, PodStartMode},
};
use quorate_domain::{
    base::id::RunId,
    inventory::{Cluster, Member},
    rules::action::{ErrorKind, Failure},
};

/// How long to wait for the `StatefulSet` to create a pod.
const POD_CREATION_TIMEOUT: Duration = Duration::from_secs(10);

impl LiveStatefulSet<'_> {
    /// Why the member's pod cannot be replaced in place, with advice.
    pub(super) async fn replacement_obstacle(
        &self,
        cluster: &Cluster,
        member: &Member,
    ) -> Result<Option<String>, Failure> {
        if HoldAnnotation::from_object(&self.object).is_some_and(|held| held.now != held.whole) {
            return Ok(Some(format!(
                "an earlier rebuild left it scaled down. Instead, {GROW_ADVICE}"
            )));
        }
        if !self.has_bound_volume(member).await? {
            return Ok(Some(format!(
                "{} has no volume. Provide one for its PersistentVolumeClaim. If the claim is Lost, delete the claim \
                 and the pod",
                member.name
            )));
        }
        if self.object["spec"]["podManagementPolicy"] == "Parallel" {
            return Ok(None);
        }
        let members = cluster.etcd.hosted_members().iter();
        for earlier in members.filter(|one| self.ordinal(one) < self.ordinal(member)) {
            let pod = self.find_object("pods", earlier.name.as_str()).await?.unwrap_or_default();
            let mut conditions = array_items(&pod["status"]["conditions"]);
            if !conditions.any(|one| one["type"] == "Ready" && one["status"] == "True") {
                return Ok(Some(format!(
                    "with OrderedReady, it would not recreate {} while {} is not ready. Check that pod",
                    member.name, earlier.name
                )));
            }
        }
        Ok(None)
    }

    /// Deletes the member's pod if it does not match the current template. Returns whether it was deleted.
    pub(super) async fn delete_outdated_pod(&self, member: &Member) -> Result<bool, Failure> {
        let (name, now) = (member.name.as_str(), self.wait_until_observed().await?);
        let Some(pod) = self.find_object("pods", name).await? else { return Ok(false) };
        let revision = &pod["metadata"]["labels"]["controller-revision-hash"];
        Ok(*revision != now["status"]["updateRevision"] && self.delete_pod(name).await?)
    }

    /// Waits briefly for the member's pod to exist. With `OrderedReady`, the pod is not created while a lower ordinal is
    /// unready, so a timeout is not an error.
    pub(super) async fn wait_for_pod_creation(&self, member: &Member) -> Result<(), Failure> {
        let is_there = || async {
            let pod = self.find_object("pods", member.name.as_str()).await?;
            Ok(pod.is_none().then(String::new))
        };
        tokio::time::timeout(POD_CREATION_TIMEOUT, wait_until_unblocked(is_there))
            .await
            .unwrap_or(Ok(()))
    }

    /// The member's pod, if it exists and etcd cannot start in it.
    async fn find_shut_pod(&self, member: &Member) -> Result<Option<Json>, Failure> {
        let pod = self.find_object("pods", member.name.as_str()).await?;
        Ok(pod.filter(|pod| array_items(&pod["spec"]["containers"]).any(template::is_shut)))
    }
}

/// Replaces the member's pod with one in which etcd cannot start. Returns whether the pod was replaced.
pub(super) async fn stop_pod(
    cluster: &Cluster,
    run: RunId,
    member: &Member,
) -> Result<bool, Failure> {
    let set = LiveStatefulSet::fetch(cluster).await?;
    let replaced: Result<bool, Failure> = async {
        if set.find_shut_pod(member).await?.is_some() {
            return Ok(false);
        }
        set.set_pod_start_mode(run, PodStartMode::Shut).await?;
        set.delete_outdated_pod(member).await?;
        set.wait_for_pod_creation(member).await.map(|()| true)
    }
    .await;
    // The template is shared, so it must not stay shut, even after a failure.
    let reopened = let_other_pods_start(cluster, run, member).await;
    let has_acted = |failure| Failure { did_nothing: false, ..failure };
    let changed = replaced.and_then(|changed| reopened.map(|()| changed)).map_err(has_acted)?;

    // A helper pod must run on the node that has the volume attached, so wait until that node is chosen.
    let scheduled = wait_until_unblocked(|| async {
        let Some(pod) = set.find_shut_pod(member).await? else {
            let message = format!(
                "the StatefulSet did not recreate the pod {} in time. Check its events, and that the other pods are \
                 ready",
                member.name
            );
            return Err(Failure::new(ErrorKind::Conflict, message));
        };
        Ok(pod["spec"]["nodeName"].is_null().then(|| why_not_running(&pod)))
    });
    scheduled.await.map(|()| changed).map_err(has_acted)
}

/// Lets new pods start if they have data, and replaces any other member's pod that was created while the template was
/// shut.
async fn let_other_pods_start(
    cluster: &Cluster,
    run: RunId,
    stopped: &Member,
) -> Result<(), Failure> {
    let set = LiveStatefulSet::fetch(cluster).await?;
    set.set_pod_start_mode(run, PodStartMode::Barred).await?;
    set.wait_until_observed().await?;
    for other in cluster.etcd.hosted_members().iter().filter(|one| one.name != stopped.name) {
        if set.find_shut_pod(other).await?.is_some() {
            set.delete_pod(other.name.as_str()).await?;
        }
    }
    Ok(())
}

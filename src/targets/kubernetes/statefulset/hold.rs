//! Holds a `StatefulSet` for a run: sets its update strategy to `OnDelete` and controls how new pods start.
//!
//! The original settings are saved in an annotation in the same update, so a later run or an operator can restore them
//! after a crash. While the set is held, template changes replace no pods, and scaling by anyone else is detected at
//! the next step. Pods that such scaling creates cannot start without data: with the original template, two of them
//! would form a cluster under the old IDs. If someone else edits the container's `command`, `args` or `env`, the next
//! step merges the edit into the saved settings.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{
    set::{
        HELD_ANNOTATION, LiveStatefulSet, array_items, etcd_container_index, ordinal_range,
        statefulset_api_path,
    },
    template::{self, PodStartMode, STARTUP_FIELDS, merge_external_changes},
};
use crate::kubernetes::actions::{
    controllers::marks::{remove_pause_markers, set_pause_markers},
    nodes::subject::{FetchedObject, annotation},
};
use quorate_domain::{
    base::id::RunId,
    rules::action::{ErrorKind, Failure},
};

/// The API group of etcd-druid, the only etcd operator that quorate can pause, and the annotations that pause it.
pub(super) const DRUID_API_GROUP: &str = "druid.gardener.cloud/";
const DRUID_PAUSE_ANNOTATIONS: [(&str, &str); 2] = [
    ("druid.gardener.cloud/suspend-etcd-spec-reconcile", "true"),
    ("druid.gardener.cloud/disable-etcd-component-protection", "true"),
];

/// The content of the hold annotation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct HoldAnnotation {
    pub(super) run: RunId,
    /// Earlier runs that held the set and did not release it.
    #[serde(default)]
    earlier: Vec<RunId>,
    /// The ordinals that the set ran before the hold.
    pub(super) whole: Range<u64>,
    /// The ordinals that the run last scaled the set to.
    pub(super) now: Range<u64>,
    /// The set's original `updateStrategy`.
    strategy: Json,
    /// The name of the etcd container.
    #[serde(default)]
    name: Json,
    /// The container's original start settings.
    pub(super) container: Json,
    /// How new pods are currently started.
    start: PodStartMode,
    /// The one member that the run repairs, if the set is held without scaling.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) only: Option<String>,
}

impl HoldAnnotation {
    /// Parses the hold annotation, whichever run wrote it.
    pub(super) fn from_object(object: &Json) -> Option<Self> {
        serde_json::from_str(annotation(object, HELD_ANNOTATION)?).ok()
    }

    /// Whether the set still has the ordinals and update strategy that the run left it with.
    pub(super) fn matches_stateful_set(&self, object: &Json) -> bool {
        ordinal_range(object) == self.now && object["spec"]["updateStrategy"]["type"] == "OnDelete"
    }

    /// Whether a run has scaled the set back to its original ordinals. Scaling by someone else does not count, because
    /// the pods that it creates are not etcd members.
    fn has_all_pods_back(&self, object: &Json) -> bool {
        self.now == self.whole && ordinal_range(object) == self.whole
    }
}

/// Advice for a set that is still held although its cluster works.
pub(super) const GROW_ADVICE: &str = "run the playbook etcd-grow-statefulset to bring back the other pods and release \
     the StatefulSet";

pub(super) const PVC_DELETION_WARNING: &str = "`persistentVolumeClaimRetentionPolicy.whenScaled` is Delete, so scaling down \
    would delete the survivor's volume. Set it to Retain";

pub(super) const FORCE_NEW_CLUSTER_WARNING: &str = "the pod template has --force-new-cluster, so each pod that starts removes the other \
    members. Remove the flag";

pub(super) fn deletes_pvcs_when_scaled(object: &Json) -> bool {
    object["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete"
}

/// The owner reference of the set's controller, if it has one.
pub(super) fn controller_reference(object: &Json) -> Option<&Json> {
    array_items(&object["metadata"]["ownerReferences"]).find(|one| one["controller"] == true)
}

fn conflict(why: String) -> Failure {
    Failure::new(ErrorKind::Conflict, why).before_any_change()
}

impl LiveStatefulSet<'_> {
    async fn patch_with_retry(
        &self,
        change: impl Fn(&Json) -> Result<Option<Json>, Failure>,
    ) -> Result<bool, Failure> {
        self.server
            .patch_with_retry(&statefulset_api_path(self.named), self.object.clone(), change)
            .await
    }

    /// The etcd-druid `Etcd` object that owns the set, if any.
    async fn druid_owner(&self) -> Result<Option<FetchedObject>, Failure> {
        let Some(owner) = controller_reference(&self.object) else { return Ok(None) };
        let [version, own] =
            ["apiVersion", "name"].map(|key| owner[key].as_str().unwrap_or_default());
        if !version.starts_with(DRUID_API_GROUP) {
            return Ok(None);
        }
        let path = format!("/apis/{version}/namespaces/{}/etcds/{own}", self.named.namespace);
        let object = self.find_at(&path).await?;
        Ok(object.map(|object| FetchedObject { server: self.server.clone(), path, object }))
    }

    /// Takes control of the `StatefulSet` for a run: saves its settings in an annotation and switches it to `OnDelete`,
    /// so that template changes replace no pods. Original settings that an earlier run saved are kept. With `only`,
    /// the run may stop and start just that member, in place.
    pub(super) async fn acquire_hold(&self, run: RunId, only: Option<&str>) -> Result<(), Failure> {
        if let Some(druid) = self.druid_owner().await? {
            set_pause_markers(&druid, &DRUID_PAUSE_ANNOTATIONS, &run.to_string()).await?;
        }
        let hold = |object: &Json| {
            let own = self.etcd_container_in(object)?;
            let mut held = self.recorded_hold(object).unwrap_or_else(|| HoldAnnotation {
                run,
                earlier: Vec::new(),
                whole: ordinal_range(object),
                now: ordinal_range(object),
                strategy: object["spec"]["updateStrategy"].clone(),
                container: STARTUP_FIELDS
                    .iter()
                    .map(|key| ((*key).to_owned(), own[key].clone()))
                    .collect(),
                name: own["name"].clone(),
                start: PodStartMode::Own,
                only: None,
            });
            held.only = only.map(str::to_owned);
            held.earlier.extend(Some(held.run).filter(|earlier| *earlier != run));
            let spec = json!({"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}});
            self.hold_patch(
                object,
                &HoldAnnotation { run, start: PodStartMode::Barred, ..held },
                spec,
            )
        };
        self.patch_with_retry(hold).await.map(drop)
    }

    fn etcd_container_in<'o>(&self, object: &'o Json) -> Result<&'o Json, Failure> {
        Ok(&object["spec"]["template"]["spec"]["containers"]
            [etcd_container_index(object, self.named)?])
    }

    /// The annotation in which a run saved the `StatefulSet`'s original settings, whichever run wrote it. Edits that
    /// others have since made to the etcd container are merged into those settings.
    pub(super) fn recorded_hold(&self, object: &Json) -> Option<HoldAnnotation> {
        let held = HoldAnnotation::from_object(object)?;
        let both = held
            .start
            .apply_to_container(&held.container)
            .ok()
            .zip(self.etcd_container_in(object).ok());
        let container =
            both.map(|(given, now)| merge_external_changes(&held.container, &given, now));
        Some(HoldAnnotation { container: container.unwrap_or(held.container), ..held })
    }

    /// The patch that stores `held` in the `StatefulSet`'s annotation, sets the pod template for its start mode, and
    /// applies the further changes in `spec`. `None` if the annotation and template already match.
    fn hold_patch(
        &self,
        object: &Json,
        held: &HoldAnnotation,
        mut spec: Json,
    ) -> Result<Option<Json>, Failure> {
        let wanted = held.start.apply_to_container(&held.container).map_err(conflict)?;
        spec["template"] = self.start_settings_patch(object, &wanted)?;
        let [all, were] = [&spec, &object["spec"]].map(|it| &it["template"]["spec"]["containers"]);
        let is_new = HoldAnnotation::from_object(object).as_ref() != Some(held) || all != were;
        let note = json!({"annotations": {HELD_ANNOTATION: json!(held).to_string()}});
        Ok(is_new.then(|| json!({"metadata": note, "spec": spec})))
    }

    /// The annotation which shows that this run controls the `StatefulSet`. Fails if it is gone or names another run,
    /// if someone else scaled the set, or if the set's settings have become unsafe.
    pub(super) fn require_own_hold(
        &self,
        object: &Json,
        run: RunId,
    ) -> Result<HoldAnnotation, Failure> {
        let own = &self.named.name;
        let held = self.recorded_hold(object).filter(|held| held.run == run);
        let held = held.ok_or_else(|| {
            conflict(format!("the StatefulSet {own} is no longer held by this run"))
        })?;
        if deletes_pvcs_when_scaled(object) {
            return Err(conflict(PVC_DELETION_WARNING.into()));
        }
        if template::has_flag(&held.container, "force-new-cluster") {
            return Err(conflict(FORCE_NEW_CLUSTER_WARNING.into()));
        }
        if !held.matches_stateful_set(object) {
            let (start, count) = (held.now.start, held.now.end - held.now.start);
            return Err(conflict(format!(
                "someone else has scaled {own} or changed its updateStrategy. Stop that person or controller, then \
                 restore `replicas: {count}`, `ordinals.start: {start}` and `updateStrategy.type: OnDelete`"
            )));
        }
        Ok(held)
    }

    /// Whether the run stops and starts `member` in place instead of by scaling. Fails unless the run holds the set, or
    /// if it holds the set for another member.
    pub(super) fn is_held_in_place(&self, run: RunId, member: &str) -> Result<bool, Failure> {
        match self.require_own_hold(&self.object, run)?.only {
            Some(only) if only != member => Err(conflict(format!(
                "the StatefulSet is held to repair {only}, so {member} is left alone"
            ))),
            only => Ok(only.is_some()),
        }
    }

    /// Scales the set to the ordinals that `to` computes from the current ones. Returns whether anything changed.
    pub(super) async fn scale(
        &self,
        run: RunId,
        to: impl Fn(Range<u64>) -> Result<Range<u64>, String>,
    ) -> Result<bool, Failure> {
        let scale = |object: &Json| {
            let held = self.require_own_hold(object, run)?;
            let now = to(held.now.clone()).map_err(conflict)?;
            let ordinals = if now.start == 0 { Json::Null } else { json!({"start": now.start}) };
            let spec = json!({"replicas": now.end - now.start, "ordinals": ordinals});
            self.hold_patch(object, &HoldAnnotation { now, ..held }, spec)
        };
        let changed = self.patch_with_retry(scale).await?;
        // Verify the result, because an API server that does not support `ordinals` drops the field.
        let seen = self.wait_until_observed().await?;
        self.require_own_hold(&seen, run)
            .map_err(|failure| Failure { did_nothing: false, ..failure })?;
        Ok(changed)
    }

    /// Sets how new pods are started. This normally fails if someone else has scaled the set. A change to `Barred` (no
    /// start without data) is still allowed then, because such scaling creates empty pods. That exception does not
    /// apply if the current mode is `Shut` (no start at all).
    pub(super) async fn set_pod_start_mode(
        &self,
        run: RunId,
        start: PodStartMode,
    ) -> Result<bool, Failure> {
        let change = |object: &Json| {
            let noted = self
                .recorded_hold(object)
                .filter(|held| held.run == run && start == PodStartMode::Barred);
            let noted = noted.filter(|held| held.start != PodStartMode::Shut);
            let held = noted.map_or_else(|| self.require_own_hold(object, run), Ok)?;
            self.hold_patch(object, &HoldAnnotation { start: start.clone(), ..held }, json!({}))
        };
        self.patch_with_retry(change).await
    }

    /// Whether new pods are configured to join the cluster.
    pub(super) fn is_joining(&self) -> bool {
        HoldAnnotation::from_object(&self.object)
            .is_some_and(|held| matches!(held.start, PodStartMode::Joining(_)))
    }

    /// A template patch that gives the etcd container the start settings of `wanted`.
    fn start_settings_patch(&self, object: &Json, wanted: &Json) -> Result<Json, Failure> {
        let mut all = object["spec"]["template"]["spec"]["containers"].clone();
        if let Some(own) = all[etcd_container_index(object, self.named)?].as_object_mut() {
            own.retain(|key, _| !STARTUP_FIELDS.contains(&key.as_str()));
            let given = STARTUP_FIELDS.iter().filter(|key| !wanted[key].is_null());
            own.extend(given.map(|key| ((*key).to_owned(), wanted[key].clone())));
        }
        Ok(json!({"spec": {"containers": all}}))
    }

    /// Restores the original settings. Fails while some pods are missing, because scaling up would then start them
    /// empty with their bootstrap settings, and two of them would form their own cluster.
    pub(super) async fn release_hold(&self, run: RunId, members: usize) -> Result<bool, Failure> {
        // First keep pods without data from starting. The release below fails while pods are missing, and an
        // interrupted step may have left a template that would let them start.
        let bar = |object: &Json| match self.recorded_hold(object).filter(|held| held.run == run) {
            Some(held) if held.start != PodStartMode::Shut && !held.has_all_pods_back(object) => {
                self.hold_patch(
                    object,
                    &HoldAnnotation { start: PodStartMode::Barred, ..held },
                    json!({}),
                )
            }
            Some(_) | None => Ok(None),
        };
        self.patch_with_retry(bar).await?;
        let release = |object: &Json| {
            if HoldAnnotation::from_object(object).is_none()
                && ordinal_range(object).count() < members
            {
                return Err(conflict(format!(
                    "someone has removed the annotation {HELD_ANNOTATION}, and {} is not running all its pods. Its owner and \
                     GitOps stay paused, because they would start the remaining pods without data",
                    self.named.name
                )));
            }
            let Some(held) = self.recorded_hold(object).filter(|held| held.run == run) else {
                return Ok(None);
            };
            if template::has_flag(&held.container, "force-new-cluster") {
                return Err(conflict(FORCE_NEW_CLUSTER_WARNING.into()));
            }
            if !held.has_all_pods_back(object) {
                return Err(conflict(format!(
                    "only some of the pods of {} are members, so the StatefulSet stays held, and its owner and GitOps \
                     stay paused. Do not scale it up. Once the cluster has a leader, {GROW_ADVICE}",
                    self.named.name
                )));
            }
            let template = self.start_settings_patch(object, &held.container)?;
            let spec = json!({"updateStrategy": held.strategy, "template": template});
            Ok(Some(json!({"metadata": {"annotations": {HELD_ANNOTATION: null}}, "spec": spec})))
        };
        Ok(self.patch_with_retry(release).await? | self.resume_druid(run).await?)
    }

    /// The earlier runs that left the `StatefulSet` unreleased before this run took it over. Empty until this run has
    /// scaled it back to its original ordinals.
    pub(super) fn superseded_runs(&self, run: RunId) -> Vec<RunId> {
        let held = HoldAnnotation::from_object(&self.object);
        let held = held.filter(|held| held.run == run && held.has_all_pods_back(&self.object));
        held.map_or_default(|held| held.earlier)
    }

    pub(super) async fn resume_druid(&self, run: RunId) -> Result<bool, Failure> {
        let Some(druid) = self.druid_owner().await? else { return Ok(false) };
        remove_pause_markers(&druid, &run.to_string()).await
    }
}

//! A set that a run works on: how it was is noted on the set itself, in the same change that alters it.
//!
//! So whoever comes after a crash, a run or a person, finds there what to put back. While it is held no pod is replaced
//! for a change of the template, and whoever else scales it is noticed at the next step. The pods that this
//! one gets do not start without data: by the set's own template two of them would be a cluster under the old ids.
//! What somebody changes of how they are started is taken into the note at the next step, and held like the rest.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{
    set::{HELD, Set, items, path, position, range},
    template::{self, FIELDS, Start, merged},
};
use crate::kubernetes::actions::{
    controllers::marks::{mark, unmark},
    nodes::subject::{Subject, annotation},
};
use quorate_domain::{
    base::id::RunId,
    rules::action::{ErrorKind, Failure},
};

/// The operator that can be told to keep away, by its API group, and how.
pub(super) const DRUID: &str = "druid.gardener.cloud/";
const SUSPENDS: [(&str, &str); 2] = [
    ("druid.gardener.cloud/suspend-etcd-spec-reconcile", "true"),
    ("druid.gardener.cloud/disable-etcd-component-protection", "true"),
];

/// What is noted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Held {
    pub(super) run: RunId,
    /// Those that held it before, and did not put it back.
    #[serde(default)]
    earlier: Vec<RunId>,
    /// The ordinals that it ran before.
    pub(super) whole: Range<u64>,
    /// Those that the run left it with.
    pub(super) now: Range<u64>,
    strategy: Json,
    /// What its container is called.
    #[serde(default)]
    name: Json,
    /// How that was started.
    pub(super) container: Json,
    /// How it is started now.
    start: Start,
}

impl Held {
    /// That of whichever run.
    pub(super) fn of(object: &Json) -> Option<Self> {
        serde_json::from_str(annotation(object, HELD)?).ok()
    }

    /// Whether the set is still as its run left it.
    pub(super) fn is_true_of(&self, object: &Json) -> bool {
        range(object) == self.now && object["spec"]["updateStrategy"]["type"] == "OnDelete"
    }

    /// Whether a run has brought all pods back: those that another hand scaled up are no members.
    fn is_whole(&self, object: &Json) -> bool {
        self.now == self.whole && range(object) == self.whole
    }
}

/// The way on for a set that is left held while its cluster works.
pub(super) const GROW: &str = "run `quorate run etcd-grow-statefulset --cluster CLUSTER --reason '…'` to bring back the other pods and release \
     the StatefulSet";

pub(super) const DELETES_CLAIMS: &str = "`persistentVolumeClaimRetentionPolicy.whenScaled` is Delete, so scaling down \
    would delete the survivor's volume. Set it to Retain";

pub(super) const FORCES: &str = "the pod template has --force-new-cluster, so each pod that starts removes the other \
    members. Remove the flag";

pub(super) fn deletes_claims(object: &Json) -> bool {
    object["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete"
}

/// Whoever controls a set.
pub(super) fn owner(object: &Json) -> Option<&Json> {
    items(&object["metadata"]["ownerReferences"]).find(|one| one["controller"] == true)
}

fn conflict(why: String) -> Failure {
    Failure::new(ErrorKind::Conflict, why).before_any_change()
}

impl Set<'_> {
    async fn change(
        &self,
        change: impl Fn(&Json) -> Result<Option<Json>, Failure>,
    ) -> Result<bool, Failure> {
        self.server.change(&path(self.named), self.object.clone(), change).await
    }

    /// The object of druid that owns it.
    async fn druid(&self) -> Result<Option<Subject>, Failure> {
        let Some(owner) = owner(&self.object) else { return Ok(None) };
        let [version, own] =
            ["apiVersion", "name"].map(|key| owner[key].as_str().unwrap_or_default());
        if !version.starts_with(DRUID) {
            return Ok(None);
        }
        let path = format!("/apis/{version}/namespaces/{}/etcds/{own}", self.named.namespace);
        let object = self.find_at(&path).await?;
        Ok(object.map(|object| Subject { server: self.server.clone(), path, object }))
    }

    /// Holds it; what an earlier run has noted stays.
    pub(super) async fn hold(&self, run: RunId) -> Result<(), Failure> {
        if let Some(druid) = self.druid().await? {
            mark(&druid, &SUSPENDS, &run.to_string()).await?;
        }
        let hold = |object: &Json| {
            let own = self.container_in(object)?;
            let mut held = self.noted(object).unwrap_or_else(|| Held {
                run,
                earlier: Vec::new(),
                whole: range(object),
                now: range(object),
                strategy: object["spec"]["updateStrategy"].clone(),
                container: FIELDS.iter().map(|key| ((*key).to_owned(), own[key].clone())).collect(),
                name: own["name"].clone(),
                start: Start::Own,
            });
            held.earlier.extend(Some(held.run).filter(|earlier| *earlier != run));
            let spec = json!({"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}});
            self.patch(object, &Held { run, start: Start::Barred, ..held }, spec)
        };
        self.change(hold).await.map(drop)
    }

    fn container_in<'o>(&self, object: &'o Json) -> Result<&'o Json, Failure> {
        Ok(&object["spec"]["template"]["spec"]["containers"][position(object, self.named)?])
    }

    /// The note of whichever run, with what others have changed of the container since.
    pub(super) fn noted(&self, object: &Json) -> Option<Held> {
        let held = Held::of(object)?;
        let both = held.start.of(&held.container).ok().zip(self.container_in(object).ok());
        let container = both.map(|(given, now)| merged(&held.container, &given, now));
        Some(Held { container: container.unwrap_or(held.container), ..held })
    }

    /// Makes the note this one and the template as it says, with more of the spec; nothing where both are so.
    fn patch(&self, object: &Json, held: &Held, mut spec: Json) -> Result<Option<Json>, Failure> {
        let wanted = held.start.of(&held.container).map_err(conflict)?;
        spec["template"] = self.started_as(object, &wanted)?;
        let [all, were] = [&spec, &object["spec"]].map(|it| &it["template"]["spec"]["containers"]);
        let is_new = Held::of(object).as_ref() != Some(held) || all != were;
        let note = json!({"annotations": {HELD: json!(held).to_string()}});
        Ok(is_new.then(|| json!({"metadata": note, "spec": spec})))
    }

    /// What this run has noted, where nobody has scaled the set since.
    pub(super) fn held(&self, object: &Json, run: RunId) -> Result<Held, Failure> {
        let own = &self.named.name;
        let held = self.noted(object).filter(|held| held.run == run);
        let held = held.ok_or_else(|| {
            conflict(format!("the StatefulSet {own} is no longer held by this run"))
        })?;
        if deletes_claims(object) {
            return Err(conflict(DELETES_CLAIMS.into()));
        }
        if template::has(&held.container, "force-new-cluster") {
            return Err(conflict(FORCES.into()));
        }
        if !held.is_true_of(object) {
            let (start, count) = (held.now.start, held.now.end - held.now.start);
            return Err(conflict(format!(
                "someone else has scaled {own} or changed its updateStrategy. Stop that person or controller, then \
                 restore `replicas: {count}`, `ordinals.start: {start}` and `updateStrategy.type: OnDelete`"
            )));
        }
        Ok(held)
    }

    /// Has it run the ordinals that `to` makes of those that it runs; whether these are others.
    pub(super) async fn scale(
        &self,
        run: RunId,
        to: impl Fn(Range<u64>) -> Result<Range<u64>, String>,
    ) -> Result<bool, Failure> {
        let scale = |object: &Json| {
            let held = self.held(object, run)?;
            let now = to(held.now.clone()).map_err(conflict)?;
            let ordinals = if now.start == 0 { Json::Null } else { json!({"start": now.start}) };
            let spec = json!({"replicas": now.end - now.start, "ordinals": ordinals});
            self.patch(object, &Held { now, ..held }, spec)
        };
        let changed = self.change(scale).await?;
        // an API server that does not know `ordinals` drops it
        let seen = self.observed().await?;
        self.held(&seen, run).map_err(|failure| Failure { did_nothing: false, ..failure })?;
        Ok(changed)
    }

    /// Has the pods that it makes next started so. They are barred also where somebody has scaled it: then most of all.
    pub(super) async fn start_as(&self, run: RunId, start: Start) -> Result<bool, Failure> {
        let change = |object: &Json| {
            let noted = self.noted(object).filter(|held| held.run == run && start == Start::Barred);
            let noted = noted.filter(|held| held.start != Start::Shut);
            let held = noted.map_or_else(|| self.held(object, run), Ok)?;
            self.patch(object, &Held { start: start.clone(), ..held }, json!({}))
        };
        self.change(change).await
    }

    /// Whether the pods that it makes next are told to join.
    pub(super) fn is_joining(&self) -> bool {
        Held::of(&self.object).is_some_and(|held| matches!(held.start, Start::Joining(_)))
    }

    /// The part of a template in which the container of etcd is started as this one.
    fn started_as(&self, object: &Json, wanted: &Json) -> Result<Json, Failure> {
        let mut all = object["spec"]["template"]["spec"]["containers"].clone();
        if let Some(own) = all[position(object, self.named)?].as_object_mut() {
            own.retain(|key, _| !FIELDS.contains(&key.as_str()));
            let given = FIELDS.iter().filter(|key| !wanted[key].is_null());
            own.extend(given.map(|key| ((*key).to_owned(), wanted[key].clone())));
        }
        Ok(json!({"spec": {"containers": all}}))
    }

    /// Puts all back. Not while some of its pods are away: whoever scaled it up then would start them empty and as
    /// they began, and two of those are a cluster of their own.
    pub(super) async fn release(&self, run: RunId, members: usize) -> Result<bool, Failure> {
        // whatever was cut off, what stays held starts no pod without data
        let bar = |object: &Json| match self.noted(object).filter(|held| held.run == run) {
            Some(held) if held.start != Start::Shut && !held.is_whole(object) => {
                self.patch(object, &Held { start: Start::Barred, ..held }, json!({}))
            }
            Some(_) | None => Ok(None),
        };
        self.change(bar).await?;
        let release = |object: &Json| {
            if Held::of(object).is_none() && range(object).count() < members {
                return Err(conflict(format!(
                    "someone has removed the annotation {HELD}, and {} is not running all its pods. Its owner and \
                     GitOps stay paused, because they would start the remaining pods without data",
                    self.named.name
                )));
            }
            let Some(held) = self.noted(object).filter(|held| held.run == run) else {
                return Ok(None);
            };
            if template::has(&held.container, "force-new-cluster") {
                return Err(conflict(FORCES.into()));
            }
            if !held.is_whole(object) {
                return Err(conflict(format!(
                    "only some of the pods of {} are members, so the StatefulSet stays held, and its owner and GitOps \
                     stay paused. Do not scale it up. Once the cluster has a leader, {GROW}",
                    self.named.name
                )));
            }
            let template = self.started_as(object, &held.container)?;
            let spec = json!({"updateStrategy": held.strategy, "template": template});
            Ok(Some(json!({"metadata": {"annotations": {HELD: null}}, "spec": spec})))
        };
        Ok(self.change(release).await? | self.resume_druid(run).await?)
    }

    /// The runs from which this one took it over, once it is whole again.
    pub(super) fn taken_from(&self, run: RunId) -> Vec<RunId> {
        let held = Held::of(&self.object);
        let held = held.filter(|held| held.run == run && held.is_whole(&self.object));
        held.map(|held| held.earlier).unwrap_or_default()
    }

    pub(super) async fn resume_druid(&self, run: RunId) -> Result<bool, Failure> {
        let Some(druid) = self.druid().await? else { return Ok(false) };
        unmark(&druid, &run.to_string()).await
    }
}

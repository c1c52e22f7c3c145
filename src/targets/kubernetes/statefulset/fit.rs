//! What would keep a stateful set from being rebuilt, or make that harmful.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::{
    entry_point,
    hold::{DELETES_CLAIMS, DRUID, FORCES, GROW, Held, deletes_claims, owner},
    set::{HELD, Set, items, range},
    template::{self, Start},
};
use quorate_domain::{
    base::id::RunId,
    etcd::health::{
        preflight::{Capability, Finding},
        versions::{OF_MEMBERS, Tool, Toolset, Toolsets},
    },
    inventory::{Cluster, Member},
    rules::action::Failure,
};

const BEGINS_ANEW: &str = "pods of its stateful set that lose their volumes together begin an empty cluster that takes writes, \
     after a rebuild also beside a member that runs. Where that has happened, save what they took, delete their claims and \
     volumes, and let them have none until a rebuild holds the set";

const VOTES_EMPTY: &str = "pods of its stateful set that lose their volumes together vote under their old ids with nothing, \
     and may elect a member that lacks acknowledged writes before any alert fires";

/// etcd reads both settings only where it finds no data.
const BAR: &str = "Have no pod start without data: give its template initial-cluster-state=existing and \
     initial-cluster=nobody=http://nobody.invalid:2380";

impl Set<'_> {
    /// All that is in the way, each with what to do.
    pub(super) async fn obstacles(&self, cluster: &Cluster) -> Result<Vec<String>, Failure> {
        let mut found = self.in_its_spec(&cluster.etcd.members);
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
                "the autoscaler {} would scale it meanwhile: delete that",
                one["metadata"]["name"]
            )
        }));
        for member in &cluster.etcd.members {
            found.extend(self.doomed_claim(member).await?.map(|claim| {
                format!("the claim {claim} was deleted, and goes as soon as its pod is stopped: set its volume to Retain, delete the pod and bind the volume again")
            }));
            let pod = self.find("pods", member.name.as_str()).await?.unwrap_or_default();
            found.extend(self.silent_node(&pod).await?.map(|node| {
                format!(
                    "the pod {} is on {node}, whose kubelet is not heard, so it cannot be ended: bring that node back, \
                     or switch it off and delete it",
                    member.name
                )
            }));
        }
        Ok(found)
    }

    fn in_its_spec(&self, members: &[Member]) -> Vec<String> {
        let held = self.noted(&self.object);
        let mut found: Vec<String> =
            members.iter().filter_map(|one| self.claim_of(one).err()).collect();
        found.dedup();
        let whole = held.as_ref().map_or_else(|| range(&self.object), |held| held.whole.clone());
        let known: BTreeSet<u64> = members.iter().map(|member| self.ordinal(member)).collect();
        if !whole.clone().eq(known) {
            let count = whole.end - whole.start;
            found.push(format!(
                "it has {count} replicas from ordinal {}, and `etcd.members` names others",
                whole.start
            ));
        }
        found.extend(deletes_claims(&self.object).then(|| DELETES_CLAIMS.into()));
        if held.as_ref().is_some_and(|held| !held.is_true_of(&self.object)) {
            found.push(format!(
                "somebody has scaled it, or changed its updateStrategy, while a run held it. Put back the ordinals `now` \
                 of its annotation {HELD}, and OnDelete. Only where all pods are members, remove that annotation, and give \
                 the set the `container` and `strategy` that were noted there"
            ));
        }
        let mut modes = items(&self.object["spec"]["volumeClaimTemplates"])
            .flat_map(|one| items(&one["spec"]["accessModes"]));
        if modes.any(|mode| mode == "ReadWriteOncePod") {
            found.push("its claims are ReadWriteOncePod, so no other pod can read them".into());
        }
        let container = held.as_ref().map_or(self.container(), |held| &held.container);
        if template::has(container, "force-new-cluster") {
            found.push(FORCES.into());
        }
        let unfit = Start::Barred.of(container).err();
        found.extend(unfit.map(|why| format!("its pods cannot be told to join: {why}")));
        // etcd-druid is paused for a repair, and with it the sidecar that manages membership.
        let api_version = owner(&self.object).and_then(|owner| owner["apiVersion"].as_str());
        if !api_version.is_some_and(|version| version.starts_with(DRUID)) {
            found.extend(entry_point::obstacles(self.container()));
        }
        found.extend(owner(&self.object).and_then(unpausable));
        found
    }
}

fn unpausable(owner: &Json) -> Option<String> {
    let [version, kind, own] =
        ["apiVersion", "kind", "name"].map(|key| owner[key].as_str().unwrap_or_default());
    let who =
        if version.starts_with("operator.etcd.io/") { "etcd-operator" } else { "its controller" };
    (!version.starts_with(DRUID)).then(|| {
        format!(
            "it belongs to the {kind} {own}, and {who} has no pause: it would put back every change. Stop that \
             controller and take the set's ownerReference away for the time of the repair"
        )
    })
}

/// Why a set cannot be rebuilt now, in one sentence.
pub(super) async fn refusal(set: &Set<'_>, cluster: &Cluster) -> Result<Option<String>, Failure> {
    let found = set.obstacles(cluster).await?;
    Ok((!found.is_empty())
        .then(|| format!("stateful set {}: {}", set.named.name, found.join("; "))))
}

/// The tools of a repair, where nothing is in its way.
pub(crate) async fn tools(cluster: &Cluster) -> Result<Toolsets, String> {
    let asked = async { refusal(&Set::of(cluster).await?, cluster).await };
    if let Some(why) = asked.await.map_err(|failure| failure.message)? {
        return Err(why);
    }
    let tool = |path: &std::path::Path| Tool { path: path.to_owned(), version: OF_MEMBERS.into() };
    let tools = &cluster.etcd.tools;
    let tools = Toolset { etcd: tool(&tools.etcd), etcdutl: tool(&tools.etcdutl) };
    Ok(tools.of(cluster.etcd.members.iter().map(|member| &member.name)))
}

/// What a repair needs of the set, tried now; the pod for a volume is only offered to the API server.
pub(crate) async fn examine(cluster: &Cluster) -> Vec<Finding> {
    let fits = async {
        tools(cluster).await?;
        let set = Set::of(cluster).await.map_err(|failure| failure.message)?;
        match Held::of(&set.object) {
            None if template::begins_anew(set.container()) => Err(format!("{BEGINS_ANEW}. {BAR}")),
            None if template::names_peers(set.container(), &cluster.etcd.members) => {
                Err(format!("{VOTES_EMPTY}. {BAR}"))
            }
            None => Ok("its stateful set can be scaled and told to join".into()),
            Some(held) => Err(format!(
                "its stateful set is held by {}: do not scale it, nor apply to it. If that run is over and the \
                 cluster has a leader, {GROW}",
                held.run
            )),
        }
    };
    let fits = fits.await;
    let offered = async {
        let set = Set::of(cluster).await?;
        let Some(member) = cluster.etcd.members.first() else { return Ok(()) };
        let mut pod = set.on_volume(member, &Json::Null, RunId(uuid::Uuid::nil()));
        pod["metadata"]["name"] = "quorate-doctor".into();
        set.server.create(&format!("{}?dryRun=All", set.all("pods")), &pod).await?;
        Ok(())
    };
    let offered = offered.await.map(|()| "takes a pod on a member's volume".into()).map_err(
        |failure: Failure| {
            format!("{failure}: deploy/kubernetes/statefulset has the roles that it needs")
        },
    );
    vec![
        Finding::new(Capability::Service, &cluster.name, fits),
        Finding::new(Capability::Kubernetes, &cluster.name, offered),
    ]
}

//! The lock of kured, which reboots nodes: who holds all of it is the only one to take a node away.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{
    hold::Hold,
    subject::{Subject, annotation, shown},
};
use crate::{
    domain::rules::action::{ErrorKind, Failure},
    targets::kubernetes::objects::Server,
};

const GROUP: &str = "/apis/apps/v1";
const LOCK: &str = "weave.works/kured-node-lock";

/// One lock. One that lasts no time lasts for ever.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Lock {
    #[serde(rename = "nodeID")]
    holder: String,
    #[serde(default)]
    metadata: Json,
    created: Timestamp,
    #[serde(rename = "TTL", default)]
    lasts: u64,
}

/// As it is where several nodes may be rebooted at once.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Locks {
    #[serde(rename = "maxOwners")]
    max: usize,
    locks: Vec<Lock>,
}

impl Lock {
    fn is_in_force(&self, now: Timestamp) -> bool {
        let age = now.duration_since(self.created).unsigned_abs();
        self.lasts == 0 || age < Duration::from_nanos(self.lasts)
    }
}

/// Every daemon set there is.
pub(super) async fn sets(server: &Server) -> Result<Vec<Subject>, Failure> {
    let all = server.list(&format!("{GROUP}/daemonsets")).await?.into_iter();
    all.map(|set| Subject::listed(server, GROUP, "daemonsets", set)).collect()
}

/// Whether it is a kured, under whichever name a chart gave it. A tenant may call a daemon set so, and ask for the
/// node's processes in it: no pod of that one is let in.
fn is_kured(set: &Json) -> bool {
    let is_called_so = set["metadata"]["name"] == "kured"
        || words(set).any(|word| word.ends_with("/kured"))
        || annotation(set, LOCK).is_some();
    let has_hosts = set["spec"]["template"]["spec"]["hostPID"] == true
        && set["status"]["currentNumberScheduled"].as_i64() > Some(0);
    is_called_so && (has_hosts || set["metadata"]["namespace"] == "kube-system")
}

/// The commands of its containers.
fn words(set: &Json) -> impl Iterator<Item = &str> {
    let containers = set["spec"]["template"]["spec"]["containers"].as_array().into_iter().flatten();
    let words = containers.flat_map(|one| ["command", "args"].map(|key| one[key].as_array()));
    words.flatten().flatten().filter_map(Json::as_str)
}

/// How many nodes it may reboot at once: then its lock has another form.
fn slots(set: &Json) -> usize {
    let mut said =
        words(set).flat_map(|word| word.split('=')).skip_while(|word| *word != "--concurrency");
    said.nth(1).and_then(|count| count.parse().ok()).unwrap_or(1)
}

/// Takes all of it for this run; whether there is any kured.
pub(super) async fn take(server: &Server, hold: &Hold) -> Result<bool, Failure> {
    let mut sets = sets(server).await?;
    sets.retain(|set| is_kured(&set.object));
    for Subject { path, object, .. } in &sets {
        let take = |set: &Json| taken(set, hold).map(Some).map_err(|holder| busy(set, &holder));
        server.change(path, object.clone(), take).await?;
    }
    Ok(!sets.is_empty())
}

fn busy(set: &Json, holder: &str) -> Failure {
    let message =
        format!("kured reboots a node: {holder} holds its lock, on {}", shown("DaemonSet", set));
    Failure::new(ErrorKind::Conflict, message)
}

/// The set with the lock taken; the error names who has it.
fn taken(set: &Json, hold: &Hold) -> Result<Json, String> {
    let text = annotation(set, LOCK).unwrap_or_default();
    let locks = match (serde_json::from_str::<Locks>(text), serde_json::from_str::<Lock>(text)) {
        (Ok(locks), _) => locks.locks,
        (_, Ok(lock)) => vec![lock],
        _ if text.is_empty() => Vec::new(),
        _ => return Err(format!("nobody can tell who ({text:?})")),
    };
    let mut others = locks.into_iter().filter(|lock| lock.holder != hold.holder);
    if let Some(other) = others.find(|lock| lock.is_in_force(hold.now)) {
        return Err(other.holder);
    }
    let lasts = u64::try_from(hold.lasts.as_nanos()).unwrap_or(u64::MAX);
    let (holder, metadata) = (hold.holder.clone(), json!({"unschedulable": false}));
    let own = Lock { holder, metadata, created: hold.now, lasts };
    let lock = match slots(set) {
        0 | 1 => json!(own),
        max => json!(Locks { max, locks: vec![own; max] }),
    };
    Ok(json!({"metadata": {"annotations": {LOCK: lock.to_string()}}}))
}

/// Gives it back where it is this run's.
pub(super) async fn give_back(server: &Server, holder: &str) -> Result<bool, Failure> {
    let mut changed = false;
    for Subject { path, object, .. } in sets(server).await? {
        let own = format!("{holder:?}");
        let free = |set: &Json| {
            let is_ours = annotation(set, LOCK).is_some_and(|text| text.contains(&own));
            Ok(is_ours.then(|| json!({"metadata": {"annotations": {LOCK: null}}})))
        };
        changed |= server.change(&path, object, free).await?;
    }
    Ok(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(text: Option<&str>, args: &str) -> Json {
        json!({
            "metadata": {"annotations": {LOCK: text}},
            "spec": {"template": {"spec": {"containers": [{"command": ["/usr/bin/kured", args]}]}}},
        })
    }

    fn read(text: &str) -> Json {
        serde_json::from_str(text).unwrap()
    }

    #[track_caller]
    fn check(lock: Option<&str>, args: &str, expect: Result<&str, &str>) {
        let now = "2026-01-02T03:04:05Z".parse().unwrap();
        let hold = Hold { holder: "quorate/r1".into(), now, lasts: Duration::from_secs(2) };
        let taken = taken(&set(lock, args), &hold);
        let taken = taken.map(|patch| read(annotation(&patch, LOCK).unwrap()));
        assert_eq!(taken, expect.map(read).map_err(str::to_owned));
    }

    /// Row: E26.
    #[test]
    fn kured_is_known_by_what_it_runs_and_where() {
        let chart = |namespace: &str, pods: u8| {
            let spec = json!({"hostPID": true, "containers": [{"command": ["/usr/bin/kured"], "args": ["--concurrency", "3"]}]});
            json!({
                "metadata": {"name": "ops-kured", "namespace": namespace},
                "spec": {"template": {"spec": spec}}, "status": {"currentNumberScheduled": pods},
            })
        };
        assert!(is_kured(&chart("kube-system", 0)) && is_kured(&chart("ops", 3)));
        assert!(!is_kured(&chart("tenant", 0)));
        assert!(!is_kured(
            &json!({"metadata": {"name": "kube-proxy", "namespace": "kube-system"}})
        ));
        assert_eq!(slots(&chart("ops", 3)), 3);
    }

    /// Row: E26. In both forms that it has, and as kured itself reads them.
    #[test]
    fn a_lock_of_kured_is_taken_whole_or_not_at_all() {
        const OURS: &str = r#"{"TTL":2000000000,"created":"2026-01-02T03:04:05Z","metadata":{"unschedulable":false},"nodeID":"quorate/r1"}"#;
        let of = |node: &str, created: &str, ttl: u64| {
            format!(r#"{{"nodeID":"{node}","metadata":{{}},"created":"{created}","TTL":{ttl}}}"#)
        };
        check(None, "", Ok(OURS));
        check(Some(OURS), "", Ok(OURS));
        let (now, before) = ("2026-01-02T03:04:00Z", "2026-01-02T03:00:00Z");
        check(Some(&of("n1", before, 0)), "", Err("n1"));
        check(Some(&of("n1", now, 60_000_000_000)), "", Err("n1"));
        check(Some(&of("n1", before, 60_000_000_000)), "", Ok(OURS));
        check(Some("what?"), "", Err("nobody can tell who (\"what?\")"));
        let all = format!(r#"{{"locks":[{OURS},{OURS}],"maxOwners":2}}"#);
        check(None, "--concurrency=2", Ok(&all));
        let one = format!(r#"{{"maxOwners":2,"locks":[{}]}}"#, of("n2", before, 0));
        check(Some(&one), "--concurrency=2", Err("n2"));
    }
}

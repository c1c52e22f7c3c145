//! Edits the pod template so that new pods join the cluster instead of bootstrapping one.
//!
//! etcd refuses a setting that is given both as a flag and as a variable, so each is changed where it is already set.

use regex::Regex;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::set::array_items;
use crate::host::process::member_flags::env_var_for_flag;
use quorate_domain::inventory::Member;

/// The container fields that determine how etcd is started.
pub(super) const STARTUP_FIELDS: [&str; 3] = ["command", "args", "env"];

/// The invalid `initial-cluster-state` that keeps etcd from starting.
const SHUT_STATE: &str = "held-by-quorate";

fn command_and_args(container: &Json) -> impl Iterator<Item = &str> {
    array_items(&container["command"])
        .chain(array_items(&container["args"]))
        .filter_map(Json::as_str)
}

/// Whether a container sets a flag or its variable to anything but `false`.
pub(super) fn has_flag(container: &Json, flag: &str) -> bool {
    let is_set = |variable: &Json| {
        variable["name"] == env_var_for_flag(flag) && variable["value"] != "false"
    };
    let off = format!("{flag}=false");
    command_and_args(container)
        .any(|word| word.contains(&format!("-{flag}")) && !word.contains(&off))
        || array_items(&container["env"]).any(is_set)
}

/// Whether a pod without data would bootstrap a new cluster, as far as the container's spec shows.
pub(super) fn bootstraps_new_cluster(container: &Json) -> bool {
    let values = array_items(&container["env"]).filter_map(|variable| variable["value"].as_str());
    container["envFrom"].is_null()
        && !command_and_args(container).chain(values).any(|word| word.contains("existing"))
}

/// Whether the container's spec lists members as `NAME=URL`. With `initial-cluster-state=existing`, a pod without data
/// then starts under its old member ID.
pub(super) fn lists_peer_urls(container: &Json, members: &[Member]) -> bool {
    let values = array_items(&container["env"]).filter_map(|variable| variable["value"].as_str());
    let names =
        |word: &str| members.iter().any(|member| word.contains(&format!("{}=http", member.name)));
    command_and_args(container).chain(values).any(names)
}

/// Whether a container was created in the mode [`PodStartMode::Shut`].
pub(super) fn is_shut(container: &Json) -> bool {
    let values = array_items(&container["env"]).filter_map(|variable| variable["value"].as_str());
    command_and_args(container).chain(values).any(|word| word.ends_with(SHUT_STATE))
}

/// An `initial-cluster` value with which only `joiner` can start without data.
///
/// etcd must find its own name in the value, but matches the other members by their peer URLs. With their real names, a
/// voter that lost its volume during the join would start under its old ID and vote without its data.
pub(super) fn admitting_only(joiner: &str, initial_cluster: &str) -> String {
    let entries = initial_cluster.split(',').map(|entry| match entry.split_once('=') {
        Some((name, _)) if name == joiner => entry.to_owned(),
        Some(_) | None => format!("other-{entry}"),
    });
    entries.collect::<Vec<_>>().join(",")
}

/// How new pods are started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PodStartMode {
    /// With the set's original settings.
    Own,
    /// etcd starts if it has data. Otherwise it exits at once, because it is not in `initial-cluster`.
    Barred,
    /// etcd does not start at all, because `initial-cluster-state` is invalid.
    Shut,
    /// etcd joins the members in this `initial-cluster` value.
    Joining(String),
}

impl PodStartMode {
    /// Applies this start mode to the set's original container. The error says why that is impossible.
    pub(super) fn apply_to_container(&self, own: &Json) -> Result<Json, String> {
        const PLACEHOLDER_INITIAL_CLUSTER: &str = "held-by-quorate=http://held.invalid:2380";
        let (state, members) = match self {
            Self::Own => return Ok(own.clone()),
            Self::Barred => ("existing", PLACEHOLDER_INITIAL_CLUSTER),
            Self::Shut => (SHUT_STATE, PLACEHOLDER_INITIAL_CLUSTER),
            Self::Joining(members) => ("existing", members.as_str()),
        };
        if has_flag(own, "config-file") {
            return Err(
                "etcd reads a configuration file, so it ignores flags and environment variables"
                    .into(),
            );
        }
        let mut container = own.clone();
        set_flag(&mut container, "initial-cluster-state", state)?;
        set_flag(&mut container, "initial-cluster", members)?;
        Ok(container)
    }
}

/// Returns the container's original settings (`own`), updated with the edits that others made during the run. `given`
/// is the container as quorate wrote it, and `now` is its current state.
///
/// The result is `now`, with the arguments and variables that quorate set reverted to their originals. There is one
/// exception: if someone has changed or removed any of those, `initial-cluster-state=existing` is kept, because that
/// person may have chosen it.
pub(super) fn merge_external_changes(own: &Json, given: &Json, now: &Json) -> Json {
    let field = |key: &str| {
        let [own, given, now] = [own, given, now].map(|container| &container[key]);
        if now == given {
            return own.clone();
        }
        // Match variables by name, and arguments by position.
        let was = |(at, item): (usize, &Json)| match item.get("name") {
            Some(name) => array_items(own).find(|entry| entry["name"] == *name),
            None => own.get(at),
        };
        let put = array_items(given).enumerate().map(|entry| (entry.1, was(entry)));
        let mut put: Vec<_> = put.filter(|(item, was)| Some(*item) != *was).collect();
        if !put.iter().all(|(item, _)| array_items(now).any(|entry| entry == *item)) {
            let text = |item: &Json| item.get("value").unwrap_or(item).as_str().map(str::to_owned);
            put.retain(|(item, _)| !text(item).is_some_and(|text| text.ends_with("existing")));
        }
        if !put.iter().any(|(item, _)| array_items(now).any(|entry| entry == *item)) {
            return now.clone();
        }
        let back =
            |item| put.iter().find(|(entry, _)| *entry == item).map_or(Some(item), |entry| entry.1);
        array_items(now).filter_map(back).cloned().collect()
    };
    STARTUP_FIELDS.iter().map(|key| ((*key).to_owned(), field(key))).collect()
}

fn set_flag(container: &mut Json, flag: &str, value: &str) -> Result<(), String> {
    let in_script = Regex::new(&format!(r#"\s--{flag}[= ]+("?\$\{{?(\w+)\}}?"?(\s|$))?"#));
    let in_script = in_script.expect("a pattern of our own");
    let (own, mut name, mut is_flag) = (format!("--{flag}"), env_var_for_flag(flag), false);
    let mut is_next = false;
    let fields = container.as_object_mut().into_iter().flatten();
    // A flag may be the last item of `command`, with its value first in `args`.
    let mut lists: Vec<_> =
        fields.filter(|(key, _)| STARTUP_FIELDS[..2].contains(&key.as_str())).collect();
    lists.sort_by_key(|(key, _)| *key != "command");
    for word in lists.into_iter().filter_map(|(_, list)| list.as_array_mut()).flatten() {
        let text = word.as_str().unwrap_or_default().to_owned();
        if std::mem::replace(&mut is_next, text == own) {
            (*word, is_flag) = (json!(value), true);
        } else if text.starts_with(&format!("{own}=")) {
            (*word, is_flag) = (json!(format!("{own}={value}")), true);
        } else if let Some(found) = in_script.captures(&text) {
            let used = found.get(2).map(|used| used.as_str());
            let used = used.filter(|used| !text.contains(&format!("{used}=")));
            name = used.map(str::to_owned).ok_or_else(|| {
                format!(
                    "the start script builds {own} itself. Make the script read the value from an environment variable \
                     of the container"
                )
            })?;
        } else if text.contains(&format!("{name}=")) {
            return Err(format!(
                "the start script sets {name} itself. Set that variable on the container instead"
            ));
        }
    }
    if !is_flag {
        // The last variable with a name wins, including over those from a ConfigMap.
        let others =
            array_items(&container["env"]).filter(|variable| variable["name"] != name).cloned();
        container["env"] = others.chain([json!({"name": name, "value": value})]).collect();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Covers requirements E7, E18 (tests/README.md).
    #[test]
    fn settings_are_changed_in_place() {
        let joins = |container: Json| {
            PodStartMode::Joining("a=x,b=y".into()).apply_to_container(&container)
        };
        let flags = json!({
            "command": ["etcd", "--initial-cluster-token=t", "--initial-cluster"],
            "args": ["$(ALL)", "--initial-cluster-state=new"],
        });
        let wanted = json!({
            "command": ["etcd", "--initial-cluster-token=t", "--initial-cluster"],
            "args": ["a=x,b=y", "--initial-cluster-state=existing"],
        });
        assert_eq!(joins(flags), Ok(wanted));
        let variables = joins(json!({"env": [{"name": "ETCD_INITIAL_CLUSTER", "valueFrom": {}}]}));
        let wanted = json!([
            {"name": "ETCD_INITIAL_CLUSTER_STATE", "value": "existing"},
            {"name": "ETCD_INITIAL_CLUSTER", "value": "a=x,b=y"},
        ]);
        assert_eq!(variables.unwrap()["env"], wanted);
        let script = |text: &str| joins(json!({"command": ["sh", "-c", text]}));
        let rendered =
            script(r#"exec etcd --initial-cluster "${ALL}" --initial-cluster-state=$STATE"#);
        let wanted =
            json!([{"name": "STATE", "value": "existing"}, {"name": "ALL", "value": "a=x,b=y"}]);
        assert_eq!(rendered.unwrap()["env"], wanted);
        for own in [
            "exec etcd --initial-cluster-state new",
            "exec etcd --initial-cluster $ONE,$TWO",
            "ALL=$(peers); exec etcd --initial-cluster $ALL",
            "export ETCD_INITIAL_CLUSTER_STATE=new; exec etcd",
            "exec etcd --config-file /etc/etcd.yaml",
        ] {
            assert!(script(own).is_err(), "{own}");
        }
    }

    #[test]
    fn shut_container_is_recognised() {
        for own in [json!({"args": ["--initial-cluster-state=new"]}), json!({"command": ["etcd"]})]
        {
            let modes = [PodStartMode::Own, PodStartMode::Barred, PodStartMode::Shut];
            let shut = modes.map(|mode| is_shut(&mode.apply_to_container(&own).unwrap()));
            assert_eq!(shut, [false, false, true], "{own}");
        }
    }

    #[test]
    fn only_joiner_keeps_its_name() {
        assert_eq!(
            admitting_only("etcd-1", "etcd-0=http://a,etcd-1=http://b,etcd-10=http://c"),
            "other-etcd-0=http://a,etcd-1=http://b,other-etcd-10=http://c"
        );
    }

    /// Covers requirement E18 (tests/README.md).
    #[test]
    fn merge_keeps_only_outside_changes() {
        let variable = |name: &str, value: &str| json!({"name": name, "value": value});
        let state = variable("ETCD_INITIAL_CLUSTER_STATE", "new");
        let container =
            |args: &[&str], env: &[&Json]| json!({"command": null, "args": args, "env": env});
        let own = container(&["--initial-cluster=a=x", "--v=1"], &[&state]);
        let given = PodStartMode::Shut.apply_to_container(&own).unwrap();
        assert_eq!(merge_external_changes(&own, &given, &given), own);

        let (mut edited, more) = (given.clone(), variable("MORE", "1"));
        edited["args"][1] = json!("--v=2");
        edited["env"].as_array_mut().unwrap().push(more.clone());
        let wanted = container(&["--initial-cluster=a=x", "--v=2"], &[&state, &more]);
        assert_eq!(merge_external_changes(&own, &given, &edited), wanted);

        let applied = container(&["--initial-cluster=b=y"], &[&more]);
        assert_eq!(merge_external_changes(&own, &given, &applied), applied);

        // `kubectl apply` merges variables by name, so one that quorate added survives it. The merge must still remove
        // that variable and give the original container.
        let all = variable("ETCD_INITIAL_CLUSTER", "a=x");
        let own = container(&[], &[&all]);
        let given = PodStartMode::Shut.apply_to_container(&own).unwrap();
        assert_eq!(
            merge_external_changes(&own, &given, &container(&[], &[&all, &given["env"][0]])),
            own
        );
    }
}

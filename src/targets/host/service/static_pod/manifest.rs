//! Parses a member's manifest, and creates copies of it with argument overrides.

use std::{collections::BTreeMap, path::Path};

use serde_json::Value;

use crate::host::process::member_flags;
use quorate_domain::rules::action::{ErrorKind, Failure};

/// The first line of a copy that quorate wrote.
pub(super) const COPY_HEADER: &str =
    "# quorate gives this member other arguments until it is one of the cluster again.\n";

/// A parsed pod manifest.
#[derive(Debug)]
pub(super) struct StaticPodManifest(Value);

impl StaticPodManifest {
    pub(super) fn parse(text: &str, file: &Path) -> Result<Self, Failure> {
        serde_yaml::from_str(text).map(Self).map_err(|error| {
            let message = format!("{} is not a manifest: {error}", file.display());
            Failure::new(ErrorKind::Invalid, message)
        })
    }

    /// The pod's name, to which the kubelet adds that of its node.
    pub(super) fn name(&self) -> &str {
        self.0["metadata"]["name"].as_str().unwrap_or_default()
    }

    /// Whether both pods are alike, apart from their names and other metadata.
    pub(super) fn has_spec_of(&self, other: &Self) -> bool {
        self.0["spec"] == other.0["spec"]
    }

    /// The `--name` of etcd, unless the kubelet fills that in.
    pub(super) fn member_name(&self) -> Option<String> {
        let etcd = items(&self.0["spec"]["containers"]).find(|one| is_etcd(one))?;
        let name =
            member_flags::setting_from_args(&argv(etcd), &env_assignments(etcd), "name", |_| None);
        name.filter(|name| !name.is_empty() && !name.contains('$'))
    }

    /// The quota of etcd in bytes.
    pub(super) fn backend_quota_bytes(&self) -> Option<i64> {
        let etcd = items(&self.0["spec"]["containers"]).find(|one| is_etcd(one))?;
        member_flags::backend_quota_bytes(&argv(etcd), &env_assignments(etcd), |_| None)
    }

    /// Where the manifest sets `--force-new-cluster`, if it does. Scripts are not inspected.
    pub(super) fn force_new_cluster_source(&self, home: &Path) -> Option<String> {
        let mut containers = items(&self.0["spec"]["containers"]);
        let place = containers.find_map(|one| {
            member_flags::force_new_cluster_source(&argv(one), &env_assignments(one), |_| None)
        })?;
        Some(format!("{place} from the next start on; see {}", home.display()))
    }

    /// Whether etcd gets `initial-cluster-state=existing`. `None` if a script or a configuration file decides.
    pub(super) fn joins_cluster(&self) -> Option<bool> {
        let etcd = items(&self.0["spec"]["containers"]).find(|one| is_etcd(one))?;
        let (argv, variables) = (argv(etcd), env_assignments(etcd));
        let state = member_flags::flag_or_env_value(&argv, &variables, "initial-cluster-state");
        member_flags::config_file(&argv, &variables).is_none().then(|| state == Some("existing"))
    }

    /// A copy of the manifest with these arguments appended. etcd uses the last value of a repeated flag.
    pub(super) fn render_with_args(
        &self,
        args: &BTreeMap<String, String>,
        home: &Path,
    ) -> Result<String, Failure> {
        let refused = |why: &str| {
            let message = format!("arguments cannot be added to {}: {why}", home.display());
            Failure::new(ErrorKind::Invalid, message)
        };
        if self.force_new_cluster_source(home).is_some() {
            return Err(refused("it contains --force-new-cluster. Remove the flag"));
        }
        let mut pod = self.0.clone();
        let containers = pod.pointer_mut("/spec/containers").and_then(Value::as_array_mut);
        let etcd = containers.into_iter().flatten().find(|one| is_etcd(one));
        let etcd = etcd.ok_or_else(|| {
            refused(
                "no container has etcd itself as its `command`, and a shell would not pass them on",
            )
        })?;
        if member_flags::config_file(&argv(etcd), &env_assignments(etcd)).is_some() {
            return Err(refused(
                "etcd ignores arguments when it is started with a configuration file. Use flags instead of the file",
            ));
        }
        // etcd exits at once if a setting is given both as a variable and as an argument.
        if let Some(own) = etcd.get_mut("env").and_then(Value::as_array_mut) {
            own.retain(|one| {
                !args.keys().any(|name| one["name"] == member_flags::env_var_for_flag(name))
            });
        }
        let flags =
            args.iter().map(|(name, value)| format!("--{name}={}", value.replace('$', "$$")));
        etcd["args"] = items(&etcd["args"]).cloned().chain(flags.map(Value::from)).collect();
        // Give the copy a new pod name. A kubelet without an API server never forgets a pod, and would make a new pod
        // of the same name wait for the old one.
        let name =
            format!("{}-joins-{:06x}", self.name(), uuid::Uuid::now_v7().as_u128() & 0xff_ffff);
        let metadata = pod.get_mut("metadata").and_then(Value::as_object_mut);
        let metadata = metadata.ok_or_else(|| refused("it has no `metadata`"))?;
        metadata.insert("name".into(), name.into());
        metadata.remove("uid");
        // JSON is valid YAML, and no string in it can be mistaken for a number or boolean.
        Ok(format!("{COPY_HEADER}{pod:#}\n"))
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn is_etcd(container: &Value) -> bool {
    container["command"][0].as_str().is_some_and(|program| Path::new(program).ends_with("etcd"))
}

fn argv(container: &Value) -> Vec<String> {
    let words = items(&container["command"]).chain(items(&container["args"]));
    words.filter_map(Value::as_str).map(str::to_owned).collect()
}

fn env_assignments(container: &Value) -> Vec<String> {
    let line = |one: &Value| Some(format!("{}={}", one["name"].as_str()?, one["value"].as_str()?));
    items(&container["env"]).filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn render_container_copy(container: &str) -> Result<Value, String> {
        let home = Path::new("/m/etcd.yaml");
        let text = format!(
            "{{metadata: {{name: etcd}}, spec: {{containers: [{{command: [backup]}}, {container}]}}}}"
        );
        let args = [("initial-cluster-state".to_owned(), "existing".to_owned())].into();
        let copy = StaticPodManifest::parse(&text, home).unwrap().render_with_args(&args, home);
        copy.map(|text| serde_yaml::from_str(&text).unwrap()).map_err(|failure| failure.message)
    }

    #[test]
    fn copy_appends_arguments_and_renames_pod() {
        let container = "{command: [/bin/etcd, --a], args: [--b], \
                         env: [{name: ETCD_INITIAL_CLUSTER_STATE, value: new}, {name: A, value: 'on'}]}";
        let pod = render_container_copy(container).unwrap();
        let etcd = json!({
            "command": ["/bin/etcd", "--a"], "args": ["--b", "--initial-cluster-state=existing"],
            "env": [{"name": "A", "value": "on"}],
        });
        assert_eq!(pod["spec"]["containers"], json!([{"command": ["backup"]}, etcd]));
        assert!(pod["metadata"]["name"].as_str().unwrap().starts_with("etcd-joins-"));
    }

    /// Covers requirements E4, E7 (tests/README.md).
    #[test]
    fn cluster_state_is_read() {
        for (flags, expected) in [
            ("--initial-cluster=a=https://a:2380", Some(false)),
            ("--initial-cluster=a=https://a:2380, --initial-cluster-state=existing", Some(true)),
            ("'--initial-cluster=a=https://a:2380,b=https://b:2380'", Some(false)),
            ("--config-file=/etc/etcd.yaml", None),
        ] {
            let text = format!("spec: {{containers: [{{command: [etcd, {flags}]}}]}}");
            assert_eq!(
                StaticPodManifest::parse(&text, Path::new("")).unwrap().joins_cluster(),
                expected
            );
        }
    }

    /// Covers requirements E7, E8 (tests/README.md).
    #[test]
    fn unsuitable_pod_gets_no_overrides() {
        for (container, why) in [
            ("{command: [sh, -c, 'exec etcd']}", "a shell would not pass them on"),
            ("{command: [etcd, --config-file=/etcd.yml]}", "with a configuration file"),
            ("{command: [etcd, --force-new-cluster]}", "Remove the flag"),
            (
                "{command: [etcd], env: [{name: ETCD_FORCE_NEW_CLUSTER, value: 'true'}]}",
                "Remove the flag",
            ),
        ] {
            let refused = render_container_copy(container).unwrap_err();
            assert!(refused.contains(why), "{refused}");
        }
    }
}

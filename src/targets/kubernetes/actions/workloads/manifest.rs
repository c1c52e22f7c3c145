//! Reads a local manifest that is pinned by its SHA-256, and compares objects.
//!
//! Only `DaemonSet`s and their `ConfigMap`s are allowed, because permission to write roles would grant everything. A
//! manifest with other kinds is refused as a whole, since a partial upgrade is worse than none.

use std::{collections::BTreeSet, fs::File, io::Read as _, path::PathBuf};

use granit_parser::{Event, Parser};
use serde::Deserialize as _;
use serde_json::Value as Json;
use sha2::{Digest as _, Sha256};

use crate::{
    host::storage::files::{io_failure, run_blocking},
    kubernetes::actions::resources::subject::invalid,
    kubernetes::objects::validate_object_name,
};
use quorate_domain::{
    base::text,
    rules::action::{Call, ErrorKind, Failure},
};

/// The manifest size limit. The largest network plugin's `DaemonSet` and `ConfigMap` take 30 KB.
const MANIFEST_BYTES_MAX: u64 = 1 << 20;
/// Fields that the API server and its controllers maintain, which diffs leave out.
const DIFF_IGNORED_FIELDS: [&str; 7] = [
    ".metadata.annotations.deprecated.daemonset.template.generation",
    ".metadata.creationTimestamp",
    ".metadata.generation",
    ".metadata.managedFields",
    ".metadata.resourceVersion",
    ".metadata.uid",
    ".status",
];

/// One object of a manifest.
#[derive(Debug)]
pub(in crate::kubernetes::actions) struct ManifestObject {
    pub(in crate::kubernetes::actions) is_daemon_set: bool,
    pub(in crate::kubernetes::actions) namespace: String,
    pub(in crate::kubernetes::actions) name: String,
    /// The object's API path.
    pub(in crate::kubernetes::actions) path: String,
    pub(in crate::kubernetes::actions) object: Json,
}

/// Reads the objects of the manifest that a call names. `ConfigMap`s come first, because new pods read them.
pub(in crate::kubernetes::actions) async fn read(
    call: &Call,
) -> Result<Vec<ManifestObject>, Failure> {
    let file = PathBuf::from(call.text("file").unwrap_or_default());
    let pin = call.text("sha256").unwrap_or_default().to_owned();
    run_blocking(move |_| {
        let shown = file.display();
        if !file.metadata().is_ok_and(|it| it.is_file() && it.len() <= MANIFEST_BYTES_MAX) {
            return Err(invalid(format!(
                "{shown} is not a file of at most {} on the quorate server. URLs are not supported",
                text::bytes(MANIFEST_BYTES_MAX)
            )));
        }
        let mut bytes = Vec::new();
        let read =
            File::open(&file).and_then(|it| it.take(MANIFEST_BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(|error| io_failure("reading", &file, &error))?;
        // Do not reveal the actual digest, because anyone who starts a run can name any file.
        if !sha256(&bytes).eq_ignore_ascii_case(&pin) {
            let message = format!("{shown} does not match the pinned SHA-256");
            return Err(Failure::new(ErrorKind::RefusedByGuard, message));
        }
        parse(&bytes).map_err(|wrong| invalid(format!("{shown}: {wrong}")))
    })
    .await
}

fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

fn parse(bytes: &[u8]) -> Result<Vec<ManifestObject>, Failure> {
    reject_yaml_aliases(&String::from_utf8_lossy(bytes))?;
    let mut all: Vec<ManifestObject> = Vec::new();
    for document in serde_yaml::Deserializer::from_slice(bytes) {
        let object = Json::deserialize(document).map_err(|error| invalid(error.to_string()))?;
        if object.is_null() {
            continue;
        }
        let parsed = ManifestObject::from_json(object)?;
        if all
            .iter()
            .any(|other| (other.is_daemon_set, &other.name) == (parsed.is_daemon_set, &parsed.name))
        {
            return Err(invalid(format!("two objects of the same kind are named {}", parsed.name)));
        }
        all.push(parsed);
    }
    all.sort_by_key(|parsed| parsed.is_daemon_set);
    Ok(all)
}

/// Rejects YAML aliases. Each expands to a copy, so half a megabyte of them can take gigabytes.
fn reject_yaml_aliases(text: &str) -> Result<(), Failure> {
    for event in Parser::new_from_str(text) {
        if let (Event::Alias { .. }, span) = event.map_err(|error| invalid(error.to_string()))? {
            let line = span.start.line();
            return Err(invalid(format!(
                "YAML aliases are not supported. Expand the alias on line {line}"
            )));
        }
    }
    Ok(())
}

/// Converts octal file modes such as `defaultMode: 0400` to numbers, as kubectl's older YAML version does.
fn convert_octal_modes(volumes: &mut Json) {
    volumes.as_array_mut().into_iter().flatten().for_each(convert_octal_modes);
    let is_item = volumes.get("path").is_some();
    for (key, value) in volumes.as_object_mut().into_iter().flatten() {
        let text = value.as_str().filter(|_| key == "defaultMode" || (is_item && key == "mode"));
        match text.and_then(|text| u32::from_str_radix(text.strip_prefix('0')?, 8).ok()) {
            Some(mode) => *value = mode.into(),
            None => convert_octal_modes(value),
        }
    }
}

impl ManifestObject {
    fn from_json(mut object: Json) -> Result<Self, Failure> {
        if let Some(volumes) = object.pointer_mut("/spec/template/spec/volumes") {
            convert_octal_modes(volumes);
        }
        let kind = &object["kind"];
        let (group, resource) = match kind.as_str() {
            Some("ConfigMap") => ("/api/v1", "configmaps"),
            Some("DaemonSet") => ("/apis/apps/v1", "daemonsets"),
            Some(_) | None => {
                return Err(invalid(format!(
                    "only DaemonSet and ConfigMap objects can be applied, not {kind}"
                )));
            }
        };
        let named = |key: &str| {
            let text = object["metadata"][key].as_str();
            validate_object_name(text.ok_or_else(|| invalid(format!("a {kind} has no {key}")))?)
                .map(str::to_owned)
        };
        let (namespace, name) = (named("namespace")?, named("name")?);
        let path = format!("{group}/namespaces/{namespace}/{resource}/{name}");
        Ok(Self { is_daemon_set: kind == "DaemonSet", namespace, name, path, object })
    }

    /// One self-contained line for each changed value, with the object, the field and the old and new values.
    pub(super) fn diff(&self, old: &Json, new: &Json) -> Vec<String> {
        let kind = self.object["kind"].as_str().unwrap_or_default();
        let lines = diff("", old, new).into_iter();
        lines.map(|line| format!("{kind} {}/{} {line}", self.namespace, self.name)).collect()
    }
}

fn diff(at: &str, old: &Json, new: &Json) -> Vec<String> {
    if old == new || DIFF_IGNORED_FIELDS.contains(&at) {
        return Vec::new();
    }
    if let Some((old, new)) = list_to_map_by_name(old).zip(list_to_map_by_name(new)) {
        return diff(at, &old, &new);
    }
    let both = [old, new].into_iter();
    let keys: BTreeSet<_> =
        both.clone().filter_map(Json::as_object).flat_map(|it| it.keys()).collect();
    let items = both.filter_map(Json::as_array).map(Vec::len).max().unwrap_or_default();
    if keys.is_empty() && items == 0 {
        return vec![format!("{at}: {old} -> {new}")];
    }
    let fields =
        keys.into_iter().flat_map(|key| diff(&format!("{at}.{key}"), &old[key], &new[key]));
    fields
        .chain((0..items).flat_map(|nth| diff(&format!("{at}[{nth}]"), &old[nth], &new[nth])))
        .collect()
}

/// Converts a list of named items to a map by name, with an extra entry for their order. If the diff compared lists by
/// position, it would print every item after an insertion as changed, including passwords in environment variables.
fn list_to_map_by_name(list: &Json) -> Option<Json> {
    let items = list.as_array()?;
    let names: Vec<&str> = items.iter().map(|item| item["name"].as_str()).collect::<Option<_>>()?;
    let order = ("(order)", Json::from(names.join(" ")));
    let map: Json = names.into_iter().zip(items.iter().cloned()).chain([order]).collect();
    (map.as_object()?.len() > items.len()).then_some(map)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::mk_call;
    use quorate_domain::rules::expr::Value;

    const DAEMON_SET_YAML: &str = "---\nkind: DaemonSet\nmetadata: {name: a, namespace: b}\n";

    /// Covers requirements C14, C(k) (tests/README.md).
    #[tokio::test]
    async fn reads_only_pinned_local_files() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, DAEMON_SET_YAML).unwrap();
        let of = async |file: &str, pinned: &str| {
            let args =
                [("file", Value::str(file)), ("sha256", Value::str(sha256(pinned.as_bytes())))];
            let all = read(&mk_call("kubernetes.diff", &args)).await;
            all.map(|all| all.len()).map_err(|failure| failure.kind)
        };
        let path = file.path().to_str().unwrap();
        assert_eq!(of(path, DAEMON_SET_YAML).await, Ok(1));
        assert_eq!(of(path, "another").await, Err(ErrorKind::RefusedByGuard));
        for other in ["https://example.com/net.yaml", "/dev/zero"] {
            assert_eq!(of(other, DAEMON_SET_YAML).await, Err(ErrorKind::Invalid));
        }
    }

    #[test]
    fn one_bad_object_rejects_manifest() {
        let with = |from, to| {
            parse(format!("{DAEMON_SET_YAML}---\n{}", DAEMON_SET_YAML.replace(from, to)).as_bytes())
        };
        assert_eq!(
            with("DaemonSet", "ConfigMap").unwrap()[0].path,
            "/api/v1/namespaces/b/configmaps/a"
        );
        for (from, to, expected) in [
            ("DaemonSet", "ClusterRole", "not \"ClusterRole\""),
            (", namespace: b", "", "no namespace"),
            ("name: a", "name: ../a", "not a valid name"),
            ("b}", "c}", "two objects of the same kind"),
            ("}", "", "line"),
            ("a, namespace: b", "&x c, namespace: *x", "the alias on line 7"),
        ] {
            let refused = with(from, to).unwrap_err();
            assert!(refused.message.contains(expected), "{refused}");
        }
    }

    #[test]
    fn parses_octal_modes_like_kubectl() {
        let volume = "{defaultMode: 0400, items: [{path: '017', mode: 0644}]}";
        let text =
            format!("{DAEMON_SET_YAML}spec: {{template: {{spec: {{volumes: [{volume}]}}}}}}");
        let read = parse(text.as_bytes()).unwrap().remove(0).object;
        let volume = json!({"defaultMode": 0o400, "items": [{"path": "017", "mode": 0o644}]});
        assert_eq!(read["spec"]["template"]["spec"]["volumes"][0], volume);
    }

    #[test]
    fn diff_hides_moved_values() {
        let secret = json!({"name": "B", "value": "secret"});
        let lines = diff("", &json!([secret]), &json!([{"name": "A"}, secret]));
        assert_eq!(lines, [r#".(order): "B" -> "A B""#, r#".A.name: null -> "A""#]);
    }

    #[test]
    fn diff_omits_server_managed_fields() {
        let old = json!({"spec": {"a": [1, 2], "b": "x", "same": 1}, "status": {"ready": 1}});
        let new = json!({"spec": {"a": [1], "b": "y\n", "c": {"d": {}}, "same": 1}});
        let lines = [".spec.a[1]: 2 -> null", r#".spec.b: "x" -> "y\n""#, ".spec.c.d: null -> {}"];
        assert_eq!(diff("", &old, &new), lines);
    }
}

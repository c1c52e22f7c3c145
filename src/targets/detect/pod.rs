//! Reads etcd's settings from a pod's specification.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use regex::{Captures, Regex};
use serde_json::Value as Json;

use super::{DetectedMember, KUBEADM_MANIFEST, MemberInstallation, preferred_url};
use crate::host::process::member_flags;
use quorate_domain::inventory::Service;

/// The maximum length of an environment variable's value. A longer value is treated as unknown, so that variables which
/// refer to each other cannot expand without limit.
const VARIABLE_BYTES_MAX: usize = 1024;

/// The container of a pod that runs an etcd server.
pub(crate) struct EtcdContainer<'p> {
    pod: &'p Json,
    pub(super) spec: &'p Json,
    pub(super) argv: Vec<String>,
    variables: BTreeMap<String, String>,
}

pub(crate) fn array_items(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

impl<'p> EtcdContainer<'p> {
    pub(crate) fn find(pod: &'p Json) -> Option<Self> {
        array_items(&pod["spec"]["containers"])
            .map(|spec| Self::new(pod, spec))
            .find(Self::is_etcd_server)
    }

    fn new(pod: &'p Json, spec: &'p Json) -> Self {
        let words = array_items(&spec["command"])
            .chain(array_items(&spec["args"]))
            .filter_map(Json::as_str);
        // An inline shell script is a single argument, so split it to find etcd's flags.
        let words = words.flat_map(str::split_whitespace);
        let argv = words.map(|word| word.replace(['"', '\''], "")).collect();
        let hostname = pod["metadata"]["name"].as_str().map(|it| ("HOSTNAME".into(), it.into()));
        let mut container = Self { pod, spec, argv, variables: hostname.into_iter().collect() };
        for variable in array_items(&spec["env"]) {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some(path) => downward_api_field(pod, path).map(str::to_owned),
                None => variable["value"].as_str().map(|value| container.expand_variables(value)),
            };
            let value = value.filter(|value| value.len() <= VARIABLE_BYTES_MAX);
            container.variables.extend(variable["name"].as_str().map(str::to_owned).zip(value));
        }
        container
    }

    fn is_etcd_server(&self) -> bool {
        let image = self.spec["image"].as_str().and_then(|image| image.rsplit('/').next());
        let has_image = image.and_then(|name| name.split([':', '@']).next()) == Some("etcd");
        let starts_etcd = self.argv.first().is_some_and(|word| Path::new(word).ends_with("etcd"));
        let is_proxy = self.argv.iter().any(|word| word == "grpc-proxy" || word == "gateway");
        (has_image || starts_etcd || self.raw_setting("initial-advertise-peer-urls").is_some())
            && !is_proxy
    }

    /// Replaces `$(NAME)`, `${NAME}` and `$NAME` where the variable is known.
    fn expand_variables(&self, text: &str) -> String {
        static VARIABLE_REFERENCE: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"\$(?:\((\w+)\)|\{(\w+)\}|(\w+))").expect("a valid pattern")
        });
        let value = |found: &Captures<'_>| {
            let (whole, [name]) = found.extract();
            self.variables.get(name).map_or(whole, String::as_str).to_owned()
        };
        VARIABLE_REFERENCE.replace_all(text, value).into_owned()
    }

    /// The value of an etcd flag or of its `ETCD_*` variable. It may still contain unexpanded `$` references.
    pub(super) fn raw_setting(&self, name: &str) -> Option<String> {
        let flag = member_flags::flag_or_env_value(&self.argv, &[], name)
            .map(|value| self.expand_variables(value));
        flag.or_else(|| self.variables.get(&member_flags::env_var_for_flag(name)).cloned())
    }

    /// Like `raw_setting`, but `None` if the value has a variable or command that only the running pod can expand.
    pub(super) fn resolved_setting(&self, name: &str) -> Option<String> {
        self.raw_setting(name).filter(|value| !value.contains(['$', '`']))
    }

    /// The member's peer URLs, if its flags and variables show that it would start a new cluster without data.
    pub(crate) fn bootstrapping_peer_urls(&self) -> Option<Vec<String>> {
        let state = self.raw_setting("initial-cluster-state");
        let is_new =
            state.is_none_or(|it| it == "new") && self.raw_setting("config-file").is_none();
        let urls = self.resolved_setting("initial-advertise-peer-urls").filter(|_| is_new)?;
        Some(urls.split(',').map(str::to_owned).collect())
    }

    /// Where a path of the container is on the host.
    fn host_path(&self, path: &Path) -> Option<PathBuf> {
        let mounts = array_items(&self.spec["volumeMounts"]).filter_map(|mount| {
            Some((mount, path.strip_prefix(mount["mountPath"].as_str()?).ok()?))
        });
        let (mount, rest) = mounts.min_by_key(|(_, rest)| rest.as_os_str().len())?;
        let volume =
            array_items(&self.pod["spec"]["volumes"]).find(|it| it["name"] == mount["name"])?;
        let root = Path::new(volume["hostPath"]["path"].as_str()?);
        let sub_path = mount["subPath"].as_str().unwrap_or_default();
        Some(root.join(sub_path).join(rest).components().collect())
    }

    /// The member that a static pod runs, with its directories as the host sees them.
    pub(crate) fn static_pod_member(&self) -> Option<DetectedMember> {
        let url = |name| preferred_url(self.resolved_setting(name)?.split(','));
        let mut confirmed = MemberInstallation::from_settings(|name| self.resolved_setting(name));
        for dir in [&mut confirmed.data_dir, &mut confirmed.wal_dir] {
            *dir = dir.as_deref().and_then(|dir| self.host_path(dir));
        }
        let service = Some(Service::StaticPod(KUBEADM_MANIFEST.into()));
        Some(DetectedMember {
            name: self.resolved_setting("name")?,
            client: url("advertise-client-urls")?,
            peer: url("initial-advertise-peer-urls")?,
            urls_guessed: false,
            confirmed,
            likely: MemberInstallation { service, ..MemberInstallation::default() },
        })
    }
}

/// A field of the downward API, such as `metadata.name` or `metadata.labels['app']`.
fn downward_api_field<'p>(pod: &'p Json, path: &str) -> Option<&'p str> {
    let (path, key) = path.split_once("['").unwrap_or((path, ""));
    path.split('.').chain(key.strip_suffix("']")).fold(pod, |json, key| &json[key]).as_str()
}

//! Chooses each member's settings, falling back to guesses, and finds those that all members share.

use std::path::Path;

use super::{draft::DraftCluster, yaml::yaml_scalar};
use crate::app::VERSION;
use quorate_domain::inventory::{ExtraArgsMethod, Service};
use quorate_targets::detect::{DetectedMember, MemberInstallation};

const MEMBER_PLACEHOLDER: &str = "${member}";

/// The value of a member's setting: a plain string, or a string under `inner_key`, as in
/// `service: {systemd: etcd.service}`.
#[derive(Clone, PartialEq)]
struct SettingValue {
    inner_key: Option<&'static str>,
    text: String,
}

impl SettingValue {
    fn from_path(inner_key: Option<&'static str>, path: &Path) -> Self {
        Self { inner_key, text: path.display().to_string() }
    }

    /// Replaces the last occurrence of the member's name with the placeholder.
    fn with_member_placeholder(&self, member: &DetectedMember) -> Self {
        let parts = self.text.rsplit_once(&member.name);
        let text = parts.map(|(before, after)| format!("{before}{MEMBER_PLACEHOLDER}{after}"));
        Self { text: text.unwrap_or_else(|| self.text.clone()), ..*self }
    }
}

/// A line of YAML, and the reason if it is a guess.
pub(super) type SettingLine = (String, Option<&'static str>);

/// The lines that describe how the members are installed.
pub(super) struct MemberSettingLines {
    /// The lines that all members share, which go into the `etcd` section.
    pub(super) shared: Vec<SettingLine>,
    /// The remaining lines of each member, in member order.
    pub(super) own: Vec<Vec<SettingLine>>,
}

impl MemberSettingLines {
    pub(super) fn for_cluster(entry: &DraftCluster) -> Self {
        let confirmed = entry.members.iter().find_map(|it| it.confirmed.service.as_ref());
        let likely = entry.members.iter().find_map(|it| it.likely.service.as_ref());
        let layout = confirmed.or(likely).map_or("hosts", Service::layout);
        let shared = vec![(format!("layout: {layout}"), None)];
        let mut settings = Self { shared, own: vec![Vec::new(); entry.members.len()] };
        let (unit, dir) = if entry.has_shared_host() {
            ("etcd@${member}.service", "/var/lib/etcd/${member}")
        } else {
            ("etcd.service", "/var/lib/etcd")
        };
        if let Some(set) = entry.stateful_set() {
            let names = [("namespace", &set.namespace), ("name", &set.name)].into_iter();
            let names = names.chain(set.container.as_ref().map(|name| ("container", name)));
            let names = names.map(|(key, name)| format!("    {key}: {}", yaml_scalar(name)));
            let lines = ["service:".into(), "  statefulset:".into()].into_iter().chain(names);
            settings.shared.extend(lines.map(|line| (line, None)));
            let image = format!("    agent_image: registry.example/quorate:{VERSION}");
            settings.shared.push((image, Some("replace with the quorate image in your registry")));
        } else {
            let usual = SettingValue { inner_key: Some("systemd"), text: unit.into() };
            settings.add_key(entry, "service", Some(&usual), &|it| {
                service_value(it.service.as_ref().filter(|service| service.layout() == layout)?)
            });
            settings.add_key(entry, "args", None, &|it| args_value(it.service.as_ref()?));
        }
        let usual = SettingValue { inner_key: None, text: dir.into() };
        settings.add_key(entry, "data_dir", Some(&usual), &|it| {
            Some(SettingValue::from_path(None, it.data_dir.as_ref()?))
        });
        settings.add_key(entry, "wal_dir", None, &|it| {
            Some(SettingValue::from_path(None, it.wal_dir.as_ref()?))
        });
        settings.shared.extend([
            ("tools:".to_owned(), None),
            tool_path_line(entry, "etcd", |it| it.etcd.as_deref()),
            tool_path_line(entry, "etcdutl", |it| it.etcdutl.as_deref()),
        ]);
        settings
    }

    /// Adds the setting `key`: once to the `etcd` section if all members have the same value, and otherwise to each
    /// member. `usual` is the value to guess for a required key that was not detected on any member.
    fn add_key(
        &mut self,
        entry: &DraftCluster,
        key: &str,
        usual: Option<&SettingValue>,
        read: &dyn Fn(&MemberInstallation) -> Option<SettingValue>,
    ) {
        let known = |member: &DetectedMember| match read(&member.confirmed) {
            Some(value) => Some((value, None)),
            None => Some((read(&member.likely)?, Some("not confirmed on the host"))),
        };
        let copied =
            entry.members.iter().find_map(|it| Some(known(it)?.0.with_member_placeholder(it)));
        let copied =
            copied.filter(|it| !entry.has_shared_host() || it.text.contains(MEMBER_PLACEHOLDER));
        let fallback = match copied {
            Some(value) => Some((value, Some("copied from another member"))),
            None => {
                usual.map(|value| (value.clone(), Some("not detected; this is a common value")))
            }
        };
        let choose = |member: &DetectedMember| {
            let is_absent = usual.is_none() && member.confirmed.data_dir.is_some();
            known(member).or_else(|| fallback.clone().filter(|_| !is_absent))
        };
        let chosen: Vec<_> = entry.members.iter().map(choose).collect();
        let general = chosen.iter().zip(&entry.members).map(|(one, member)| {
            let (value, guess) = one.clone()?;
            let is_general = value.text.contains(MEMBER_PLACEHOLDER);
            Some((if is_general { value } else { value.with_member_placeholder(member) }, guess))
        });
        let general: Vec<_> = general.collect();
        let line = |(value, guess): &(SettingValue, _)| match value.inner_key {
            Some(inner) => (format!("{key}: {{{inner}: {}}}", yaml_scalar(&value.text)), *guess),
            None => (format!("{key}: {}", yaml_scalar(&value.text)), *guess),
        };
        match [&chosen, &general].into_iter().find(|all| all.iter().all(|one| *one == all[0])) {
            Some(all) => self.shared.extend(all.iter().flatten().take(1).map(line)),
            None => {
                for (own, one) in self.own.iter_mut().zip(&chosen) {
                    own.extend(one.as_ref().map(line));
                }
            }
        }
    }
}

fn service_value(service: &Service) -> Option<SettingValue> {
    match service {
        Service::Systemd(unit) => {
            Some(SettingValue { inner_key: Some("systemd"), text: unit.name.clone() })
        }
        Service::StaticPod(manifest) => Some(SettingValue::from_path(Some("static_pod"), manifest)),
        Service::Command(_) | Service::StatefulSet(_) | Service::External => None,
    }
}

fn args_value(service: &Service) -> Option<SettingValue> {
    let Service::Systemd(unit) = service else { return None };
    match &unit.args {
        ExtraArgsMethod::DropIn => None,
        ExtraArgsMethod::EnvFile(file) => Some(SettingValue::from_path(Some("env_file"), file)),
        ExtraArgsMethod::ConfigFile(file) => {
            Some(SettingValue::from_path(Some("config_file"), file))
        }
    }
}

/// The line with a tool's path. All hosts share one path, so it is marked as a guess unless each host confirmed it.
fn tool_path_line(
    entry: &DraftCluster,
    name: &str,
    read: fn(&MemberInstallation) -> Option<&Path>,
) -> SettingLine {
    let usual = Path::new("/usr/bin").join(name);
    let confirmed = entry.members.iter().find_map(|member| read(&member.confirmed));
    let likely = entry.members.iter().find_map(|member| read(&member.likely));
    let path = confirmed.or(likely).unwrap_or(&usual);
    let is_everywhere = entry.members.iter().all(|member| read(&member.confirmed) == Some(path));
    let guess = (!is_everywhere).then_some("every member needs the program at this path");
    (format!("  {name}: {}", super::yaml::path_scalar(path)), guess)
}

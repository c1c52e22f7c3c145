//! Chooses each member's settings, falling back to guesses, and finds those that all members share.

use std::path::Path;

use super::{draft::Entry, yaml::scalar};
use crate::app::VERSION;
use quorate_domain::inventory::{ArgsBy, Service};
use quorate_targets::detect::{Installation, Member};

const PLACEHOLDER: &str = "${member}";

/// A string under a key, or under a second key inside it, as in `service: {systemd: etcd.service}`.
#[derive(Clone, PartialEq)]
struct Value {
    inner_key: Option<&'static str>,
    text: String,
}

impl Value {
    fn path(inner_key: Option<&'static str>, path: &Path) -> Self {
        Self { inner_key, text: path.display().to_string() }
    }

    /// Replaces the last occurrence of the member's name with the placeholder.
    fn generalised(&self, member: &Member) -> Self {
        let parts = self.text.rsplit_once(&member.name);
        let text = parts.map(|(before, after)| format!("{before}{PLACEHOLDER}{after}"));
        Self { text: text.unwrap_or_else(|| self.text.clone()), ..*self }
    }
}

/// A line of YAML, and the reason if it is a guess.
pub(super) type Line = (String, Option<&'static str>);

/// The lines that describe how the members are installed.
pub(super) struct Settings {
    /// For the `etcd` section.
    pub(super) shared: Vec<Line>,
    /// For each member.
    pub(super) own: Vec<Vec<Line>>,
}

impl Settings {
    pub(super) fn of(entry: &Entry) -> Self {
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
            let names = names.map(|(key, name)| format!("    {key}: {}", scalar(name)));
            let lines = ["service:".into(), "  statefulset:".into()].into_iter().chain(names);
            settings.shared.extend(lines.map(|line| (line, None)));
            let image = format!("    agent_image: registry.example/quorate:{VERSION}");
            settings.shared.push((image, Some("replace with the quorate image in your registry")));
        } else {
            let usual = Value { inner_key: Some("systemd"), text: unit.into() };
            settings.add(entry, "service", Some(&usual), &|it| {
                service(it.service.as_ref().filter(|service| service.layout() == layout)?)
            });
            settings.add(entry, "args", None, &|it| arguments(it.service.as_ref()?));
        }
        let usual = Value { inner_key: None, text: dir.into() };
        settings.add(entry, "data_dir", Some(&usual), &|it| {
            Some(Value::path(None, it.data_dir.as_ref()?))
        });
        settings.add(entry, "wal_dir", None, &|it| Some(Value::path(None, it.wal_dir.as_ref()?)));
        settings.shared.extend([
            ("tools:".to_owned(), None),
            tool(entry, "etcd", |it| it.etcd.as_deref()),
            tool(entry, "etcdutl", |it| it.etcdutl.as_deref()),
        ]);
        settings
    }

    /// Adds one key, to the `etcd` section if the members agree. `usual` is the last resort for a required key.
    fn add(
        &mut self,
        entry: &Entry,
        key: &str,
        usual: Option<&Value>,
        read: &dyn Fn(&Installation) -> Option<Value>,
    ) {
        let known = |member: &Member| match read(&member.confirmed) {
            Some(value) => Some((value, None)),
            None => Some((read(&member.likely)?, Some("not confirmed on the host"))),
        };
        let copied = entry.members.iter().find_map(|it| Some(known(it)?.0.generalised(it)));
        let copied = copied.filter(|it| !entry.has_shared_host() || it.text.contains(PLACEHOLDER));
        let fallback = match copied {
            Some(value) => Some((value, Some("copied from another member"))),
            None => {
                usual.map(|value| (value.clone(), Some("not detected; this is a common value")))
            }
        };
        let choose = |member: &Member| {
            let is_absent = usual.is_none() && member.confirmed.data_dir.is_some();
            known(member).or_else(|| fallback.clone().filter(|_| !is_absent))
        };
        let chosen: Vec<_> = entry.members.iter().map(choose).collect();
        let general = chosen.iter().zip(&entry.members).map(|(one, member)| {
            let (value, guess) = one.clone()?;
            let is_general = value.text.contains(PLACEHOLDER);
            Some((if is_general { value } else { value.generalised(member) }, guess))
        });
        let general: Vec<_> = general.collect();
        let line = |(value, guess): &(Value, _)| match value.inner_key {
            Some(inner) => (format!("{key}: {{{inner}: {}}}", scalar(&value.text)), *guess),
            None => (format!("{key}: {}", scalar(&value.text)), *guess),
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

fn service(service: &Service) -> Option<Value> {
    match service {
        Service::Systemd(unit) => {
            Some(Value { inner_key: Some("systemd"), text: unit.name.clone() })
        }
        Service::StaticPod(manifest) => Some(Value::path(Some("static_pod"), manifest)),
        Service::Command(_) | Service::StatefulSet(_) => None,
    }
}

fn arguments(service: &Service) -> Option<Value> {
    let Service::Systemd(unit) = service else { return None };
    match &unit.args {
        ArgsBy::DropIn => None,
        ArgsBy::EnvFile(file) => Some(Value::path(Some("env_file"), file)),
        ArgsBy::ConfigFile(file) => Some(Value::path(Some("config_file"), file)),
    }
}

/// A tool has one path for all hosts.
fn tool(entry: &Entry, name: &str, read: fn(&Installation) -> Option<&Path>) -> Line {
    let usual = Path::new("/usr/bin").join(name);
    let confirmed = entry.members.iter().find_map(|member| read(&member.confirmed));
    let likely = entry.members.iter().find_map(|member| read(&member.likely));
    let path = confirmed.or(likely).unwrap_or(&usual);
    let is_everywhere = entry.members.iter().all(|member| read(&member.confirmed) == Some(path));
    let guess = (!is_everywhere).then_some("every member needs the program at this path");
    (format!("  {name}: {}", super::yaml::path(path)), guess)
}

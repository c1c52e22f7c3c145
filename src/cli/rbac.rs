//! `quorate rbac`: the least role that quorate needs in a cluster's Kubernetes, for the rules that it has.
//!
//! Each rule of the role says which playbooks need it, so that whoever grants it can leave one out with them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    path::Path,
};

use super::{Failed, args::Rbac, out::Out};
use crate::config;
use quorate_domain::rules::{
    Rules,
    action::{Catalogue, Verbs},
    has_errors, load,
};
use quorate_targets::{KUBERNETES_ALWAYS, dispatch::catalogue::catalogue, permissions};

/// Prints the role.
pub(super) fn rbac(rbac: &Rbac, out: &mut Out) -> Result<(), Failed> {
    let mut checked = config::check_paths(&rbac.paths, Path::new("."), &catalogue());
    if rbac.paths.is_empty() && checked.paths().is_empty() {
        (checked.rules, checked.found) = load(&config::builtin::rule_files(), &catalogue());
    }
    if has_errors(&checked.found) {
        return Err(Failed::No("these rules have errors; `quorate check` shows them".into()));
    }
    if checked.rules.playbooks.is_empty() {
        return Err(Failed::Usage("there are no playbooks here; name files or folders".into()));
    }
    out.text(role(&checked.rules, &catalogue()));
    Ok(())
}

/// A group, a resource, and the name of the only object that is meant.
type Objects = (&'static str, &'static str, Option<&'static str>);

fn role(rules: &Rules, catalogue: &Catalogue) -> String {
    let mut needs: BTreeMap<Objects, (BTreeSet<&str>, BTreeSet<&str>)> = BTreeMap::new();
    let mut need = |Verbs { group, resource, name, verbs }: Verbs, who| {
        let (known, whose) = needs.entry((group, resource, name)).or_default();
        known.extend(verbs);
        whose.insert(who);
    };
    for verbs in KUBERNETES_ALWAYS {
        need(*verbs, "always");
    }
    for playbook in rules.playbooks.values() {
        for call in playbook.calls() {
            permissions::of_call(call, catalogue)
                .for_each(|verbs| need(verbs, playbook.name.as_str()));
        }
    }
    let list = |words: BTreeSet<&str>| words.into_iter().collect::<Vec<_>>().join(", ");
    let mut text = String::from(HEAD);
    for ((group, resource, name), (verbs, whose)) in needs {
        let (whose, group) = (list(whose), if group.is_empty() { "''" } else { group });
        let name = name.map_or_else(String::new, |name| format!("    resourceNames: [{name}]\n"));
        writeln!(text, "  # {whose}\n  - apiGroups: [{group}]\n    resources: [{resource}]")
            .and_then(|()| writeln!(text, "{name}    verbs: [{}]", list(verbs)))
            .expect("writing to a string cannot fail");
    }
    text
}

const HEAD: &str = "\
# Made by `quorate rbac`: the least that quorate needs in a cluster, for the playbooks that it was shown.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate
rules:
";

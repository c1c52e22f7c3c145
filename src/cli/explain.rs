//! `quorate explain`: what a diagnostic, a reason, an action, a key or a name in expressions means,
//! from the tables that the program itself goes by.

use super::{
    Failed,
    args::FileKind,
    out::Out,
    render::keys::{self, Entry},
    schema::grammar,
};
use crate::{
    domain::{
        incident::decision::Reason,
        rules::{
            action::{ActionSpec, OnResume},
            codes,
            expr::{Type, near},
            glossary,
        },
    },
    targets::{catalogue::catalogue, notify},
};

const HEAD: &str = "# Reference

What `quorate explain` prints; `quorate explain NAME` prints one entry. `responses` say which alerts lead to which repair,
`playbooks` how each goes, `alerts` are for Prometheus, `schemas` for editors. The keys of `quorate.yaml` have
[their own page](../deploy/configuration.md).

Expressions have the grammar of CEL, and their types are checked with the file. A reading that is unknown is absent, and
what touches it is unknown, too, unless the other side of `&&` or `||`, or another item of `all` or `exists`, decides. Only
`true` satisfies a condition. A text that is one `${…}` keeps the type of its value; `$${` is a literal `${`.
";

fn parts() -> Vec<(&'static str, Vec<Entry>)> {
    let entry = |name: &str, text: &str| (name.to_owned(), text.to_owned());
    let keys = |kind| keys::entries(&grammar(kind)).into_iter().flat_map(|(_, all)| all).collect();
    let variables = glossary::variables().into_iter().map(|(path, ty, about)| match ty {
        Some(ty) => entry(path, &format!("{about} ({ty})")),
        None => entry(path, about),
    });
    let functions = glossary::FUNCTIONS.iter().map(|(name, about)| entry(name, about));
    let problems =
        codes::ALL.iter().map(|code| entry(code.id, &format!("{}: {}", code.severity, code.about)));
    vec![
        ("Keys of a response", keys(FileKind::Response)),
        ("Keys of a playbook", keys(FileKind::Playbook)),
        ("Variables", variables.collect()),
        ("Functions", functions.collect()),
        ("Actions", catalogue().values().map(|spec| entry(spec.name, &action(spec))).collect()),
        ("Reasons not to act", Reason::ALL.map(|one| entry(one.label(), reason(one))).into()),
        ("Kinds of notices", notify::KINDS.map(|(kind, about)| entry(kind, about)).into()),
        ("Diagnostics", problems.collect()),
    ]
}

pub(super) fn explain(wanted: Option<&str>, out: &mut Out) -> Result<(), Failed> {
    let parts = parts();
    let Some(wanted) = wanted else {
        out.text(HEAD);
        for (title, entries) in &parts {
            out.line(format!("\n## {title}\n"));
            for (name, text) in entries {
                out.line(format!("- **{name}**: {text}"));
            }
        }
        return Ok(());
    };
    let entries = || parts.iter().flat_map(|(_, entries)| entries);
    // a key may be one of responses and of playbooks, and be the same in both
    let mut found: Vec<_> =
        entries().filter(|(name, _)| name.eq_ignore_ascii_case(wanted)).collect();
    found.dedup();
    if found.is_empty() {
        let help = near(wanted, entries().map(|(name, _)| name.as_str()));
        let help = help
            .map_or("`quorate explain` lists all".into(), |name| format!("did you mean `{name}`?"));
        return Err(Failed::No(format!("nothing is called {wanted}: {help}")));
    }
    for (name, text) in found {
        out.line(format!("{name}: {text}"));
    }
    Ok(())
}

fn action(spec: &ActionSpec) -> String {
    let mut lines: Vec<String> = spec
        .args
        .iter()
        .map(|arg| {
            format!("`{}`{}: {}", arg.name, if arg.required { "" } else { " (optional)" }, arg.help)
        })
        .collect();
    if let Type::Record(fields) = &spec.output
        && !fields.is_empty()
    {
        let names: Vec<String> = fields.keys().map(|name| format!("`{name}`")).collect();
        lines.push(format!("Gives {}.", names.join(", ")));
    }
    let resumed = match spec.on_resume {
        OnResume::Rerun => "it is done again",
        OnResume::Probe => "it is asked first whether it took effect",
        OnResume::Park => "the run parks",
    };
    let undo = spec.undo.map(|undo| format!(" Taken back by `{undo}`.")).unwrap_or_default();
    lines.push(format!("Changes: {}. Cut off, {resumed}.{undo}", spec.changes.label()));
    format!("{}\n  - {}", spec.help, lines.join("\n  - "))
}

fn reason(reason: Reason) -> &'static str {
    match reason {
        Reason::Observe => {
            "The cluster's `mode` is `observe`: quorate only tells. Set it to `propose`."
        }
        Reason::Forming => {
            "The cluster was never seen with a quorum, so nobody knows its voters. `quorate doctor` says why it cannot be read."
        }
        Reason::Grace => "The verdict has not held for the response's whole `grace` yet. Wait.",
        Reason::NotConfirmed => {
            "An alert fires, and the members say otherwise. Look at the rule, or at the way from Prometheus to them."
        }
        Reason::Unknown => {
            "The evidence says nothing either way. `quorate clusters CLUSTER` names each reading that is missing."
        }
        Reason::Blind => {
            "quorate reaches nothing else either, so it may be the one that is cut off. Look at its own network."
        }
        Reason::Inhibited => {
            "An incident of a more urgent response goes first, or its quarantine lasts."
        }
        Reason::Paused => "A person has paused the cluster: `quorate unpause`.",
        Reason::Maintenance => {
            "The cluster is in one of its `maintenance` windows; or somebody is at work on what would be repaired, or wants it off."
        }
        Reason::Silenced => {
            "Every alert that would open the incident is silenced or inhibited in Alertmanager."
        }
        Reason::Conflict => {
            "Another run works on the cluster, of this quorate or of another. `quorate runs` names it."
        }
        Reason::Cooldown => {
            "The last repair succeeded only just now. `quorate run --override cooldown` does not wait."
        }
        Reason::Tolerance => "It has not been unwell for `guards.tolerance` yet.",
        Reason::Backoff => {
            "The last attempt failed, and the next one waits. `quorate runs` says why it failed."
        }
        Reason::Attempts => {
            "`guards.attempts` are used up. Mend what is in the way, then `quorate run --override attempts`."
        }
        Reason::Budget => "So many nodes are unwell at once that the fault is hardly their own.",
        Reason::Version => {
            "This version of etcd cannot be repaired this way. `quorate why` names the one that can."
        }
        Reason::Capability => "A tool, a host or a right is missing. `quorate doctor` says which.",
        Reason::Permanence => {
            "A dead member may still come back with its data. Bring it back, or give your word: `quorate attest`."
        }
        Reason::NoSurvivor => {
            "No member's data can be read. What is left is `quorate run etcd-restore-backup`."
        }
        Reason::LossBudget => {
            "More could be lost than `loss_budget` allows without a person: `quorate approve`, or deny it."
        }
        Reason::LossOpen => {
            "An earlier loss is not acknowledged: `quorate losses`, then `quorate ack`."
        }
        Reason::DailyLimit => {
            "A destructive repair ran unasked within the last day; a second one asks."
        }
        Reason::Approval => "A person said no, or nothing. The question comes again later.",
        Reason::OwnStore => "quorate's own journal lies in what would be repaired. Move `store`.",
        Reason::NoPlaybook => "No rung of the response's ladder applies here. It is for a person.",
    }
}

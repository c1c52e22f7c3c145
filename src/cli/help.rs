//! Groups the subcommands in `quorate --help`, and adds examples to each page.

use std::fmt::Write as _;

use clap::{Command, CommandFactory as _};

use super::args::Cli;

/// A subcommand that is in no group is listed under "Other commands".
const GROUPS: [(&str, &[&str]); 4] = [
    (
        "Status commands",
        &[
            "why",
            "clusters",
            "alerts",
            "incidents",
            "runs",
            "losses",
            "backups",
            "report",
            "policy",
            "doctor",
            "replicas",
        ],
    ),
    (
        "Repair commands",
        &[
            "approve",
            "deny",
            "retry",
            "stop",
            "resume",
            "abandon",
            "ack",
            "attest",
            "accept-history",
            "plan",
            "run",
            "pause",
            "unpause",
            "reset-breaker",
        ],
    ),
    ("Rule commands", &["check", "test", "simulate", "backtest", "explain", "schema", "rules"]),
    ("Server commands", &["init", "serve", "notify", "agent", "rbac", "store", "audit"]),
];

/// The subcommands of the examples on the main page.
const MAIN_EXAMPLES: [&str; 4] = ["why", "approve", "doctor", "serve"];

/// The purpose and the arguments of each example. The first argument is the subcommand.
const EXAMPLES: &[(&str, &str)] = &[
    ("See what is wrong with a cluster and what to do", "why prod"),
    ("Include every probe and step", "why run_3f9a1c2e --full"),
    ("Show every probe of one cluster", "clusters prod"),
    ("List the alerts that match no cluster", "alerts --cluster none"),
    ("List the open incidents", "incidents --state open"),
    ("Follow a run", "runs run_3f9a1c2e --watch"),
    ("List the runs that need approval", "runs --state awaiting_approval"),
    ("List the losses that are not acknowledged", "losses --state possible"),
    ("Find a backup to restore", "backups prod"),
    ("Sum up the last 30 days", "report --since 30d"),
    ("Write an incident's report as Markdown", "report inc_5c1d90be"),
    ("Check that a cluster can be repaired", "doctor prod"),
    ("Try the notification channels", "notify --test --config quorate.yaml"),
    ("Check a configuration before starting the server", "doctor --config quorate.yaml"),
    ("Describe an etcd cluster and its hosts", "init --endpoints 10.0.0.1:2379 --ssh-user quorate"),
    ("Describe a Kubernetes cluster", "init --context prod"),
    ("Approve a repair", "approve run_3f9a1c2e --reason 'both disks failed'"),
    ("Deny a repair", "deny run_3f9a1c2e --reason 'm2 is coming back'"),
    (
        "Deny several, and snooze their incidents",
        "deny run_3f9a1c2e run_70b1d4c5 --snooze 4h --reason 'rack is being moved'",
    ),
    ("Try again without waiting", "retry inc_5c1d90be --reason 'disk replaced'"),
    ("See which repairs run unattended", "policy prod"),
    ("Try a policy before you deploy it", "policy prod --config quorate.yaml"),
    ("Stop a repair", "stop run_3f9a1c2e --reason 'm2 is coming back'"),
    ("Continue after fixing the cause", "resume run_3f9a1c2e --reason 'disk replaced'"),
    ("Give up a parked run", "abandon run_3f9a1c2e --reason 'repaired by hand'"),
    ("Acknowledge a loss", "ack loss_7b04d1aa --reason 'clients restarted'"),
    ("Declare a member permanently lost", "attest prod m2 --gone --reason 'VM deleted'"),
    ("Keep a cluster that you restored", "accept-history prod --reason 'restored with etcdutl'"),
    ("Preview a rebuild", "plan etcd-rebuild-hosts --cluster prod"),
    (
        "Return to a backup",
        "run etcd-roll-back --cluster prod --set backup=run_3f9a1c2e --reason 'bad deletion'",
    ),
    ("Take a backup now", "run etcd-backup --cluster prod --reason 'before the upgrade'"),
    ("Pause repairs during an upgrade", "pause prod --for 2h --reason 'etcd upgrade'"),
    ("Allow repairs again", "unpause prod --reason 'upgrade finished'"),
    ("Allow drains without approval again", "reset-breaker prod --reason 'alert fixed'"),
    ("Validate a configuration and its rules", "check quorate.yaml"),
    ("Run the scenarios in a directory", "test rules"),
    (
        "Try the rules on last month's alerts",
        "simulate --prometheus http://localhost:9090 --since 30d",
    ),
    ("Explain a diagnostic", "explain Q217"),
    ("Print the schema of playbooks", "schema playbook"),
    ("Copy the built-in rules", "rules export my-rules"),
    ("Start the server", "serve --config quorate.yaml"),
    ("Back up the store", "store backup ./data --to ./data-copy"),
    ("Show one user's requests", "audit ./data --by oncall"),
];

/// The command line with its help pages.
pub(super) fn command() -> Command {
    let command = Cli::command();
    let (header, literal) =
        (*command.get_styles().get_header(), *command.get_styles().get_literal());
    let listed: Vec<&Command> =
        command.get_subcommands().filter(|one| !one.is_hide_set()).collect();
    let is_grouped = |name: &&str| GROUPS.iter().any(|(_, names)| names.contains(name));
    let others: Vec<&str> =
        listed.iter().map(|one| one.get_name()).filter(|it| !is_grouped(it)).collect();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS.into_iter().chain([("Other commands", &others[..])]) {
        writeln!(template, "\n{header}{title}:{header:#}")
            .expect("writing to a string cannot fail");
        for one in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let (name, about) = (one.get_name(), one.get_about().cloned().unwrap_or_default());
            writeln!(template, "  {literal}{name:<15}{literal:#} {about}")
                .expect("writing to a string cannot fail");
        }
    }
    write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}")
        .expect("writing to a string cannot fail");
    let heading = format!("{header}Examples:{header:#}");
    let main = MAIN_EXAMPLES.iter().filter_map(|name| examples_of(name).next());
    let main = format!("{heading}{}", main.collect::<String>());
    command.help_template(template).after_help(main).mut_subcommands(|one| {
        let own: String = examples_of(one.get_name()).collect();
        if own.is_empty() { one } else { one.after_help(format!("{heading}{own}")) }
    })
}

fn examples_of(name: &str) -> impl Iterator<Item = String> {
    let own = EXAMPLES.iter().filter(move |(_, args)| args.split(' ').next() == Some(name));
    own.map(|(purpose, args)| format!("\n  # {purpose}\n  quorate {args}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::{
        base::id::{IncidentId, LossId, RunId},
        cell::problems::{Command as Advised, ManualStart},
        incident::reason::Reason,
        rules::expr::Value,
    };

    #[test]
    fn examples_are_valid_commands() {
        for (_, example) in EXAMPLES {
            let (args, reason) = example.split_once(" '").unwrap_or((example, ""));
            let reason = Some(reason).filter(|reason| !reason.is_empty());
            let words = ["quorate"].into_iter().chain(args.split(' ')).chain(reason);
            if let Err(error) = command().try_get_matches_from(words) {
                panic!("{example}: {error}");
            }
        }
    }

    /// One sample of each command that a next step can advise, with text that needs quoting.
    fn advised_commands() -> Vec<Advised> {
        let id = |prefix: &str| format!("{prefix}_01a1fd77-075c-7412-9c13-27e92551634a");
        let (run, incident) =
            (RunId::parse(&id("run")).unwrap(), IncidentId::parse(&id("inc")).unwrap());
        let (loss, cluster, digest) =
            (LossId::parse(&id("loss")).unwrap(), || "c1".into(), || "0123456789ab".to_owned());
        let params = [("member".to_owned(), Value::str("it's $HOME"))].into();
        let start = ManualStart {
            cluster: cluster(),
            playbook: "p".into(),
            params,
            overrides: vec![Reason::Cooldown, Reason::Paused],
        };
        let attest = |despite_data| Advised::Attest {
            cluster: cluster(),
            member: "m 1".into(),
            despite_data,
        };
        let mut all = vec![
            Advised::Run(start),
            attest(false),
            attest(true),
            Advised::AttestOff(cluster(), "n1".into()),
        ];
        all.extend([
            Advised::Approve(run, digest()),
            Advised::ApproveAll(vec![(run, digest()); 2]),
            Advised::DenyAll(vec![run; 2]),
        ]);
        all.extend(
            [
                Advised::Clean,
                Advised::Deny,
                Advised::Snooze,
                Advised::Resume,
                Advised::Abandon,
                Advised::ReviewRun,
                Advised::FollowRun,
                Advised::WatchRun,
                Advised::InspectRun,
            ]
            .map(|make| make(run)),
        );
        all.extend([Advised::Retry, Advised::ReviewIncident].map(|make| make(incident)));
        all.extend([Advised::Acknowledge, Advised::ReviewLoss].map(|make| make(loss)));
        all.extend(
            [
                Advised::AcceptHistory,
                Advised::Pause,
                Advised::Unpause,
                Advised::ResetBreaker,
                Advised::ReviewCluster,
                Advised::ListRuns,
                Advised::InspectCluster,
                Advised::Doctor,
            ]
            .map(|make| make(cluster())),
        );
        all
    }

    #[test]
    fn advised_commands_parse_as_pasted() {
        for line in advised_commands().iter().map(Advised::line) {
            let script = format!(r"printf '%s\n' {line}");
            let words =
                std::process::Command::new("sh").args(["-c", &script]).output().unwrap().stdout;
            if let Err(error) =
                command().try_get_matches_from(str::from_utf8(&words).unwrap().lines())
            {
                panic!("{line}: {error}");
            }
        }
    }

    #[test]
    fn groups_name_existing_commands() {
        for name in GROUPS.iter().flat_map(|(_, names)| *names) {
            assert!(command().find_subcommand(name).is_some(), "{name}");
        }
    }
}

//! `quorate doctor --config`: runs the preflight checks in this process, without a server. If PostgreSQL is configured,
//! it is checked too, but not written to.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use futures::{StreamExt as _, future::join3, stream};

use super::{
    CliError,
    args::OutputArgs,
    ask::print_if_changed,
    local::{block_on, require_valid_config},
    out::{CliOutput, print_error},
    output,
};
use crate::{
    app::{VERSION, check_shard_bindings},
    config::{self, Config, Postgres},
};
use quorate_domain::{
    cell::admit::coverage::MonitoringSurvey,
    etcd::{
        health::{
            preflight::{Capability, Finding},
            warnings::{WarningKind, warnings},
        },
        probe::{
            evidence::QuiescedMembers,
            observation::{Observation, VerdictContext},
            source_history::SourceTrust,
        },
        recovery::loss::WriteHints,
    },
    inventory::Cluster,
    rules::{Rules, diagnostic::Severity, expr::nearest_name},
};
use quorate_engine::clock::Clock;
use quorate_explain::{DoctorReport, DoctorView, DoctorWarningView, PreflightCheckView};
use quorate_store::postgres::Database;
use quorate_targets::{
    Depth, Target, dispatch::catalogue::catalogue, monitoring::notify::Destinations, permissions,
};

/// The number of clusters that are checked at once.
const CONCURRENCY: usize = 16;
/// The time limit for one cluster. Each check has a shorter timeout of its own.
const TIMEOUT: Duration = Duration::from_mins(5);

pub(super) fn doctor(
    file: &Path,
    only: Option<&str>,
    shown: &OutputArgs,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let mut opened = config::open(Some(file), Path::new("."), &catalogue());
    opened.checked.found.retain(|one| one.severity == Severity::Error); // `check` shows the warnings
    let (config, rules) = require_valid_config(opened)?;
    let clusters = select_clusters(&config, file, only)?;
    crate::app::raise_open_files();
    block_on(async {
        let mut shared = Vec::new();
        if let Some(postgres) = &config.postgres {
            shared.push(preflight_database(&config, postgres).await);
        }
        if let Some(slack) = &config.slack {
            shared.push(quorate_notify::preflight_slack(slack).await);
        }
        let destinations = Destinations::read(&config.notify, config.slack.is_some());
        let checks = stream::iter(&clusters)
            .map(|cluster| preflight_cluster(cluster, &rules, &destinations));
        let (mut views, mut passed) = (checks.buffered(CONCURRENCY), true);
        while let Some(mut view) = views.next().await {
            view.checks.ok &= shared.iter().all(|check| check.ok);
            view.checks.findings.extend(shared.iter().cloned());
            view.warnings.extend(
                (config.notify.is_empty() && config.slack.is_none())
                    .then(DoctorWarningView::no_channel),
            );
            passed &= view.checks.ok;
            print_if_changed(serde_json::json!(view), shown, out, |view| {
                output::doctor::render_doctor_report(&view)
            })?;
        }
        print_error(
            "Alert delivery was not checked. Run `quorate doctor` once the server is running.",
        );
        if passed { Ok(()) } else { Err(CliError::No(String::new())) }
    })
}

/// The cluster with this name, or all. Fails if there is none.
pub(super) fn select_clusters(
    config: &Config,
    file: &Path,
    only: Option<&str>,
) -> Result<Vec<Arc<Cluster>>, CliError> {
    let mut clusters = config.clusters.clone();
    clusters.retain(|cluster| only.is_none_or(|name| cluster.name.as_str() == name));
    if clusters.is_empty() {
        let (file, names) = (file.display(), config.clusters.iter().map(|it| it.name.as_str()));
        return Err(CliError::No(match only.map(|name| (name, nearest_name(name, names))) {
            Some((name, Some(near))) => {
                format!("{file} has no cluster {name}. Did you mean {near}?")
            }
            Some((name, None)) => format!("{file} has no cluster {name}."),
            None => format!("{file} has no clusters. Run `quorate init` to describe one."),
        }));
    }
    Ok(clusters)
}

async fn preflight_database(config: &Config, postgres: &Postgres) -> PreflightCheckView {
    let result = async {
        let database = Database::new(postgres.options.clone(), VERSION)?;
        let status = database.preflight().await?;
        let schema = if status.schema_version == 0 {
            "the first replica will create the schema".to_owned()
        } else {
            check_shard_bindings(config, &database.cluster_shard_bindings().await?)?;
            format!("schema version {}", status.schema_version)
        };
        anyhow::Ok(format!("version {}, {schema}", status.server_version))
    };
    let result = result.await;
    let (what, of, ok) = ("database".into(), "PostgreSQL".into(), result.is_ok());
    PreflightCheckView { what, of, ok, text: result.unwrap_or_else(|error| error.to_string()) }
}

async fn preflight_cluster(
    cluster: &Arc<Cluster>,
    rules: &Rules,
    destinations: &Destinations,
) -> DoctorReport {
    let (target, clock) =
        (quorate_targets::cluster::create_target(cluster.clone()), Clock::start());
    let failed = |what, text: String| Finding::new(what, &cluster.name, Err(text));
    let needed = permissions::RoleNeeds::of(rules, &catalogue(), cluster);
    // Besides running checks, `examine` removes what earlier runs left on the members passed to it, such as systemd
    // drop-ins. Pass no members, because a running server may be repairing the cluster and still need those files.
    let checks = join3(
        target.examine(Vec::new()),
        needed.survey(&*target),
        inventory_problems(cluster, &*target, &clock),
    );
    let watch_nodes = async {
        target.follow().await;
        std::future::pending().await
    };
    let result = tokio::select! {
        result = tokio::time::timeout(TIMEOUT, checks) => result,
        never = watch_nodes => never,
    };
    let (mut findings, survey) = match result {
        Ok((findings, (role, survey), problems)) => {
            let problems = problems.into_iter().map(|text| failed(Capability::Inventory, text));
            (findings.into_iter().chain(role).chain(problems).collect(), survey)
        }
        Err(_) => (
            vec![failed(Capability::Host, "The checks timed out.".into())],
            MonitoringSurvey::default(),
        ),
    };
    if rules.responses.is_empty() {
        let text = "No response is loaded, so no alert can start a repair. Check `rules` in the configuration.";
        findings.push(failed(Capability::Rules, text.into()));
    }
    findings.sort_by_key(|finding| finding.capability);
    let (rules, catalogue) = (rules.for_cluster_ref(&cluster.name), catalogue());
    let checks = DoctorView::new(cluster, rules, &catalogue, clock.now(), findings);
    let gaps = survey.gaps(cluster, rules, &catalogue);
    let mut report = DoctorReport::without_server(checks, cluster, (rules, &catalogue), &gaps);
    let is_inside = destinations.are_all_inside(cluster, None);
    report.warnings.extend(is_inside.then(|| DoctorWarningView::channels_inside(&cluster.name)));
    report
}

/// Probes the cluster once, and lists how it differs from its inventory entry. A running server finds these differences
/// with its routine probes.
async fn inventory_problems(cluster: &Cluster, target: &dyn Target, clock: &Clock) -> Vec<String> {
    if cluster.etcd.members.is_empty() {
        return Vec::new();
    }
    let evidence = target.assess(Depth::Full, &|| clock.now()).await;
    let entry = cluster.with_discovered_members(&evidence.discovered.clone().unwrap_or_default());
    let attested = &BTreeMap::new();
    let known = VerdictContext {
        last_known: None,
        writes: WriteHints::default(),
        attested,
        doubts: &[],
        rebuilt_cluster_id: None,
    };
    let probe =
        Observation::from_evidence(evidence, &QuiescedMembers::default(), known, clock.now());
    let membership = warnings(&entry.etcd, &probe, None, clock.now()).into_iter();
    let membership =
        membership.filter(|it| matches!(it.kind, WarningKind::Members | WarningKind::Split));
    let sources = probe.retained_readings.source_trust.iter().flat_map(|(member, sources)| {
        let reports = [
            (inventory_mismatch(sources.process.as_ref()), "`host` and `service`"),
            (inventory_mismatch(sources.data.as_ref()), "`host` and `data_dir`"),
            (inventory_mismatch(sources.metrics.as_ref()), "`metrics`"),
        ];
        reports.into_iter().filter_map(move |(report, keys)| {
            Some(format!("{member} is serving, but {}. Check its {keys}.", report?))
        })
    });
    membership.map(|warning| warning.text).chain(sources).collect()
}

fn inventory_mismatch<T>(standing: Option<&SourceTrust<T>>) -> Option<&str> {
    if let SourceTrust::Misconfigured { report: said, .. } = standing? { Some(said) } else { None }
}

//! `quorate simulate`: shows the decisions that recorded alerts would have led to.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{args::SimulateArgs, count_with_noun, history};
use crate::{
    cli::{
        CliError, local,
        out::{CliOutput, escape_control_chars},
    },
    config::open_without_secrets,
    trial,
};
use quorate_domain::{
    alert::{Incoming, labels::Labels},
    base::{text, time::Time},
};
use quorate_engine::clock::Clock;
use quorate_targets::dispatch::catalogue::catalogue;

pub(in crate::cli) fn simulate(args: &SimulateArgs, out: &mut CliOutput) -> Result<(), CliError> {
    let file = local::config_file_path(args.config.as_deref());
    let (config, rules) =
        local::require_valid_config(open_without_secrets(file, Path::new("."), &catalogue()))?;
    if rules.responses.is_empty() {
        return Err(CliError::Usage(
            "No responses found. Pass --config, or run this command in the folder that contains ./rules.".into(),
        ));
    }
    let (rules, now) = (Arc::new(rules), Clock::start().now());
    if let Some(url) = &args.prometheus {
        return history::replay(url, args, (config.clusters, rules), now, out);
    }
    let alerts = read_recordings(&args.alerts, now)?;
    let clusters = if config.clusters.is_empty() {
        trial::clusters_from_labels(alerts.iter().map(|alert| &alert.labels))
    } else {
        config.clusters
    };
    let (mut by_cluster, mut unmatched) =
        (BTreeMap::<usize, Vec<&Incoming>>::new(), BTreeSet::new());
    for alert in &alerts {
        let mut owners =
            clusters.iter().enumerate().filter(|(_, one)| one.matches.matches(&alert.labels));
        match (owners.next(), owners.next()) {
            (Some((owner, _)), None) => by_cluster.entry(owner).or_default().push(alert),
            _ => drop(unmatched.insert(&alert.labels)),
        }
    }
    let (mut story, mut incidents, mut runs) = (Vec::new(), 0, 0);
    for (owner, alerts) in &by_cluster {
        let one = trial::simulate(&clusters[*owner], alerts, args.assume, &rules);
        let mut one = one.map_err(|error| super::to_cli_error(&error))?;
        story.append(&mut one.story);
        (incidents, runs) = (incidents + one.incidents, runs + one.runs);
    }
    story.sort_by_key(|line| line.at);
    for line in story {
        out.line(escape_control_chars(&format!(
            "{}  {}: {}",
            text::time(line.at),
            line.about,
            line.text
        )));
    }
    let all: BTreeSet<&Labels> = alerts.iter().map(|alert| &alert.labels).collect();
    let is_unheard = |labels: &&&Labels| {
        rules.responses.values().all(|one| one.matching_signals(labels).next().is_none())
    };
    out.line(format!(
        "{} ({} not matched to exactly one cluster, {} not matched by any response): {}, {}",
        count_with_noun(all.len(), "alert"),
        unmatched.len(),
        all.difference(&unmatched).filter(is_unheard).count(),
        count_with_noun(incidents, "incident"),
        count_with_noun(runs, "run")
    ));
    out.line(format!(
        "Recordings contain no probe results. This simulation used --assume {} and approved no requests.",
        args.assume.flag_value()
    ));
    Ok(())
}

fn read_recordings(paths: &[PathBuf], now: Time) -> Result<Vec<Incoming>, CliError> {
    let mut alerts = Vec::new();
    for path in paths {
        let read = fs::read(path).map_err(|error| error.to_string());
        let read = read.and_then(|text| quorate_http::parse_recording(&text, now));
        alerts.extend(read.map_err(|why| CliError::Usage(format!("{}: {why}", path.display())))?);
    }
    // If a resolved alert has no end time, or Go's zero time (the year 1), the parser makes it end now. End it at its
    // start instead, or it would appear to have fired until today.
    for alert in alerts.iter_mut().filter(|alert| alert.ends_at == Some(now)) {
        alert.ends_at = Some(alert.starts_at);
    }
    Ok(alerts)
}

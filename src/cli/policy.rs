//! `quorate policy`: shows how each repair of a cluster starts.

use std::path::Path;

use serde_json::{Value as Json, json};

use super::{
    CliError,
    args::{OutputArgs, PolicyArgs},
    ask::print_if_changed,
    client::BlockingApiClient,
    doctor::select_clusters,
    local::require_valid_config,
    out::CliOutput,
    output::policy::render_policy,
};
use crate::config;
use quorate_explain::PolicyView;
use quorate_targets::dispatch::catalogue::catalogue;

pub(super) fn print_from_server(
    client: &BlockingApiClient,
    args: &PolicyArgs,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    print(client.get(&["clusters", &args.cluster, "policy"], &[])?, &args.shown, out)
}

pub(super) fn print_from_file(
    file: &Path,
    args: &PolicyArgs,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let catalogue = catalogue();
    let mut opened = config::open_without_secrets(Some(file), Path::new("."), &catalogue);
    opened.checked.found.retain(|one| {
        use quorate_domain::rules::{codes::POLICY_EFFECT, diagnostic::Severity};
        one.severity == Severity::Error || one.id == POLICY_EFFECT.id
    });
    let (config, rules) = require_valid_config(opened)?;
    for cluster in select_clusters(&config, file, Some(&args.cluster))? {
        let view =
            PolicyView::new(&cluster, rules.for_cluster_ref(&cluster.name), &catalogue, None);
        print(json!(view), &args.shown, out)?;
    }
    Ok(())
}

fn print(view: Json, shown: &OutputArgs, out: &mut CliOutput) -> Result<(), CliError> {
    print_if_changed(view, shown, out, |view| render_policy(&view)).map(drop)
}

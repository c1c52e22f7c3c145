//! The subcommands that send requests to a server.

use std::{thread, time::Duration};

use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};

use super::{
    CliError,
    args::{
        AttestArgs, CliSubcommand, ListOrShowArgs, OutputArgs, OutputFormat, PagingArgs, PlanArgs,
        ReasonArgs, RunArgs, ServerArgs,
    },
    client::BlockingApiClient,
    contexts::ServerContext,
    lists,
    out::{CliOutput, escape_control_chars, print_error},
    output::{self, cluster::render_cluster, incident::render_incident, loss::render_loss_record},
    why::run_why,
};
use quorate_explain::{AlertView, CommandResultView, DoctorReport, Page, PlanView, RunView};

/// The polling interval of `--watch`.
const WATCH_EVERY: Duration = Duration::from_secs(2);

/// Runs one subcommand against the server, and repeats it with `--watch`.
pub(super) fn run_client_subcommand(
    verb: &CliSubcommand,
    server: &ServerArgs,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let asker = BlockingApiClient::new(&ServerContext::from_args(server)?)?;
    let mut is_finished = poll_subcommand(verb, &asker, out)?;
    let mut trouble = String::new();
    while is_watched(verb) && !is_finished && !out.is_closed() {
        thread::sleep(WATCH_EVERY);
        // Keep polling while the server is unreachable: it may be restarting.
        let now = match poll_subcommand(verb, &asker, out) {
            Err(CliError::Unreachable(why)) => why,
            other => {
                is_finished = other?;
                String::new()
            }
        };
        if now != trouble && !now.is_empty() {
            print_error(&now);
        }
        trouble = now;
    }
    Ok(())
}

/// Runs a subcommand once. Returns whether it showed a finished run, which ends `--watch`.
fn poll_subcommand(
    verb: &CliSubcommand,
    asker: &BlockingApiClient,
    out: &mut CliOutput,
) -> Result<bool, CliError> {
    match verb {
        CliSubcommand::Runs { one, full, clean: false, .. } => print_runs(asker, one, *full, out),
        _ => run_subcommand_once(verb, asker, out).map(|()| false),
    }
}

fn is_watched(verb: &CliSubcommand) -> bool {
    match verb {
        CliSubcommand::Clusters(one)
        | CliSubcommand::Incidents(one)
        | CliSubcommand::Runs { one, .. }
        | CliSubcommand::Losses(one) => one.again.watch,
        CliSubcommand::Alerts(ListOrShowArgs { again, .. }) | CliSubcommand::Why { again, .. } => {
            again.watch
        }
        _ => false,
    }
}

/// Prints the replicas, and fails unless they are healthy.
fn check_replicas(
    asker: &BlockingApiClient,
    shown: &OutputArgs,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let is_healthy = print_replicas(asker.get(&["replicas"], &[])?, shown, out)?;
    if is_healthy { Ok(()) } else { Err(CliError::No(String::new())) }
}

fn run_subcommand_once(
    verb: &CliSubcommand,
    asker: &BlockingApiClient,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    if let Some(([collection, item, command], body)) = command_request(verb) {
        let item = if collection == "clusters" { item.into() } else { expand_id(asker, item)? };
        return post_command(asker, &[collection, &item, command], &body, out);
    }
    match verb {
        CliSubcommand::Clusters(one) => {
            print_item_or_list(asker, "clusters", one, out, lists::clusters_table, render_cluster)
        }
        CliSubcommand::Replicas(shown) => check_replicas(asker, shown, out),
        CliSubcommand::Alerts(ListOrShowArgs { id: Some(id), shown, .. }) => {
            let alert = asker.get(&["alerts", id], &[])?;
            run_why(asker, alert["fingerprint"].as_str().unwrap_or(id), shown, true, out)
        }
        CliSubcommand::Alerts(ListOrShowArgs { page, shown, .. }) => {
            print_list::<AlertView>(asker, "alerts", page, shown, out, lists::alerts_table)
        }
        CliSubcommand::Incidents(one) => print_item_or_list(
            asker,
            "incidents",
            one,
            out,
            lists::incidents_table,
            render_incident,
        ),

        CliSubcommand::Runs { one, full, .. } => print_runs(asker, one, *full, out).map(drop),
        CliSubcommand::Losses(one) => {
            print_item_or_list(asker, "losses", one, out, lists::losses_table, render_loss_record)
        }
        CliSubcommand::Why { id, shown, full, .. } => run_why(asker, id, shown, *full, out),
        CliSubcommand::Report(args) => super::report::print_report(asker, args, out),
        CliSubcommand::Plan(plan) => print_plan(asker, plan, out),
        CliSubcommand::Doctor { cluster, shown, .. } => {
            print_preflight_checks(asker, cluster.clone(), shown, out)
        }
        CliSubcommand::Run(run) => start_run(asker, run, out),
        CliSubcommand::Approve(approve) => super::decide::approve(asker, approve, out),
        CliSubcommand::Deny(deny) => super::decide::deny(asker, deny, out),
        CliSubcommand::Backups { cluster, shown } => {
            let view = asker.get(&["clusters", cluster, "backups"], &[])?;
            print_if_changed(view, shown, out, |view| output::backups::render_backups(&view))
                .map(drop)
        }
        CliSubcommand::Policy(args) => super::policy::print_from_server(asker, args, out),
        _ => Err(CliError::Usage("this subcommand does not use a server".into())),
    }
}

/// The request of a subcommand that sends one operator command: the collection, the item, the command and the body.
fn command_request(verb: &CliSubcommand) -> Option<([&str; 3], Json)> {
    Some(match verb {
        CliSubcommand::Runs {
            one: ListOrShowArgs { id: Some(run), .. },
            clean: true,
            reason,
            ..
        } => (["runs", run, "clean"], json!({ "reason": reason })),
        CliSubcommand::Retry { incident, because } => {
            (["incidents", incident, "retry"], reason_body(because))
        }
        CliSubcommand::Stop(of) => (["runs", &of.run, "stop"], reason_body(&of.because)),
        CliSubcommand::Resume(of) => (["runs", &of.run, "resume"], reason_body(&of.because)),
        CliSubcommand::Abandon(of) => (["runs", &of.run, "abandon"], reason_body(&of.because)),
        CliSubcommand::Ack { loss, because } => (["losses", loss, "ack"], reason_body(because)),
        CliSubcommand::Attest(args) => {
            (["clusters", &args.cluster, "attest"], attestation_body(args))
        }
        CliSubcommand::Pause(args) => {
            let mut body = reason_body(&args.because);
            if let Some(lasts) = &args.lasts {
                body["for"] = json!(lasts);
            }
            (["clusters", &args.cluster, "pause"], body)
        }
        CliSubcommand::Unpause { cluster, because } => {
            (["clusters", cluster, "unpause"], reason_body(because))
        }
        CliSubcommand::AcceptHistory { cluster, others_off, because } => {
            let body = json!({ "reason": because.reason, "others_off": others_off });
            (["clusters", cluster, "accept-history"], body)
        }
        CliSubcommand::ResetBreaker { cluster, because } => {
            (["clusters", cluster, "reset-breaker"], reason_body(because))
        }
        _ => return None,
    })
}

fn attestation_body(attest: &AttestArgs) -> Json {
    let mut body = json!({ "reason": attest.because.reason, "member": attest.member });
    if attest.revoke || attest.off {
        body[if attest.off { "off" } else { "revoke" }] = json!(true);
        return body;
    }
    body["for"] = json!(attest.lasts);
    body["despite_data"] = json!(attest.despite_data);
    body["new_machine"] = json!(attest.new_machine);
    if let Some(since) = &attest.since {
        body["since"] = json!(since);
    }
    body
}

/// Prints one run or the list. Returns whether it printed one run that has finished.
fn print_runs(
    asker: &BlockingApiClient,
    one: &ListOrShowArgs,
    full: bool,
    out: &mut CliOutput,
) -> Result<bool, CliError> {
    let Some(id) = &one.id else {
        print_list::<RunView>(asker, "runs", &one.page, &one.shown, out, lists::runs_table)?;
        return Ok(false);
    };
    let json = asker.get(&["runs", &expand_id(asker, id)?], &[])?;
    let is_finished = !json["finished_at"].is_null();
    print_if_changed::<RunView>(json, &one.shown, out, |run| output::run::render_run(&run, full))?;
    Ok(is_finished)
}

/// The API collection that an id belongs to, judging by its prefix.
fn collection_for_id(id: &str) -> Option<&'static str> {
    let kinds = [("inc_", "incidents"), ("run_", "runs"), ("loss_", "losses")];
    kinds.into_iter().find(|(begins, _)| id.starts_with(begins)).map(|(_, kind)| kind)
}

/// Expands a short id, or the beginning of an id. Any other text is returned unchanged.
pub(super) fn expand_id(asker: &BlockingApiClient, id: &str) -> Result<String, CliError> {
    let is_part = id
        .split_once('_')
        .is_some_and(|(_, rest)| (1..uuid::fmt::Hyphenated::LENGTH).contains(&rest.len()));
    let Some(kind) = collection_for_id(id).filter(|_| is_part) else { return Ok(id.into()) };
    let page = asker.get(&[kind], &[("prefix", id), ("limit", "5")])?;
    if page["items"][0].is_null() {
        ensure_all_shards_listed(&page)?;
    }
    let found = page["items"].as_array().into_iter().flatten().filter_map(|one| one["id"].as_str());
    match found.collect::<Vec<_>>()[..] {
        [] => Err(CliError::No(format!(
            "Nothing has the id {id}. List the known ids with `quorate {kind}`."
        ))),
        [one] => Ok(one.into()),
        ref several => {
            Err(CliError::Usage(format!("Several ids match {id}: {}", several.join(", "))))
        }
    }
}

/// Prints one item in detail if an id is given, and otherwise the list.
fn print_item_or_list<T: DeserializeOwned>(
    asker: &BlockingApiClient,
    kind: &str,
    one: &ListOrShowArgs,
    out: &mut CliOutput,
    table: impl FnOnce(&[T]) -> String,
    story: impl FnOnce(&T) -> String,
) -> Result<(), CliError> {
    match &one.id {
        None => print_list(asker, kind, &one.page, &one.shown, out, table),
        Some(id) => {
            let json = asker.get(&[kind, &expand_id(asker, id)?], &[])?;
            print_if_changed::<T>(json, &one.shown, out, |view| story(&view)).map(drop)
        }
    }
}

fn print_list<T: DeserializeOwned>(
    asker: &BlockingApiClient,
    kind: &str,
    paging: &PagingArgs,
    shown: &OutputArgs,
    out: &mut CliOutput,
    table: impl FnOnce(&[T]) -> String,
) -> Result<(), CliError> {
    let limit = paging.limit.to_string();
    let mut query = vec![("limit", limit.as_str())];
    let rest = [
        ("after", &paging.after),
        ("cluster", &paging.cluster),
        ("state", &paging.state),
        ("since", &paging.since),
    ];
    query.extend(rest.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))));
    let json = asker.get(&[kind], &query)?;
    let completeness = ensure_all_shards_listed(&json);
    let is_empty = json["items"].as_array().is_some_and(Vec::is_empty);
    // Fail on an unknown cluster name, so that a typo does not look like an empty history.
    if let Some(name) =
        paging.cluster.as_deref().filter(|name| is_empty && !["", "-", "none"].contains(name))
    {
        asker.get(&["clusters", name], &[])?;
    }
    let next = json.get("next").and_then(Json::as_str).map(str::to_owned);
    let is_new = print_if_changed::<Page<T>>(json, shown, out, |page| {
        if page.items.is_empty() { format!("No {kind} found.\n") } else { table(&page.items) }
    })?;
    if let Some(next) = next.filter(|_| is_new && shown.output == OutputFormat::Table) {
        print_error(format!("For the next page, add: --after {next}"));
    }
    completeness
}

/// Fails if a list lacks the items of some shards.
pub(super) fn ensure_all_shards_listed(page: &Json) -> Result<(), CliError> {
    let Some(shards) = page["missing_shards"].as_array() else { return Ok(()) };
    let shards = shards.iter().filter_map(Json::as_str).collect::<Vec<_>>().join(", ");
    Err(CliError::Unreachable(format!(
        "The result is incomplete. Missing shards: {shards}. Run `quorate replicas` for details."
    )))
}

/// Prints the replicas. Returns whether all checks passed.
fn print_replicas(json: Json, shown: &OutputArgs, out: &mut CliOutput) -> Result<bool, CliError> {
    let is_healthy =
        json["findings"].as_array().into_iter().flatten().all(|check| check["ok"] == true);
    print_if_changed(json, shown, out, |view| output::replicas::render_replicas(&view))?;
    Ok(is_healthy)
}

/// Prints a response in the chosen format, unless it repeats the previous one. Returns whether it was printed.
pub(super) fn print_if_changed<T: DeserializeOwned>(
    json: Json,
    shown: &OutputArgs,
    out: &mut CliOutput,
    text: impl FnOnce(T) -> String,
) -> Result<bool, CliError> {
    let text = match shown.output {
        OutputFormat::Json => Ok(format!("{json:#}\n")),
        OutputFormat::Yaml => serde_yaml::to_string(&json).map_err(|error| error.to_string()),
        OutputFormat::Table => {
            serde_json::from_value(json).map(text).map_err(|error| error.to_string())
        }
    };
    Ok(out.print_if_changed(text.map_err(|what| {
        CliError::Unreachable(format!("unexpected response from the server: {what}"))
    })?))
}

pub(super) fn reason_body(because: &ReasonArgs) -> Json {
    json!({ "reason": because.reason })
}

pub(super) fn post_command(
    asker: &BlockingApiClient,
    path: &[&str],
    body: &Json,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let done = serde_json::from_value::<CommandResultView>(asker.post(path, body)?);
    let done = done.map_err(|error| {
        CliError::Unreachable(format!("unexpected response from the server: {error}"))
    })?;
    out.line(escape_control_chars(&done.message));
    Ok(())
}

/// Prints the server's preflight checks for one cluster, or for all of them.
fn print_preflight_checks(
    asker: &BlockingApiClient,
    cluster: Option<String>,
    shown: &OutputArgs,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    // The embedded store has no replica checks.
    let fleet =
        Some(asker.get(&["replicas"], &[])?).filter(|fleet| fleet["findings"][0].is_object());
    let is_fleet_healthy = fleet.map_or(Ok(true), |fleet| print_replicas(fleet, shown, out))?;
    let mut all =
        cluster.map_or_else(|| all_cluster_names(asker), |one| Ok(vec![one]))?.into_iter();
    let is_well = all.try_fold(is_fleet_healthy, |is_well, cluster| {
        let json = asker.get(&["doctor", &cluster], &[])?;
        let ok = json["ok"] == json!(true);
        print_if_changed::<DoctorReport>(json, shown, out, |view| {
            output::doctor::render_doctor_report(&view)
        })?;
        Ok::<_, CliError>(is_well && ok)
    })?;
    if is_well { Ok(()) } else { Err(CliError::No(String::new())) }
}

/// The names of all clusters.
fn all_cluster_names(asker: &BlockingApiClient) -> Result<Vec<String>, CliError> {
    let (mut names, mut after) = (Vec::new(), String::new());
    loop {
        let json = asker.get(&["clusters"], &[("after", &after)])?;
        if let Err(incomplete) = ensure_all_shards_listed(&json) {
            print_error(incomplete.text());
        }
        let page = json["items"].as_array().into_iter().flatten();
        names.extend(page.filter_map(|one| Some(one["name"].as_str()?.to_owned())));
        match json["next"].as_str() {
            Some(next) => next.clone_into(&mut after),
            None => return Ok(names),
        }
    }
}

/// Parses the `--set KEY=VALUE` arguments into playbook parameters.
fn parse_params(given: &[String]) -> Result<Map<String, Json>, CliError> {
    let one = |given: &String| {
        let Some((name, value)) = given.split_once('=') else {
            return Err(CliError::Usage(format!("--set {given:?} is not KEY=VALUE")));
        };
        // Valid JSON, such as 3, true or a list, keeps its type. Anything else is a string.
        let json = serde_json::from_str(value).unwrap_or_else(|_| json!(value));
        Ok((name.to_owned(), json))
    };
    given.iter().map(one).collect()
}

fn start_run(
    asker: &BlockingApiClient,
    run: &RunArgs,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let body = json!({
        "playbook": run.playbook,
        "cluster": run.cluster,
        "params": parse_params(&run.params)?,
        "override": run.overrides,
        "reason": run.because.reason,
    });
    post_command(asker, &["runs"], &body, out)
}

fn print_plan(
    asker: &BlockingApiClient,
    plan: &PlanArgs,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let params = parse_params(&plan.params)?;
    let mut body = json!({ "playbook": plan.playbook, "cluster": plan.cluster, "params": params });
    if plan.explain {
        body["explain"] = json!(true);
    }
    let json = asker.post(&["plans"], &body)?;
    print_if_changed::<PlanView>(json, &plan.shown, out, |view| {
        output::plan::render_plan(&view, plan.full)
    })
    .map(drop)
}

//! `quorate approve` and `quorate deny`, for one run or several.
//!
//! Each run gets a request of its own, so the server checks and audits it as if it were alone.

use serde_json::json;

use super::{
    CliError,
    args::{ApproveArgs, DenyArgs},
    ask::{expand_id, post_command, reason_body},
    client::BlockingApiClient,
    out::{CliOutput, print_error},
};
use quorate_explain::ApprovalRequestView;

pub(super) fn approve(
    client: &BlockingApiClient,
    args: &ApproveArgs,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    if args.runs.len() > 1 && (args.digest.is_some() || args.max_loss.is_some()) {
        let message =
            "--digest and --max-loss apply to one run. For several, write each as RUN@DIGEST.";
        return Err(CliError::Usage(message.into()));
    }
    for_each_run(&args.runs, |run, digest| {
        let (run, mut body) = (expand_id(client, run)?, reason_body(&args.because));
        if args.runs.len() > 1 && client.get(&["runs", &run], &[])?["ask"]["rolls_back"] == true {
            return Err(CliError::No("A roll-back must be approved by itself.".into()));
        }
        if let Some(digest) = args.digest.as_deref().or(digest) {
            body["digest"] = json!(expand_digest(client, &run, digest)?);
        }
        if let Some(max_loss) = args.max_loss {
            body["max_loss"] = json!(max_loss);
        }
        post_command(client, &["runs", &run, "approve"], &body, out)
    })
}

pub(super) fn deny(
    client: &BlockingApiClient,
    args: &DenyArgs,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let mut body = reason_body(&args.because);
    if let Some(snooze) = &args.snooze {
        body["snooze"] = json!(snooze);
    }
    for_each_run(&args.runs, |run, _| {
        post_command(client, &["runs", &expand_id(client, run)?, "deny"], &body, out)
    })
}

/// Calls `decide` with each run and its digest. A refusal does not keep the other runs from being decided.
fn for_each_run(
    runs: &[String],
    mut decide: impl FnMut(&str, Option<&str>) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let (mut refused, mut is_forbidden) = (0, false);
    for argument in runs {
        let (run, digest) = argument
            .split_once('@')
            .map_or((&**argument, None), |(run, digest)| (run, Some(digest)));
        match decide(run, digest) {
            Err(error @ (CliError::No(_) | CliError::Denied(_))) if runs.len() > 1 => {
                print_error(format!("{run}: {}", error.text()));
                is_forbidden |= matches!(error, CliError::Denied(_));
                refused += 1;
            }
            result => result?,
        }
    }
    let summary = format!("{refused} of {} requests were left unchanged.", runs.len());
    match (refused, is_forbidden) {
        (0, _) => Ok(()),
        (_, true) => Err(CliError::Denied(summary)),
        (_, false) => Err(CliError::No(summary)),
    }
}

/// If `given` is the short digest of the run's approval request, returns the full digest. Otherwise returns `given`
/// unchanged, for the server to accept or refuse.
fn expand_digest(client: &BlockingApiClient, run: &str, given: &str) -> Result<String, CliError> {
    let ask = serde_json::from_value::<ApprovalRequestView>(
        client.get(&["runs", run], &[])?["ask"].take(),
    );
    Ok(ask.ok().filter(|ask| ask.short_digest() == given).map_or(given.into(), |ask| ask.digest))
}

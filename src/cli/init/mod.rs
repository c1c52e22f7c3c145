//! `quorate init`: reads a live cluster and prints a configuration for it.

mod args;
mod draft;
mod render;
mod settings;
mod yaml;

use std::path::Path;

use futures::future::{join, join_all};

pub(crate) use self::args::InitArgs;
use self::draft::ConfigDraft;
use super::{
    CliError,
    local::block_on,
    out::{CliOutput, print_error, print_raw_diagnostics},
    render::diagnostics::render_at_most,
};
use crate::config::{self, Config};
use quorate_domain::{
    base::text::count,
    inventory::{Kubernetes, Transport},
    rules::diagnostic::Severity,
};
use quorate_targets::detect::{self, ApiObjects, Error, EtcdConnectionSettings};

impl From<Error> for CliError {
    fn from(error: Error) -> Self {
        match error {
            Error::Unreachable(text) => Self::Unreachable(text),
            Error::Denied(text) => Self::Denied(text),
            Error::Invalid(text) => Self::Usage(text),
        }
    }
}

pub(super) fn init(args: &InitArgs, out: &mut CliOutput) -> Result<(), CliError> {
    let draft = block_on(Box::pin(read_cluster(args)))?;
    let file = render::render_config(&draft, args);
    validate(&file.text)?;
    out.text(&file.text);
    for warning in &draft.warnings {
        print_error(format!("Warning: {warning}"));
    }
    for entry in &draft.entries {
        print_error(format!("Found {}: {}.", entry.name, entry.summary()));
    }
    if file.marks > 0 {
        print_error(format!("Review {} marked GUESS or TODO.", count(file.marks, "line")));
    }
    print_error("Next, run `quorate doctor --config FILE` on the saved output.");
    Ok(())
}

async fn read_cluster(args: &InitArgs) -> Result<ConfigDraft, CliError> {
    let (etcd, _password) = args.etcd_connection()?;
    let (mut api, mut kubeconfig) = (ApiObjects::default(), None);
    if let Some(file) = args.kubeconfig()? {
        let context = detect::current_context(&file, args.context.as_deref())?;
        let way = Kubernetes::Kubeconfig { file: file.clone(), context: Some(context.clone()) };
        api = detect::discover_api_objects(way, args.statefulset.as_ref(), args.command_timeout)
            .await?;
        kubeconfig = Some((file, context));
    }
    let membership = if etcd.urls.is_empty() { None } else { Some(etcd.membership().await?) };
    let mut draft = ConfigDraft::new(args, kubeconfig, api, membership, &etcd.urls);
    if args.statefulset.is_none() {
        skip_invalid_stateful_sets(&mut draft, args);
        if !draft.entries[0].endpoints.is_empty() {
            draft.warnings.extend(etcd.check_discovery().await?);
        }
        inspect_members(&mut draft, args, &etcd).await?;
    }
    Ok(draft)
}

/// Drops, with a warning, each `StatefulSet` whose entry is invalid. One unusual workload must not prevent the
/// configuration of the cluster that runs it.
fn skip_invalid_stateful_sets(draft: &mut ConfigDraft, args: &InitArgs) {
    for entry in draft.entries.split_off(1) {
        let (summary, kubeconfig) = (entry.summary(), draft.kubeconfig.clone());
        let alone = ConfigDraft { kubeconfig, entries: vec![entry], warnings: Vec::new() };
        let loaded = config::load("", &render::render_config(&alone, args).text, Path::new(""));
        match loaded.found.iter().find(|one| one.severity == Severity::Error) {
            Some(error) => draft.warnings.push(format!("Skipped {summary}: {}.", error.message)),
            None => draft.entries.extend(alone.entries),
        }
    }
}

/// Inspects each member's host, to replace guessed settings with the actual ones. The draft is first loaded as a
/// configuration, so that the hosts are reached in the same way as the server will reach them.
async fn inspect_members(
    draft: &mut ConfigDraft,
    args: &InitArgs,
    etcd: &EtcdConnectionSettings,
) -> Result<(), CliError> {
    let config = validate(&render::render_config(draft, args).text)?;
    let (cluster, entry) = (&config.clusters[0], &mut draft.entries[0]);
    let members = entry.members.iter_mut().zip(&cluster.etcd.members);
    let inspections = members.map(async |(member, configured)| {
        let is_local = cluster.hosts.get(&configured.host)?.transport == Transport::Local;
        let host = async {
            if !is_local && !args.has_ssh() {
                return None;
            }
            Some(detect::inspect_host(cluster, configured, args.command_timeout).await)
        };
        let flags = async {
            if etcd.urls.is_empty() { None } else { etcd.installation_from_cmdline(member).await }
        };
        let (host, flags) = join(host, flags).await;
        if let Some(flags) = flags.filter(|_| member.likely.service.is_none()) {
            member.likely = flags;
        }
        let failure = host?.map(|found| member.confirmed = found).err()?;
        let reason = failure.message.trim_end_matches('.');
        Some(format!("Cannot inspect the host of {}: {reason}.", member.name))
    });
    draft.warnings.extend(join_all(inspections).await.into_iter().flatten());
    Ok(())
}

/// Loads the text as `serve` would, and shows its errors.
fn validate(text: &str) -> Result<Config, CliError> {
    let mut loaded = config::load("<output>", text, Path::new(""));
    loaded.config.ok_or_else(|| {
        loaded.found.retain(|one| one.severity == Severity::Error);
        print_raw_diagnostics(&render_at_most(
            loaded.found.len(),
            &loaded.found,
            |_: &str| text,
            false,
        ));
        CliError::No("Cannot generate a valid configuration from these values.".into())
    })
}

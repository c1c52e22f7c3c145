//! `store backup`: makes a copy of the store from which a server can start safely.
//!
//! A run that is active now will have ended by the time the copy is used. Resuming it would repeat its steps on a
//! healthy cluster, so it is parked in the copy.

use std::{collections::BTreeMap, fs, io::ErrorKind, path::Path};

use super::open_for_inspection;
use crate::{
    app::VERSION,
    cli::{CliError, out::CliOutput},
    config::builtin::STORE_MARKER,
};
use quorate_domain::{
    base::id::RunId,
    journal::record::Record,
    rules::action::ChangeScope,
    run::{
        apply::apply,
        event::{RunEvent, RunRecord},
        parking,
        state::Run,
    },
};
use quorate_engine::format_error_chain;
use quorate_http::audit;
use quorate_store::{Append, Batch, Entry, NewEntry, StoreError, StreamName, open_embedded};

const RESTORED_RUN_PARK_MESSAGE: &str = "The journal was restored from a backup taken during this run, so the run's later steps are not \
    recorded. Check the cluster first.";

/// Copies the store, and verifies the copy by opening it as the server does.
pub(in crate::cli) fn backup(dir: &Path, to: &Path, out: &mut CliOutput) -> Result<(), CliError> {
    let refused = |why: String| CliError::No(format!("backup failed, nothing was copied: {why}"));
    let seen = open_for_inspection(dir)?;
    // Refuse a damaged store. The copy omits the marker file that reveals lost commits, so a server started on the copy
    // would not notice that entries are missing.
    if let Some(problem) = seen.problems().first() {
        return Err(refused(problem.clone()));
    }
    if to.symlink_metadata().is_ok() {
        return Err(refused(format!("{} already exists; specify a new folder", to.display())));
    }
    seen.copy_to(to, VERSION).map_err(|error| refused(format_error_chain(&error)))?;
    let parked = finalize_backup(dir, to).map_err(|why| {
        drop(fs::remove_dir_all(to)); // report the original error, not a failed cleanup
        refused(why)
    })?;
    out.line(format!(
        "Backup written to {}. It does not include events after this point.",
        to.display()
    ));
    for run in parked {
        out.line(format!(
            "Run {} is in progress and is marked as parked in the backup. Take another backup after the run finishes.",
            run.short()
        ));
    }
    Ok(())
}

/// Completes the backup in `to`. Copies the audit log and the marker file that enables the built-in rules. In the copy,
/// parks the active runs that have changed a cluster, and returns their ids.
fn finalize_backup(dir: &Path, to: &Path) -> Result<Vec<RunId>, String> {
    let log = Path::new(audit::FILE);
    for file in [log.with_added_extension("1"), log.into(), STORE_MARKER.into()] {
        match fs::copy(dir.join(&file), to.join(&file)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(format!("{}: {error}", file.display()));
            }
            Ok(_) | Err(_) => {}
        }
    }
    let mut runs = BTreeMap::new();
    open_for_inspection(to).map_err(|failed| failed.text().to_owned())?.for_each_entry(|entry| {
        // Skip unreadable entries: a server cannot start past them anyway.
        if let Ok(entry) = entry {
            track_unfinished_runs(&entry, &mut runs);
        }
    });
    runs.retain(|_, (_, run)| run.is_active() && run.has_changed(ChangeScope::affects_cluster));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime
        .map_err(|error| error.to_string())?
        .block_on(park_runs(to, &runs))
        .map_err(|error| format_error_chain(&error))?;
    Ok(runs.into_keys().collect())
}

/// The unfinished runs, each with its journal stream.
type UnfinishedRuns = BTreeMap<RunId, (StreamName, Run)>;

fn track_unfinished_runs(entry: &Entry, runs: &mut UnfinishedRuns) {
    if !RunEvent::KINDS.contains(&entry.kind.as_str()) {
        return;
    }
    let Ok(Record::Run(RunRecord { run: id, event })) =
        Record::decode(&entry.kind, entry.ver, &entry.body)
    else {
        return;
    };
    if let Some(run) = Run::start(id, &event, entry.at) {
        runs.insert(id, (entry.stream.clone(), run));
    } else if let Some((_, run)) = runs.get_mut(&id)
        && (apply(run, &event, entry.at).is_err() || run.finished.is_some())
    {
        runs.remove(&id);
    }
}

async fn park_runs(copy: &Path, runs: &UnfinishedRuns) -> Result<(), StoreError> {
    let store = open_embedded(copy, VERSION)?;
    for head in store.streams().await? {
        let mut entries = Vec::new();
        for (_, run) in runs.values().filter(|(stream, _)| *stream == head.stream) {
            let why = format!(
                "{RESTORED_RUN_PARK_MESSAGE} If the cluster is healthy, do not resume the run: use `quorate abandon {} --reason '…'`.",
                run.id.short()
            );
            let event =
                RunEvent::RunParked { why, pending_cleanup: parking::pending_cleanup_lines(run) };
            entries.push(NewEntry::from_record(
                &Record::Run(RunRecord { run: run.id, event }),
                run.at,
            )?);
        }
        if !entries.is_empty() {
            let append =
                Append { stream: head.stream, expected_n: head.n, fence: head.fence, entries };
            store.commit(Batch { appends: vec![append], ..Batch::default() }).await?;
        }
    }
    store.close().await
}

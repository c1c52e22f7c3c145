//! The text shown for a parked run: its cause and its pending cleanup.

use super::{
    event::{CleanupList, EntryKey},
    lists,
    path::Path,
    state::{Run, StepStatus},
    todo::ParkingExplanation,
};
use crate::rules::playbook::model::CleanupEntry;

/// Builds the message and the list of pending cleanup for a run that parks for these causes.
pub(super) fn explain_parking(run: &Run, causes: &[String]) -> ParkingExplanation {
    let mut sentences: Vec<String> =
        causes.iter().map(|cause| cause.trim_end_matches('.').to_owned()).collect();
    // An earlier failure that the run tolerated is often the root cause.
    for (path, state) in &run.steps {
        if let StepStatus::Failed { failure, .. } = &state.status
            && !sentences.iter().any(|cause| cause.contains(&path.to_string()))
        {
            let message = failure.message.trim_end_matches('.');
            sentences.push(format!("Earlier failure in step {path}: {message}"));
        }
    }
    ParkingExplanation {
        why: format!("{}.", sentences.join(". ")),
        pending_cleanup: pending_cleanup_lines(run),
    }
}

/// The pending `undo` and `finally` entries as text, one line for each list.
pub fn pending_cleanup_lines(run: &Run) -> Vec<String> {
    pending_cleanup_lines_except(run, |_, _| false)
}

/// Like `pending_cleanup_lines`, but omits the entries that match `is_left_out`.
pub fn pending_cleanup_lines_except(
    run: &Run,
    is_left_out: impl Fn(&EntryKey, &CleanupEntry) -> bool,
) -> Vec<String> {
    let mut out: Vec<(Path, CleanupList, Vec<&str>)> = Vec::new();
    for (key, entry) in
        pending_cleanup_entries(run).into_iter().filter(|(key, entry)| !is_left_out(key, entry))
    {
        let action = entry.call.action.as_str();
        match out.last_mut() {
            Some((path, list, actions)) if *path == key.step && *list == key.list => {
                actions.push(action);
            }
            _ => out.push((key.step, key.list, vec![action])),
        }
    }
    let list_name = |list| if list == CleanupList::Finally { "finally" } else { "undo" };
    let line = |(path, list, actions): (Path, CleanupList, Vec<&str>)| {
        format!("{path}: {} {}", list_name(list), actions.join(", "))
    };
    out.into_iter().map(line).collect()
}

/// Whether a run is parked only because a top-level `finally` entry failed or has an unknown result. All its steps are
/// done and verified.
pub fn is_parked_on_final_cleanup(run: &Run) -> bool {
    let mut broken = run
        .cleanup_entries
        .iter()
        .filter(|(_, state)| state.status.is_doubted_or_permanently_failed());
    run.parked.is_some()
        && run.unwind.is_none()
        && broken.any(|(key, _)| key.list == CleanupList::Finally && key.step.scope().is_root())
}

/// The `undo` and `finally` entries that apply and are neither done nor skipped.
pub fn pending_cleanup_entries(run: &Run) -> Vec<(EntryKey, &CleanupEntry)> {
    let mut out = Vec::new();
    let keeps_changes =
        run.point_of_no_return.is_some() || run.unwind.as_ref().is_some_and(|unwind| !unwind.undo);
    for (state, located) in lists::started_steps(run).into_iter().rev() {
        for list in [CleanupList::Finally, CleanupList::Undo] {
            if !lists::needs_cleanup(state, list) || (list == CleanupList::Undo && keeps_changes) {
                continue;
            }
            let entries = lists::cleanup_entries(&located, list).iter().enumerate();
            let entries = entries.map(|(index, entry)| {
                (EntryKey { step: located.path.clone(), list, index }, entry)
            });
            out.extend(entries.filter(|(key, _)| {
                let status = run.cleanup_entries.get(key).map(|state| &state.status);
                !matches!(status, Some(StepStatus::Done { .. } | StepStatus::Skipped))
            }));
        }
    }
    out
}

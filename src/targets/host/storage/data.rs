//! Probes a member's data: whether it exists, whose it is and where it is.

use std::time::Duration;

use super::{database, files, paths::MemberRunPaths, volumes, wal};
use quorate_domain::{
    base::id::RunId,
    etcd::probe::{
        evidence::{DataDirReading, DataState},
        source_history::QuarantinedWal,
    },
    rules::action::Failure,
};

/// The timeout for reading revisions. They are only displayed, so they must not delay a probe.
const REVISION_READ_TIMEOUT: Duration = Duration::from_millis(500);

/// The lower and upper bound of the revision in a stopped member's data.
pub(crate) async fn read_revision_bounds(places: MemberRunPaths) -> Option<(i64, i64)> {
    // Reads with the same path `at` run one at a time. Use the database's path, not the data directory's, so that a
    // slow read here does not delay the probe that checks whether data exists.
    let at = places.data_dir.join("member/snap/db");
    files::blocking_read_with_timeout(&at, REVISION_READ_TIMEOUT, move |_| {
        Ok(database::revision_bounds(&places))
    })
    .await
    .ok()?
}

/// Reads the state of a member's data directory, and the volumes that hold it.
pub(crate) fn read_data_state(places: &MemberRunPaths) -> Result<DataDirReading, Failure> {
    let (state, log) = (files::data_state(places)?, places.wal());
    let volumes = volumes::volumes_holding(&[&places.data_dir.join("member"), &log])?;
    let aside = retained_wals(places, state);
    Ok(if state == DataState::Present {
        // Report existing data even if the moved-aside data cannot be read.
        let aside = aside.unwrap_or_default();
        DataDirReading {
            owner: wal::member_id(&log),
            quarantined_wals: aside,
            free_bytes: [&places.data_dir, &log]
                .iter()
                .filter_map(|it| files::free_bytes(it).ok())
                .min(),
            ..DataDirReading::from_state(state, files::directory_identity(&log), volumes)
        }
    } else {
        DataDirReading {
            attached_file_systems: volumes::attached_file_system_ids(),
            quarantined_wals: aside?,
            ..DataDirReading::from_state(state, None, volumes)
        }
    })
}

/// The WALs of data that runs have moved aside, including runs of other quorate servers.
fn retained_wals(
    places: &MemberRunPaths,
    state: DataState,
) -> Result<Vec<QuarantinedWal>, Failure> {
    if !files::exists(&places.runs_dir())? {
        return Ok(Vec::new());
    }
    let dirs = files::sorted_dir_entries(&places.runs_dir())?;
    let mut found = Vec::new();
    for run in dirs.iter().filter_map(|dir| RunId::parse(dir.file_name()?.to_str()?)) {
        let (data, mut log) = places.old_data_and_wal_of(run);
        // A separate WAL is moved after the other data. If the run stopped in between, the WAL of the moved data is
        // still at its original path.
        if state != DataState::Present && !files::exists(&log)? && files::exists(&data)? {
            log = places.wal();
        }
        found.extend(files::directory_identity(&log).map(|mark| QuarantinedWal {
            run,
            owner: wal::member_id(&log),
            wal_identity: mark,
        }));
    }
    Ok(found)
}

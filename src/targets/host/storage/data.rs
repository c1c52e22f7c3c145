//! Probes a member's data: whether it exists, whose it is and where it is.

use std::time::Duration;

use super::{database, files, paths::Paths, volumes, wal};
use quorate_domain::{
    base::id::RunId,
    etcd::probe::{
        evidence::{Data, DataState},
        source_history::Aside,
    },
    rules::action::Failure,
};

/// How long the revisions may take: they are for people, and a look does not wait for them.
const HOLDS: Duration = Duration::from_millis(500);

/// The revision that the data of a stopped member holds at least, and at most.
pub(crate) async fn holds(places: Paths) -> Option<(i64, i64)> {
    // a turn of its own: whether the data is there must be told meanwhile
    let at = places.data_dir.join("member/snap/db");
    files::looked(&at, HOLDS, move |_| Ok(database::revisions(&places))).await.ok()?
}

/// What stands in a member's data directory, and on which volumes.
pub(crate) fn read(places: &Paths) -> Result<Data, Failure> {
    let (state, log) = (files::state(places)?, places.wal());
    let volumes = volumes::of(&[&places.data_dir.join("member"), &log])?;
    let aside = aside(places, state);
    Ok(if state == DataState::Present {
        // data that is there is told, whatever lies beside it
        let aside = aside.unwrap_or_default();
        Data { owner: wal::owner(&log), aside, ..Data::seen(state, files::mark(&log), volumes) }
    } else {
        Data { attached: volumes::attached(), aside: aside?, ..Data::seen(state, None, volumes) }
    })
}

/// The logs of the data that runs have moved aside, wherever the store of those runs is.
fn aside(places: &Paths, state: DataState) -> Result<Vec<Aside>, Failure> {
    if !files::exists(&places.runs())? {
        return Ok(Vec::new());
    }
    let dirs = files::entries(&places.runs())?;
    let mut found = Vec::new();
    for run in dirs.iter().filter_map(|dir| RunId::parse(dir.file_name()?.to_str()?)) {
        let (data, mut log) = places.old_of(run);
        // a separate log is moved after the rest, and a run may have ended in between
        if state != DataState::Present && !files::exists(&log)? && files::exists(&data)? {
            log = places.wal();
        }
        found.extend(files::mark(&log).map(|mark| Aside { run, owner: wal::owner(&log), mark }));
    }
    Ok(found)
}

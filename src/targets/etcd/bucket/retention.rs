//! Decides which backups are deleted from a bucket after an upload.

use std::time::Duration;

use super::listing::{Entry, Manifest};
use quorate_domain::base::id::RunId;

/// The backups beyond `keep` and `max_age`. `entries` are sorted newest first.
///
/// The last backup before each of the `rebuilds` stays. So does a backup with a higher revision than the `uploaded`
/// one, because the backups of a cluster that restarted empty must not displace those with its data.
pub(super) fn expired(
    entries: &[Entry],
    uploaded: &Manifest,
    rebuilds: &[RunId],
    (keep, max_age): (usize, Option<Duration>),
) -> Vec<RunId> {
    let intact = || entries.iter().filter(|entry| entry.manifest.is_ok()).map(|entry| entry.run);
    let before_rebuilds: Vec<_> =
        rebuilds.iter().filter_map(|rebuild| intact().find(|run| run < rebuild)).collect();
    let resets = around_resets(entries);
    let is_young =
        |old: &Manifest| max_age.is_none_or(|age| uploaded.note.at.since(old.note.at) <= age);
    let (mut kept, mut expired) = (1, Vec::new());
    // A later run belongs to another server, which may still be uploading.
    for Entry { run, manifest } in entries.iter().filter(|entry| entry.run < uploaded.note.run) {
        match manifest {
            Ok(_) if resets.contains(run) => {}
            Ok(old) if before_rebuilds.contains(run) || old.revision() > uploaded.revision() => {}
            Ok(old) if kept < keep && is_young(old) => kept += 1,
            Err(_) if kept < keep => {}
            Ok(_) | Err(_) => expired.push(*run),
        }
    }
    expired
}

/// The two backups on either side of each fall in revision. They are never deleted: the older one may be the last copy
/// of the data, and the newer one shows the fall even after the new cluster has overtaken the old revision.
fn around_resets(entries: &[Entry]) -> Vec<RunId> {
    let intact: Vec<_> = entries.iter().filter_map(|entry| entry.manifest.as_ref().ok()).collect();
    let falls = intact.windows(2).filter(|pair| pair[0].revision() < pair[1].revision());
    falls.flatten().map(|manifest| manifest.note.run).collect()
}

#[cfg(test)]
mod tests {
    use super::{super::listing::Damage, *};
    use crate::etcd::snapshot::backups::Note;
    use quorate_domain::base::time::Time;

    fn run(hour: u8) -> RunId {
        RunId(uuid::Uuid::from_u128(hour.into()))
    }

    fn manifest(hour: u8, revision: i64) -> Manifest {
        let snapshot = serde_json::json!({"revision": revision});
        let note = Note { run: run(hour), at: Time(i64::from(hour) * 3_600_000), snapshot };
        Manifest { format: 1, members: Vec::new(), note }
    }

    #[test]
    fn last_backup_before_a_reset_outlives_a_revision_bump() {
        let entries = [(5, 1025), (4, 1000), (3, 1), (2, 21), (1, 20)].map(|(hour, revision)| {
            Entry { run: run(hour), manifest: Ok(manifest(hour, revision)) }
        });
        assert_eq!(expired(&entries, &manifest(5, 1025), &[], (1, None)), [4, 1].map(run));
    }

    #[test]
    fn retention_counts_only_intact_superseded_backups() {
        let entries = [9, 8, 7, 5, 3, 1].map(|hour| Entry {
            run: run(hour),
            manifest: if hour == 7 { Err(Damage::Manifest) } else { Ok(manifest(hour, 100)) },
        });
        let (uploaded, age) = (manifest(8, 100), Some(Duration::from_hours(5)));
        assert_eq!(expired(&entries, &uploaded, &[], (1, None)), [7, 5, 3, 1].map(run));
        assert_eq!(expired(&entries, &uploaded, &[], (2, None)), [3, 1].map(run));
        assert_eq!(expired(&entries, &uploaded, &[], (9, age)), [run(1)]);
        assert_eq!(expired(&entries, &uploaded, &[run(4)], (2, None)), [run(1)]);
        assert_eq!(expired(&entries, &manifest(8, 1), &[], (2, age)), []);
    }
}

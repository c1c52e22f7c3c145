//! Copies between an embedded store and a shard. A copy cannot be opened until it has been read back and verified.
//!
//! These functions block on local disk I/O, so they suit a command but not a server.

use std::{
    fs::{self, DirBuilder, File},
    mem,
    os::unix::fs::DirBuilderExt as _,
    path::Path,
};

use futures::TryStreamExt as _;
use sha2::{Digest as _, Sha256};

use super::{Error, Lease, connection::MAINTENANCE, journal::Journal, store};
use crate::{
    Batch, Store, StreamHead, StreamName,
    changes::{Changes, Head},
    chunks::CHUNK,
    embedded::import::Import,
    embedded_exists, open_embedded,
};

const PAGE_BYTES: usize = 4 << 20;

/// The contents of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub streams: usize,
    pub entries: usize,
    pub alerts: usize,
    pub observed: usize,
    /// SHA-256 over every field of every row.
    digest: [u8; 32],
}

/// Copies the embedded store in `dir`, whose server must be stopped, into an empty shard and binds its clusters.
/// An interrupted copy can be repeated.
pub async fn copy_from_embedded(dir: &Path, to: &Lease) -> Result<Summary, Error> {
    if !embedded_exists(dir) {
        return Err(Error::file(dir, &"the directory contains no store"));
    }
    let database = to.database();
    let source = open_embedded(dir, &database.endpoint.version)?;
    let mut clusters = Vec::new();
    for head in source.streams().await? {
        if let StreamName::Cluster(name) = head.stream {
            clusters.push(name);
        }
    }
    let taken = |cluster, shard| {
        Error::Invalid(format!("cluster {cluster} already belongs to shard {shard}"))
    };
    // Checked before the first write too, so that a refused copy leaves the shard usable.
    let mut bindings = database.bindings().await?;
    bindings.retain(|_, shard| shard != to.shard());
    if let Some((cluster, shard)) =
        clusters.iter().find_map(|cluster| bindings.remove_entry(cluster))
    {
        return Err(taken(cluster, shard));
    }
    to.query(&database.shared, "SELECT @.begin_import($1, $2, $3)", &[], MAINTENANCE).await?;
    if let Some((cluster, shard)) = to.bind(&clusters).await?.pop_first() {
        return Err(taken(cluster, shard));
    }
    let summary = transfer(&*source, Target::Postgres(Box::new(Journal::open(to).await?))).await?;
    source.close().await?;
    // A new journal reads the stream positions from the database instead of the writer's cache.
    verify(&*store::start(Journal::open(to).await?).await?, &summary).await?;
    let finish =
        "UPDATE @.shard SET importing = false WHERE name = (SELECT name FROM @.fence($1, $2, $3))";
    to.query_shared(finish, &[]).await?;
    Ok(summary)
}

/// Copies a shard into a new embedded store. `dir` must not exist.
pub async fn copy_to_embedded(from: &Lease, dir: &Path) -> Result<Summary, Error> {
    let failed = |error| Error::file(dir, &error);
    if dir.try_exists().map_err(failed)? {
        return Err(Error::file(dir, &"the destination already exists"));
    }
    let version = &from.database().endpoint.version;
    let source = from.open_store().await?;
    let partial = dir.with_added_extension(format!("partial-{}", from.epoch()));
    DirBuilder::new().mode(0o700).create(&partial).map_err(failed)?;
    let copy = async {
        let summary =
            transfer(&*source, Target::Embedded(Box::new(Import::create(&partial, version)?)))
                .await?;
        source.close().await?;
        verify(&*open_embedded(&partial, version)?, &summary).await?;
        fs::rename(&partial, dir)
            .and_then(|()| File::open(dir.join(".."))?.sync_all())
            .map_err(failed)?;
        Ok(summary)
    };
    copy.await.inspect_err(|_| drop(fs::remove_dir_all(&partial)))
}

async fn verify(copy: &dyn Store, expected: &Summary) -> Result<(), Error> {
    let found = transfer(copy, Target::Discard).await?;
    copy.close().await?;
    if found == *expected { Ok(()) } else { Err(Error::CopyDiffers) }
}

enum Target {
    Postgres(Box<Journal>),
    Embedded(Box<Import>),
    Discard,
}

struct Transfer {
    target: Target,
    page: Changes,
    summary: Summary,
    digest: Sha256,
}

async fn transfer(source: &dyn Store, target: Target) -> Result<Summary, Error> {
    let page = Changes::at(source.commit(Batch::default()).await?.last_seq);
    let mut transfer =
        Transfer { target, page, summary: Summary::default(), digest: Sha256::new() };
    for StreamHead { stream, n, fence, compacted, snapshot } in source.streams().await? {
        for entries in source.read(&stream, 0).await?.chunks(CHUNK as usize) {
            transfer.page.entries.extend_from_slice(entries);
            transfer.flush_if_full().await?;
        }
        transfer.page.heads.insert(stream.clone(), Head { n, fence, compacted });
        transfer.page.snapshots.extend(snapshot.map(|body| (stream, body)));
        transfer.flush_if_full().await?;
    }
    let mut alerts = source.alert_rows();
    while let Some(rows) = alerts.try_next().await? {
        transfer.page.alerts.extend(rows.into_iter().map(|row| (row.id, row.body)));
        transfer.flush_if_full().await?;
    }
    for row in source.observed().await? {
        transfer.page.observed.insert(row.cluster, row.body);
        transfer.flush_if_full().await?;
    }
    transfer.flush().await?;
    Ok(Summary { digest: transfer.digest.finalize().into(), ..transfer.summary })
}

impl Transfer {
    async fn flush_if_full(&mut self) -> Result<(), Error> {
        if self.page.rows() >= CHUNK as usize || self.page.bytes() >= PAGE_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Error> {
        let next = Changes::at(self.page.seq);
        let page = mem::replace(&mut self.page, next);
        self.summary.streams += page.heads.len();
        self.summary.entries += page.entries.len();
        self.summary.alerts += page.alerts.len();
        self.summary.observed += page.observed.len();
        // The derived format covers every field, and digests are compared only within one process.
        self.digest.update(format!("{page:?}"));
        match &mut self.target {
            Target::Postgres(journal) => journal.write(page).await,
            Target::Embedded(import) => Ok(import.write(&page)?),
            Target::Discard => Ok(()),
        }
    }
}

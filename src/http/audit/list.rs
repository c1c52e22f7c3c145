//! Reads the audit log from its end, one page at a time.

use std::{
    fs::File,
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::Path,
};

use serde::Deserialize;
use tokio::sync::Semaphore;

use super::Entry;
use crate::{
    ApiState, RESPONSE_TIMEOUT, error::Refusal, replicas::SharedState, routes::period::parse_since,
};
use quorate_explain::Page;

const LIMIT_DEFAULT: usize = 100;
pub(crate) const LIMIT_MAX: usize = 1000;

/// How much is read at a time. It is several times the longest entry.
const BLOCK_BYTES: u64 = 256 << 10;

#[derive(Clone, Debug, Default, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct AuditQuery {
    /// The page size, from 1 to 1000. Default: 100.
    pub(crate) limit: Option<usize>,
    /// The previous page's `next`.
    pub(crate) after: Option<String>,
    /// Only entries of this user.
    pub(crate) by: Option<String>,
    /// A duration before now, such as `30d`, or a time. Only the entries since then.
    pub(crate) since: Option<String>,
}

/// A position in the log. It names the file by inode, so it survives a rotation.
#[derive(Clone, Copy)]
struct AuditCursor {
    inode: u64,
    end: u64,
}

impl AuditCursor {
    fn parse(text: &str) -> Result<Self, Refusal> {
        let cursor = text.split_once('-').and_then(|(inode, end)| {
            Some(Self { inode: inode.parse().ok()?, end: end.parse().ok()? })
        });
        cursor.ok_or_else(invalid_cursor)
    }
}

fn invalid_cursor() -> Refusal {
    Refusal::Usage("`after` must be the `next` value of the previous page.".into())
}

/// Reads one page of the audit log, newest first, from the current and the rotated file.
pub(crate) async fn read_audit_page(
    api: &ApiState,
    query: AuditQuery,
) -> Result<Page<Entry>, Refusal> {
    let now = api.handle.state().now();
    let since = query.since.as_deref().map(|text| parse_since(text, now)).transpose()?;
    let mut page = read_page(api, query).await?;
    if let Some(since) = since {
        // The log is in time order, so later pages have only older entries.
        if page.items.last().is_some_and(|oldest| oldest.at < since) {
            page.next = None;
        }
        page.items.retain(|entry| entry.at >= since);
    }
    Ok(page)
}

async fn read_page(api: &ApiState, query: AuditQuery) -> Result<Page<Entry>, Refusal> {
    // Limits the threads that a hung disk can block.
    static READER_PERMITS: Semaphore = Semaphore::const_new(2);
    let limit = query.limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Refusal::Usage(format!(
            "limit is {limit}, but must be between 1 and {LIMIT_MAX}."
        )));
    }
    if let Some(replica) = api.replica() {
        return read_database_page(&*replica.fleet.shared, query, limit).await;
    }
    let after = query.after.as_deref().map(AuditCursor::parse).transpose()?;
    let path = api.settings().audit.clone();
    let page = async {
        let turn = READER_PERMITS.acquire().await;
        let read = move || {
            let _turn = turn;
            read_file_page(&path, after, query.by.as_deref().filter(|by| !by.is_empty()), limit)
        };
        tokio::task::spawn_blocking(read).await?
    };
    let page = tokio::time::timeout(RESPONSE_TIMEOUT, page)
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()));
    page.map_err(|error| Refusal::Unavailable(format!("The audit log cannot be read: {error}")))
}

async fn read_database_page(
    shared: &dyn SharedState,
    query: AuditQuery,
    limit: usize,
) -> Result<Page<Entry>, Refusal> {
    let before = query.after.map(|id| id.parse().map_err(|_| invalid_cursor())).transpose()?;
    let rows = shared.read_audit(before, query.by.filter(|by| !by.is_empty()), limit + 1).await?;
    let next = (rows.len() > limit).then(|| rows[limit - 1].0.to_string());
    Ok(Page {
        missing_shards: Vec::new(),
        items: rows.iter().take(limit).flat_map(|(_, line)| serde_json::from_str(line)).collect(),
        next,
    })
}

fn read_file_page(
    path: &Path,
    mut after: Option<AuditCursor>,
    by: Option<&str>,
    limit: usize,
) -> io::Result<Page<Entry>> {
    let mut items = Vec::new();
    for path in [path, &path.with_added_extension("1")] {
        let file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        let metadata = file.metadata()?;
        if after.is_some_and(|cursor| cursor.inode != metadata.ino()) {
            continue;
        }
        let mut end = after.take().map_or(u64::MAX, |cursor| cursor.end).min(metadata.len());
        while end > 0 {
            for line in lines_before(&file, end)?.split_inclusive(|byte| *byte == b'\n').rev() {
                // A crash can leave a partial line.
                if let Ok(entry) = serde_json::from_slice::<Entry>(line)
                    && (by.is_none() || by == entry.by.as_deref())
                {
                    if items.len() == limit {
                        return Ok(Page {
                            missing_shards: Vec::new(),
                            items,
                            next: Some(format!("{}-{end}", metadata.ino())),
                        });
                    }
                    items.push(entry);
                }
                end -= line.len() as u64;
            }
        }
    }
    Ok(Page { missing_shards: Vec::new(), items, next: None })
}

/// Reads a block of at least one byte that ends at offset `end`. A leading partial line is dropped, unless the block
/// holds nothing else.
fn lines_before(file: &File, end: u64) -> io::Result<Vec<u8>> {
    let start = end.saturating_sub(BLOCK_BYTES);
    let mut block = vec![0; usize::try_from(end - start).map_err(io::Error::other)?];
    file.read_exact_at(&mut block, start)?;
    if start > 0
        && let Some(newline) = block[..block.len() - 1].iter().position(|byte| *byte == b'\n')
    {
        block.drain(..=newline);
    }
    Ok(block)
}

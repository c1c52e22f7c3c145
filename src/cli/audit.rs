//! `quorate audit`: the operator requests that a server received, read from its store directory.

use std::{
    fs::File,
    io::{BufRead as _, BufReader, ErrorKind},
};

use super::{
    Failed,
    args::Audit,
    lists::{NONE, or_none},
    out::{Out, complain, table},
};
use quorate_domain::base::text::time;
use quorate_http::audit::{Entry, FILE};

pub(super) fn audit(audit: &Audit, out: &mut Out) -> Result<(), Failed> {
    let is_folder = audit.path.is_dir();
    let path = if is_folder { audit.path.join(FILE) } else { audit.path.clone() };
    let failed = |error| Failed::No(format!("{}: {error}", path.display()));
    let file = match File::open(&path) {
        Err(error) if is_folder && error.kind() == ErrorKind::NotFound => {
            out.line(format!("No requests have been recorded: {} does not exist.", path.display()));
            return Ok(());
        }
        file => file.map_err(failed)?,
    };
    let mut rows = Vec::new();
    for (number, line) in (1..).zip(BufReader::new(file).split(b'\n')) {
        match serde_json::from_slice::<Entry>(&line.map_err(failed)?) {
            Ok(entry) if audit.by.is_none() || audit.by == entry.by => rows.push(row(entry)),
            Ok(_) => {}
            Err(error) => complain(format!("{}:{number} cannot be read: {error}", path.display())),
        }
    }
    out.text(table(&["TIME", "USER", "FROM", "REQUEST", "STATUS", "REASON", "RESPONSE"], &rows));
    let before = path.with_added_extension("1");
    if before.exists() {
        complain(format!("For earlier requests: quorate audit {}", before.display()));
    }
    Ok(())
}

fn row(entry: Entry) -> Vec<String> {
    let Entry { at, by, from, path, reason, terms, status, answer, suppressed } = entry;
    let order = format!("{} {}", path.trim_start_matches("/api/v1/"), terms.unwrap_or_default());
    let more =
        if suppressed > 0 { format!(" (and {suppressed} more like it)") } else { String::new() };
    let (by, from, status) =
        (or_none(by.as_ref()), or_none(from.as_ref()), or_none(status.as_ref()));
    vec![time(at), by, from, order, status, reason.unwrap_or(NONE.into()), answer + &more]
}

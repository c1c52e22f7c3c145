//! `quorate audit`: the operator requests that a server received, read from its store directory.

use std::{
    fs::File,
    io::{BufRead as _, BufReader, ErrorKind},
};

use super::{
    CliError,
    args::AuditArgs,
    lists::{EMPTY_CELL, or_empty_cell},
    out::{CliOutput, format_table, print_error},
};
use quorate_domain::base::{text::time, time::parse_since};
use quorate_engine::clock::Clock;
use quorate_http::audit::{Entry, FILE};

pub(super) fn print_audit_log(audit: &AuditArgs, out: &mut CliOutput) -> Result<(), CliError> {
    let since = audit.since.as_deref().map(|text| parse_since(text, Clock::start().now()));
    let since =
        since.transpose().map_err(|error| CliError::Usage(format!("Invalid --since: {error}.")))?;
    let is_folder = audit.path.is_dir();
    let path = if is_folder { audit.path.join(FILE) } else { audit.path.clone() };
    let failed = |error| CliError::No(format!("{}: {error}", path.display()));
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
            Ok(entry) if since.is_some_and(|since| entry.at < since) => {}
            Ok(entry) if audit.by.is_none() || audit.by == entry.by => {
                rows.push(audit_table_row(entry));
            }
            Ok(_) => {}
            Err(error) => {
                print_error(format!("{}:{number} cannot be read: {error}", path.display()));
            }
        }
    }
    out.text(format_table(
        &["TIME", "USER", "FROM", "REQUEST", "STATUS", "REASON", "RESPONSE"],
        &rows,
    ));
    let before = path.with_added_extension("1");
    if before.exists() {
        print_error(format!("For earlier requests: quorate audit {}", before.display()));
    }
    Ok(())
}

fn audit_table_row(entry: Entry) -> Vec<String> {
    let Entry { at, by, from, path, reason, terms, status, answer, suppressed } = entry;
    let order = format!("{} {}", path.trim_start_matches("/api/v1/"), terms.unwrap_or_default());
    let more =
        if suppressed > 0 { format!(" (and {suppressed} more like it)") } else { String::new() };
    let (by, from, status) =
        (or_empty_cell(by.as_ref()), or_empty_cell(from.as_ref()), or_empty_cell(status.as_ref()));
    vec![time(at), by, from, order, status, reason.unwrap_or(EMPTY_CELL.into()), answer + &more]
}

//! Reads the errors with which etcd exits.
//!
//! Damage is established by opening a copy of the data. The list of messages here is only for when that is impossible.

/// The most characters quoted of a log line.
const QUOTED_CHARS_MAX: usize = 300;

/// Lowercase parts of errors that show damaged data.
const DAMAGE_PHRASES: [&str; 13] = [
    "crc mismatch",
    "proto: record:",
    "wal: max entry size limit exceeded",
    "wal: snapshot not found",
    "wal: slice bounds out of range",
    "failed to find database snapshot file",
    "file size too small",
    "invalid database",
    "checksum error",
    "freepages: failed to get all reachable pages",
    "invalid freelist page",
    // Go prints both lines when etcd reads past the end of a truncated database.
    "unexpected fault address",
    "fatal error: fault",
];

/// Lowercase parts of errors that a new member on the same host would meet too.
const HOST_PHRASES: [&str; 8] = [
    "permission denied",
    "no space left",
    "disk quota exceeded",
    "read-only file system",
    "input/output error",
    "out of memory",
    "cannot allocate memory",
    "too many open files",
];

/// Whether an error of etcd says that its WAL or database is damaged.
pub(crate) fn shows_damage(error: &str) -> bool {
    contains_any(error, &DAMAGE_PHRASES) && !blames_host(error)
}

/// Whether an error of etcd is about its host, and so says nothing about its data.
pub(crate) fn blames_host(error: &str) -> bool {
    contains_any(error, &HOST_PHRASES)
}

fn contains_any(error: &str, phrases: &[&str]) -> bool {
    let error = error.to_lowercase();
    phrases.iter().any(|phrase| error.contains(phrase))
}

/// The error with which etcd exited, from the lines of its last start.
pub fn exit_error<'l>(lines: impl IntoIterator<Item = &'l str>) -> Option<String> {
    let error = lines.into_iter().find_map(|line| {
        let Ok(entry) = serde_json::from_str::<serde_json::Value>(line) else {
            let starts = ["panic: ", "fatal error: ", "unexpected fault address"];
            return starts.iter().any(|start| line.starts_with(start)).then(|| line.to_owned());
        };
        let message = entry["msg"].as_str()?;
        matches!(entry["level"].as_str(), Some("fatal" | "panic")).then(|| {
            entry["error"]
                .as_str()
                .map_or_else(|| message.to_owned(), |why| format!("{message}: {why}"))
        })
    })?;
    Some(error.chars().filter(|c| !c.is_control()).take(QUOTED_CHARS_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_data_errors_show_damage() {
        let fatal = |error: &str| {
            format!(r#"{{"level":"fatal","msg":"discovery failed","error":"{error}"}}"#)
        };
        let warning = r#"{"level":"warn","msg":"crc mismatch"}"#;
        for (line, is_damage) in [
            (fatal("walpb: crc mismatch"), true),
            (fatal("proto: Record: wiretype end group for non-group"), true),
            (fatal("file size too small"), true),
            ("unexpected fault address 0x7f3a".to_owned(), true),
            ("fatal error: fault".to_owned(), true),
            (fatal("listen tcp 10.0.0.1:2380: bind: address already in use"), false),
            (fatal("invalid database: input/output error"), false),
        ] {
            let error = exit_error([warning, &line, "goroutine 1 [running]:"]).unwrap();
            assert_eq!(shows_damage(&error), is_damage, "{error}");
        }
        assert_eq!(exit_error([warning]), None);
    }
}

//! The formats of times, durations, sizes and lists in text that people read.

use std::{borrow::Cow, fmt::Display, time::Duration};

use super::time::{Time, format_duration};

/// RFC 3339 in UTC, to the second: `2026-11-21T03:33:52Z`.
pub fn time(at: Time) -> String {
    let text = at.to_string();
    match text.split_once('.') {
        Some((seconds, _)) => format!("{seconds}Z"),
        None => text,
    }
}

/// A measured duration in Prometheus notation: `1m30s`. From one second on it is rounded up to whole seconds.
pub fn duration(span: Duration) -> String {
    if span < Duration::from_secs(1) {
        return format_duration(span);
    }
    let seconds = span.as_secs().saturating_add(u64::from(span.subsec_millis() > 0));
    format_duration(Duration::from_secs(seconds))
}

/// A size in binary units: `512 B`, `64 MiB`, `1.5 GiB`.
pub fn bytes(size: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let Some((shift, unit)) = units.into_iter().find(|(shift, _)| size >> shift > 0) else {
        return format!("{size} B");
    };
    let tenths = (u128::from(size) * 10 + (1 << (shift - 1))) >> shift;
    match (tenths / 10, tenths % 10) {
        (whole, 0) => format!("{whole} {unit}"),
        (whole, tenth) => format!("{whole}.{tenth} {unit}"),
    }
}

/// `m1`, `m1 and m2`, `m1, m2 and m3`, or `none`.
pub fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let all: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    match all.as_slice() {
        [] => "none".into(),
        [one] => one.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// A number with a noun whose plural ends in "s": `1 revision`, `3 revisions`.
pub fn count(number: impl Display, noun: &str) -> String {
    let text = number.to_string();
    let plural = if text == "1" { "" } else { "s" };
    format!("{text} {noun}{plural}")
}

/// Adds a full stop unless the text already ends a sentence.
pub fn sentence(text: &str) -> String {
    let text = text.trim_end();
    if text.is_empty() || text.ends_with(['.', '?', '!']) {
        text.into()
    } else {
        format!("{text}.")
    }
}

/// Makes the first letter uppercase, if it is ASCII.
pub fn capitalize(text: &str) -> String {
    let mut text = text.to_owned();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// Cuts a text after `chars_max` characters, and marks the cut.
pub fn truncate(text: &str, chars_max: usize) -> Cow<'_, str> {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
}

/// Joins sentences. `None` if there are none.
pub fn paragraph(sentences: impl IntoIterator<Item = impl Into<String>>) -> Option<String> {
    sentences.into_iter().map(Into::into).reduce(|all, next| format!("{} {next}", sentence(&all)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_durations_use_whole_seconds() {
        assert_eq!(time("2026-11-21T04:33:52.940+01:00".parse().unwrap()), "2026-11-21T03:33:52Z");
        let shown = [0, 240, 1000, 1001, 89_500].map(Duration::from_millis).map(duration);
        assert_eq!(shown, ["0s", "240ms", "1s", "2s", "1m30s"]);
    }

    #[test]
    fn sizes_use_binary_units() {
        let shown = [0, 1023, 1024, 64 << 20, 3 << 29, u64::MAX].map(bytes);
        assert_eq!(shown, ["0 B", "1023 B", "1 KiB", "64 MiB", "1.5 GiB", "16777216 TiB"]);
    }

    #[test]
    fn lists_and_counts_are_grammatical() {
        assert_eq!([list(["a"]), list(["a", "b", "c"])], ["a", "a, b and c"]);
        assert_eq!([count(1, "voter"), count(0, "voter")], ["1 voter", "0 voters"]);
        assert_eq!(["done", "done.", ""].map(sentence), ["done.", "done.", ""]);
        assert_eq!(["done", "état", ""].map(capitalize), ["Done", "état", ""]);
    }
}

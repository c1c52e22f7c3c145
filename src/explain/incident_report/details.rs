//! Keeps the probes' details short. The summary gives those of the failure once, and only the evidence is complete.

use super::sources::observations;
use quorate_domain::{
    base::{text::sentence, time::Time},
    incident::observation::{SubjectCondition, SubjectObservation},
    journal::record::Record,
};

/// The observation that the summary describes: the first outage, or else the first fault.
pub(super) fn main_failure(records: &[(Time, Record)]) -> Option<&SubjectObservation> {
    let first = |condition| observations(records).find(|one| one.condition == condition);
    first(SubjectCondition::Down).or_else(|| first(SubjectCondition::Unhealthy))
}

/// Removes ignored readings from the description of an observation, and its details if they are those of `failure`.
pub(super) fn shorten(line: &str, failure: Option<&SubjectObservation>) -> String {
    let details = failure.map(|one| format!(" Details: {}", sentence(&one.text)));
    without_ignored_readings(line.strip_suffix(&details.unwrap_or_default()).unwrap_or(line))
}

/// Removes each `; READING (ignored: WHY)`. Such a reading did not affect the verdict.
pub(super) fn without_ignored_readings(reason: &str) -> String {
    let mut text = reason.to_owned();
    while let Some(mark) = text.find(" (ignored: ")
        && let Some(start) = text[..mark].rfind("; ")
        && let Some(length) = text[mark..].find(')')
    {
        text.replace_range(start..=mark + length, "");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::without_ignored_readings;

    #[test]
    fn ignored_readings_are_removed() {
        let reason =
            "m1 (no data; no scrape (ignored: untried)); alive: m3; no process (ignored: wrong)";
        assert_eq!(without_ignored_readings(reason), "m1 (no data); alive: m3");
    }
}

//! Recovers fields from the messages in records that earlier releases stored. No other code reads our own sentences.
//!
//! The strings here are what those releases wrote, so they must stay the same when today's messages are reworded.

use std::sync::Arc;

use serde::{Deserialize, Deserializer};

use super::record::Record;
use crate::{
    base::attribution::Attribution,
    etcd::probe::{evidence::DataDirReading, reading::Reading},
    incident::{IncidentEvent, reason::Reason},
    run::{
        event::{Outcome, RunEvent},
        listing::CommandListing,
        plan::Plan,
        reasons::{ApprovalCause, ApprovalReason},
    },
};

/// The first record version in which no field has to be recovered.
pub(super) const FIELDS_VERSION: u16 = 5;

/// Adds the fields that a record of an earlier version has only as text.
pub(super) fn recover_fields(record: &mut Record) {
    if let Record::Incident(record) = record
        && let IncidentEvent::Decided { reason, text, verdict, playbook, .. } = &mut record.event
    {
        match reason.as_deref().and_then(Reason::parse) {
            Some(Reason::Observe) => {
                let before = text.split_once(" would be run now").map(|(before, _)| before);
                *playbook = before.and_then(|it| it.rsplit(' ').next()).map(Into::into);
            }
            Some(Reason::NotConfirmed) if text.starts_with("The verdict is unknown") => {
                *verdict = Some("unknown".into());
            }
            Some(_) | None => {}
        }
    } else if let Record::Run(record) = record {
        recover_run_fields(&mut record.event);
    }
}

fn recover_run_fields(event: &mut RunEvent) {
    let attribution = |by: &str, reason: &str| Attribution { by: by.into(), reason: reason.into() };
    if let RunEvent::RunStarted { plan, by, .. } = event
        && let Some((by, rest)) = by.split_once(" (manual run")
        && let Some(settings) = &mut Arc::make_mut(plan).manual_or_scheduled
    {
        settings.attribution = rest.split_once(": ").map(|(_, reason)| attribution(by, reason));
    } else if let RunEvent::UnwindStarted {
        outcome: Outcome::Abandoned, failure, abandoned, ..
    } = event
    {
        let parts =
            failure.message.strip_prefix("abandoned by ").and_then(|it| it.split_once(": "));
        *abandoned = parts.map(|(by, reason)| attribution(by, reason));
    } else if let RunEvent::RunParked { why, .. } = event
        && let Some(advice) = why.rfind("Investigate, then run").or_else(|| why.rfind("Look at it"))
    {
        why.truncate(why[..advice].trim_end().len());
    }
}

/// Deserializes the reasons of an approval request, which earlier releases joined into one string.
pub(crate) fn approval_reasons<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<ApprovalReason>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Stored {
        Typed(Vec<ApprovalReason>),
        Joined(Option<String>),
    }
    Ok(match Stored::deserialize(from)? {
        Stored::Typed(reasons) => reasons,
        Stored::Joined(text) => ApprovalReason::collect([(ApprovalCause::Unrecorded, text)]),
    })
}

/// Whether a request of an earlier release showed a guard's objection. The details in parentheses change between probes.
pub(crate) fn shows_objection(reasons: &[ApprovalReason], explanation: &str) -> bool {
    let head = explanation.split_once(" (").map_or(explanation, |(head, _)| head);
    reasons.iter().any(|it| it.cause == ApprovalCause::Unrecorded && it.text.contains(head))
}

/// Deserializes a data directory reading. Sets `is_foreign_data` if the message says that the data is another member's,
/// because old records lack that field.
pub(crate) fn data_reading<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Reading<DataDirReading>, D::Error> {
    let mut reading = Reading::<DataDirReading>::deserialize(from)?;
    let reports_foreign_data =
        reading.detail().is_some_and(|text| text.starts_with("another member's data"));
    reading.is_foreign_data |= reports_foreign_data;
    Ok(reading)
}

/// The index of the irreversible step among the lines of a listing. Earlier releases stored only the lines, and named a
/// step as `# PATH: WHAT`.
pub fn no_return_at(plan: &Plan, listing: &CommandListing) -> Option<usize> {
    let is_irreversible = |line: &String| {
        let text = line.strip_prefix("# ").unwrap_or_default();
        text.match_indices(": ").any(|(at, _)| {
            let step = text[..at].parse().ok().and_then(|path| plan.step(&path));
            step.is_some_and(|step| step.irreversible) && !text[at..].starts_with(": finally ")
        })
    };
    listing.no_return_at.or_else(|| listing.lines.iter().position(is_irreversible))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    #[test]
    fn recognizes_foreign_data_in_old_readings() {
        for (detail, is_foreign) in [
            ("another member's data (0000000000000001) is in its data directory on h2", true),
            ("its data directory on h2 is empty (ignored)", false),
        ] {
            let answer = json!({"unknown": {"cause": "unearned", "detail": detail}});
            let mut stored = json!(Reading::known((), crate::base::time::Time(0), 1));
            stored["answer"] = answer;
            assert_eq!(
                data_reading(stored).unwrap().is_other_members_data(),
                is_foreign,
                "{detail}"
            );
        }
    }

    /// A record of version 4, as the present version would store it.
    fn upgraded(id: &str, mut body: Json) -> Json {
        let prefix = if id == "run" { "run" } else { "inc" };
        body[id] = json!(format!("{prefix}_019a0000-0000-7000-8000-000000000001"));
        let record = Record::decode(body["event"].as_str().unwrap(), 4, &body.to_string());
        serde_json::from_str(&record.unwrap().encode().unwrap()).unwrap()
    }

    #[test]
    fn old_decisions_get_their_verdict_and_playbook() {
        for (reason, text, field, value) in [
            ("not_confirmed", "The verdict is unknown: x.", "verdict", json!("unknown")),
            ("not_confirmed", "The verdict is ready: x.", "verdict", Json::Null),
            (
                "observe",
                "etcd-compact would be run now, but the mode is `observe`.",
                "playbook",
                json!("etcd-compact"),
            ),
        ] {
            let body =
                json!({"event": "decided", "action": "skip", "reason": reason, "text": text});
            assert_eq!(upgraded("incident", body)[field], value, "{text}");
        }
    }

    #[test]
    fn old_runs_get_their_cause_and_operator() {
        let why = "It failed. Investigate, then run `quorate resume run_1`.";
        let parked = upgraded("run", json!({"event": "run_parked", "why": why, "armed": []}));
        assert_eq!(parked["why"], "It failed.");
        let failure = json!({"kind": "denied", "message": "abandoned by ann: too hot"});
        let body = json!({"event": "unwind_started", "outcome": "parked", "failure": failure, "undo": true});
        assert_eq!(upgraded("run", body)["abandoned"], json!({"by": "ann", "reason": "too hot"}));
    }
}

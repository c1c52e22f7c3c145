//! Decodes many records in a row.
//!
//! Most of a journal's bytes are the steps of stored plans, and all runs of a playbook have the same ones. So each list
//! of steps is decoded once, and its expressions are shared.

use std::{collections::VecDeque, sync::Arc};

use serde::Deserialize;
use serde_json::value::RawValue;

use super::record::{DecodeError, Record};
use crate::{
    rules::playbook::model::Step,
    run::event::{RunEvent, RunRecord},
};

/// How many lists of steps are remembered.
const REMEMBERED_MAX: usize = 32;

/// Gives the same results as [`Record::decode`].
#[derive(Debug, Default)]
pub struct RecordDecoder {
    /// The JSON and the value of recent lists of steps, newest first.
    steps: VecDeque<(Box<str>, Vec<Step>)>,
}

impl RecordDecoder {
    /// Decodes a stored record.
    pub fn decode(&mut self, kind: &str, ver: u16, body: &str) -> Result<Record, DecodeError> {
        // Version 1 has two formats, and the steps decide which one applies.
        let Some(json) = (kind == "run_started" && ver > 1).then(|| steps_json(body)).flatten()
        else {
            return Record::decode(kind, ver, body);
        };
        let known = self.steps.iter().find(|(known, _)| **known == *json).map(|(_, steps)| steps);
        let mut record = match known {
            Some(_) => {
                let start = json.as_ptr().addr() - body.as_ptr().addr();
                Record::decode(
                    kind,
                    ver,
                    &[&body[..start], "[]", &body[start + json.len()..]].concat(),
                )?
            }
            None => Record::decode(kind, ver, body)?,
        };
        if let Record::Run(RunRecord { event: RunEvent::RunStarted { plan, .. }, .. }) = &mut record
        {
            if let Some(steps) = known {
                Arc::make_mut(plan).steps.clone_from(steps);
            } else {
                self.steps.truncate(REMEMBERED_MAX - 1);
                self.steps.push_front((json.into(), plan.steps.clone()));
            }
        }
        Ok(record)
    }
}

/// The part of a `run_started` body that holds the plan's steps.
fn steps_json(body: &str) -> Option<&str> {
    #[derive(Deserialize)]
    struct Started<'a> {
        #[serde(borrow)]
        plan: Steps<'a>,
    }
    #[derive(Deserialize)]
    struct Steps<'a> {
        #[serde(borrow)]
        steps: &'a RawValue,
    }
    Some(serde_json::from_str::<Started<'_>>(body).ok()?.plan.steps.get())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_plans_decode_unchanged() {
        let fixtures = [
            (2, include_str!("../../../tests/fixtures/journal/v2/run_started.json")),
            (3, include_str!("../../../tests/fixtures/journal/v3/run_started.json")),
            (4, include_str!("../../../tests/fixtures/journal/v4/run_started.json")),
        ];
        let mut decoder = RecordDecoder::default();
        for (ver, bodies) in fixtures.repeat(2) {
            for body in bodies.lines() {
                assert_eq!(
                    decoder.decode("run_started", ver, body).unwrap().encode().unwrap(),
                    body
                );
            }
        }
        assert!(decoder.steps.len() >= fixtures.len());
        assert!(decoder.decode("run_started", 4, r#"{"plan":{"steps":[]}}"#).is_err());
    }
}

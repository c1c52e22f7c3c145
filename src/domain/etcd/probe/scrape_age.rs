//! Discards a successful scrape that is older than the member's exit.
//!
//! Prometheus shows a dead member as up until its next scrape. That sample says nothing about the time since. A scrape
//! that succeeds after a probe has found the member exited does contradict that probe.

use std::collections::BTreeMap;

use super::{
    evidence::{EtcdEvidence, MemberEvidence},
    reading::{ReadingValue, UnknownReadingCause},
};
use crate::base::{id::MemberName, time::Time};

/// When a probe first found that each member had exited, for those that have not run since.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExitTimes(BTreeMap<MemberName, Time>);

impl ExitTimes {
    pub(crate) fn update(&mut self, evidence: &EtcdEvidence) {
        self.0.retain(|name, _| evidence.members.get(name).is_some_and(|it| !is_running(it)));
        for (name, readings) in &evidence.members {
            if let Some(at) = exit_seen_at(readings) {
                self.0.entry(name.clone()).or_insert(at);
            }
        }
    }

    pub(crate) fn discard_earlier_scrapes(&self, evidence: &mut EtcdEvidence) {
        for (name, exited_at) in &self.0 {
            if let Some(readings) = evidence.members.get_mut(name)
                && exit_seen_at(readings).is_some()
                && readings.up.value() == Some(&true)
                && readings.up.at < *exited_at
            {
                let detail = "Prometheus has not scraped it since it exited".into();
                readings.up.answer =
                    ReadingValue::Unknown { cause: UnknownReadingCause::Stale, detail };
            }
        }
    }
}

fn is_running(readings: &MemberEvidence) -> bool {
    readings.has_answering_port() || matches!(readings.process.value(), Some(Some(_)))
}

/// When the host reported no process, or the client port refused a connection. A timeout shows no exit.
fn exit_seen_at(readings: &MemberEvidence) -> Option<Time> {
    let MemberEvidence { process, client, .. } = readings;
    let no_process = (process.value() == Some(&None)).then_some(process.at);
    let refused = (client.cause() == Some(UnknownReadingCause::Refused)).then_some(client.at);
    no_process.into_iter().chain(refused).min().filter(|_| !is_running(readings))
}

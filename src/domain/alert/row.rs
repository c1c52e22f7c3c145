//! What is kept on disk of an alert: JSON, read for ever.

use serde::Deserialize;

use super::{known::Alert, labels::Labels, places::OwnerId};
use crate::domain::base::time::Time;

/// A field that a version did not write yet has its default: what was true of all rows then.
#[derive(Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct Row {
    labels: Labels,
    firing: bool,
    starts_at: Time,
    #[serde(default)]
    ends_at: Option<Time>,
    changed_at: Time,
    #[serde(default)]
    silenced: bool,
    #[serde(default = "yes")]
    delivered: bool,
    #[serde(default)]
    listed: bool,
}

fn yes() -> bool {
    true
}

/// Bytes that a row usually has at most; a longer one grows.
const ROW_USUAL: usize = 512;

impl Alert {
    /// The row as JSON. The row's number is its key, and not in it.
    ///
    /// Written by hand: with serde this is an eighth of all that an alert costs.
    pub fn to_row(&self) -> Vec<u8> {
        let mut json = Vec::with_capacity(ROW_USUAL);
        json.extend_from_slice(b"{\"labels\":{");
        for (name, value) in self.labels.iter() {
            push_text(&mut json, name);
            json.push(b':');
            push_text(&mut json, value);
            json.push(b',');
        }
        json.pop_if(|last| *last == b',');
        json.extend_from_slice(b"},\"firing\":");
        json.extend_from_slice(if self.firing { b"true" } else { b"false" });
        push_time(&mut json, ",\"starts_at\":", self.starts_at);
        if let Some(end) = self.ends_at {
            push_time(&mut json, ",\"ends_at\":", end);
        }
        push_time(&mut json, ",\"changed_at\":", self.changed_at);
        if self.silenced {
            json.extend_from_slice(b",\"silenced\":true");
        }
        if !self.delivered {
            json.extend_from_slice(b",\"delivered\":false");
        }
        if self.listed {
            json.extend_from_slice(b",\"listed\":true");
        }
        json.push(b'}');
        json
    }

    /// Reads a row. `seen_at` becomes `now`: repeats are not written, so after a restart nothing
    /// says that a firing alert has not been repeated. It is nobody's until it is filed.
    pub fn from_row(id: i64, row: &[u8], now: Time) -> Result<Self, RowError> {
        let row: Row =
            serde_json::from_slice(row).map_err(|source| RowError::Unreadable { id, source })?;
        Ok(Self {
            id,
            labels: row.labels,
            firing: row.firing,
            starts_at: row.starts_at,
            ends_at: row.ends_at.map(|end| end.min(now)),
            seen_at: now,
            changed_at: row.changed_at,
            silenced: row.silenced,
            silenced_at: now,
            delivered: row.delivered,
            // only a list says these, also in rows from before that was written down
            listed: row.listed || row.silenced || (row.firing && !row.delivered),
            owner: OwnerId::NONE,
            doubted: false,
        })
    }
}

fn push_text(json: &mut Vec<u8>, text: &str) {
    // no early end, so that many bytes are looked at together
    let is_escaped = |byte: u8| matches!(byte, ..b' ' | b'"' | b'\\');
    if text.bytes().fold(false, |any, byte| any | is_escaped(byte)) {
        serde_json::to_writer(json, text).expect("a text is JSON");
    } else {
        push_plain(json, text.as_bytes());
    }
}

#[inline]
fn push_time(json: &mut Vec<u8>, key: &str, time: Time) {
    json.extend_from_slice(key.as_bytes());
    match time.usual_text() {
        Some(text) => push_plain(json, &text),
        None => push_plain(json, time.to_string().as_bytes()),
    }
}

#[inline]
fn push_plain(json: &mut Vec<u8>, text: &[u8]) {
    json.push(b'"');
    json.extend_from_slice(text);
    json.push(b'"');
}

/// A row that cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RowError {
    /// It is not what this version writes.
    #[error("alert row {id} cannot be read")]
    Unreadable {
        /// The row's number.
        id: i64,
        /// What is wrong with it.
        source: serde_json::Error,
    },
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn whatever_is_in_an_alert_is_read_back_from_its_row(
            labels in prop::collection::vec(("(job|(?s).{1,9})", r#"([a-z"\\\x00-\x20]{1,40}|(?s).{1,40})"#), 0..4),
            times in prop::array::uniform3(Time::MIN.0..=Time::MAX.0),
            [firing, silenced, delivered, listed, has_ended] in any::<[bool; 5]>(),
        ) {
            let ([starts_at, changed_at, end], now) = (times.map(Time), Time::MAX);
            let listed = listed || silenced || (firing && !delivered);
            let (labels, ends_at) = (Labels::new(labels), has_ended.then_some(end));
            let alert = Alert {
                id: 1, labels, firing, starts_at, ends_at, seen_at: now, changed_at, silenced,
                silenced_at: now, delivered, listed, owner: OwnerId::NONE, doubted: false,
            };
            prop_assert_eq!(Alert::from_row(1, &alert.to_row(), now).unwrap(), alert);
        }
    }
}

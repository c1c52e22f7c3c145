//! The on-disk format of an alert. All earlier formats must stay readable.
//!
//! | bytes | |
//! |---|---|
//! | 1 | the format, [`BINARY_FORMAT_TAG`] |
//! | 1 | flags, from the lowest bit: firing, has an end, silenced, delivered, listed |
//! | 3 × 8 | start, end and last change: milliseconds since the epoch, little-endian |
//! | the rest | the labels, [`packed`](super::packed) |
//!
//! A row with annotations has the format [`ANNOTATED_FORMAT_TAG`]. After the times, it has the size of the annotations
//! in 8 bytes, little-endian, then the packed annotations, then the labels.
//!
//! Format 1 is JSON, which `quorate store export` prints for every row. The binary format is less than half the size.
//! Without annotations, its length does not change when an alert resolves, so the database can update it in place.

use serde::{Deserialize, Serialize};

use super::{
    known::Alert,
    labels::{Labels, fingerprint},
    owner::OwnerId,
};
use crate::base::time::Time;

/// The first byte of a binary row. It cannot start a JSON document.
const BINARY_FORMAT_TAG: u8 = 2;

/// The first byte of a binary row with annotations.
const ANNOTATED_FORMAT_TAG: u8 = 3;

/// The size of the header before the labels.
const HEADER_BYTES: usize = 26;

/// The stored fields of an alert. Fields that older versions did not write default to the value that they implied.
#[derive(Deserialize, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct StoredAlertFields {
    labels: Labels,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    annotations: Option<Labels>,
    firing: bool,
    starts_at: Time,
    #[serde(default)]
    ends_at: Option<Time>,
    changed_at: Time,
    #[serde(default)]
    silenced: bool,
    #[serde(default = "default_true")]
    delivered: bool,
    #[serde(default)]
    listed: bool,
}

fn default_true() -> bool {
    true
}

impl StoredAlertFields {
    fn read(id: i64, row: &[u8]) -> Result<Self, RowError> {
        match row {
            [tag @ (BINARY_FORMAT_TAG | ANNOTATED_FORMAT_TAG), rest @ ..] => {
                Self::unpack(*tag, rest).ok_or(RowError::Damaged { id })
            }
            _ => serde_json::from_slice(row).map_err(|source| RowError::Unreadable { id, source }),
        }
    }

    fn unpack(tag: u8, row: &[u8]) -> Option<Self> {
        let (flags, mut rest) = row.split_first().filter(|(flags, _)| **flags < 1 << 5)?;
        let [firing, has_ended, silenced, delivered, listed] =
            std::array::from_fn(|bit| flags >> bit & 1 == 1);
        let mut time = || {
            let bytes;
            (bytes, rest) = rest.split_first_chunk()?;
            Some(Time(i64::from_le_bytes(*bytes)))
        };
        let (starts_at, end, changed_at) = (time()?, time()?, time()?);
        let is_time = |time: &Time| (Time::MIN..=Time::MAX).contains(time);
        [starts_at, end, changed_at].iter().all(is_time).then_some(())?;
        let unpack = |bytes: &[u8]| Labels::unpack(str::from_utf8(bytes).ok()?);
        let (annotations, labels) = if tag == ANNOTATED_FORMAT_TAG {
            let (size, both) = rest.split_first_chunk::<8>()?;
            let size = usize::try_from(u64::from_le_bytes(*size)).ok()?;
            let (annotations, labels) = both.split_at_checked(size)?;
            (Some(unpack(annotations)?), unpack(labels)?)
        } else {
            (None, unpack(rest)?)
        };
        let ends_at = has_ended.then_some(end);
        Some(Self {
            labels,
            annotations,
            firing,
            starts_at,
            ends_at,
            changed_at,
            silenced,
            delivered,
            listed,
        })
    }
}

impl Alert {
    /// Encodes the alert as a row. The ID is the row's key and is not included.
    pub fn to_row(&self) -> Vec<u8> {
        let labels = self.labels.packed().as_bytes();
        let flags =
            [self.firing, self.ends_at.is_some(), self.silenced, self.delivered, self.listed];
        let flags = flags.into_iter().rfold(0, |flags, flag| flags << 1 | u8::from(flag));
        let mut row = Vec::with_capacity(HEADER_BYTES + labels.len() + self.annotation_bytes());
        let tag = if self.annotations.is_some() { ANNOTATED_FORMAT_TAG } else { BINARY_FORMAT_TAG };
        row.extend([tag, flags]);
        for time in [self.starts_at, self.ends_at.unwrap_or_default(), self.changed_at] {
            row.extend(time.0.to_le_bytes());
        }
        if let Some(annotations) = &self.annotations {
            let packed = annotations.packed().as_bytes();
            row.extend((packed.len() as u64).to_le_bytes());
            row.extend(packed);
        }
        row.extend(labels);
        row
    }

    /// Converts a row to JSON for display.
    pub fn row_as_json(id: i64, row: &[u8]) -> Result<serde_json::Value, RowError> {
        let row = StoredAlertFields::read(id, row)?;
        serde_json::to_value(row).map_err(|source| RowError::Unreadable { id, source })
    }

    /// Decodes a row into an alert that is not yet assigned to a cluster. `seen_at` is set to `now`, because it is not
    /// persisted and the alert may have been received again just before the restart.
    pub fn from_row(id: i64, row: &[u8], now: Time) -> Result<Self, RowError> {
        let row = StoredAlertFields::read(id, row)?;
        Ok(Self {
            id,
            fingerprint: fingerprint(&row.labels),
            labels: row.labels,
            annotations: row.annotations,
            firing: row.firing,
            starts_at: row.starts_at,
            ends_at: row.ends_at.map(|end| end.min(now)),
            seen_at: now,
            changed_at: row.changed_at,
            silenced: row.silenced,
            silenced_at: now,
            delivered: row.delivered,
            // Older rows lack the `listed` flag, so infer it. An alert that is silenced, or that fires although no
            // webhook delivered it, must have come from Alertmanager's list of active alerts.
            listed: row.listed || row.silenced || (row.firing && !row.delivered),
            owner: OwnerId::NONE,
            has_ignored_firing: false,
        })
    }
}

/// A row that cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RowError {
    /// The row has no known format byte, and is not a valid JSON row either.
    #[error("alert row {id} cannot be read")]
    Unreadable {
        /// The row ID.
        id: i64,
        /// The JSON error.
        source: serde_json::Error,
    },
    /// The row starts with the binary format byte, but its contents are invalid.
    #[error("alert row {id} is damaged")]
    Damaged {
        /// The row ID.
        id: i64,
    },
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ENCODED_ROW: &[u8] =
        b"\x02\x1a\x01\x02\0\0\0\0\0\0\x03\x04\0\0\0\0\0\0\x05\x06\0\0\0\0\0\0\
        \x1a\x04Down\0\x04rack\x02r1";

    #[test]
    fn json_and_binary_rows_are_equivalent() {
        let json = br#"{"labels":{"alertname":"Down","rack":"r1"},"firing":false,"listed":true,
            "starts_at":"1970-01-01T00:00:00.513Z","ends_at":"1970-01-01T00:00:01.027Z",
            "changed_at":"1970-01-01T00:00:01.541Z"}"#;
        assert_eq!(Alert::from_row(1, json, Time::MAX).unwrap().to_row(), ENCODED_ROW);
        let shown = Alert::row_as_json(1, ENCODED_ROW).unwrap();
        assert_eq!(shown, Alert::row_as_json(1, json).unwrap());
        assert_eq!(shown["labels"]["rack"], "r1");
    }

    #[test]
    fn annotated_row_reads_back_unchanged() {
        let row: &[u8] = b"\x03\x09\x01\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x05\x06\0\0\0\0\0\0\
            \x0e\0\0\0\0\0\0\0\0\x07summary\x04Full\x1a\x04Down";
        let alert = Alert::from_row(1, row, Time::MAX).unwrap();
        assert_eq!(alert.annotations, Some(Labels::new([("summary", "Full")])));
        assert_eq!(alert.to_row(), row);
        assert_eq!(Alert::row_as_json(1, row).unwrap()["annotations"]["summary"], "Full");
        let cut = Alert::from_row(1, &row[..HEADER_BYTES + 12], Time::MAX);
        assert!(matches!(cut, Err(RowError::Damaged { id: 1 })), "{cut:?}");
    }

    #[test]
    fn damaged_row_is_rejected() {
        let with = |at: usize, byte: u8| {
            let mut row = ENCODED_ROW.to_vec();
            row[at] = byte;
            row
        };
        let (flag, time, tag, order) =
            (with(1, 0x20), with(9, 1), with(HEADER_BYTES, 99), with(34, b'Z'));
        let endless = [&ENCODED_ROW[..=HEADER_BYTES], &[0x7f; 20]].concat();
        for row in [
            &flag,
            &time,
            &tag,
            &order,
            &endless,
            &ENCODED_ROW[..9],
            &ENCODED_ROW[..HEADER_BYTES + 3],
        ] {
            let read = Alert::from_row(1, row, Time::MAX);
            assert!(matches!(read, Err(RowError::Damaged { id: 1 })), "{row:?}: {read:?}");
        }
    }

    proptest! {
        #[test]
        fn alert_round_trips_through_row(
            labels in prop::collection::vec(("(job|(?s).{1,9})", r#"([a-z"\\\x00-\x20]{1,40}|(?s).{1,40})"#), 0..4),
            times in prop::array::uniform3(Time::MIN.0..=Time::MAX.0),
            [firing, silenced, delivered, listed, has_ended] in any::<[bool; 5]>(),
        ) {
            let ([starts_at, changed_at, end], now) = (times.map(Time), Time::MAX);
            let listed = listed || silenced || (firing && !delivered);
            let (labels, ends_at) = (Labels::new(labels), has_ended.then_some(end));
            let alert = Alert {
                id: 1, fingerprint: fingerprint(&labels), labels, firing, starts_at, ends_at, seen_at: now, changed_at, silenced,
                silenced_at: now, delivered, listed, owner: OwnerId::NONE, has_ignored_firing: false, annotations: None,
            };
            prop_assert_eq!(Alert::from_row(1, &alert.to_row(), now).unwrap(), alert);
        }
    }
}

//! A compact string encoding for label sets. A million sets may be in memory, and most of their bytes would be repeated
//! label names.
//!
//! Each label is a name followed by a value. A common name is a one-character tag. Any other name is a zero byte, a
//! length and the name. A value is a length and the value. Lengths use six bits per character, so that the result is
//! valid UTF-8.
//!
//! Stored rows use this encoding. Never add or change a tag without a new row format, or one label set would have two
//! encodings.

macro_rules! label_name_tags {
    ($($tag:literal $name:literal,)*) => {
        fn tag_of(name: &str) -> Option<u8> {
            match name {
                $($name => Some($tag),)*
                _ => None,
            }
        }

        fn name_of(tag: u8) -> Option<&'static str> {
            match tag {
                $($tag => Some($name),)*
                _ => None,
            }
        }
    };
}

// Label names that are common in Prometheus, Alertmanager and standard alerting rules.
label_name_tags! {
    1 "app", 2 "env", 3 "job", 4 "pod", 5 "host", 6 "node", 7 "team", 8 "zone", 9 "group",
    10 "phase", 11 "shard", 12 "stage", 13 "device", 14 "fstype", 15 "reason", 16 "region",
    17 "status", 18 "cluster", 19 "replica", 20 "service", 21 "endpoint", 22 "hostname",
    23 "instance", 24 "provider", 25 "severity", 26 "alertname", 27 "component", 28 "condition",
    29 "container", 30 "daemonset", 31 "interface", 32 "namespace", 33 "datacenter",
    34 "deployment", 35 "mountpoint", 36 "prometheus", 37 "environment", 38 "statefulset",
    39 "metrics_path", 40 "persistentvolumeclaim",
}

/// The tag for a name that is not in the table and is written out in full.
const LITERAL_NAME_TAG: u8 = 0;

/// The continuation bit: the length has more characters.
const CONTINUATION_BIT: u8 = 0x40;

/// Appends one label.
pub(super) fn push_label(to: &mut String, name: &str, value: &str) {
    let tag = tag_of(name);
    to.push(char::from(tag.unwrap_or(LITERAL_NAME_TAG)));
    if tag.is_none() {
        push_text(to, name);
    }
    push_text(to, value);
}

#[inline]
fn push_text(to: &mut String, text: &str) {
    let mut left = text.len();
    loop {
        let low = u8::try_from(left & 0x3f).unwrap_or(0);
        left >>= 6;
        to.push(char::from(if left > 0 { low | CONTINUATION_BIT } else { low }));
        if left == 0 {
            break;
        }
    }
    to.push_str(text);
}

/// Reads labels in the order they were written.
pub(super) struct PackedLabelReader<'a> {
    rest: &'a str,
}

impl<'a> PackedLabelReader<'a> {
    pub(super) fn new(packed: &'a str) -> Self {
        Self { rest: packed }
    }

    #[inline]
    fn read_text(&mut self) -> Option<&'a str> {
        let (mut length, mut shift) = (0, 0);
        for (at, byte) in self.rest.bytes().enumerate() {
            length |= usize::from(byte & 0x3f).checked_shl(shift)?;
            shift += 6;
            if byte & CONTINUATION_BIT == 0 {
                let (text, rest) = self.rest.get(at + 1..)?.split_at_checked(length)?;
                self.rest = rest;
                return Some(text);
            }
        }
        None
    }
}

impl<'a> Iterator for PackedLabelReader<'a> {
    type Item = (&'a str, &'a str);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let (tag, rest) = (*self.rest.as_bytes().first()?, self.rest.get(1..)?);
        self.rest = rest;
        let name = if tag == LITERAL_NAME_TAG { self.read_text()? } else { name_of(tag)? };
        Some((name, self.read_text()?))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn tags_match_stored_format() {
        let names: Vec<&str> = (0..=u8::MAX).filter_map(name_of).collect();
        let written = "app env job pod host node team zone group phase shard stage device fstype reason \
            region status cluster replica service endpoint hostname instance provider severity \
            alertname component condition container daemonset interface namespace datacenter \
            deployment mountpoint prometheus environment statefulset metrics_path \
            persistentvolumeclaim";
        assert_eq!(names.join(" "), written);
        assert!((1..).zip(names).all(|(tag, name)| tag_of(name) == Some(tag)));
    }

    #[test]
    fn common_label_has_two_byte_overhead() {
        let mut packed = String::new();
        push_label(&mut packed, "app", "x");
        assert_eq!(packed, "\u{1}\u{1}x");
    }

    proptest! {
        #[test]
        fn packed_labels_round_trip(
            labels in prop::collection::vec(("(alertname|job|.{0,70})", "(?s).{0,300}"), 0..6),
            long in 4_000..300_000_usize,
        ) {
            let long = "é".repeat(long);
            let mut packed = String::new();
            for (name, value) in &labels {
                push_label(&mut packed, name, value);
            }
            push_label(&mut packed, "long", &long);
            let read: Vec<_> = PackedLabelReader::new(&packed).collect();
            let mut written: Vec<_> = labels.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
            written.push(("long", &long));
            prop_assert_eq!(read, written);
        }
    }
}

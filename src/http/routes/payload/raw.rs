//! Lenient serde visitors that read a request body's fields before they are validated.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor},
};

use crate::error::truncate_value;
use quorate_domain::{
    alert::{
        ANNOTATIONS_BYTES_MAX, Incoming,
        labels::{Builder, Labels},
    },
    base::text,
};

/// The maximum number of alerts in one request body, slightly fewer than fit into 10 MiB. An Alertmanager group of this
/// size indicates a wrong `group_by`.
pub(crate) const ALERTS_MAX: usize = 10_000;

/// The maximum number of labels of one alert. Prometheus targets have 10 to 30.
pub(super) const LABELS_MAX: usize = 128;

/// The maximum total size of one alert's label names and values. With [`ANNOTATIONS_BYTES_MAX`], this
/// bounds an alert's size on disk and in memory.
///
/// Real alerts have a few hundred bytes. Hosted Prometheus services allow 30 labels of 3 KiB, and this limit fits 128
/// labels of 512 bytes.
const LABELS_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
pub(super) struct RawWebhookBody<'a> {
    pub(super) version: Option<JsonScalar<'a>>,
    pub(super) truncated: Option<JsonScalar<'a>>,
    pub(super) external_url: Option<JsonScalar<'a>>,
    pub(super) alerts: Option<ParsedAlertList<'a>>,
}

#[derive(Default)]
pub(super) struct ParsedAlertList<'a> {
    pub(super) alerts: Vec<Incoming>,
    /// The URLs of each of `alerts`. They are added last, because the body's `externalURL` can follow the list.
    pub(super) links: Vec<RawLinks<'a>>,
    /// The invalid alerts, each with its index in the list.
    pub(super) invalid: Vec<(usize, AlertFieldError)>,
    pub(super) too_many: bool,
}

/// The name of an alert's invalid field, and the error message.
pub(super) type AlertFieldError = (&'static str, String);

/// An alert's fields before validation.
#[derive(Default)]
pub(super) struct RawAlert<'a> {
    pub(super) status: Option<JsonScalar<'a>>,
    pub(super) labels: Option<RawLabels>,
    pub(super) annotations: Option<Labels>,
    pub(super) starts_at: Option<JsonScalar<'a>>,
    pub(super) ends_at: Option<JsonScalar<'a>>,
    pub(super) links: RawLinks<'a>,
    pub(super) is_no_object: bool,
}

/// An alert's `generatorURL` and `silenceURL`.
#[derive(Default)]
pub(super) struct RawLinks<'a> {
    pub(super) generator: Option<Cow<'a, str>>,
    pub(super) silence: Option<Cow<'a, str>>,
}

/// An alert's labels, or what is wrong with them.
pub(super) struct RawLabels(pub(super) Result<Labels, String>);

/// Any JSON value. Arrays and objects are skipped and become `Other`.
pub(super) enum JsonScalar<'a> {
    Text(Cow<'a, str>),
    Number(u64),
    /// Any other number, or a boolean, as text.
    Word(String),
    Null,
    Other,
}

impl<'a> JsonScalar<'a> {
    #[inline]
    pub(super) fn into_text(self) -> Option<Cow<'a, str>> {
        match self {
            Self::Text(text) => Some(text),
            Self::Number(_) | Self::Word(_) | Self::Null | Self::Other => None,
        }
    }

    pub(super) fn number_or_zero(&self) -> u64 {
        match self {
            Self::Number(number) => *number,
            Self::Text(_) | Self::Word(_) | Self::Null | Self::Other => 0,
        }
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for JsonScalar<'a> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(ScalarVisitor)
    }
}

struct ScalarVisitor;

/// Generates visitor methods that return `$other` for null and for the listed types, instead of failing.
macro_rules! pass_over {
    ($other:expr; $($kind:ident $ty:ty),*) => {
        $(fn $kind<E>(self, _: $ty) -> Result<Self::Value, E> { Ok($other) })*

        fn visit_unit<E>(self) -> Result<Self::Value, E> { Ok($other) }
    };
}

impl<'de> Visitor<'de> for ScalarVisitor {
    type Value = JsonScalar<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(JsonScalar::Text(Cow::Borrowed(text)))
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(JsonScalar::Text(Cow::Owned(text.to_owned())))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Self::Value, E> {
        Ok(JsonScalar::Number(number))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Self::Value, E> {
        Ok(JsonScalar::Word(number.to_string()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Self::Value, E> {
        Ok(JsonScalar::Word(number.to_string()))
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Self::Value, E> {
        Ok(JsonScalar::Word(flag.to_string()))
    }

    pass_over!(JsonScalar::Null;);

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<Self::Value, A::Error> {
        skip_seq(seq).map(|()| JsonScalar::Other)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        skip_map(map).map(|()| JsonScalar::Other)
    }
}

fn skip_seq<'de, A: SeqAccess<'de>>(mut seq: A) -> Result<(), A::Error> {
    while seq.next_element::<IgnoredAny>()?.is_some() {}
    Ok(())
}

fn skip_map<'de, A: MapAccess<'de>>(mut map: A) -> Result<(), A::Error> {
    while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
    Ok(())
}

/// Describes an unexpected string without quoting it. serde's default message would include the whole string.
const UNEXPECTED_STRING: Unexpected<'_> = Unexpected::Other("string");

/// A label name, borrowed from the body unless it contains an escape.
#[derive(Deserialize)]
struct BorrowedLabelName<'a>(#[serde(borrow)] Cow<'a, str>);

/// The keys that are read from a body or an alert.
#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "camelCase")]
enum PayloadKey {
    Version,
    TruncatedAlerts,
    Alerts,
    Status,
    Labels,
    Annotations,
    StartsAt,
    EndsAt,
    #[serde(rename = "externalURL")]
    ExternalUrl,
    #[serde(rename = "generatorURL")]
    GeneratorUrl,
    #[serde(rename = "silenceURL")]
    SilenceUrl,
    #[serde(other)]
    Other,
}

/// Deserialises `text` with a visitor, and fails on trailing data.
pub(super) fn deserialize_to_end<'de, V: Visitor<'de>>(
    text: &'de str,
    by: V,
) -> serde_json::Result<V::Value> {
    let mut from = serde_json::Deserializer::from_str(text);
    let read = from.deserialize_any(by)?;
    from.end().map(|()| read)
}

/// Reads the body of a webhook; see [`ListVisitor`].
pub(super) struct BodyVisitor<F>(pub(super) F);

impl<'de, F: Fn(RawAlert<'_>) -> Result<Incoming, AlertFieldError>> Visitor<'de>
    for BodyVisitor<F>
{
    type Value = RawWebhookBody<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with `version` and `alerts`")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut raw = RawWebhookBody::default();
        while let Some(key) = map.next_key()? {
            match key {
                PayloadKey::Version => raw.version = Some(map.next_value()?),
                PayloadKey::TruncatedAlerts => raw.truncated = Some(map.next_value()?),
                PayloadKey::ExternalUrl => raw.external_url = Some(map.next_value()?),
                PayloadKey::Alerts => raw.alerts = map.next_value_seed(ListVisitor(&self.0))?,
                _ => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(raw)
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<Self::Value, E> {
        Err(E::invalid_type(UNEXPECTED_STRING, &self))
    }
}

/// Reads a list of alerts, or `null`. Calls `F` to validate each alert as soon as it is read.
pub(super) struct ListVisitor<F>(pub(super) F);

impl<'de, F: Fn(RawAlert<'_>) -> Result<Incoming, AlertFieldError>> DeserializeSeed<'de>
    for ListVisitor<F>
{
    type Value = Option<ParsedAlertList<'de>>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de, F: Fn(RawAlert<'_>) -> Result<Incoming, AlertFieldError>> Visitor<'de>
    for ListVisitor<F>
{
    type Value = Option<ParsedAlertList<'de>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of alerts")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        let mut list = ParsedAlertList::default();
        for index in 0..ALERTS_MAX {
            let Some(mut raw) = seq.next_element::<RawAlert<'de>>()? else { return Ok(Some(list)) };
            let urls = std::mem::take(&mut raw.links);
            match (self.0)(raw) {
                Ok(alert) => {
                    list.alerts.push(alert);
                    list.links.push(urls);
                }
                Err(wrong) => list.invalid.push((index, wrong)),
            }
        }
        while seq.next_element::<IgnoredAny>()?.is_some() {
            list.too_many = true;
        }
        Ok(Some(list))
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<Self::Value, E> {
        Err(E::invalid_type(UNEXPECTED_STRING, &self))
    }

    pass_over!(None;);
}

impl<'de: 'a, 'a> Deserialize<'de> for RawAlert<'a> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(AlertVisitor)
    }
}

struct AlertVisitor;

impl<'de> Visitor<'de> for AlertVisitor {
    type Value = RawAlert<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an alert")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut alert = RawAlert::default();
        while let Some(key) = map.next_key()? {
            match key {
                PayloadKey::Status => alert.status = Some(map.next_value()?),
                PayloadKey::Labels => alert.labels = Some(map.next_value()?),
                PayloadKey::Annotations => {
                    alert.annotations = map.next_value_seed(AnnotationsVisitor)?;
                }
                PayloadKey::StartsAt => alert.starts_at = Some(map.next_value()?),
                PayloadKey::EndsAt => alert.ends_at = Some(map.next_value()?),
                PayloadKey::GeneratorUrl => {
                    alert.links.generator = map.next_value::<JsonScalar<'de>>()?.into_text();
                }
                PayloadKey::SilenceUrl => {
                    alert.links.silence = map.next_value::<JsonScalar<'de>>()?.into_text();
                }
                _ => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(alert)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<Self::Value, A::Error> {
        skip_seq(seq).map(|()| RawAlert { is_no_object: true, ..RawAlert::default() })
    }

    fn visit_str<E>(self, _: &str) -> Result<Self::Value, E> {
        Ok(RawAlert { is_no_object: true, ..RawAlert::default() })
    }

    pass_over!(RawAlert { is_no_object: true, ..RawAlert::default() };
        visit_bool bool, visit_i64 i64, visit_u64 u64, visit_f64 f64);
}

impl<'de> Deserialize<'de> for RawLabels {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(LabelsVisitor)
    }
}

struct LabelsVisitor;

const INVALID_LABELS_MESSAGE: &str = "must be an object with string values";

impl<'de> Visitor<'de> for LabelsVisitor {
    type Value = RawLabels;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("labels")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut labels, mut count, mut bytes, mut wrong) = (Builder::default(), 0, 0_usize, None);
        while let Some(BorrowedLabelName(name)) = map.next_key()? {
            count += 1;
            // Forwarders send ports as numbers, and missing values as null.
            let text = match map.next_value()? {
                JsonScalar::Text(text) => text,
                JsonScalar::Number(number) => number.to_string().into(),
                JsonScalar::Word(word) => word.into(),
                JsonScalar::Null => continue,
                JsonScalar::Other => {
                    wrong = Some(format!(
                        "{:?} is a list or an object, not a string",
                        truncate_value(&name)
                    ));
                    continue;
                }
            };
            bytes += name.len() + text.len();
            if name.is_empty() {
                wrong = Some("a label name is empty".into());
            } else if count <= LABELS_MAX && bytes <= LABELS_BYTES_MAX {
                labels.push(name, &text);
            }
        }
        let labels = labels.finish();
        Ok(RawLabels(match wrong {
            Some(wrong) => Err(wrong),
            None if count > LABELS_MAX => {
                Err(format!("{count} labels exceed the limit of {LABELS_MAX}"))
            }
            None if bytes > LABELS_BYTES_MAX => {
                let (size, limit) =
                    (text::bytes(bytes as u64), text::bytes(LABELS_BYTES_MAX as u64));
                Err(format!("the labels are too large ({size}, limit {limit})"))
            }
            None if labels.is_empty() => Err("at least one label is needed".into()),
            None => Ok(labels),
        }))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<Self::Value, A::Error> {
        skip_seq(seq).map(|()| RawLabels(Err(INVALID_LABELS_MESSAGE.into())))
    }

    fn visit_str<E>(self, _: &str) -> Result<Self::Value, E> {
        Ok(RawLabels(Err(INVALID_LABELS_MESSAGE.into())))
    }

    pass_over!(RawLabels(Err(INVALID_LABELS_MESSAGE.into()));
        visit_bool bool, visit_i64 i64, visit_u64 u64, visit_f64 f64);
}

/// Reads an alert's annotations. They never invalidate the alert: one that is not a string or does not fit is left out.
struct AnnotationsVisitor;

impl<'de> DeserializeSeed<'de> for AnnotationsVisitor {
    type Value = Option<Labels>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for AnnotationsVisitor {
    type Value = Option<Labels>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("annotations")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut kept, mut left) = (None::<Builder<Cow<'de, str>>>, ANNOTATIONS_BYTES_MAX);
        while let Some(BorrowedLabelName(name)) = map.next_key()? {
            if let JsonScalar::Text(text) = map.next_value()?
                && !name.is_empty()
                && let Some(rest) = left.checked_sub(name.len() + text.len())
            {
                left = rest;
                kept.get_or_insert_with(Builder::default).push(name, &text);
            }
        }
        Ok(kept.map(Builder::finish).filter(|annotations| !annotations.is_empty()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<Self::Value, A::Error> {
        skip_seq(seq).map(|()| None)
    }

    pass_over!(None; visit_bool bool, visit_i64 i64, visit_u64 u64, visit_f64 f64, visit_str &str);
}

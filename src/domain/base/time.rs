//! Timestamps and durations, in whole milliseconds and UTC.
//!
//! This module never reads a clock: `now` is always an argument. Durations use Prometheus notation (`1h30m`, `500ms`).
//! They have their own parser, because jiff's does not accept `1d`.

mod text;

use std::{fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The longest duration accepted in any input: ten years. The current time plus this stays far below [`Time::MAX`].
pub const DURATION_MAX: Duration = Duration::from_hours(24 * 3650);

/// Milliseconds since the Unix epoch, UTC. Shown as RFC 3339 with milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub i64);

impl Time {
    /// The earliest time that RFC 3339 can write: the beginning of the year 0.
    pub const MIN: Self = Self(-62_167_219_200_000);
    /// The latest time that can be written and read back: one day before the year 10000.
    pub const MAX: Self = Self(253_402_207_200_000);

    /// Adds `span`, saturating at [`Time::MAX`].
    #[must_use]
    pub fn after(self, span: Duration) -> Self {
        let later = self.0.saturating_add(i64::try_from(span.as_millis()).unwrap_or(i64::MAX));
        Self(later).min(Self::MAX)
    }

    /// Subtracts `span`, saturating instead of overflowing.
    #[must_use]
    pub fn before(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(i64::try_from(span.as_millis()).unwrap_or(i64::MAX)))
    }

    /// The time elapsed from `earlier` to `self`, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match jiff::Timestamp::from_millisecond(self.0) {
            Ok(at) => write!(f, "{at:.3}"),
            Err(_) => write!(f, "{}ms", self.0),
        }
    }
}

impl FromStr for Time {
    type Err = TimeError;

    /// RFC 3339, with any offset and any number of decimals (cut to milliseconds).
    fn from_str(text: &str) -> Result<Self, TimeError> {
        let parse_with_jiff =
            || text.parse::<jiff::Timestamp>().ok().map(|at| Self(at.as_millisecond()));
        let at = text::parse_timestamp(text.as_bytes()).or_else(parse_with_jiff);
        at.filter(|at| (Self::MIN..=Self::MAX).contains(at)).ok_or_else(|| TimeError(text.into()))
    }
}

/// A string that is not an RFC 3339 timestamp.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[error("{0:?} is not an RFC 3339 time, such as 2026-11-21T03:33:52Z")]
pub struct TimeError(String);

/// A string that is not a valid duration.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum DurationError {
    /// The syntax is invalid.
    #[error("{0:?} is not a duration: write whole numbers with units, such as 90s or 1h30m")]
    Syntax(String),
    /// The duration exceeds [`DURATION_MAX`].
    #[error("{0:?} is longer than {max}, the maximum duration", max = format_duration(DURATION_MAX))]
    TooLong(String),
}

/// A string that does not name the start of a period.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum SinceError {
    /// It is neither a duration nor a time.
    #[error(
        "{0:?} is neither a duration, such as 30d or 12h, nor a time, such as 2026-11-21T03:33:52Z"
    )]
    Syntax(String),
    /// It is a duration that is too long.
    #[error(transparent)]
    Duration(DurationError),
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match text::format_timestamp(*self).as_ref().map(|text| str::from_utf8(text)) {
            Some(Ok(text)) => to.serialize_str(text),
            Some(Err(_)) | None => to.collect_str(self),
        }
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct TimeVisitor;
        impl de::Visitor<'_> for TimeVisitor {
            type Value = Time;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an RFC 3339 time")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Time, E> {
                text.parse().map_err(de::Error::custom)
            }
        }
        from.deserialize_str(TimeVisitor)
    }
}

/// Parses a duration such as `1d2h3m4s5ms`: whole numbers with a unit each, and no spaces. The limit is
/// [`DURATION_MAX`].
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let syntax_error = || DurationError::Syntax(text.into());
    let mut rest = text;
    let mut total: u64 = 0;
    if rest.is_empty() {
        return Err(syntax_error());
    }
    while !rest.is_empty() {
        let digits_end = rest.find(|c: char| !c.is_ascii_digit()).filter(|n| *n > 0);
        let digits_end = digits_end.ok_or_else(syntax_error)?;
        let unit_end = rest[digits_end..]
            .find(|c: char| c.is_ascii_digit())
            .map_or(rest.len(), |n| n + digits_end);
        let factor: u64 = match &rest[digits_end..unit_end] {
            "ms" => 1,
            "s" => 1000,
            "m" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            "w" => 604_800_000,
            _ => return Err(syntax_error()),
        };
        // The slice has only digits, so a parse error means overflow.
        let count = rest[..digits_end].parse().unwrap_or(u64::MAX);
        total = total.saturating_add(count.saturating_mul(factor));
        rest = &rest[unit_end..];
    }
    let span = Duration::from_millis(total);
    if span > DURATION_MAX { Err(DurationError::TooLong(text.into())) } else { Ok(span) }
}

/// Parses the start of a period: a duration before `now`, or an RFC 3339 time.
pub fn parse_since(text: &str, now: Time) -> Result<Time, SinceError> {
    match parse_duration(text) {
        Ok(span) => Ok(now.before(span)),
        Err(DurationError::Syntax(_)) => text.parse().map_err(|_| SinceError::Syntax(text.into())),
        Err(error @ DurationError::TooLong(_)) => Err(SinceError::Duration(error)),
    }
}

/// Formats a duration with the largest units first, such as `1m30s` for 90 seconds. [`parse_duration`] accepts the
/// result.
pub fn format_duration(span: Duration) -> String {
    let mut left = span.as_millis();
    let mut text = String::new();
    for (factor, unit) in
        [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s"), (1, "ms")]
    {
        if left >= factor {
            text.push_str(&(left / factor).to_string());
            text.push_str(unit);
            left %= factor;
        }
    }
    if text.is_empty() { "0s".into() } else { text }
}

/// Serde for a [`Duration`] field in Prometheus' notation: `#[serde(with = "time::duration")]`.
pub mod duration {
    use super::{
        Deserialize, Deserializer, Duration, Serializer, de, format_duration, parse_duration,
    };

    /// Writes `1m30s`.
    pub fn serialize<S: Serializer>(span: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&format_duration(*span))
    }

    /// Reads `1m30s`.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        let text = String::deserialize(from)?;
        parse_duration(&text).map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_use_prometheus_notation() {
        for (text, millis) in
            [("90s", 90_000), ("1h30m", 5_400_000), ("5ms", 5), ("1d2h", 93_600_000)]
        {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
            assert_eq!(
                parse_duration(&format_duration(Duration::from_millis(millis)))
                    .unwrap()
                    .as_millis(),
                u128::from(millis)
            );
        }
        for text in ["", "5", "s", "1.5s", "1 s", "-1s", "3000000"] {
            assert_eq!(parse_duration(text), Err(DurationError::Syntax(text.into())), "{text}");
        }
    }

    #[test]
    fn overlong_duration_error_names_limit() {
        assert_eq!(parse_duration("3650d"), Ok(DURATION_MAX));
        for text in ["3650d1ms", "9999999d", "99999999999999999999s", "9999999999999999w"] {
            let error = parse_duration(text).unwrap_err();
            assert_eq!(error, DurationError::TooLong(text.into()));
            assert!(error.to_string().contains("longer than 3650d"), "{error}");
        }
    }

    #[test]
    fn since_is_duration_or_time() {
        assert_eq!(parse_since("1m", Time(61_000)), Ok(Time(1000)));
        assert_eq!(parse_since("1970-01-01T00:00:02Z", Time(61_000)), Ok(Time(2000)));
        assert_eq!(parse_since("30", Time(0)), Err(SinceError::Syntax("30".into())));
    }

    #[test]
    fn extreme_times_round_trip() {
        assert_eq!(Time::MAX.0, jiff::Timestamp::MAX.as_second() * 1000);
        let now = Time(1_795_000_000_000);
        for time in [Time::MIN, Time::MAX, now.after(Duration::MAX), now.after(DURATION_MAX)] {
            assert_eq!(time.to_string().parse(), Ok(time));
        }
        assert!("-000001-12-31T00:00:00Z".parse::<Time>().is_err());
    }

    #[test]
    fn parsing_yields_utc_milliseconds() {
        let time: Time = "2026-11-21T04:33:52.240999999+01:00".parse().unwrap();
        assert_eq!(time.to_string(), "2026-11-21T03:33:52.240Z");
        assert!("0001-01-01T00:00:00Z".parse::<Time>().is_ok());
    }
}

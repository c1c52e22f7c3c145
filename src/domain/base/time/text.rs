//! A fast path for formatting and parsing the common timestamp format. Every alert in a webhook has timestamps, and
//! startup reads millions.
//!
//! Callers fall back to jiff for other formats.

use super::Time;

/// The length of a timestamp such as `2026-11-21T03:33:52.240Z`.
pub(super) const TIMESTAMP_LENGTH: usize = 24;

const DAY_MS: i64 = 86_400_000;

/// The times that the fast path handles, in milliseconds since the epoch: from the year 0 to shortly before the year
/// 10,000. jiff can parse all of them too.
const FAST_PATH_RANGE: std::ops::Range<i64> = -62_167_219_200_000..253_402_207_200_000;

/// Formats a time, or returns `None` if it is outside `FAST_PATH_RANGE`.
pub(super) fn format_timestamp(time: Time) -> Option<[u8; TIMESTAMP_LENGTH]> {
    if !FAST_PATH_RANGE.contains(&time.0) {
        return None;
    }
    let (days, ms) = (time.0.div_euclid(DAY_MS), time.0.rem_euclid(DAY_MS));
    let (year, month, day) = date_from_days(days);
    let mut text = *b"0000-00-00T00:00:00.000Z";
    write_digits(&mut text[0..4], year);
    write_digits(&mut text[5..7], month);
    write_digits(&mut text[8..10], day);
    write_digits(&mut text[11..13], ms / 3_600_000);
    write_digits(&mut text[14..16], ms / 60_000 % 60);
    write_digits(&mut text[17..19], ms / 1000 % 60);
    write_digits(&mut text[20..23], ms % 1000);
    Some(text)
}

#[inline]
fn write_digits(to: &mut [u8], number: i64) {
    let mut number = u16::try_from(number).unwrap_or(0);
    for digit in to.iter_mut().rev() {
        *digit = b'0' + u8::try_from(number % 10).unwrap_or(0);
        number /= 10;
    }
}

/// Parses a timestamp. Returns `None` for another format or an invalid date.
pub(super) fn parse_timestamp(text: &[u8]) -> Option<Time> {
    const TIMESTAMP_TEMPLATE: &[u8; TIMESTAMP_LENGTH] = b"0000-00-00T00:00:00.000Z";
    let fits = |(byte, form): (&u8, &u8)| {
        if *form == b'0' { byte.is_ascii_digit() } else { byte == form }
    };
    let text: &[u8; TIMESTAMP_LENGTH] = text.try_into().ok()?;
    if !text.iter().zip(TIMESTAMP_TEMPLATE).fold(true, |all, one| all & fits(one)) {
        return None;
    }
    let number = |at: usize, digits: usize| {
        text[at..at + digits].iter().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'))
    };
    let (year, month, day) = (number(0, 4), number(5, 2), number(8, 2));
    let (hour, minute, second) = (number(11, 2), number(14, 2), number(17, 2));
    let days = days_from_date(year, month, day);
    // A nonexistent date, such as 30 February, changes when it is converted to days and back.
    let is_date = (1..=12).contains(&month)
        && ((1..=28).contains(&day) || date_from_days(days) == (year, month, day));
    let is_time = hour < 24 && minute < 60 && second < 60;
    let seconds = (hour * 60 + minute) * 60 + second;
    let ms = days * DAY_MS + seconds * 1000 + number(20, 3);
    (is_date && is_time && FAST_PATH_RANGE.contains(&ms)).then_some(Time(ms))
}

// Both conversions use years that start in March, so that the leap day comes last. Every era of 400 years has 146,097
// days, and the Unix epoch is 719,468 days after 1 March of the year 0.

/// Converts days since the epoch to `(year, month, day)`.
fn date_from_days(days: i64) -> (i64, i64, i64) {
    let days = days + 719_468;
    let (era, day_of_era) = (days.div_euclid(146_097), days.rem_euclid(146_097));
    let year = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month + 2) / 5 + 1;
    let (month, year_carry) = if month < 10 { (month + 3, 0) } else { (month - 9, 1) };
    (era * 400 + year + year_carry, month, day)
}

/// Converts a date to days since the epoch.
fn days_from_date(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let (era, year_of_era) = (year.div_euclid(400), year.rem_euclid(400));
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse_with_jiff(text: &str) -> Option<Time> {
        text.parse::<jiff::Timestamp>().ok().map(|at| Time(at.as_millisecond()))
    }

    fn assert_round_trip(time: Time) {
        let text = format!("{:.3}", jiff::Timestamp::from_millisecond(time.0).unwrap());
        assert_eq!(format_timestamp(time).unwrap(), text.as_bytes());
        assert_eq!(parse_timestamp(text.as_bytes()), Some(time), "{text}");
    }

    #[test]
    fn year_and_range_boundaries_round_trip() {
        for year in ["0000", "0001", "1970", "1999", "2000", "2024", "2100", "9998"] {
            for end in ["01-01T00:00:00.000Z", "02-28T23:59:59.999Z", "12-31T23:59:59.999Z"] {
                let text = format!("{year}-{end}");
                let time = parse_with_jiff(&text).unwrap();
                assert_eq!(parse_timestamp(text.as_bytes()), Some(time), "{text}");
                assert_round_trip(time);
                assert_round_trip(time.after(std::time::Duration::from_millis(1)));
            }
        }
        assert_round_trip(Time(FAST_PATH_RANGE.start));
        assert_round_trip(Time(FAST_PATH_RANGE.end - 1));
        assert_eq!(
            (
                format_timestamp(Time(FAST_PATH_RANGE.start - 1)),
                format_timestamp(Time(FAST_PATH_RANGE.end))
            ),
            (None, None)
        );
    }

    #[test]
    fn other_formats_fall_back_to_jiff() {
        let read = |text: &str| serde_json::from_str::<Time>(&format!("{text:?}"));
        assert_eq!(
            read("2026-11-24T11:00:00+01:00").unwrap().to_string(),
            "2026-11-24T10:00:00.000Z"
        );
        for wrong in ["2026-02-30T00:00:00.000Z", "2026-13-01T00:00:00.000Z", "yesterday", ""] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn formatting_matches_jiff(ms in FAST_PATH_RANGE) {
            assert_round_trip(Time(ms));
        }

        #[test]
        fn parsing_matches_jiff(
            year in 0..10_000, month in 0..15, day in 0..35, hour in 0..26, minute in 0..62,
        ) {
            let text = format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:07.089Z");
            prop_assert_eq!(text.parse().ok(), parse_with_jiff(&text));
        }
    }
}

//! Reads maintenance windows, as `{from, to}` or in the format of Alertmanager's `time_intervals`.

use std::ops::{Range, RangeInclusive};

use jiff::tz::TimeZone;

use quorate_domain::{
    base::time::Time,
    maintenance::{MINUTES_PER_DAY, RecurringWindow, Window},
    rules::{
        codes,
        form::ValueSchema,
        keys::{
            Keys as _,
            forms::{Either, Form as _, INTEGER, NonEmpty, Parsed, TEXT, parsed},
            keys,
        },
        yaml::{
            Node,
            read::{DiagnosticSink, first_line_span, list, text},
        },
    },
};

const WEEKDAYS: [&str; 7] =
    ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// A key that holds ranges: its name, the parser for one bound, and an example for error messages.
struct CalendarField(&'static str, fn(&str) -> Option<i16>, &'static str);

const CALENDAR_FIELDS: [CalendarField; 4] = [
    CalendarField(
        "weekdays",
        |word| index_of_name(&WEEKDAYS, word),
        "`monday:friday`; the week starts on Sunday",
    ),
    CalendarField(
        "days_of_month",
        |word| parse_in_range(word, -31..=31).filter(|day| *day != 0),
        "`1:5`, or `-3:-1` for the last three",
    ),
    CalendarField(
        "months",
        |word| {
            index_of_name(&MONTHS, word).map(|at| at + 1).or_else(|| parse_in_range(word, 1..=12))
        },
        "`january:march` or `1:3`",
    ),
    CalendarField("years", |word| parse_in_range(word, 1970..=9999), "`2027:2028`"),
];

fn index_of_name(words: &[&str], word: &str) -> Option<i16> {
    words.iter().position(|known| known.eq_ignore_ascii_case(word))?.try_into().ok()
}

fn parse_in_range(word: &str, bounds: RangeInclusive<i16>) -> Option<i16> {
    word.parse().ok().filter(|number| bounds.contains(number))
}

pub(super) const WINDOW: Parsed<Window, fn() -> ValueSchema> =
    parsed(|| Either(PeriodKeys::schema, IntervalKeys::schema).schema(), read_window);

const RANGES: NonEmpty<Either<Parsed<String>, ValueSchema>> = NonEmpty(Either(TEXT, INTEGER));

keys! {
    struct PeriodKeys {
        /// The start of the window, such as `2027-01-09T22:00:00+01:00`.
        from: Option<Time> = required(parsed(TEXT, read_time));
        /// The end of the window.
        to: Option<Time> = required(parsed(TEXT, read_time));
    }

    struct IntervalKeys<'n> {
        /// Time ranges within a day. Defaults to the whole day.
        times: Option<&'n Node> = optional(NonEmpty(TimeOfDayKeys::schema));
        /// Days of the week, such as `saturday` or `monday:friday`. The week starts on Sunday.
        weekdays: Option<&'n Node> = optional(NonEmpty(TEXT));
        /// Days of the month, such as `1:5`, or `-3:-1` for the last three.
        days_of_month: Option<&'n Node> = optional(RANGES);
        /// Months, such as `january:march` or `1:3`.
        months: Option<&'n Node> = optional(RANGES);
        /// Years, such as `2027:2028`.
        years: Option<&'n Node> = optional(RANGES);
        /// The time zone, such as `Europe/Berlin` or `Local`.
        location: Option<TimeZone> = optional(parsed(TEXT, read_time_zone)).documented_default("UTC");
    }

    struct TimeOfDayKeys {
        /// The start time, such as `09:30`.
        start_time: Option<i16> = required(parsed(TEXT, read_minute_of_day));
        /// The end time on the same day, up to `24:00`.
        end_time: Option<i16> = required(parsed(TEXT, read_minute_of_day));
    }
}

fn read_window(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Window> {
    if node.get("from").is_none() && node.get("to").is_none() {
        return Some(Window::Recurring(Box::new(read_interval(node, sink)?)));
    }
    let PeriodKeys { from, to } = PeriodKeys::read(node, sink)?;
    require_nonempty_range(from?..to?, node, "swap `from` and `to`", sink).map(Window::Once)
}

fn require_nonempty_range<T: Ord>(
    span: Range<T>,
    at: &Node,
    help: &str,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Range<T>> {
    if span.is_empty() {
        let message = "the end of this range must be after its start";
        sink.add_help(&codes::OUT_OF_RANGE, &first_line_span(sink.text(), &at.span), message, help);
        return None;
    }
    Some(span)
}

fn read_time(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Time> {
    let time = text(node, sink)?.parse::<Time>();
    time.map_err(|error| sink.add(&codes::BAD_UNIT, &node.span, error.to_string())).ok()
}

/// The items of a list. An empty list is an error, because it looks like "never" but would mean "always".
fn read_nonempty_list<'n>(node: Option<&'n Node>, sink: &mut DiagnosticSink<'_>) -> &'n [Node] {
    let Some((node, items)) = node.and_then(|node| Some((node, list(node, sink)?))) else {
        return &[];
    };
    if items.is_empty() {
        let help = "add at least one value, or remove the key to match all values";
        sink.add_help(&codes::OUT_OF_RANGE, &node.span, "the list is empty", help);
    }
    items
}

fn read_interval(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<RecurringWindow> {
    let (errors, span) = (sink.error_count(), first_line_span(sink.text(), &node.span));
    let keys = IntervalKeys::read(node, sink)?;
    let times = read_nonempty_list(keys.times, sink).iter();
    let times: Vec<_> = times.filter_map(|item| read_minute_range(item, sink)).collect();
    let lists = [keys.weekdays, keys.days_of_month, keys.months, keys.years];
    let ranges: [Vec<_>; 4] = std::array::from_fn(|index| {
        let all = read_nonempty_list(lists[index], sink).iter();
        all.filter_map(|item| read_calendar_range(item, &CALENDAR_FIELDS[index], sink)).collect()
    });
    if times.is_empty() && ranges.iter().all(Vec::is_empty) && sink.error_count() == errors {
        let help = "set `from` and `to`, or `times` or `weekdays`; to disable repairs permanently, use `mode: observe`";
        sink.add_help(&codes::MISSING_KEY, &span, "this window would never end", help);
    }
    let [weekdays, days_of_month, months, years] = ranges;
    // The default must not be looked up, because the machine may have no time zone database.
    let location = keys.location.unwrap_or(TimeZone::UTC);
    Some(RecurringWindow { times, weekdays, days_of_month, months, years, location })
}

fn read_minute_range(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Range<i16>> {
    let keys = TimeOfDayKeys::read(node, sink)?;
    let help = "to cross midnight, use two ranges: until 24:00 and from 00:00";
    require_nonempty_range(keys.start_time?..keys.end_time?, node, help, sink)
}

fn read_minute_of_day(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<i16> {
    let got = text(node, sink)?;
    let minute = got.split_once(':').and_then(|(hour, minute)| {
        Some(parse_in_range(hour, 0..=24)? * 60 + parse_in_range(minute, 0..=59)?)
            .filter(|all| *all <= MINUTES_PER_DAY)
    });
    if minute.is_none() {
        let message = format!("`{got}` is not a time of day");
        sink.add_help(&codes::BAD_UNIT, &node.span, message, "use HH:MM, from 00:00 to 24:00");
    }
    minute
}

fn read_calendar_range(
    node: &Node,
    unit: &CalendarField,
    sink: &mut DiagnosticSink<'_>,
) -> Option<RangeInclusive<i16>> {
    let CalendarField(key, end, example) = unit;
    // For a YAML number, use its source text.
    let got = node.as_str().or_else(|| sink.text().get(node.span.clone())).unwrap_or_default();
    let (first, last) = got.split_once(':').unwrap_or((got, got));
    // `20:-1` runs forward to the month's end, `-3:5` does not
    let range = end(first).zip(end(last)).filter(|(a, b)| (*a < 0, *a) <= (*b < 0, *b));
    if range.is_none() {
        let message = format!("expected a value or an ascending range for `{key}`");
        let at = first_line_span(sink.text(), &node.span);
        sink.add_help(&codes::BAD_UNIT, &at, message, format!("for example, {example}"));
    }
    range.map(|(first, last)| first..=last)
}

fn read_time_zone(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<TimeZone> {
    let name = text(node, sink)?;
    let zone = if name == "Local" { TimeZone::try_system() } else { TimeZone::get(name) };
    if zone.is_err() {
        let message = format!("time zone `{name}` was not found on this machine");
        let help = "use a name such as Europe/Berlin or UTC, and check that the tzdata package is installed";
        sink.add_help(&codes::NOT_A_WORD, &node.span, message, help);
    }
    zone.ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::files;
    use quorate_domain::maintenance::current_window_end;
    use quorate_domain::rules::keys::forms::List;

    fn parse_windows(text: &str) -> (Vec<Window>, Vec<(&'static str, usize)>) {
        let mut sink = DiagnosticSink::new("windows.yaml", text);
        let root = files::parse_single_document(&mut sink, "windows").unwrap();
        let windows = List(WINDOW).read(&root, &mut sink).unwrap();
        (windows, sink.finish().iter().map(|found| (found.id, found.column)).collect())
    }

    /// Asserts, for each `(now, end)` in 2027 UTC, when the active window ends. An empty `end` means that none is
    /// active.
    #[track_caller]
    fn assert_window_ends(text: &str, cases: &[(&str, &str)]) {
        let (windows, found) = parse_windows(text);
        assert_eq!(found, []);
        let at = |time: &str| format!("2027-{time}Z").parse::<Time>().ok();
        for (now, end) in cases {
            assert_eq!(current_window_end(&windows, at(now).unwrap()), at(end), "at {now}");
        }
    }

    #[test]
    fn windows_are_half_open_and_merge() {
        assert_window_ends(
            "[{from: 2027-01-15T09:00:00+01:00, to: 2027-01-16T00:00:00Z}, {weekdays: [Saturday, sunday]}]",
            &[
                ("01-15T07:59:59.999", ""),
                ("01-15T08:00:00", "01-18T00:00:00"),
                ("01-17T23:59:59.999", "01-18T00:00:00"),
                ("01-18T00:00:00", ""),
            ],
        );
        assert_window_ends(
            "[{days_of_month: ['-2:-1', 1], months: ['february:3'], years: [2027]}]",
            &[("02-26T12:00:00", ""), ("02-27T12:00:00", "03-02T00:00:00"), ("04-01T12:00:00", "")],
        );
        assert_window_ends("[{years: ['2025:2026']}]", &[("02-27T12:00:00", "")]);
    }

    #[test]
    fn windows_follow_daylight_saving_time() {
        assert_window_ends(
            "[{times: [{start_time: '01:00', end_time: '02:30'}], location: Europe/Berlin}]",
            &[
                ("01-15T00:10:07.5", "01-15T01:30:00"),
                ("01-15T01:30:00", ""),
                ("07-14T23:10:00", "07-15T00:30:00"),
                ("03-28T00:10:00", "03-28T01:00:00"),
                ("10-30T23:10:00", "10-31T00:30:00"),
                ("10-31T00:45:00", ""),
                ("10-31T01:10:00", "10-31T01:30:00"),
            ],
        );
    }

    #[test]
    fn invalid_windows_are_rejected_with_position() {
        for (text, id, column) in [
            ("[{}]", "Q102", 2),
            ("[{location: UTC}]", "Q102", 2),
            ("[{from: 2027-01-15T09:00:00Z}]", "Q102", 2),
            ("[{from: 2027-01-15T09:00:00, to: 2027-01-16T09:00:00Z}]", "Q106", 9),
            ("[{from: 2027-01-17T09:00:00Z, to: 2027-01-16T09:00:00Z}]", "Q107", 2),
            ("[{weekdays: []}]", "Q107", 13),
            ("[{weekday: [monday]}]", "Q101", 3),
            ("[{weekdays: ['saturday:sunday']}]", "Q106", 14),
            ("[{days_of_month: ['-3:5']}]", "Q106", 19),
            ("[{months: [13]}]", "Q106", 12),
            ("[{times: [{start_time: '22:00', end_time: '02:00'}]}]", "Q107", 11),
            ("[{times: [{start_time: '24:01', end_time: '02:00'}]}]", "Q106", 24),
            ("[{years: [2027], location: Europe/Atlantis}]", "Q104", 28),
        ] {
            assert_eq!(parse_windows(text).1, [(id, column)], "{text}");
        }
    }
}

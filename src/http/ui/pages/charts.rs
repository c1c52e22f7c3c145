//! The charts of the history page, as SVG.
//!
//! A chart's coordinates are in the units of its data, and the browser stretches them to the available space. All text
//! is therefore HTML, outside the SVG.

use maud::{Markup, html};

use crate::ui::widgets::{card, format_seconds, table, timestamp};
use quorate_domain::base::text;
use quorate_explain::period::{IncidentStats, IntervalStats, OUTCOME_HEADINGS, PeriodReport};

/// The CSS class of each outcome, in the order of [`OUTCOME_HEADINGS`].
const OUTCOME_CLASSES: [&str; 7] =
    ["repaired", "by-itself", "escalated", "abandoned", "unconfirmed", "linked", "open"];

/// The horizontal space of a column. The column itself leaves one unit free on each side.
const COLUMN_PITCH: usize = 10;

/// The parts of a stacked bar, each with its CSS class and its size.
type Segments = Vec<(&'static str, u64)>;

pub(super) fn render_charts(report: &PeriodReport) -> Markup {
    let interval = match report.interval_seconds / 3600 {
        1 => "hour".to_owned(),
        24 => "day".to_owned(),
        hours => format!("{} days", hours / 24),
    };
    let stats = || report.intervals.iter().map(|one| &one.incidents);
    let busiest = stats().map(|one| one.total).max().unwrap_or(0);
    let slowest = stats().map(median_seconds).max().unwrap_or(0);
    let incidents = html! {
        @let caption = format!("Incidents per {interval} (highest: {busiest})");
        (column_chart(report, &caption, u64::from(busiest), outcome_segments))
        (legend(&report.incidents))
        details { summary { "Show as a table" } (intervals_table(report)) }
    };
    let medians = html! {
        @if report.incidents.time_to_repair.is_none() {
            p.muted { "No incident of this period was repaired." }
        } @else {
            @let caption = format!("Median per {interval} (highest: {})", format_seconds(slowest));
            (column_chart(report, &caption, slowest, median_segment))
        }
    };
    html! {
        (card("Incidents over time", incidents))
        div.halves { (card("Most frequent causes", cause_bars(report))) (card("Time to repair", medians)) }
    }
}

fn median_seconds(stats: &IncidentStats) -> u64 {
    stats.time_to_repair.map_or(0, |times| times.median_seconds)
}

fn median_segment(stats: &IncidentStats) -> Segments {
    vec![("repaired", median_seconds(stats))]
}

fn outcome_segments(stats: &IncidentStats) -> Segments {
    OUTCOME_CLASSES.into_iter().zip(stats.by_outcome().map(u64::from)).collect()
}

fn unlinked_segments(stats: &IncidentStats) -> Segments {
    outcome_segments(stats).into_iter().filter(|(class, _)| *class != "linked").collect()
}

/// The class, offset and size of each segment that is not empty.
fn stack(segments: Segments) -> Vec<(&'static str, u64, u64)> {
    let (mut stacked, mut offset) = (Vec::new(), 0);
    for (class, size) in segments.into_iter().filter(|(_, size)| *size > 0) {
        stacked.push((class, offset, size));
        offset += size;
    }
    stacked
}

/// One stacked column for each interval. `top` is the height of the highest.
fn column_chart(
    report: &PeriodReport,
    caption: &str,
    top: u64,
    segments: fn(&IncidentStats) -> Segments,
) -> Markup {
    let view_box = format!("0 0 {} {}", report.intervals.len() * COLUMN_PITCH, top.max(1));
    let (start, width) = (report.intervals.first().map(|one| one.from), COLUMN_PITCH - 2);
    html! {
        figure.chart {
            figcaption { (caption) }
            svg role="img" aria-label=(caption) viewBox=(view_box) preserveAspectRatio="none" {
                @for (index, interval) in report.intervals.iter().enumerate() {
                    g {
                        title { (describe_interval(interval)) }
                        @for (class, offset, size) in stack(segments(&interval.incidents)) {
                            rect class=(class) x=(index * COLUMN_PITCH + 1) width=(width)
                                y=(top - offset - size) height=(size) {}
                        }
                    }
                }
            }
            // The browser adds the local time after each `time`, so each end needs an element of its own.
            div.ends { span { (timestamp(start.unwrap_or(report.from))) } span { (timestamp(report.until)) } }
        }
    }
}

/// The tooltip of a column.
fn describe_interval(interval: &IntervalStats) -> String {
    let stats = &interval.incidents;
    let median = stats.time_to_repair.map_or(String::new(), |times| {
        format!(" in a median of {}", format_seconds(times.median_seconds))
    });
    let (from, incidents) = (text::time(interval.from), text::count(stats.total, "incident"));
    format!("From {from}: {incidents}, {} repaired{median}", stats.repaired)
}

fn legend(stats: &IncidentStats) -> Markup {
    let entries = OUTCOME_HEADINGS.into_iter().zip(outcome_segments(stats));
    html! {
        ul.legend {
            @for (name, (class, count)) in entries {
                @if count > 0 { li class=(class) { (name) ": " (count) } }
            }
        }
    }
}

/// The values of both column charts, for readers who cannot use a tooltip.
fn intervals_table(report: &PeriodReport) -> Markup {
    let rows = report.intervals.iter().filter(|one| one.incidents.total > 0).map(|one| {
        let [median, ..] = one.incidents.describe_repair_times();
        let counts = OUTCOME_HEADINGS.into_iter().zip(one.incidents.by_outcome());
        let outcomes: Vec<_> = counts
            .filter(|(_, count)| *count > 0)
            .map(|(name, count)| format!("{name}: {count}"))
            .collect();
        [
            timestamp(one.from),
            html! { (one.incidents.total) },
            html! { (outcomes.join(", ")) },
            html! { (median) },
        ]
    });
    table(["From", "Incidents", "Outcomes", "Median time to repair"], rows)
}

/// One stacked bar for each of the most frequent causes, without linked incidents. The table of causes has them all.
fn cause_bars(report: &PeriodReport) -> Markup {
    const BARS_MAX: usize = 6;
    let longest = report.causes.first().map_or(1, |cause| cause.incidents.unlinked());
    let causes = report.causes.iter().filter(|cause| cause.incidents.unlinked() > 0);
    let view_box = format!("0 0 {longest} 1");
    html! {
        ul.bars {
            @for cause in causes.take(BARS_MAX) {
                li {
                    span.wrap { (cause.response.as_str()) } " " span.muted { (cause.incidents.unlinked()) }
                    svg aria-hidden="true" viewBox=(view_box) preserveAspectRatio="none" {
                        @for (class, offset, size) in stack(unlinked_segments(&cause.incidents)) {
                            rect class=(class) x=(offset) width=(size) y="0" height="1" {}
                        }
                    }
                }
            }
        }
    }
}

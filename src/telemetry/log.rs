//! Logs to stderr, as text or as JSON lines.
//!
//! The caller passes in the log filter, which is not read from the environment here. Each event is logged once, where
//! it is handled.
//!
//! An event is always exactly one line. Labels, names and messages come from outside, and a line break in one could
//! forge a log line. Such characters are therefore escaped in every event, in both formats.

mod outlet;

use std::{
    fmt::{self, Debug},
    io::{self, IsTerminal, Write},
    sync::Mutex,
};

use tracing::{Subscriber, field::Field};
use tracing_subscriber::{
    EnvFilter,
    field::MakeExt,
    fmt::{
        MakeWriter,
        format::{Writer, debug_fn},
        time::FormatTime,
    },
    util::SubscriberInitExt,
};

use self::outlet::BackgroundLogWriter;

const DROPPED_LINES_MESSAGE: &str =
    "log lines were dropped because stderr was blocked for too long";

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Why logging could not be initialized.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The log filter is invalid.
    #[error("{filter:?} is not a log filter (examples: `info`, `quorate=debug,info`)")]
    Filter {
        /// The filter that was given.
        filter: String,
        /// The parse error.
        #[source]
        source: tracing_subscriber::filter::ParseError,
    },
    /// A global subscriber is already set.
    #[error("logging is already initialized")]
    Again,
}

/// Sets up the process's logs; `filter` as in `RUST_LOG` (`info`, `quorate=debug,info`).
pub fn init(format: Format, filter: &str) -> Result<(), LogError> {
    let wants_colour = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let ansi = wants_colour && io::stderr().is_terminal();
    let gap: fn(u64) -> String = match format {
        Format::Text => |count| format!("WARN {DROPPED_LINES_MESSAGE} lines={count}\n"),
        Format::Json => |count| {
            format!(
                "{{\"level\":\"WARN\",\"message\":\"{DROPPED_LINES_MESSAGE}\",\"lines\":{count}}}\n"
            )
        },
    };
    let lines =
        subscriber(format, filter, ansi, Mutex::new(BackgroundLogWriter::new(io::stderr(), gap)))?;
    lines.try_init().map_err(|_| LogError::Again)
}

/// Builds a subscriber that writes events as lines to `to`.
pub fn subscriber<W>(
    format: Format,
    filter: &str,
    ansi: bool,
    to: W,
) -> Result<Box<dyn Subscriber + Send + Sync>, LogError>
where
    W: for<'w> MakeWriter<'w> + Send + Sync + 'static,
{
    let parsed = EnvFilter::builder().parse(filter);
    let parsed = parsed.map_err(|source| LogError::Filter { filter: filter.into(), source })?;
    let lines = tracing_subscriber::fmt().with_env_filter(parsed).with_timer(MillisTimestampFormat);
    Ok(match format {
        Format::Text => {
            let lines = lines.with_ansi(ansi).fmt_fields(debug_fn(format_field).delimited(" "));
            Box::new(lines.with_writer(to).finish())
        }
        Format::Json => {
            let lines = lines.json().flatten_event(true).with_writer(JsonEscapingWriter(to));
            Box::new(lines.finish())
        }
    })
}

/// Writes one field of a text log line as `name=value`. For the `message` field, it writes only the value.
fn format_field(to: &mut Writer<'_>, field: &Field, value: &dyn Debug) -> fmt::Result {
    use fmt::Write;
    if field.name() != "message" {
        write!(to, "{}=", field.name())?;
    }
    write!(EscapingLogWriter(to), "{value:?}")
}

/// Whether a character could end a line, change the text direction or control a terminal.
pub fn needs_escaping_in_log(c: char) -> bool {
    let turns = ['\u{200e}'..='\u{200f}', '\u{202a}'..='\u{202e}', '\u{2066}'..='\u{2069}'];
    let ends = matches!(c, '\u{2028}' | '\u{2029}');
    c.is_control() || ends || turns.iter().any(|range| range.contains(&c))
}

/// A writer that escapes harmful characters.
struct EscapingLogWriter<W>(W);

impl<W: fmt::Write> fmt::Write for EscapingLogWriter<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut rest = text;
        while let Some(at) = rest.find(needs_escaping_in_log) {
            let (plain, from) = rest.split_at(at);
            self.0.write_str(plain)?;
            let mut chars = from.chars();
            if let Some(c) = chars.next() {
                write!(self.0, "{}", c.escape_default())?;
            }
            rest = chars.as_str();
        }
        self.0.write_str(rest)
    }
}

/// A writer that escapes harmful non-ASCII characters in a JSON line. The JSON formatter already escapes ASCII ones.
/// The others occur only inside strings, where an escape does not change the value.
#[derive(Debug)]
struct JsonEscapingWriter<W>(W);

impl<'w, W: MakeWriter<'w>> MakeWriter<'w> for JsonEscapingWriter<W> {
    type Writer = JsonEscapingWriter<W::Writer>;

    fn make_writer(&'w self) -> Self::Writer {
        JsonEscapingWriter(self.0.make_writer())
    }
}

impl<W: Write> Write for JsonEscapingWriter<W> {
    /// Relies on the formatter writing each line in one call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match std::str::from_utf8(line) {
            Ok(text) if text.chars().any(|c| !c.is_ascii() && needs_escaping_in_log(c)) => {
                let mut safe = String::with_capacity(line.len() + 8);
                for c in text.chars() {
                    if !c.is_ascii() && needs_escaping_in_log(c) {
                        let escape = format!("\\u{:04x}", u32::from(c));
                        safe.push_str(&escape);
                    } else {
                        safe.push(c);
                    }
                }
                self.0.write_all(safe.as_bytes())?;
            }
            _ => self.0.write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// RFC 3339 UTC with milliseconds, as everywhere else.
struct MillisTimestampFormat;

impl FormatTime for MillisTimestampFormat {
    fn format_time(&self, w: &mut Writer<'_>) -> fmt::Result {
        write!(w, "{:.3}", jiff::Timestamp::now())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use quorate_domain::alert::labels::Labels;

    /// Formats an event that has hostile text in every field, with the real subscriber.
    fn log_hostile_event(format: Format, ansi: bool) -> String {
        #[derive(Clone, Default)]
        struct CapturedLogBuffer(Arc<Mutex<Vec<u8>>>);
        impl Write for CapturedLogBuffer {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                self.0.lock().unwrap().write(bytes)
            }

            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        const LOG_INJECTION_TEXT: &str =
            "x\n2026-11-21T03:33:52.240Z ERROR forged\r\u{1b}[2J\u{85}\u{2028}\u{202e}é";
        let kept = CapturedLogBuffer::default();
        let to = kept.clone();
        let lines = subscriber(format, "info", ansi, move || to.clone()).unwrap();
        tracing::subscriber::with_default(lines, || {
            let labels = Labels::new([(LOG_INJECTION_TEXT, LOG_INJECTION_TEXT), ("a", "b")]);
            let error = io::Error::other(LOG_INJECTION_TEXT);
            tracing::warn!(alert = %labels, error = %error, run.id = LOG_INJECTION_TEXT, debug = ?LOG_INJECTION_TEXT, n = 3,
                "refused: {LOG_INJECTION_TEXT}");
        });
        String::from_utf8(kept.0.lock().unwrap().clone()).unwrap()
    }

    #[test]
    fn text_event_is_one_line() {
        let text = log_hostile_event(Format::Text, false);
        assert_eq!(text.lines().count(), 1, "{text:?}");
        let line = text.strip_suffix('\n').unwrap();
        assert!(!line.contains(needs_escaping_in_log), "{line:?}");
        assert!(line.contains("refused: x\\n2026-11-21T03:33:52.240Z ERROR forged\\r\\u{1b}[2J"));
        assert!(line.contains("alert={a=\"b\", x\\n") && line.contains(" n=3"), "{line}");
        assert!(line.contains(" run.id=\"x\\n") && line.contains('é'), "{line}");
    }

    #[test]
    fn fields_cannot_inject_ansi_codes() {
        let text = log_hostile_event(Format::Text, true);
        let plain = text.replace("\u{1b}[", "").len();
        assert!(plain < text.len(), "a terminal gets colours: {text:?}");
        assert_eq!((text.lines().count(), text.contains("\u{1b}[2J")), (1, false), "{text:?}");
    }

    #[test]
    fn json_event_is_one_line() {
        let text = log_hostile_event(Format::Json, false);
        assert_eq!(text.lines().count(), 1, "{text:?}");
        assert!(!text.strip_suffix('\n').unwrap().contains(needs_escaping_in_log), "{text:?}");
        let json: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert!(json["message"].as_str().unwrap().ends_with("\u{2028}\u{202e}é"), "{json}");
        assert_eq!(json["n"], 3);
    }

    #[test]
    fn filter_matches_crate_prefix() {
        for (filter, expected) in
            [("quorate_engine=debug", true), ("quorate=debug", true), ("quorate_http=debug", false)]
        {
            let lines = subscriber(Format::Text, filter, false, io::sink).unwrap();
            let is_logged =
                || tracing::enabled!(target: "quorate_engine::shell", tracing::Level::DEBUG);
            assert_eq!(tracing::subscriber::with_default(lines, is_logged), expected, "{filter}");
        }
    }

    #[test]
    fn error_quotes_invalid_filter() {
        let error = init(Format::Json, "quorate=loud").unwrap_err();
        assert!(error.to_string().starts_with("\"quorate=loud\" is not a log filter"), "{error}");
    }

    #[test]
    fn times_have_milliseconds() {
        let mut text = String::new();
        MillisTimestampFormat.format_time(&mut Writer::new(&mut text)).unwrap();
        assert!(text.len() == "2026-11-21T03:33:52.240Z".len() && text.ends_with('Z'), "{text}");
    }
}

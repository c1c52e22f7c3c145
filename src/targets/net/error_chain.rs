//! Formats an error together with its causes.

use std::error::Error;

/// Joins the messages of an error and its sources.
pub(crate) fn format_error_chain(error: &(dyn Error + 'static)) -> String {
    append_causes(error.to_string(), error)
}

/// Appends the messages of an error's sources to `text`. A source that the text already quotes is left out.
pub(crate) fn append_causes(mut text: String, error: &(dyn Error + 'static)) -> String {
    let mut source = error.source();
    while let Some(inner) = source {
        let more = inner.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        source = inner.source();
    }
    text
}

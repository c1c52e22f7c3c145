//! The URLs that a sender delivers with an alert.
//!
//! They are stored among the alert's annotations, under reserved names, so they have the same lifetime, memory limit and
//! row format. Rules do not see them.

use super::labels::Labels;

const EXTERNAL_URL: &str = "__external_url__";
const GENERATOR_URL: &str = "__generator_url__";
const SILENCE_URL: &str = "__silence_url__";

/// The longest URL that is kept. A generator URL contains the alerting rule's whole expression.
const URL_BYTES_MAX: usize = 2 << 10;

/// An alert's URLs, as they were sent. A missing one is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AlertLinks<'a> {
    /// The address of the Alertmanager that sent the alert.
    pub external_url: &'a str,
    /// The graph of the alert's expression.
    pub generator_url: &'a str,
    /// The form that silences the alert. Only Grafana sends it.
    pub silence_url: &'a str,
}

impl<'a> AlertLinks<'a> {
    /// Reads the URLs from an alert's stored annotations.
    pub fn from_annotations(stored: &'a Labels) -> Self {
        Self {
            external_url: stored.get(EXTERNAL_URL),
            generator_url: stored.get(GENERATOR_URL),
            silence_url: stored.get(SILENCE_URL),
        }
    }

    /// Adds the URLs to an alert's annotations. One that is too long is left out.
    pub fn add_to(self, annotations: &mut Option<Labels>) {
        let urls = [
            (EXTERNAL_URL, self.external_url),
            (GENERATOR_URL, self.generator_url),
            (SILENCE_URL, self.silence_url),
        ];
        let fits = |url: &str| (1..=URL_BYTES_MAX).contains(&url.len());
        if urls.iter().any(|(_, url)| fits(url)) {
            let sent = annotations.take().unwrap_or_default();
            let kept = urls.into_iter().filter(|(_, url)| fits(url));
            *annotations = Some(Labels::new(kept.chain(without_links(&sent))));
        }
    }
}

/// The annotations that the alerting rule defines.
pub fn without_links(stored: &Labels) -> impl Iterator<Item = (&str, &str)> {
    stored.iter().filter(|(name, _)| !matches!(*name, EXTERNAL_URL | GENERATOR_URL | SILENCE_URL))
}

/// Whether `incoming` replaces `stored`. The first annotations are kept, unless they hold only links.
pub(super) fn replaces(incoming: &Labels, stored: Option<&Labels>) -> bool {
    let has_only_links = |annotations: &Labels| without_links(annotations).next().is_none();
    stored.is_none_or(|stored| has_only_links(stored) && !has_only_links(incoming))
}

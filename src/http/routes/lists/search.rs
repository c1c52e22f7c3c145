//! The rules by which every list of the web UI is searched.

/// The words of a search, in lower case. The default matches everything.
#[derive(Debug, Default)]
pub(crate) struct Search(Vec<String>);

impl Search {
    pub(crate) fn new(text: &str) -> Self {
        Self(text.split_whitespace().map(str::to_lowercase).collect())
    }

    /// Whether each word is part of a value, or is a whole `name=value` pair. Case is ignored. A row's own `fields`, such
    /// as its cluster, count as labels.
    pub(crate) fn matches<'a, S: AsRef<str> + ?Sized + 'a>(
        &self,
        fields: &[(&str, &str)],
        labels: impl IntoIterator<Item = (&'a S, &'a S)>,
    ) -> bool {
        if self.0.is_empty() {
            return true;
        }
        let lower = |name: &str, value: &str| (name.to_lowercase(), value.to_lowercase());
        let labels = labels.into_iter().map(|(name, value)| lower(name.as_ref(), value.as_ref()));
        let pairs: Vec<_> =
            fields.iter().map(|(name, value)| lower(name, value)).chain(labels).collect();
        self.0.iter().all(|word| {
            pairs.iter().any(|(name, value)| match word.split_once('=') {
                Some(pair) => pair == (name.as_str(), value.as_str()),
                None => value.contains(word.as_str()),
            })
        })
    }
}

//! "Did you mean": the known name nearest to a mistyped one.

/// The largest edit distance that counts as a typo.
const MAX_DISTANCE: usize = 2;

/// The name nearest to `got`, if the edit distance is at most 2 and less than the longer name's length. Swapping two
/// adjacent letters is one edit. Ties are broken alphabetically.
pub fn nearest_name<'a>(got: &str, all: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let length = got.chars().count();
    let candidates = all.into_iter().filter_map(|name| {
        let other = name.chars().count();
        if length.abs_diff(other) > MAX_DISTANCE {
            return None;
        }
        let (longer, distance) = (length.max(other), strsim::osa_distance(got, name));
        (distance <= MAX_DISTANCE && distance < longer).then_some((distance, name))
    });
    candidates.min().map(|(_, name)| name)
}

/// A "did you mean …?" hint if a name is close to `got`, or else a list of the valid names.
pub(super) fn suggestion<'a>(got: &str, all: impl IntoIterator<Item = &'a str>) -> String {
    const LISTED_NAMES_MAX: usize = 16;
    let all: Vec<&str> = all.into_iter().collect();
    if let Some(name) = nearest_name(got, all.iter().copied()) {
        return format!("did you mean {name:?}?");
    }
    if all.is_empty() {
        return "none is defined here".into();
    }
    let more = if all.len() > LISTED_NAMES_MAX { ", …" } else { "" };
    format!("expected one of: {}{more}", all[..all.len().min(LISTED_NAMES_MAX)].join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_close_names_are_suggested() {
        let all = ["etcd", "nodes", "hosts", "now", "tls", "url", "destroys"];
        for (got, wanted) in [
            ("ectd", Some("etcd")),
            ("node", Some("nodes")),
            ("noow", Some("now")),
            ("ulr", Some("url")),
            ("destory", Some("destroys")),
            ("cluster", None),
            ("x", None),
            ("", None),
        ] {
            assert_eq!(nearest_name(got, all), wanted, "{got}");
        }
    }

    #[test]
    fn suggestion_falls_back_to_listing_names() {
        assert_eq!(suggestion("verdct", ["reason", "verdict"]), "did you mean \"verdict\"?");
        assert_eq!(suggestion("x", ["reason", "verdict"]), "expected one of: reason, verdict");
    }
}

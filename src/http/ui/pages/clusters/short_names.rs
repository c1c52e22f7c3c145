//! Shortens the names of a cluster's members to the part that differs.

use std::collections::BTreeSet;

/// The characters of a name that fit into the diagram.
const LENGTH_MAX: usize = 16;

/// One distinct label for each name, in the same order.
pub(crate) fn shorten(names: &[&str]) -> Vec<String> {
    let fits = |label: &String| label.chars().count() <= LENGTH_MAX;
    let is_long = names.iter().any(|name| name.chars().count() > LENGTH_MAX);
    let mut parts: Vec<Vec<&str>> = names
        .iter()
        .map(|name| {
            split_before_separators(if is_long { without_domain(name, names) } else { name })
        })
        .collect();
    let join = |parts: &[Vec<&str>]| -> Vec<String> {
        parts
            .iter()
            .map(|words| words.concat().trim_start_matches(is_separator).to_owned())
            .collect()
    };
    // Drop shared words until the names fit, first at the start and then at the end.
    let positions: [fn(&[&str]) -> usize; 2] = [|_| 0, |words| words.len() - 1];
    for position in positions {
        while !join(&parts).iter().all(fits) && is_word_shared(&parts, position) {
            for words in &mut parts {
                words.remove(position(words));
            }
        }
    }
    let rests: Vec<Vec<char>> = join(&parts).iter().map(|rest| rest.chars().collect()).collect();
    let longest = rests.iter().map(Vec::len).max().unwrap_or(0);
    let mut candidates = (0..longest)
        .rev()
        .map(|start| rests.iter().map(|rest| abbreviate(rest, start)).collect::<Vec<_>>());
    let distinct =
        candidates.find(|labels| labels.iter().collect::<BTreeSet<_>>().len() == labels.len());
    distinct.unwrap_or_else(|| names.iter().map(|name| (*name).to_owned()).collect())
}

/// Strips the domain from a host name. Returns the whole name if it is not a host name, such as an IP address, or if
/// another name in `all` has the same part before the first dot.
fn without_domain<'a>(name: &'a str, all: &[&str]) -> &'a str {
    let Some((host, domain)) = name.split_once('.') else { return name };
    let is_unique = all.iter().filter(|other| other.split('.').next() == Some(host)).count() == 1;
    if is_unique && domain.ends_with(char::is_alphabetic) { host } else { name }
}

fn is_separator(character: char) -> bool {
    !character.is_alphanumeric()
}

/// Splits before each separator: `a-b.c` gives `a`, `-b` and `.c`.
fn split_before_separators(name: &str) -> Vec<&str> {
    let (mut words, mut start) = (Vec::new(), 0);
    for (index, _) in name.match_indices(is_separator).filter(|(index, _)| *index > 0) {
        words.push(&name[start..index]);
        start = index;
    }
    words.push(&name[start..]);
    words
}

/// Whether all names have the same word at this position, and each would have a word left if it were dropped.
fn is_word_shared(parts: &[Vec<&str>], position: impl Fn(&[&str]) -> usize) -> bool {
    let found: BTreeSet<_> = parts.iter().map(|words| words[position(words)]).collect();
    found.len() == 1 && parts.iter().all(|words| words.len() > 1)
}

/// Shortens a long name to its first characters, `…`, and a slice that begins at `start`. The slice is moved if it
/// would overlap the first characters or run past the end.
fn abbreviate(name: &[char], start: usize) -> String {
    const HEAD_CHARS: usize = 6;
    const TAIL_CHARS: usize = LENGTH_MAX - HEAD_CHARS - 1;
    if name.len() <= LENGTH_MAX {
        return name.iter().collect();
    }
    let start = start.clamp(HEAD_CHARS, name.len() - TAIL_CHARS);
    name[..HEAD_CHARS].iter().chain(&['…']).chain(&name[start..start + TAIL_CHARS]).collect()
}

#[cfg(test)]
mod tests {
    use super::shorten;

    #[test]
    fn labels_keep_what_differs() {
        let cases: [(&[&str], &[&str]); 7] = [
            (&[], &[]),
            (&["a.example", "b.example"], &["a.example", "b.example"]),
            (&["ip-10-0-1-5.ec2.internal"], &["ip-10-0-1-5"]),
            (
                &["ip-10-0-1-5.ec2.internal", "ip-10-0-2-5.ec2.internal"],
                &["ip-10-0-1-5", "ip-10-0-2-5"],
            ),
            (
                &["production-control-plane-1", "production-control-plane-2"],
                &["control-plane-1", "control-plane-2"],
            ),
            (&["m1", "https://10.120.31.201:2380"], &["m1", "https:….201:2380"]),
            (
                &["aaaaaaaa1aaaaaaaaaaaa", "aaaaaaaa2aaaaaaaaaaaa"],
                &["aaaaaa…1aaaaaaaa", "aaaaaa…2aaaaaaaa"],
            ),
        ];
        for (names, expected) in cases {
            assert_eq!(shorten(names), expected);
        }
    }
}

//! Patterns of matchers, read as Alertmanager and Prometheus read them: RE2's syntax, anchored at both ends.

use regex::{Error, Regex, RegexBuilder};

/// Limit of one compiled pattern: some thousand names fit, and a pattern from a file cannot eat the memory.
const BYTES_MAX: usize = 2 << 20;

/// The error says what is wrong in one line.
pub(super) fn compile(pattern: &str) -> Result<Regex, String> {
    let anchored = format!("^(?:{})$", translated(pattern));
    RegexBuilder::new(&anchored).size_limit(BYTES_MAX).build().map_err(|error| {
        if matches!(error, Error::CompiledTooBig(_)) {
            return "the pattern is too large: split it into several matchers, or use smaller repetition counts".into();
        }
        error.to_string().lines().last().unwrap_or("bad pattern").to_owned()
    })
}

/// RE2's classes are ASCII, it has `\Q…\E`, and what is an operator within a class here is a character there.
fn translated(pattern: &str) -> String {
    let (mut out, mut rest, mut in_class) = (String::new(), pattern, false);
    while let Some(first) = rest.chars().next() {
        let mut taken = first.len_utf8();
        match (first, rest[taken..].chars().next()) {
            ('\\', Some('Q')) => {
                let (literal, after) = rest[2..].split_once(r"\E").unwrap_or((&rest[2..], ""));
                out.push_str(&regex::escape(literal));
                taken = rest.len() - after.len();
            }
            ('\\', Some(second)) => {
                taken += second.len_utf8();
                out.push_str(escape(second).unwrap_or(&rest[..taken]));
            }
            ('[', Some(':')) if in_class && rest.contains(":]") => {
                taken = rest.find(":]").map_or(taken, |at| at + 2);
                out.push_str(&rest[..taken]);
            }
            ('[' | '&' | '~', _) if in_class => out.extend(['\\', first]),
            ('[', _) => {
                // a `]` that comes first is one of its characters
                taken =
                    ["[^]", "[]"].iter().find(|it| rest.starts_with(**it)).map_or(1, |it| it.len());
                in_class = true;
                out.push_str(&rest[..taken]);
            }
            _ => {
                in_class &= first != ']';
                out.push(first);
            }
        }
        rest = &rest[taken..];
    }
    out
}

fn escape(letter: char) -> Option<&'static str> {
    Some(match letter {
        'w' => "[0-9A-Za-z_]",
        'W' => "[^0-9A-Za-z_]",
        'd' => "[0-9]",
        'D' => "[^0-9]",
        's' => r"[\t\n\f\r ]",
        'S' => r"[^\t\n\f\r ]",
        'b' => r"(?-u:\b)",
        'B' => r"(?-u:\B)",
        '<' => "<",
        '>' => ">",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::compile;

    #[test]
    fn what_alertmanager_takes_is_taken_and_means_the_same() {
        let names: Vec<String> = (0..1000).map(|n| format!("team-{n}-namespace-prod")).collect();
        for (pattern, hit, miss) in [
            (r"\w+-\w+", "a_1-b", "é-b"),
            (r"[\w.-]+:\d{4}", "a.b-c:2379", "a:２３７９"),
            (r"\Qetcd.\E.*", "etcd.x", "etcdx"),
            (r"a\Q.*", "a.*", "ab"),
            (r"a\b.\S", "aéx", "abx"),
            (r"[[a&&]+\<", "[&a<", "b<"),
            (r"[][:digit:]]+[^]]", "]1x", "]1]"),
            (&names.join("|"), "team-999-namespace-prod", "team-1000-namespace-prod"),
        ] {
            let compiled = compile(pattern).unwrap();
            assert!(compiled.is_match(hit) && !compiled.is_match(miss), "{pattern}");
        }
        assert!(compile(r"(\w{999}){999}").unwrap_err().contains("too large"));
    }
}

//! Compiles matcher patterns as Alertmanager and Prometheus do: RE2 syntax, anchored at both ends.

use regex::{Error, Regex, RegexBuilder};

/// The size limit of a compiled pattern. It fits a few thousand alternatives, and bounds memory use.
const BYTES_MAX: usize = 2 << 20;
/// The length limit of a pattern, in bytes. It bounds the time and memory spent before [`BYTES_MAX`] applies.
const LENGTH_MAX: usize = 128 << 10;

/// A pattern is large if it compiles to more than this. A list of a few dozen names is not.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// The maximum number of large patterns in a matcher list. A dozen bytes can compile to megabytes.
pub const LARGE_PATTERNS_MAX: usize = 32;
/// The maximum number of patterns of any size in a matcher list.
const PATTERNS_MAX: usize = 1000;

const TOO_LARGE: &str =
    "the pattern is too large: split it into several matchers, or use smaller repetition counts";

/// Compiles the patterns of one matcher list, and bounds the memory that they use together.
#[derive(Default)]
pub(super) struct PatternCompiler {
    patterns: usize,
    large_patterns: usize,
}

impl PatternCompiler {
    /// Compiles the list's next pattern. The error is a one-line message.
    pub(super) fn compile(&mut self, pattern: &str) -> Result<Regex, String> {
        self.patterns += 1;
        if self.patterns > PATTERNS_MAX {
            return Err(format!("more than {PATTERNS_MAX} patterns: join some with `|`"));
        }
        if pattern.len() > LENGTH_MAX {
            return Err(TOO_LARGE.into());
        }
        let mut builder = RegexBuilder::new(&format!("^(?:{})$", translate_re2(pattern)));
        let small = builder.size_limit(SMALL_BYTES_MAX).build();
        if !matches!(small, Err(Error::CompiledTooBig(_))) {
            return small.map_err(|error| describe_error(&error));
        }
        self.large_patterns += 1;
        if self.large_patterns > LARGE_PATTERNS_MAX {
            return Err(format!(
                "more than {LARGE_PATTERNS_MAX} large patterns: use fewer alternatives, or smaller repetition counts"
            ));
        }
        builder.size_limit(BYTES_MAX).build().map_err(|error| describe_error(&error))
    }
}

fn describe_error(error: &Error) -> String {
    if matches!(error, Error::CompiledTooBig(_)) {
        return TOO_LARGE.into();
    }
    error.to_string().lines().last().unwrap_or("bad pattern").to_owned()
}

/// Translates RE2 syntax for the `regex` crate. In RE2, `\w`, `\d` and `\s` are ASCII-only, `\Q…\E` quotes text, and
/// `[`, `&` and `~` are literals inside a class.
fn translate_re2(pattern: &str) -> String {
    let (mut out, mut rest, mut in_class) = (String::new(), pattern, false);
    while let Some(first) = rest.chars().next() {
        let mut consumed = first.len_utf8();
        match (first, rest[consumed..].chars().next()) {
            ('\\', Some('Q')) => {
                let (literal, after) = rest[2..].split_once(r"\E").unwrap_or((&rest[2..], ""));
                out.push_str(&regex::escape(literal));
                consumed = rest.len() - after.len();
            }
            ('\\', Some(second)) => {
                consumed += second.len_utf8();
                out.push_str(translate_escape(second).unwrap_or(&rest[..consumed]));
            }
            ('[', Some(':')) if in_class && rest.contains(":]") => {
                consumed = rest.find(":]").map_or(consumed, |at| at + 2);
                out.push_str(&rest[..consumed]);
            }
            ('[' | '&' | '~', _) if in_class => out.extend(['\\', first]),
            ('[', _) => {
                // A `]` at the start of a class is a literal.
                consumed =
                    ["[^]", "[]"].iter().find(|it| rest.starts_with(**it)).map_or(1, |it| it.len());
                in_class = true;
                out.push_str(&rest[..consumed]);
            }
            _ => {
                in_class &= first != ']';
                out.push(first);
            }
        }
        rest = &rest[consumed..];
    }
    out
}

fn translate_escape(letter: char) -> Option<&'static str> {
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
    use super::*;

    fn compile(pattern: &str) -> Result<Regex, String> {
        PatternCompiler::default().compile(pattern)
    }

    #[test]
    fn patterns_follow_re2_semantics() {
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

    #[test]
    fn large_patterns_are_limited() {
        let mut compiler = PatternCompiler::default();
        for _ in 0..LARGE_PATTERNS_MAX {
            compiler.compile("x{3000}").unwrap();
        }
        compiler.compile(r"team-\w+-(prod|test)-.*").unwrap();
        assert!(compiler.compile("x{3000}").unwrap_err().contains("more than 32 large patterns"));
    }

    #[test]
    fn long_pattern_is_refused() {
        assert!(compile(&"[:".repeat(100_000)).unwrap_err().contains("too large"));
    }
}
